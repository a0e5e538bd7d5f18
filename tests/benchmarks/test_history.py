"""The benchmark of reading the history still runs."""

import pytest

from benchmarks import history

pytestmark = [pytest.mark.slow, pytest.mark.posix("the CPU clock of Windows is too coarse for a short run")]


def test_each_form_has_every_figure(memory, capsys, monkeypatch):
    monkeypatch.setattr(history, "LOOKUP_SETS", 1)
    history.main(["--events", "50", "--rounds", "1", "--directory", str(memory)])
    tables = capsys.readouterr().out.split("\n\n")
    rows, newest = ([line.strip("| ").split(" | ") for line in table.splitlines()[2:]] for table in tables)
    assert [len([*map(float, row[3:])]) for row in rows] == [5] * 4
    assert [len([*map(float, row[4:])]) for row in newest] == [6] * 8
