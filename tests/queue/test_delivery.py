"""Putting and taking jobs."""

from __future__ import annotations

import copy
import pickle
import threading
from collections import Counter, deque, namedtuple
from datetime import timedelta
from functools import partial

import pytest
from freezegun import freeze_time

import wal
from support.costs import measure
from support.queues import fail, is_empty, take
from wal.testing import SimulatedDisk


def test_jobs_come_in_order_and_once(backend) -> None:
    with wal.Queue(backend()) as queue:
        queue.put(b"a")
        queue.put(b"b", b"", b"c")
        queue.put()
        assert [take(queue), take(queue)] == [b"a", b"b"]
    with wal.Queue(backend()) as queue:
        assert [take(queue), take(queue)] == [b"", b"c"]
        assert is_empty(queue)


def test_take_waits_for_a_job_of_another_thread(queue: wal.Queue[bytes]) -> None:
    putter = threading.Timer(0.05, queue.put, (b"late",))
    putter.start()
    assert take(queue) == b"late"
    putter.join()


def test_take_raises_timeout_error_if_nothing_comes(queue: wal.Queue[bytes]) -> None:
    with pytest.raises(TimeoutError, match=r"no job became available within 0\.05 seconds"):
        with queue.take(timeout_s=0.05):
            pass


def test_threads_share_the_jobs(queue: wal.Queue[bytes]) -> None:
    done: Counter[bytes] = Counter()

    def work() -> None:
        while (job := take(queue)) != b"end":
            done[job] += 1

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    jobs = [b"%d" % number for number in range(300)]
    for start in range(0, 300, 10):
        queue.put(*jobs[start : start + 10])
    queue.put(*[b"end"] * 8)
    for thread in threads:
        thread.join(30)
    assert done == Counter(jobs)


def test_a_rejected_job_changes_nothing(queue: wal.Queue[bytes]) -> None:
    with pytest.raises(TypeError, match="a job must be bytes, not str"):
        queue.put(b"a", "b")  # type: ignore[arg-type]
    with pytest.raises(TypeError, match=r"write put\(\*jobs\)"):
        queue.put([b"a", b"b"])  # type: ignore[arg-type]
    with pytest.raises(wal.EntryTooLargeError):
        queue.put(b"a", bytes(8_000_000))
    assert is_empty(queue)


class Lookup(list):
    def __getattr__(self, name):
        raise KeyError(name)


@pytest.mark.parametrize(
    "collect",
    [list, Lookup, tuple, set, deque, iter, lambda jobs: (job for job in jobs), lambda jobs: Counter(jobs).keys()],
)
def test_several_json_jobs_in_one_argument_first_get_the_advice_to_unpack_them(path, collect):
    with wal.Queue(path, wal.JSON(str)) as queue:
        with pytest.raises(wal.RecordTypeError, match=r"^to put several jobs, write put\(\*jobs\)"):
            queue.put(collect(["ada", "bob"]))
        assert queue.put(*collect(["ada", "bob"])) == range(1, 3)


@pytest.mark.parametrize(
    ("codec", "job"),
    [
        (wal.JSON(str), 5),
        (wal.JSON(str), {"to": "ada"}),
        (wal.JSON(str), namedtuple("Mail", "to")("ada")),
        (wal.JSON(list), ["resize", (1, 2)]),
        (wal.Pickle(), [lambda: 1]),
    ],
)
def test_a_single_job_gets_no_advice_to_unpack_it(path, codec, job):
    with wal.Queue(path, codec) as queue, pytest.raises(wal.RecordTypeError) as refusal:
        queue.put(job)
    assert "put(*" not in str(refusal.value)


def test_the_error_of_a_codecs_subclass_keeps_its_class(path):
    class Refusal(wal.RecordTypeError):
        pass

    class Strict(wal.JSON):
        def encode(self, value):
            raise Refusal("never")

    with wal.Queue(path, Strict(str)) as queue, pytest.raises(Refusal, match=r"^never$"):
        queue.put(["ada"])


def test_a_list_is_one_job_if_the_codec_takes_lists(path):
    with wal.Queue(path, wal.JSON(list)) as queue:
        assert queue.put(["ada", "bob"]) == range(1, 2)
        assert take(queue) == ["ada", "bob"]


def test_a_queue_does_not_open_as_a_log(backend):
    with wal.Queue(backend()) as queue:
        for opener in wal.open, partial(wal.open, mode="r"), partial(wal.consumer, name="shipper"):
            with pytest.raises(wal.WALExistsError, match=r"wal\.Queue"):
                opener(backend())
        assert queue.put(b"not fenced") == range(1, 2)
        assert not list(queue.path.glob("consumers/shipper*"))


def test_a_log_does_not_open_as_a_queue(backend):
    with wal.open(backend()) as log:
        with pytest.raises(wal.WALExistsError, match=r"wal\.open"):
            wal.Queue(backend())
        assert log.append(b"not fenced") == 1


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("attempts", [1, 2], ids=["dead-lettered", "awaiting a retry"])
def test_a_short_look_is_quick_although_many_jobs_have_failed(backend, attempts):
    def calls_after_failures(count):
        queue.put(*[b"job"] * count)
        for _ in range(count):
            fail(queue, ValueError())
        assert is_empty(queue)  # this reads what the failures have appended
        return min(measure(lambda: is_empty(queue))["calls"] for _ in range(3))

    with wal.Queue(backend(), attempts=attempts, retry_delay_s=3600) as queue:
        few, many = calls_after_failures(1), calls_after_failures(50)
        assert len(queue.failed()) == (51 if attempts == 1 else 0)
    assert many < few + 25


@pytest.mark.parametrize("value", [None, "3", -1, float("nan")])
@pytest.mark.parametrize("option", ["attempts", "retry_delay_s"])
def test_an_invalid_option_is_named_and_creates_nothing(path, option, value):
    with pytest.raises((TypeError, ValueError), match=option):
        wal.Queue(path, **{option: value})
    assert not path.exists()


@pytest.mark.one_quick_case
def test_timedeltas_elapse_while_the_clock_is_frozen(backend):
    with freeze_time("2026-01-01"), wal.Queue(backend(), retry_delay_s=timedelta(milliseconds=10)) as queue:
        queue.put(b"job")
        assert fail(queue, ValueError()) == take(queue) == b"job"
        with pytest.raises(TimeoutError):
            take(queue, timedelta(milliseconds=10))


def test_a_refused_copy_leaves_the_queue_usable(queue):
    for duplicate in copy.copy, copy.deepcopy, pickle.dumps:
        queue.put(b"job")
        with pytest.raises(TypeError, match="Queue"):
            duplicate(queue)
        assert take(queue) == b"job"


def test_an_observer_sees_each_put(backend):
    commits = []

    class Commits(wal.Observer):
        def committed(self, commit):
            commits.append(commit)

    with wal.Queue(backend(), observer=Commits()) as queue:
        queue.put(b"a", b"b")
        queue.put(b"c")
        assert len(commits) == 2


def test_a_queue_runs_on_a_simulated_disk():
    disk = SimulatedDisk()
    with wal.Queue(disk.top / "jobs", attempts=1, fs=disk) as queue:
        queue.put(b"bad", b"good")
        fail(queue, ValueError())
    with wal.Queue(disk.top / "jobs", fs=disk) as queue:
        assert (len(queue), queue.failed()[0].job, take(queue)) == (1, b"bad", b"good")
    assert not queue.path.exists()
