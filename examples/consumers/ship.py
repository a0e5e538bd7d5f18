"""
Ship a log to another service in batches, and resume after a restart: ``python ship.py URL``.

A value may be sent again, in a larger batch. ``produce.py`` therefore starts each value with a unique key, by which the
service recognizes it.

A batch has up to 500 values. A poll returns as soon as one value is available, so for larger batches, sleep after the
commit whenever ``Consumer.lag`` is 0.
"""

import sys
import time

import httpx

import wal

if len(sys.argv) < 2:
    sys.exit("usage: python ship.py URL")
if not wal.exists("events"):
    sys.exit('There is no log "events" yet. First run: python produce.py')

with wal.consumer("events", "shipper") as events:
    while True:
        batch = events.poll(max_values=500, timeout_s=None)
        try:
            httpx.post(sys.argv[1], json=[value.decode() for _, value in batch]).raise_for_status()
            events.commit(batch[-1][0])
        except httpx.HTTPError as error:  # poll returns these values again, and the service may already have them
            print("retrying:", error)
            time.sleep(1)
