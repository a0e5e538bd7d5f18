"""
A signal handler can close a queue, a state machine, or a replicator, whatever it interrupts.

The handler is simulated: a call that it would interrupt calls ``close`` in its middle.
"""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import wal
from support.logs import comes_to_its_end
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM, OperatingSystem, open_directory
from wal._queue.dispatcher import Dispatcher
from wal._values.log import Log


@dataclass
class Stopped:
    seconds: int


class SignalDuringSync:
    """
    During the next sync, lets another thread make a call until that waits for the sync, and then calls ``close``.

    Attributes:
        other: The other thread.
    """

    def __init__(
        self, monkeypatch: pytest.MonkeyPatch, log: Log[bytes], call: Callable[[], object], close: Callable[[], None]
    ) -> None:
        self.other = threading.Thread(target=call)
        real = OPERATING_SYSTEM.fdatasync

        def fdatasync(fd: int) -> None:
            monkeypatch.setattr(OperatingSystem, "fdatasync", staticmethod(real))
            self.other.start()
            while not log._commits._asleep:
                time.sleep(0)
            close()
            real(fd)

        monkeypatch.setattr(OperatingSystem, "fdatasync", staticmethod(fdatasync))


def test_a_signal_handler_can_close_a_queue(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    queue = wal.Queue(path, attempts=1)
    queue.put(b"one")
    queue._session.open_dispatcher()

    def fail() -> None:
        with pytest.raises(ValueError, match="this job fails"), queue.take():
            raise ValueError("this job fails")

    signal = SignalDuringSync(monkeypatch, queue._log, fail, queue.close)
    assert comes_to_its_end(lambda: queue.put(b"two"))
    signal.other.join()
    with pytest.raises(wal.WALClosedError):
        queue.put(b"three")
    with wal.Queue(path) as queue:
        assert [job.job for job in queue.failed()] == [b"one"]
        with queue.take(timeout_s=0) as job:
            assert job == b"two"


def test_a_signal_handler_ends_the_waiting_for_a_job(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    queue = wal.Queue(path)
    errors: list[BaseException] = []

    def take() -> None:
        with pytest.raises(wal.WALClosedError) as error, queue.take():
            pass
        errors.append(error.value)

    dispatcher = queue._session.open_dispatcher()
    monkeypatch.setattr(dispatcher._watch, "wait", lambda _: queue.close())
    assert comes_to_its_end(take) and errors
    assert not dispatcher.is_owner


def test_a_signal_handler_cannot_take_a_job_while_its_thread_does(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Not even while the thread opens the queue for that. The handler would wait for its own thread."""
    errors: list[str] = []
    jobs: list[bytes] = []

    class InterruptedDispatcher(Dispatcher):
        def __init__(self, *arguments: Any) -> None:
            try:
                take()
            except RuntimeError as error:
                errors.append(str(error))
            super().__init__(*arguments)

    def take() -> None:
        with queue.take(timeout_s=0) as job:
            jobs.append(job)

    monkeypatch.setattr("wal._queue.session.Dispatcher", InterruptedDispatcher)
    queue = wal.Queue(path)
    queue.put(b"one", b"two")
    assert comes_to_its_end(take)
    assert len(errors) == 1 and "only close() can be called there" in errors[0]
    take()
    queue.close()
    assert jobs == [b"one", b"two"]


def test_a_signal_handler_can_close_a_state_machine(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def count(state: int, event: bytes) -> int:
        return state + 1

    machine = wal.StateMachine(path, count, 0)

    def save_snapshot() -> None:
        with machine._snapshot_lock:
            machine._store(machine._capture())

    signal = SignalDuringSync(monkeypatch, machine._core.events._log, save_snapshot, machine.close)
    assert comes_to_its_end(partial(machine.update, b"one"))
    signal.other.join()
    with pytest.raises(wal.WALClosedError):
        machine.update(b"two")
    with wal.StateMachine(path, count, 0) as machine:
        assert machine.state == 1


def test_a_signal_handler_can_close_a_replicator(path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(path) as log:
        log.append(b"one")
        replicator = wal.Replicator(path, (tmp_path / "copy").as_uri(), interval_s=1000)
        replicator.sync()
        log.append(b"two")
        copy = ReplicaWriter.copy

        def interrupted(copier: Any, progress) -> None:
            monkeypatch.setattr(ReplicaWriter, "copy", copy)
            replicator.close()
            copy(copier)

        monkeypatch.setattr(ReplicaWriter, "copy", interrupted)
        assert comes_to_its_end(replicator.sync)
        with pytest.raises(wal.WALClosedError):
            replicator.sync()
    wal.restore((tmp_path / "copy").as_uri(), tmp_path / "restored")
    with wal.open(tmp_path / "restored", "r") as reader:
        assert [value for _, value in reader] == [b"one", b"two"]


@pytest.mark.parametrize("moment", ["after locking", "before unlocking"])
def test_an_exception_from_a_signal_handler_does_not_leave_the_log_locked(path: Path, moment: str) -> None:
    """The program may catch it, and continue. Other processes must be able to append."""

    class Interrupted(OperatingSystem):
        is_armed = False

        def interrupt(self, at: str) -> None:
            if self.is_armed and at == moment:
                self.is_armed = False
                raise KeyboardInterrupt

        def relock_directory(self, fd: int) -> None:
            super().relock_directory(fd)
            self.interrupt("after locking")

        def unlock_directory(self, fd: int) -> None:
            self.interrupt("before unlocking")
            super().unlock_directory(fd)

    fs = Interrupted()
    log: Log[bytes] = Log(path, None, fs=fs)
    with wal.open(path) as other, log:
        log.append(b"first")
        for call in partial(log.trim, 2), partial(log.append, b"second"):
            fs.is_armed = True
            with pytest.raises(KeyboardInterrupt):
                call()
            lock = open_directory(OPERATING_SYSTEM, path)
            OPERATING_SYSTEM.lock_directory(lock.fd)
            lock.close()
        other.append(b"next")


def test_an_earlier_exception_of_a_signal_handler_is_no_answer(path: Path) -> None:
    """A program may append something while it ends."""

    def stop(_: int, frame: FrameType | None) -> None:
        raise TimeoutError("too long")

    log = wal.open(path, codec=wal.JSON(Stopped))
    signal.signal(signal.SIGTERM, stop)
    try:
        signal.raise_signal(signal.SIGTERM)
    except TimeoutError:
        with pytest.raises(wal.RecordTypeError), log:
            log.append(Stopped(1.5))  # type: ignore[arg-type]
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
