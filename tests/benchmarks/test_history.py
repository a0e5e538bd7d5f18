"""The benchmark of reading the history still runs."""

import pytest

from benchmarks import history

pytestmark = [pytest.mark.slow, pytest.mark.posix("the CPU clock of Windows is too coarse for a short run")]


def test_each_form_has_every_figure(memory, capsys, monkeypatch):
    monkeypatch.setattr(history, "LOOKUP_SETS", 1)
    history.main(["--events", "50", "--rounds", "1", "--directory", str(memory)])
    rows = [line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines()[2:]]
    assert [len([*map(float, row[3:])]) for row in rows] == [5] * 4
