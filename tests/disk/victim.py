"""A process for ``test_terminate.py``, which prints what was acknowledged until it is killed: ROLE DIRECTORY NAME"""

import logging
import os
import sys
from itertools import count
from pathlib import Path

import wal

SEGMENT_BYTES = 8192


def report(line):
    os.write(1, f"{line}\n".encode())


def save(path, name):
    log = wal.read_wal(path, segment_bytes=SEGMENT_BYTES)[0]
    for index in count(log.last_index + 1):
        log.save(wal.CommitState(index), [wal.Entry(index, name.encode().ljust(1000))])
        report(f"{index} {name}")


def append(path, name):
    log = wal.Log(path, None, keep=wal.Keep(consumed=True), segment_bytes=SEGMENT_BYTES)
    for number in count():
        value = f"{name}.{number}"
        report(f"{log.append(value.encode().ljust(1000))} {value}")


def consume(path, name):
    consumer = wal.consumer(path, "reader")
    while True:
        index = consumer.position
        for index, value in consumer.poll(5, timeout_s=0.01):
            report(f"{index} {value.decode().strip()}")
        consumer.commit(index)
        report("")


def put(path, name):
    queue = wal.Queue(path)
    for number in count():
        queue.put(f"{name}.{number}".encode())
        report(f"{name}.{number}")


def take(path, name):
    queue = wal.Queue(path, attempts=1000, retry_delay_s=0)
    while True:
        try:
            with queue.take(0.01) as job:
                report(job.decode())
        except TimeoutError:
            report("")


if __name__ == "__main__":
    logging.disable(logging.WARNING)  # repairs are expected
    role, path, name = sys.argv[1:]
    globals()[role](Path(path), name)
