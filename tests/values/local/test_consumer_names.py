"""Consumer names on file systems that ignore case or reserve names."""

import pytest

import wal
from support.logs import files_in


def position(path, name):
    with wal.consumer(path, name) as events:
        return events.position


@pytest.fixture
def path(memory):
    with wal.open(memory / "log") as log:
        log.extend([b""] * 9)
    return log.path


def test_names_that_differ_in_case_never_share_a_file(path):
    names = ["Ship", "ship", "SHIP", "shiP"]
    for start, name in enumerate(names, 1):
        wal.consumer(path, name, start=start).close()
    assert len({file.name.lower() for file in files_in(path / "consumers")}) == 4
    assert [position(path, name) for name in names] == [0, 1, 2, 3]
    with pytest.raises(FileNotFoundError):
        wal.remove_consumer(path, "sHip")
    wal.remove_consumer(path, "Ship")
    assert [position(path, name) for name in names[1:]] == [1, 2, 3]


@pytest.mark.parametrize("name", ["nul", "CON", "aux.txt", "com1", "ship."])
def test_reserved_names_are_escaped_and_hold_back_retention(path, name):
    wal.consumer(path, name, start=4).close()
    (file,) = files_in(path / "consumers")
    assert file.name[0] == file.name[-1] == "@"
    assert position(path, name) == 3
    with wal.open(path, keep=wal.Keep(consumed=True, bytes=1_000_000)) as log:
        log.append(bytes(600_000))
        with pytest.raises(wal.LogFullError, match=name):
            log.append(bytes(600_000))


def test_existing_unescaped_files_keep_their_positions(path):
    wal.consumer(path, "ship", start=2).close()
    wal.consumer(path, "other", start=5).close()
    directory = path / "consumers"
    if (directory / "Ship").exists():
        pytest.skip("only a case-sensitive file system can hold both files")
    (directory / "other").rename(directory / "Ship")
    assert (position(path, "ship"), position(path, "Ship")) == (1, 4)
