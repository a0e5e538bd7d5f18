"""The Go module can write an entry with index 0. The error for such a log names that cause."""

import pytest

import wal


class FromZero(wal.Entry):
    """Writes the bytes of an entry with the previous index."""

    def marshal(self):
        return wal.Entry(self.index - 1, self.data).marshal()

    @classmethod
    def unmarshal(cls, data):
        entry = wal.Entry.unmarshal(data)
        return cls(entry.index + 1, entry.data)


@pytest.mark.parametrize("count", [1, 4])
@pytest.mark.parametrize("read", [wal.read_wal, wal.open_storage, lambda path: wal.WALReader(path).read_all()])
def test_an_entry_with_index_0_is_not_called_a_gap(path, read, count):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=FromZero), save_marks=False) as log:
        log.save(None, [FromZero(index + 1, b"value") for index in range(count)])
    with pytest.raises(wal.CorruptionError, match="entry 0 follows index 0: indexes start at 1"):
        read(path)
