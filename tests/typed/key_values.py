from dataclasses import dataclass

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str
    value: str


@dataclass
class Delete(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str


log, metadata, state, entries = wal.read_wal("data", registry=wal.RecordRegistry(entry=Put | Delete), create=True)
data: dict[str, str] = {}
for entry in entries:
    if isinstance(entry, Put):
        data[entry.key] = entry.value
    else:
        data.pop(entry.key, None)
with log:
    log.save(None, [Put(log.last_index + 1, "color", "blue"), Put(log.last_index + 2, "size", "small")])
    log.save(None, [Delete(log.last_index + 1, "size")])
