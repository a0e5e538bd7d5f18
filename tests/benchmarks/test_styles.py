"""The benchmark of many styles of class still runs."""

import pytest

from benchmarks import ours, peers, records, styles


@pytest.mark.slow
def test_each_style_has_every_figure(capsys, monkeypatch, tmp_path):
    monkeypatch.setitem(styles.ROUNDS, "100 KB", {1: 1, 3: 1})
    styles.main(["--sizes", "100 KB", "--directory", str(tmp_path)])

    head, _, *lines = (line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines())
    assert head[2:] == styles.COLUMNS
    assert [line[0] for line in lines] == [*styles.STYLES]
    assert {len(cell.split(" / ")) for line in lines for cell in line[2:]} == {2}


@pytest.mark.parametrize("subject", [ours.WAL, peers.Sqlite])
@pytest.mark.parametrize("name", ["Login", "Plain"])
def test_the_rows_of_classes_save_and_replay(tmp_path, subject, name):
    cls, subject = getattr(records, name), subject(tmp_path / "log")
    assert len(subject.time_records(cls, 3, 2, sync=False)) == 2
    assert subject.read_ms(cls, 6) > 0
