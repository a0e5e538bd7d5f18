"""The rows of the benchmark."""

from typing import NamedTuple


class Row(NamedTuple):
    """One workload. Every subject that has ``method`` takes part; it is called with ``size`` and returns the figure."""

    title: str
    unit: str
    method: str
    size: int

    def speed(self, ours, theirs):
        """Return how many times better the first figure is."""
        return theirs / ours if self.unit in ("µs", "ms", "MB") else ours / theirs


HEADLINES = [
    Row("save 1 value", "µs", "save", 1),
    Row("save 100 values", "µs", "save", 100),
    Row("save 1,000 values", "µs", "save", 1000),
    Row("read 500,000 values", "ms", "read", 500_000),
    Row("64 threads", "saves/s", "save_in_threads", 64),
]
ROWS = [
    *HEADLINES,
    Row("256 asyncio tasks", "saves/s", "save_in_tasks", 256),
    Row("open a log of 500,000 values", "ms", "open", 500_000),
    Row("read 30,000 values saved singly", "ms", "read_single_saves", 30_000),
    Row("save 1,000 values of 20 to 300 B", "µs", "save_mixed", 1000),
    Row("p99 latency of a single save", "µs", "save_p99", 2000),
    Row("single save, relative to a bare write", "speed", "compare_with_write", 1000),
    Row("custom class, relative to its round trip", "speed", "save_custom", 1000),
    Row("peak memory to save 50 MB", "MB", "save_memory", 50),
    Row("peak memory to replay 100 MB", "MB", "replay_memory", 100),
    Row("put and take jobs, 64 threads", "jobs/s", "put_and_take", 64),
]
