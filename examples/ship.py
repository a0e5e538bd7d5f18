"""
Ship a log to another service in batches, and resume after a restart: ``python ship.py URL``.

A batch has up to 500 values, and a value may be repeated in a larger batch. A poll returns as soon as one value is
available, so for larger batches, sleep after the commit whenever ``Consumer.lag`` is 0.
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
            httpx.post(sys.argv[1], json=[[index, value.decode()] for index, value in batch]).raise_for_status()
            events.commit()
        except httpx.HTTPError as error:  # poll returns these values again, and the service may already have them
            print("retrying:", error)
            time.sleep(1)
