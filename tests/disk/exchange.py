"""
Check what earlier rounds have written to a directory, and add to it: python exchange.py DIRECTORY ROUND

``.ci/windows`` alternates between Linux and Windows from round to round.
"""

import sys
from pathlib import Path

import wal

directory, number = Path(sys.argv[1]), int(sys.argv[2])
values = [(index, b"\r\n\x1a\n%d" % index * 1000) for index in range(1, number + 1)]  # text mode would mangle these
*earlier, (_, new) = values

storage, recovered = wal.open_storage(directory / "storage", segment_bytes=4096, retention=None)
with storage:
    if earlier:
        assert (recovered.snapshot.index, recovered.snapshot.data) == earlier[-1]
    storage.save(wal.CommitState(number), [wal.Entry(number, new)])
    storage.save_snap(wal.SnapshotData(number, new))
assert wal.WALReader(directory / "storage").read_all().entries == [wal.Entry(*each) for each in values]

for location in directory / "log", (directory / "store").as_uri():
    with wal.open(location) as log:
        log.append(new)
        assert list(log) == values
        for name in "ship", "Ship", "nul":
            with wal.consumer(location, name) as consumer:
                assert consumer.poll() == [(number, new)]
                consumer.commit()

with wal.Queue(directory / "queue") as queue:
    queue.put(new)
    if earlier:
        with queue.take(10) as job:
            assert job == earlier[-1][1]

print(f"round {number} passed on {sys.platform}")
