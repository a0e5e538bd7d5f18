"""The error for a stored record that a class's own ``unmarshal`` no longer reads."""

from dataclasses import dataclass

import pytest

import wal


@pytest.mark.parametrize(("error", "text"), [(KeyError("tag"), "KeyError: 'tag'"), (ValueError(), "ValueError")])
def test_the_error_names_the_class_of_the_exception(backend, error, text):
    @dataclass
    class Note(wal.LogEntry):
        index: int

        def marshal(self):
            return b"%d" % self.index

        @classmethod
        def unmarshal(cls, data):
            raise error

    with wal.open_storage(backend())[0] as storage:
        storage.save(None, [wal.Entry(1)])
    with pytest.raises(wal.RecordDecodeError, match=rf"intact bytes: {text}\. It must read"):
        wal.open_storage(backend(), registry=wal.RecordRegistry(entry=Note))
