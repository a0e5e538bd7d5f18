"""
Snapshots on a plain ``WAL``, step by step. This counter adds 5 in each run. ``open_storage`` does these steps for you.

With your own record classes, pass ``registry=`` to ``WAL.create``, ``valid_snapshots``, ``read_wal`` and ``wal.purge``.
"""

import wal

if not wal.exists("counter"):
    wal.WAL.create("counter").close()
marker = wal.valid_snapshots("counter")[-1]  # a new log has one, at index 0
log, metadata, state, entries = wal.read_wal("counter", marker)
with log:
    files = wal.Snapshotter("counter")
    files.remove_temporary_files()
    # Not load(): after a crash, the newest file may have no marker.
    total = int(files.read(marker.index).data) if marker.index else 0
    total += sum(int(entry.data) for entry in entries)

    entry = wal.Entry(wal.NEXT, b"5")
    log.save(None, [entry])
    total += 5

    log.save_snap(wal.SnapshotData(entry.index, str(total).encode()))
    marker = wal.SnapshotMarker(entry.index)
    log.release(marker)  # only unlocks the old segments
    wal.purge("counter", marker)  # deletes them
    files.remove_before(marker.index)  # leaves no snapshot to fall back on

if __name__ == "__main__":
    print(total)
