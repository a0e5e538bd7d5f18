"""A list of JSON entries is numbered and encoded in bulk, with the same result as one entry at a time."""

import dataclasses
import random
import tracemalloc

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.formats import BOTH_FORMATS
from support.unsynced import UNSYNCED
from wal._core.save.lines import LINES_BATCH_BYTES, PART_ENTRIES

pytestmark = BOTH_FORMATS

DIGITS = str(2**64 - 1)


@dataclasses.dataclass(frozen=True)
class Plain(wal.JSONRecord, wal.LogEntry):
    text: str
    index: int
    number: int


@attrs.define
class Attrs(wal.JSONRecord, wal.LogEntry):
    text: str
    index: int
    number: int


@wal.LogEntry.register
class Struct(wal.JSONRecord, msgspec.Struct):
    text: str
    index: int
    number: int


class Model(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    text: str
    index: int
    number: int


class Even(Model):
    @pydantic.field_validator("index")
    @classmethod
    def check(cls, index):
        if index != wal.NEXT and index % 2:
            raise ValueError("odd")
        return index


@dataclasses.dataclass
class Derived(wal.JSONRecord, wal.LogEntry):
    text: str
    index: int
    number: int

    def __post_init__(self):
        self.text = f"entry {self.index % 10}"


STAMPED = [Plain, Attrs, Struct, Model]
REGISTRY = wal.RecordRegistry(entry=Plain | Attrs | Struct | Model | Even | Derived)


def outcome(log, entries):
    try:
        return log.save(wal.CommitState(wal.NEXT), entries)
    except wal.WALError as error:
        return type(error), str(error)


@pytest.mark.filterwarnings("ignore:a record is saved with wal.NEXT in it")
def test_a_list_is_saved_or_rejected_like_an_iterator_whose_entries_are_copied(tmp_path):
    rng, outcomes = random.Random(1), set()

    def make(classes):
        text = rng.choices(["", "100%d %", "a\nb", "é\1", DIGITS, "x" * 300], [9, 9, 9, 9, 1, 1])[0]
        number = rng.choices([7, 2**64 - 1, wal.NEXT, int(DIGITS + "0")], [40, 1, 1, 1])[0]
        return rng.choice(classes)(text=text, index=wal.NEXT if rng.random() < 0.98 else 3, number=number)

    options = {"registry": REGISTRY, "fs": UNSYNCED, "max_record_bytes": 300}
    with wal.WAL.create(tmp_path / "a", **options) as stamped, wal.WAL.create(tmp_path / "b", **options) as copied:
        for _ in range(300):
            classes = rng.sample([*STAMPED * 3, Even, Derived], rng.randint(1, 3))
            entries = [rng.choice(classes)(text="", index=wal.NEXT, number=0)]
            entries += (make(classes) for _ in range(rng.choice([0, 1, 5])))
            found = outcome(stamped, entries)
            assert found == outcome(copied, iter(entries))
            outcomes.add(found[0] if isinstance(found, tuple) else range)
    assert outcomes == {range, wal.RecordTypeError, wal.IndexOrderError, wal.EntryTooLargeError}
    assert len({segment.read_bytes() for segment in tmp_path.glob("*/*.wal")}) == 1


@pytest.mark.parametrize("cls", STAMPED)
def test_plain_classes_are_not_copied(path, cls, monkeypatch):
    if cls is not Model:
        monkeypatch.setattr("wal._core.save.numbering._copy_function", None)
    with wal.WAL.create(path, registry=REGISTRY, fs=UNSYNCED) as log:
        assert log.save(None, [cls(text="%", index=wal.NEXT, number=0)] * 12) == range(1, 13)
        assert log.entries(1, 13) == [cls(text="%", index=index, number=0) for index in range(1, 13)]


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("assigned", [False, True], ids=["explicit", "NEXT"])
@pytest.mark.parametrize("count", [16, PART_ENTRIES, PART_ENTRIES + 1, 2 * PART_ENTRIES + 20])
@pytest.mark.parametrize("classes", [[Plain], [Model], [Attrs, Struct], STAMPED], ids=len)
def test_every_entry_of_a_long_list_comes_back(path, classes, count, assigned):
    rng = random.Random(count)
    texts = rng.choices(["", "%d}\n\1", "é" * 90, "x" * LINES_BATCH_BYTES], [90, 90, 90, 1], k=count)
    kinds = rng.choices(classes, k=count)
    expected = [cls(text=texts[at], index=at + 1, number=at) for at, cls in enumerate(kinds)]
    entries = [cls(text=texts[at], index=wal.NEXT, number=at) for at, cls in enumerate(kinds)] if assigned else expected
    with wal.WAL.create(path, registry=REGISTRY, fs=UNSYNCED) as log:
        assert log.save(None, entries) == range(1, count + 1)
    reader = wal.WALReader(path, registry=REGISTRY)
    assert reader.read_all().entries == expected
    for entry in rng.sample(expected, 16):
        assert reader.entry(entry.index) == entry


@pytest.mark.parametrize("assigned", [False, True], ids=["explicit", "NEXT"])
def test_the_limit_of_a_record_is_exact_in_a_long_list(path, assigned):
    def entries(length):
        return [Plain("x" * length * (index == 9), wal.NEXT if assigned else index, 0) for index in range(1, 30)]

    with wal.WAL.create(path, registry=REGISTRY, max_record_bytes=len(Plain("x" * 100, 9, 0).marshal())) as log:
        with pytest.raises(wal.EntryTooLargeError):
            log.save(None, entries(101))
        assert log.save(None, entries(100)) == range(1, 30)


@pytest.mark.slow(everywhere=True)
def test_a_large_list_is_not_held_twice(path):
    entries = [Plain("x" * 1000, index, 0) for index in range(1, 20_001)]
    with wal.WAL.create(path, registry=REGISTRY, fs=UNSYNCED) as log:
        tracemalloc.start()
        try:
            log.save(None, entries)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert peak < 1.6 * 20_000_000


class Undecorated(Attrs):
    pass


@dataclasses.dataclass
class Outer(wal.JSONRecord, wal.LogEntry):
    inner: Undecorated
    index: int = wal.NEXT


@pytest.mark.parametrize("size", [1, 2, PART_ENTRIES + 2])
@pytest.mark.parametrize(
    "entry", [Undecorated("a", wal.NEXT, 5), Outer(Undecorated("a", 1, 5))], ids=["whole", "field"]
)
def test_an_undecorated_attrs_subclass_is_never_stored_as_an_index(path, entry, size):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=type(entry))) as log:
        with pytest.raises(wal.RecordTypeError):
            log.save(None, [entry] * size)
        assert log.last_index == 0
