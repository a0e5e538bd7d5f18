"""The benchmark of large states still runs."""

import pickle
from types import SimpleNamespace

import pytest

import wal
from benchmarks import pickles, states, timing

pytestmark = [pytest.mark.slow, pytest.mark.linux("memory is read from /proc")]


@pytest.mark.parametrize(("classes", "mode"), [("dataclasses", "unaudited"), ("pydantic models", "asyncio")])
def test_a_row_has_every_figure(capsys, classes, mode):
    states.main(["--sizes=10", f"--classes={classes}", f"--modes={mode}", "--rounds=1", f"--against={states.ROOT}"])

    head, _, ours, other = (line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines())
    row = dict(zip(head, ours, strict=True))
    assert (row["state"], row["mode"], row["interval"]) == (f"10 {classes}", mode, "10,000")
    assert other[1] == f"other {mode}"


def test_a_pickled_snapshot_is_compared_with_the_module(monkeypatch):
    """The clock advances only in the calls that are to be timed, so each figure is known."""
    elapsed = []

    def taking(durations, function):
        def call(*arguments):
            elapsed.append(durations.pop(0))
            return function(*arguments)

        return call

    dumps, loads = taking([1] * 5, pickle.dumps), taking([2] * 5, pickle.loads)
    module = SimpleNamespace(dumps=dumps, loads=loads, HIGHEST_PROTOCOL=pickle.HIGHEST_PROTOCOL)
    monkeypatch.setattr(pickles, "pickle", module)
    monkeypatch.setattr(wal.StateMachine, "snapshot", taking([900, 900, 60, 12, 6], wal.StateMachine.snapshot))
    monkeypatch.setattr(timing, "perf_counter", lambda: sum(elapsed))
    monkeypatch.setattr(pickles, "WARM_UP", 2)
    monkeypatch.setattr(pickles, "SIZE", 10)

    figures = pickles.measure(rounds=3)
    assert (figures.snapshot_s, figures.bare_s, figures.ratio) == (12, 3, 4)
