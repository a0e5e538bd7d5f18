"""The rows of the benchmark."""

from typing import NamedTuple


class Row(NamedTuple):
    """
    One workload. Every subject that has ``method`` takes part; given ``argument``, it returns the figure.

    Rows that are quick and noisy get the most ``rounds``.
    """

    title: str
    unit: str
    method: str
    argument: int | str | tuple[int, int]
    rounds: int = 3
    subjects: tuple[str, ...] = ()
    """If given, the only subjects that take part, unless others are asked for."""

    @property
    def is_cost(self):
        """Whether a lower figure is better."""
        return self.unit in ("µs", "ms", "MB")

    def speed(self, ours, theirs):
        """Return how many times better the first figure is."""
        return theirs / ours if self.is_cost else ours / theirs


SINGLE_SAVE = Row("save 1 `Put` and a hard state", "µs", "save_with_state", 1, 7)
LARGE_SAVE = Row("save 1,000 `Put`", "µs", "save_puts", 1000, 5)
REPLAY = Row("replay 20,000 single saves", "ms", "replay_single_saves", 20_000, 5)
HEADLINES = [SINGLE_SAVE, LARGE_SAVE, Row("save 1,000 nested `Order`", "µs", "save_class", "Order"), REPLAY]
RECORDS = [
    Row("save 100 `Put`", "µs", "save_puts", 100),
    Row("replay 100 saves of 1,000 `Put`", "ms", "replay_batches", 100_000),
    Row("replay 20 saves of 1,000 `Order`", "ms", "replay_class", "Order", subjects=("WAL", "sqlite3")),
    Row("look up one of the last 1,000 `Put`", "µs", "look_up_recent", 300_000),
    Row("look up any of 300,000 `Put`", "µs", "look_up_any", 300_000),
]
_STYLES = {
    "Model": "`Put` as a pydantic model",
    "Login": "the same model, with `index` unset",
    "Event": "model with a discriminated union of three",
    "Customer": "model with nested models and unset defaults",
    "Upload": "attrs class with three converters",
    "Kit": "attrs class with three nested instances that convert",
    "Stock": "pydantic dataclass with a constraint",
    "Signup": "pydantic dataclass with a validator",
    "Plain": "plain class with its own `marshal` and no `==`",
}
CLASS_ROWS = {
    style: (
        Row(f"encode and save 1,000 `{name}`", "µs", "save_class", name, subjects=("WAL", "sqlite3")),
        Row(f"replay and decode 20,000 `{name}`", "ms", "replay_class", name, subjects=("WAL", "sqlite3")),
    )
    for name, style in _STYLES.items()
}
CLASSES = [row for rows in CLASS_ROWS.values() for row in rows]
MODEL_SAVES = [save for style, (save, _) in CLASS_ROWS.items() if "model" in style]
BLOBS = [
    Row("save 1,000 of 100 B", "µs", "save_blobs", (1000, 100), 5),
    Row("save 64 of 4 KB", "µs", "save_blobs", (64, 4000), 5),
    Row("save 1 of 1 MB", "µs", "save_blobs", (1, 1_000_000), 5),
]
SINGLE_ENTRY = Row("save 1 `Entry`", "µs", "save", 1)
BYTES = [
    SINGLE_ENTRY,
    Row("save 1,000 `Entry`", "µs", "save", 1000),
    Row("replay 100 saves of 1,000 `Entry`", "ms", "read", 100_000),
    Row("open a log of 300,000", "ms", "open", 300_000),
    Row("first truncation, after saving 500,000", "ms", "truncate", 500_000),
    Row("p99 latency of a single save", "µs", "save_p99", 1000),
    Row("peak memory to save 50 MB", "MB", "save_memory", 50, 1),
    Row("peak memory to replay 100 MB", "MB", "replay_memory", 100, 1),
]
SNAPSHOTS = [
    Row(f"{action} 20,000 {style}", "ms", f"{action}_snapshot", style)
    for style in ("dataclasses", "pydantic models")
    for action in ("save", "recover")
]
OVERHEADS = [  # each alternates two calls in one process, and 1 means equal speed
    Row("1,000 of `Put` and `Delete` in turn, relative to `Put`", "speed", "compare_union", 1000),
    Row("single save, relative to a bare write", "speed", "compare_with_write", 2000),
    Row("own `marshal`, relative to its round trip", "speed", "save_custom", 1000),
    Row("64 KB with `wal.NEXT`, relative to an explicit index", "speed", "compare_next", 64_000),
]

TABLES = {
    "headlines": HEADLINES,
    "records": RECORDS,
    "classes": CLASSES,
    "blobs": BLOBS,
    "bytes": BYTES,
    "snapshots": SNAPSHOTS,
    "overheads": OVERHEADS,
}
