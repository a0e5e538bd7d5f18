"""
Check what earlier rounds have written to a directory, and add to it: python exchange.py DIRECTORY ROUND

From round to round, ``.ci/windows`` alternates between two systems, and ``.ci/aarch64`` between two processors.
"""

import sys
import sysconfig
from pathlib import Path

import wal

directory, number = Path(sys.argv[1]), int(sys.argv[2])
values = [(index, b"\r\n\x1a\n%d" % index * 1000) for index in range(1, number + 1)]  # text mode would mangle these
*earlier, (_, new) = values

for name, is_packed in ("storage", False), ("packed", True):
    storage, recovered = wal.open_storage(directory / name, segment_bytes=4096, retention=None, packed=is_packed)
    with storage:
        if earlier:
            assert (recovered.snapshot.index, recovered.snapshot.data) == earlier[-1]
        storage.save(wal.CommitState(number), [wal.Entry(number, new)])
        storage.save_snap(wal.SnapshotData(number, new))
    assert wal.WALReader(directory / name).read_all().entries == [wal.Entry(*each) for each in values]

storage, recovered = wal.open_storage(directory / "streamed", lazy=True)
with storage:
    if earlier:
        with recovered.snapshot.open() as file:
            assert file.read() == earlier[-1][1]
    storage.save(wal.CommitState(number), [wal.Entry(number, new)])
    with storage.write_snapshot(number) as file:
        file.write(new)

for location in directory / "log", (directory / "store").as_uri():
    with wal.open(location) as log:
        log.append(new)
        assert list(log) == values
        for name in "ship", "Ship", "nul":
            with wal.consumer(location, name) as consumer:
                assert consumer.poll() == [(number, new)]
                consumer.commit(number)

with wal.Queue(directory / "queue") as queue:
    queue.put(new)
    if earlier:
        with queue.take(10) as job:
            assert job == earlier[-1][1]

print(f"round {number} passed on {sysconfig.get_platform()}")
