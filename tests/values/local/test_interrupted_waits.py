"""An exception that arrives while a writer waits for its turn, like a green thread's timeout, stops no log."""

import errno
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from unittest.mock import Mock

import pytest

import wal
from support.damage import overwrite
from support.faults import FaultyFileSystem
from support.interrupts import Interrupt
from support.logs import HANG
from support.value_logs import values
from support.waiting import wait_until
from wal._disk.files import OPERATING_SYSTEM, open_directory
from wal._segments.directory import commit
from wal._segments.directory.locks import has_writer
from wal._values.local import backend, shared_writer


class Killed(BaseException):
    """Like the timeouts and kills of gevent and eventlet, this is not an ``Exception``."""


@pytest.fixture(params=["in its pause", "waiting for the lock"])
def interrupt(request, memory, monkeypatch):
    """A function that makes the next commit wait, and raises an error in that wait."""
    is_pause = request.param == "in its pause"
    monkeypatch.setattr(shared_writer, "TURN_S", -1 if is_pause else HANG)

    def interrupt(error, meanwhile=lambda: None):
        def sleep(seconds):
            monkeypatch.setattr(shared_writer, "time", time)
            meanwhile()
            if not is_pause:
                OPERATING_SYSTEM.unlock_directory(other.fd)
            raise error

        if not is_pause:
            OPERATING_SYSTEM.relock_directory(other.fd)
        monkeypatch.setattr(shared_writer, "time", Mock(wraps=time, sleep=sleep))
        return pytest.raises(error)

    with closing(open_directory(OPERATING_SYSTEM, memory)) as other:
        yield interrupt


@pytest.mark.parametrize("error", [Killed, TimeoutError, KeyboardInterrupt])
def test_an_interrupted_append_writes_nothing_and_reports_no_failure(memory, interrupt, error, caplog):
    with wal.open(memory) as log:
        log.append(b"first")
        with interrupt(error):
            log.append(b"interrupted")
        log._commits.flush()  # must not wait for the dropped save
        assert log.append(b"second") == 2
        assert values(log) == [b"first", b"second"]
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


def test_the_group_of_an_interrupted_leader_is_written_by_another_of_its_callers(memory, interrupt, monkeypatch):
    monkeypatch.setattr(commit, "MAX_SLEEP_S", 2 * HANG)
    waiting = []

    def let_the_others_wait():
        waiting.extend(pool.submit(each.wait) for each in others)
        wait_until(lambda: len(log._commits._asleep) == 2)

    with ThreadPoolExecutor(2) as pool, wal.open(memory) as log:
        log.append(b"first")
        leader, *others = [log.submit([value]) for value in (b"a", b"b", b"c")]
        with interrupt(Killed, let_the_others_wait):
            leader.wait()
        assert [each.result(HANG) for each in waiting] == [range(3, 4), range(4, 5)]
        assert leader.wait() == range(2, 3)
        assert values(log) == [b"first", b"a", b"b", b"c"]


def test_an_interrupted_close_acknowledges_nothing_and_releases_the_log(memory, interrupt):
    log = wal.open(memory)
    log.append(b"first")
    pending = log.submit([b"unwritten"])
    with interrupt(Killed):
        log.close()
    with pytest.raises(wal.WALFailedError):
        pending.wait()
    with wal.open(memory) as log:
        assert log.append(b"second") == 2


def test_a_queue_continues_after_an_interrupted_put_and_acknowledgement(memory, interrupt):
    with wal.Queue(memory) as queue:
        queue.put(b"first")
        with interrupt(Killed):
            queue.put(b"interrupted")
        queue.put(b"second")
        with pytest.raises(Killed), queue.take(timeout_s=HANG):
            interrupt(Killed)
        with queue.take(timeout_s=HANG) as job:
            assert job == b"second"
    with wal.Queue(memory) as queue, pytest.raises(TimeoutError), queue.take(timeout_s=0):
        pass


def interrupt_next_sleep(monkeypatch, error):
    """Raise in the next sleep of any module, and expect the block to end with that."""
    real = time.sleep

    def sleep(seconds):
        monkeypatch.setattr(time, "sleep", real)
        raise error

    monkeypatch.setattr(time, "sleep", sleep)
    return pytest.raises(error)


@pytest.mark.parametrize("error", [Killed, TimeoutError])
@pytest.mark.parametrize("wait", ["first append of a child", "rotation by age", "descriptors", "probe of the tail"])
def test_no_other_wait_of_an_append_stops_the_log(memory, monkeypatch, wait, error, caplog):
    monkeypatch.setattr(backend, "REMOVAL_S", -1)
    monkeypatch.setattr(backend, "is_newest_too_old", lambda *_: wait == "rotation by age")
    monkeypatch.setattr(shared_writer, "CHECK_S", -1)
    disk = FaultyFileSystem()
    with wal.open(memory, keep=wal.Keep(seconds=1000), fs=disk) as log:
        log.append(b"first")
        if wait == "first append of a child":  # what a fork does
            log._backend._writer.abandon()
            log._backend.abandon()
        if wait == "descriptors":
            disk.fail("is_at", error=errno.EMFILE)
        elif wait == "probe of the tail":
            disk.unlink(memory / "tail")
            disk.fail("lock_shared", error=BlockingIOError())
        else:
            disk.fail("relock_directory", error=BlockingIOError())
        with interrupt_next_sleep(monkeypatch, error):
            log.append(b"interrupted")
        assert log.append(b"second") == 2
        assert values(log) == [b"first", b"second"]
        assert has_writer(memory)
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


def test_an_error_of_the_system_before_the_write_still_stops_the_log(memory, monkeypatch):
    monkeypatch.setattr(shared_writer, "CHECK_S", -1)
    with wal.open(memory, fs=(disk := FaultyFileSystem())) as log:
        disk.fail("is_at", error=errno.EIO)
        for _ in range(2):
            with pytest.raises(wal.WALFailedError):
                log.append(b"refused")


@pytest.mark.slow
@pytest.mark.posix("deleting a file that is open")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # in a generator that is being freed
@pytest.mark.parametrize("other_writer", ["appends", "rotates", "dies before publishing", "loses the tail"])
def test_ctrl_c_while_catching_up_with_another_writer_loses_nothing(memory, other_writer):
    def run(path, number):
        with wal.open(path) as log, wal.open(path) as other:
            acknowledged = {(log.append(b"first"), b"first")}
            published = (path / "tail").read_bytes()
            acknowledged.add((other.append(b"other"), b"other"))
            if other_writer == "rotates":
                other._backend._writer.rotate()
            elif other_writer == "dies before publishing":
                overwrite(path / "tail", 0, published)
            elif other_writer == "loses the tail":
                (path / "tail").unlink()
            with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
                acknowledged.add((log.append(b"interrupted"), b"interrupted"))
            for writer, value in (log, b"second"), (other, b"third"), (log, b"fourth"):
                with suppress(wal.WALFailedError):
                    acknowledged.add((writer.append(value), value))
        with wal.open(path) as log:
            assert acknowledged <= set(log.read()), interrupt.places[-1]
        wal.verify(path)
        return interrupt

    for number in run(memory / "0", 0).different:
        run(memory / str(number), number)


def test_a_step_that_ctrl_c_has_abandoned_is_collected_silently(monkeypatch):
    """Ctrl-C can arrive after the generator has yielded, but before the ``with`` block begins."""
    ignored = []
    monkeypatch.setattr("sys.unraisablehook", ignored.append)
    shared_writer.before_write().__enter__()
    assert ignored == []
