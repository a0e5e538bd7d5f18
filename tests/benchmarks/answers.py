"""
The memory that the owner in ``examples/web/shop_owner.py`` needs for each answer that it remembers.

Run ``python -m benchmarks.answers`` in ``tests/``. The figures come from ``tracemalloc``, and include a short reply.
"""

import json
import sys
import tempfile
import tracemalloc
from pathlib import Path
from uuid import uuid4

import wal

sys.path.insert(0, str(Path(__file__).parents[2] / "examples/web"))

from machine_socket import Answered
from shop_owner import CODEC, Shop, apply

ANSWERS = 20_000


def main() -> None:
    with tempfile.TemporaryDirectory() as path, wal.StateMachine(path, apply, Shop(), codec=CODEC) as machine:
        tracemalloc.start()
        for order in range(ANSWERS):
            reply = json.dumps(["done", order])
            machine.update(Answered(key=uuid4().hex, digest=uuid4().hex, reply=reply, time=0, expires=1))
        at_rest, _ = tracemalloc.get_traced_memory()
        machine.snapshot()  # unless the last update has taken one
        _, peak = tracemalloc.get_traced_memory()
    print(f"bytes per answer: {at_rest / ANSWERS:.0f} at rest, and {peak / ANSWERS:.0f} during a snapshot")


if __name__ == "__main__":
    main()
