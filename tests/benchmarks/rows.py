"""The rows of the benchmark, and the speeds that the library aims for."""

from typing import NamedTuple


class Row(NamedTuple):
    """
    One workload. Every subject that has ``method`` takes part; it is called with ``size`` and returns the figure.

    Rows that are quick and noisy get the most ``rounds``.
    """

    title: str
    unit: str
    method: str
    size: int
    rounds: int = 3

    def speed(self, ours, theirs):
        """Return how many times better the first figure is."""
        return theirs / ours if self.unit in ("µs", "ms", "MB") else ours / theirs


RECORDS = [
    PUT_1 := Row("save 1 `Put`", "µs", "save_puts", 1, 9),
    PUT_100 := Row("save 100 `Put`", "µs", "save_puts", 100, 9),
    PUT_1000 := Row("save 1,000 `Put`", "µs", "save_puts", 1000, 9),
    READ := Row("read 300,000 `Put`", "ms", "read_puts", 300_000, 9),
    THREADS := Row("64 threads, 1 `Put` each", "saves/s", "save_puts_in_threads", 64, 5),
    ORDERS := Row("save 1,000 `Order`", "µs", "save_orders", 1000, 9),
    MODELS := Row("save 1,000 `Model`", "µs", "save_models", 1000, 9),
    RECENT := Row("look up one of the last 1,000 `Put`", "µs", "look_up_recent", 300_000),
    RANDOM := Row("look up any of 300,000 `Put`", "µs", "look_up_any", 300_000),
    NUMBERED := Row("1,000 `Put` with `wal.NEXT`, relative to explicit indexes", "speed", "compare_next", 1000),
    UNION := Row("1,000 of `Put` and `Delete` in turn, relative to `Put`", "speed", "compare_union", 1000),
]
BYTES = [
    Row("save 1 `Entry`", "µs", "save", 1, 9),
    Row("save 100 `Entry`", "µs", "save", 100, 9),
    ENTRY_1000 := Row("save 1,000 `Entry`", "µs", "save", 1000, 9),
    READ_ENTRIES := Row("read 300,000 `Entry`", "ms", "read", 300_000, 5),
    Row("64 threads, 1 `Entry` each", "saves/s", "save_in_threads", 64),
    Row("256 asyncio tasks", "saves/s", "save_in_tasks", 256),
    Row("open a log of 300,000", "ms", "open", 300_000, 9),
    Row("read 20,000 that were saved singly", "ms", "read_single_saves", 20_000),
    Row("save 1,000 of 20 to 300 B", "µs", "save_mixed", 1000),
    Row("first truncation, after saving 500,000", "ms", "truncate", 500_000),
    Row("p99 latency of a single save", "µs", "save_p99", 1000),
    Row("single save, relative to a bare write", "speed", "compare_with_write", 500),
    Row("own `marshal`, relative to its round trip", "speed", "save_custom", 1000),
    Row("peak memory to save 50 MB", "MB", "save_memory", 50, 1),
    Row("peak memory to replay 100 MB", "MB", "replay_memory", 100, 1),
]
QUEUES = [Row("put and take jobs, 64 threads", "jobs/s", "put_and_take", 64)]

ROWS = [*RECORDS, *BYTES, *QUEUES]
HEADLINES = [PUT_1, PUT_100, PUT_1000, READ, THREADS, ENTRY_1000, READ_ENTRIES]

TARGETS = [
    (PUT_100, "WAL, packed", {"sqlite3": 2, "LMDB": 1.6, "RocksDB": 1.2, "Go": 1.1}),
    (PUT_1000, "WAL, packed", {"sqlite3": 2.5, "LMDB": 1.1, "RocksDB": 1.1, "Go": 0.8}),
    (PUT_1000, "WAL", {"sqlite3": 1.8}),
    (ORDERS, "WAL, packed", {"sqlite3": 1.1, "LMDB": 0.7}),
    (MODELS, "WAL, packed", {"sqlite3": 1.8, "LMDB": 0.9}),
    (READ, "WAL, packed", {"sqlite3": 1.2, "LMDB": 1, "Go": 1.9}),
    (READ, "WAL", {"sqlite3": 0.75, "Go": 1.2}),
    *(
        (row, name, targets)
        for row, targets in [
            (RECENT, {"sqlite3": 1}),
            (RANDOM, {"sqlite3": 0.3}),
            (NUMBERED, {None: 0.75}),
            (UNION, {None: 0.6}),
            (THREADS, {"Go": 5}),
        ]
        for name in ("WAL, packed", "WAL")
    ),
]
"""A row, our subject, and its speed divided by that of each peer. ``None``: the row's figure is such a ratio."""
