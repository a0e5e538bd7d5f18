"""The benchmark of large states still runs."""

import pytest

from benchmarks import pickles, states

pytestmark = [pytest.mark.slow, pytest.mark.linux("memory is read from /proc")]


@pytest.mark.parametrize(("classes", "mode"), [("dataclasses", "unaudited"), ("pydantic models", "asyncio")])
def test_a_row_has_every_figure(capsys, classes, mode):
    states.main(["--sizes=10", f"--classes={classes}", f"--modes={mode}", "--rounds=1", f"--against={states.ROOT}"])

    head, _, ours, other = (line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines())
    row = dict(zip(head, ours, strict=True))
    assert (row["state"], row["mode"], row["interval"]) == (f"10 {classes}", mode, "10,000")
    assert other[1] == f"other {mode}"


def test_a_pickled_snapshot_is_compared_with_the_module(monkeypatch):
    monkeypatch.setattr(pickles, "SIZE", 10)
    figures = pickles.measure(rounds=1)
    assert figures.ratio == figures.snapshot_s / figures.bare_s
