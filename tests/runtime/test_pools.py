"""The workers of ``multiprocessing`` import the script again, and get their arguments by pickle."""

import copy
import pickle
import subprocess
import sys
from dataclasses import dataclass

import pytest

import wal

GUARD = 'under `if __name__ == "__main__":`'

PROGRAM = """
import multiprocessing, sys
from operator import add
import wal

def attempt(call, *arguments, **options):
    try:
        return call(*arguments, **options)
    except wal.WALError as error:
        print(type(error).__name__, error, flush=True)

top, store = sys.argv[1:3]
machines = [attempt(wal.StateMachine, f"{each}/machine", add, 0, codec=wal.JSON(int)) for each in (top, store)]
records = attempt(wal.read_wal, f"{top}/records", create=True)
consumers = [attempt(wal.consumer, f"{each}/values", "mail") for each in (top, store)]

if __name__ == "__main__":
    worker = multiprocessing.get_context(sys.argv[3]).Process(target=int)
    worker.start()
    worker.join()
    attempt(machines[1].update, 1)
    attempt(lambda: consumers[1].commit(consumers[1].poll()[-1][0]))
"""

METHODS = [
    pytest.param("forkserver", marks=pytest.mark.posix("forkserver")),
    pytest.param("spawn", marks=pytest.mark.slow),
]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("method", METHODS)
def test_a_log_that_a_worker_opens_again_names_the_cause(tmp_path, method):
    (script := tmp_path / "program.py").write_text(PROGRAM, "utf-8")
    places = str(tmp_path), (tmp_path / "store").as_uri()
    for place in places:
        with wal.open(f"{place}/values") as log:
            log.append(b"a")
    output = subprocess.run(
        [sys.executable, script, *places, method], capture_output=True, encoding="utf-8", timeout=60
    )
    errors = [line for line in output.stdout.splitlines() if GUARD in line]
    assert [line.split()[0] for line in errors] == ["WALLockedError"] * 3 + ["FencedError"] * 2, output


def test_an_ordinary_conflict_does_not_blame_a_pool(backend):
    error = wal.WALLockedError if backend.is_local else wal.FencedError
    with wal.StateMachine(backend(), list.append, [], codec=wal.JSON(int)) as first:
        with pytest.raises(error) as caught, wal.StateMachine(backend(), list.append, [], codec=wal.JSON(int)):
            first.update(1)
    assert GUARD not in str(caught.value)


@wal.stored_as("Job", upgrades={"Task": lambda old: {"number": old["id"]}})
@dataclass
class Job(wal.JSONRecord, wal.LogEntry):
    number: int
    index: int = wal.NEXT


class Tagged(wal.JSON):
    def __init__(self, key):
        super().__init__(Job)
        self.key = key


class Slotted(Tagged):
    __slots__ = ("key",)


class Resetting(Tagged):
    def __getstate__(self):
        return vars(self) | {"key": "reset"}


class Restoring(Tagged):
    def __getstate__(self):
        return [self.key]

    def __setstate__(self, state):
        self.__init__(*state)


class Replacing(Tagged):
    def __setstate__(self, state):
        self.__dict__ = state


class Creating(Tagged):
    def __new__(cls, key):
        (codec := super().__new__(cls)).key = key
        return codec

    def __getnewargs__(self):
        return (self.key,)

    def __getstate__(self):
        return {name: value for name, value in vars(self).items() if name != "key"}


class Reducing(Tagged):
    def __reduce__(self):
        return Reducing, (self.key,)


COPIES = [copy.copy, copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))]


@pytest.mark.parametrize("duplicate", COPIES)
@pytest.mark.parametrize("cls", [wal.JSON, Tagged, Slotted, Resetting, Restoring, Replacing, Creating, Reducing])
def test_a_codec_that_has_been_used_can_be_pickled_and_copied(cls, duplicate):
    codec, jobs = cls(Job if cls is wal.JSON else "secret"), [Job(number, 1) for number in range(5)]
    assert codec.decode_many(datas := codec.encode_many(jobs)) == jobs
    other = duplicate(codec)
    assert type(other) is cls
    assert getattr(other, "key", None) == {wal.JSON: None, Resetting: "reset"}.get(cls, "secret")
    assert other.encode_many(jobs) == datas
    assert other.decode_many(datas) == codec.decode_many(datas) == jobs
    assert other.decode(b'{"Task":{"id":7} }').number == 7


@pytest.mark.parametrize("duplicate", COPIES)
def test_a_reader_that_has_been_used_can_be_pickled_and_copied(path, duplicate):
    registry = wal.RecordRegistry(entry=Job)
    with wal.WAL.create(path, registry=registry) as log:
        log.save(wal.CommitState(1), [Job(1), Job(2)])
        log.save_snap(marker := wal.SnapshotMarker(1))
        reader = wal.WALReader(path, marker, registry=registry)
        assert reader.entry(2) == Job(2, 2)
        other = duplicate(reader)
        log.save(None, [Job(3)])
    assert other.read_all().entries == other.entries(2) == [Job(2, 2), Job(3, 3)]
