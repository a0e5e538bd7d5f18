"""A record that is pickled whole may lose a cache, but no data."""

import pickle
from dataclasses import dataclass

import pytest

import wal


@dataclass(eq=False)
class Added(wal.LogEntry):
    value: object
    index: int = wal.NEXT

    def marshal(self):
        return pickle.dumps(self)

    @classmethod
    def unmarshal(cls, data):
        return pickle.loads(data)


class Column:
    def __init__(self, name, cells):
        self.name, self._cells, self._cache = name, [int(cell) for cell in cells], {}

    def total(self):
        return self._cache.setdefault("total", sum(self._cells))

    def __reduce__(self):
        return Column, (self.name, self._cells)


@pytest.fixture
def log(memory):
    with wal.WAL.create(memory / "log", registry=wal.RecordRegistry(entry=Added)) as log:
        yield log


# A string that is also the name of a field is pickled once. The copy has two strings, so its pickle differs.
@pytest.mark.parametrize("name", ["price", "index"])
def test_a_cache_that_pickle_leaves_out_is_no_loss(log, name):
    column = Column(name, [1, 2, 3])
    column.total()
    log.save(None, [Added(column)])
    assert log.entry(1).value.total() == 6


def test_a_private_value_that_changes_is_still_refused(log):
    column = Column("index", [])
    column._cells.append(1.5)
    with pytest.raises(wal.RecordTypeError, match=r"\._cells"):
        log.save(None, [Added(column)])


def test_a_public_attribute_that_pickle_leaves_out_is_refused(log):
    column = Column("index", [1])
    column.unit = "kg"
    with pytest.raises(wal.RecordTypeError, match="unit"):
        log.save(None, [Added(column)])


def test_reduce_excuses_no_loss_in_a_record_that_is_not_pickled(memory):
    class Account:
        def __init__(self, balance=0):
            self._balance = balance

        def __reduce__(self):
            return Account, ()

    class Opened(Added):
        def marshal(self):
            return b"%d %d" % (self.index, self.value._balance)

        @classmethod
        def unmarshal(cls, data):
            return cls(Account(), int(data.split()[0]))

    with wal.WAL.create(memory / "log", registry=wal.RecordRegistry(entry=Opened)) as log:
        with pytest.raises(wal.RecordTypeError, match=r"\._balance"):
            log.save(None, [Opened(Account(5))])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["price", "index", "value"])
@pytest.mark.parametrize("dtype", ["int64", "Int64", "float64", "str", "object", "category", "datetime64[ns]"])
def test_a_data_frame_is_saved(log, name, dtype):
    pandas = pytest.importorskip("pandas")
    frame = pandas.DataFrame({name: [1, 2, 3], "other": [0.5, None, 2.0]}).astype({name: dtype})
    frame.describe()  # fills caches
    log.save(None, [Added(frame)])
    assert log.entry(1).value.equals(frame)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["price", "index", "value"])
def test_a_column_of_a_data_frame_is_saved(log, name):
    pandas = pytest.importorskip("pandas")
    series = pandas.DataFrame({name: [1, 2, 3]}, index=["a", "b", "c"])[name]
    assert series["b"] == 2  # fills caches
    log.save(None, [Added(series)])
    assert log.entry(1).value.equals(series)


class Tagged:
    __slots__ = ("tags",)

    def __init__(self, tags):
        self.tags = tags

    def __setstate__(self, state):
        self.tags = state[1]["tags"] | {"loaded"}


def test_a_set_in_a_slot_that_comes_back_with_another_member_is_refused(log):
    with pytest.raises(wal.RecordTypeError, match=r"Added\.value\.tags would be read back"):
        log.save(None, [Added(Tagged({"new"}))])


def test_a_private_loss_is_refused_in_a_record_that_only_looks_pickled(memory):
    class Local(Added):  # pickle cannot name this class
        def marshal(self):
            return pickle.dumps((self.value, self.index))

        @classmethod
        def unmarshal(cls, data):
            return cls(*pickle.loads(data))

    column = Column("price", [])
    column._cells.append(1.5)
    with wal.WAL.create(memory / "log", registry=wal.RecordRegistry(entry=Local)) as log:
        with pytest.raises(wal.RecordTypeError, match=r"\._cells"):
            log.save(None, [Local(column)])


class Appended(Column):
    def append(self, cell):
        self._cells.append(int(cell))

    def __reduce__(self):
        return Appended, (self.name, []), None, (cell for cell in self._cells)


def test_a_private_value_that_changes_is_refused_if_reduce_returns_it_in_an_iterator(log):
    column = Appended("price", [])
    column._cells.append(1.5)
    with pytest.raises(wal.RecordTypeError, match=r"\._cells"):
        log.save(None, [Added(column)])
