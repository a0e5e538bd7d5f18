# SPDX-License-Identifier: Apache-2.0
"""``wal.Queue``: jobs in a log. See ``jobs`` for its records, and ``taker`` for how jobs are delivered."""

from __future__ import annotations

import inspect
import math
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any, Generic, Self, TypeVar, overload

from .._codec.classes import check_not_a_class
from .._codec.codec import Codec, check_codec
from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._disk.forks import call_in_child, current_process
from .._disk.ownership import Uncopyable
from .._engine.calls import Calls, is_in_signal_handler
from .._errors import EntryTooLargeError, LogFullError, WALClosedError, WALFailedError, WALLockedError
from .._log.log import Log
from .._options import integer
from .._remote.store import Store
from .._remote.urls import locate
from .._segment.batch import QUEUE
from .._times import Duration, seconds, timeout
from .attempts import AttemptRecords, AttemptsFile, Job
from .dispatcher import Taker, free_bytes, report_attempt, report_end, report_no_files, report_standby
from .jobs import DONE, JOB, MOST_EXTRA_BYTES, FailedJob, count_jobs, find_failed, pack, read_jobs

T = TypeVar("T")
V = TypeVar("V")

STANDBY_S = 1.0
"""How often ``run`` looks whether the process that takes the jobs has ended, or has fewer open files."""

DRAIN_CHECK_S = 0.01
"""How often ``close`` looks whether the jobs in progress are done."""

QUEUE_SEGMENT_BYTES = 2_000_000
"""
The segments of a queue are shorter than those of other logs: before one can be removed, all of its jobs must be done.
If jobs are tiny, recording that takes more space than they do.
"""

DONE_BYTES = 100
"""About how much space it takes to record that a job is done."""

CHECK_BYTES = 1_000_000
"""``put`` looks at the free space each time it has written so much."""

INTERRUPTS = KeyboardInterrupt, SystemExit, GeneratorExit
"""If one of these ends an attempt, the job is not to blame."""


def check_run(handler: object, workers: int) -> None:
    """Raise an error if these are no arguments for ``run``."""
    if not callable(handler):
        raise TypeError(f"the handler must be a function, not {handler!r:.80}. Write run(work), not run(work())")
    if workers < 1:
        raise ValueError(f"workers must be at least 1, not {workers}")


class _User:
    """Something that needs the queue: a call of ``take`` or ``run``, or one of its threads."""

    may_have_job = False


class Queue(Uncopyable, Generic[V]):
    """
    A queue of jobs on disk::

        with wal.Queue("jobs") as queue:
            queue.put(b"send the invoice")
            with queue.take(timeout_s=5) as job:
                send(job)

    Any number of threads and processes can put jobs. One process takes them, with any number of threads: the first one
    that calls ``take``, until it closes the queue or ends.

    At a URL, one process puts and takes. Opening the queue takes it over: the previous owner gets ``FencedError``.

    Args:
        path: The directory of the queue, a URL, or a store of ``wal.stores``: see ``open_storage``. If there is no
            queue, it is created.
        codec: Turns jobs into bytes and back; by default jobs are ``bytes``.
        attempts: After this many failed attempts, a job is put aside. See ``failed``.
        retry_delay_s: Wait this many seconds after the first failed attempt, and twice as long after each further one,
            but at most 10 minutes. So with the defaults, a job fails for good if it does not work for 9 minutes.
    """

    _fs: FileSystem = OPERATING_SYSTEM
    _segment_bytes = QUEUE_SEGMENT_BYTES
    _room = 0
    """How many bytes to put before looking at the disk again."""

    @overload
    def __init__(
        self: Queue[bytes],
        path: str | os.PathLike[str] | Store,
        codec: None = None,
        *,
        attempts: int = ...,
        retry_delay_s: Duration = ...,
    ) -> None: ...
    @overload
    def __init__(
        self,
        path: str | os.PathLike[str] | Store,
        codec: Codec[V],
        *,
        attempts: int = ...,
        retry_delay_s: Duration = ...,
    ) -> None: ...
    def __init__(
        self,
        path: str | os.PathLike[str] | Store,
        codec: Codec[Any] | None = None,
        *,
        attempts: int = 10,
        retry_delay_s: Duration = 1.0,
    ) -> None:
        check_codec(codec)
        attempts = attempts if attempts == math.inf else integer("attempts", attempts, minimum=1)
        retry_delay_s = seconds("retry_delay_s", retry_delay_s)
        place = locate(path)
        self._log: Log[bytes]
        self._open_attempts: Callable[[], AttemptsFile | AttemptRecords]
        if isinstance(place, Path):
            self._log = Log(place, None, segment_bytes=self._segment_bytes, metadata=QUEUE, fs=self._fs)
            self._open_attempts = partial(AttemptsFile, place / "attempts", self._fs)
        else:
            self._log = Log(place, None, metadata=QUEUE)
            self._open_attempts = partial(AttemptRecords, self._log)
        self.path = self._log.path
        self._codec = codec
        self._most_attempts = attempts
        self._retry_delay_s = retry_delay_s
        self._renew_locks()
        call_in_child(self, Queue._renew_locks)
        self._taker: Taker | None = None
        self._is_closing = False  # no more jobs are taken
        self._is_closed = False
        self._run_error: Exception | None = None

    def _renew_locks(self) -> None:
        self._calls = Calls(self.path)
        self._opening = threading.Lock()
        self._users: dict[_User, int] = {}  # and their threads

    # ---------------------------------------------------------------------------------------------- put and take

    def put(self, *jobs: V) -> range:
        """
        Put jobs into the queue, all or none. When this returns, they are durable.

        Returns:
            Their indexes. ``failed``, the command ``wal jobs``, and log records show them, too.

        Raises:
            EntryTooLargeError: A job is longer than 8 MB.
            LogFullError: The disk is almost full. Nothing has changed, and the jobs that are there can be finished.
            FencedError: Another process has opened the queue at the URL.
            WALFailedError: A write or a sync failed, or ``run``. Close the queue, and open it again.
        """
        current_process()  # before _calls, which a forked child gets anew
        return self._calls.call(self._log.extend, self._records(jobs))

    def _records(self, jobs: Iterable[V]) -> list[bytes]:
        if self._run_error is not None:
            reason = f"nobody works on jobs here, since run has failed: {self._run_error}. Open the queue again"
            raise WALFailedError(self.path, reason) from self._run_error
        records = [pack(JOB, 0, self._encode(job)) for job in jobs]
        self._log._check_size(records)
        self._check_disk(records)
        return records

    def _check_disk(self, records: list[bytes]) -> None:
        """Raise ``LogFullError`` if these records would take the space that finished jobs need."""
        size = sum(map(len, records))
        self._room -= size
        if self._room < 0:
            if free_bytes(self.path) < size + DONE_BYTES * len(self._log):
                reason = "the disk is almost full. The rest is for finishing jobs. Make room, or wait"
                raise LogFullError(self.path, reason)
            self._room = CHECK_BYTES

    def _encode(self, job: V) -> bytes:
        data: Any = job if self._codec is None else self._codec.encode(job)
        if type(data) is not bytes:
            check_not_a_class(data)
            name = type(data).__name__
            if isinstance(data, (list, tuple)):
                raise TypeError(f"a job must be bytes, not {name}. To put several jobs, write put(*jobs)")
            raise TypeError(
                f"a job must be bytes, not {name}. Encode it, or open the queue with codec=wal.JSON({name})"
            )
        if len(data) > (limit := self._log._longest_value - MOST_EXTRA_BYTES):
            raise EntryTooLargeError(len(data), limit, f"a job of {len(data):,} bytes exceeds the limit of {limit:,}")
        return data

    @contextmanager
    def take(self, timeout_s: Duration | None = None) -> Iterator[V]:
        """
        Take the next job. It is done when the ``with`` block ends, and then never delivered again.

        If the block raises, or the process dies, the job is delivered again. Each of these counts as an attempt, except
        for ``KeyboardInterrupt`` and ``SystemExit``. ``close`` waits until the block ends.

        Args:
            timeout_s: How many seconds to wait for a job; by default forever.

        Raises:
            TimeoutError: There was no job, or all of them wait for another attempt.
            WALLockedError: Another process takes the jobs.
            FencedError: Another process has opened the queue at the URL. At the end of the block, this means that the
                job is delivered again there.
        """
        timeout_s = timeout("timeout_s", timeout_s)
        with self._use() as user:
            taker = self._open_taker()
            user.may_have_job = True
            taken = self._calls.call(taker.wait, timeout_s, user)
            if taken is None:
                user.may_have_job = False
                raise taker.timeout_error(timeout_s)
            try:
                yield self._decode(taken.data)
            except BaseException as error:
                is_interrupt = isinstance(error, INTERRUPTS) or self._is_refused_job(error)
                self._calls.call(taker.give_back, taken, None if is_interrupt else error)
                self._calls.call(taker.clean)
                user.may_have_job = False
                raise
            self._calls.call(self._finish, taker, taken)
            user.may_have_job = False

    @contextmanager
    def _use(self) -> Iterator[_User]:
        """Keep the log open until this block ends. If ``close`` was called meanwhile, the last such block closes it."""
        current_process()  # a forked child has other users
        user, users = _User(), self._users
        try:
            users[user] = threading.get_ident()
            yield user
        finally:
            users.pop(user, None)
            if user.may_have_job and self._taker is not None:
                self._taker.was_interrupted = True
            if self._is_closing and not users:
                self._calls.call_close(self._close)

    def _is_refused_job(self, error: BaseException) -> bool:
        """Return whether an attempt has ended because it wanted another job, and the queue is about to be closed."""
        return self._is_closing and isinstance(error, WALClosedError)

    def _finish(self, taker: Taker, job: Job) -> None:
        taker.finish(job).wait()
        taker.clean()

    def run(self, handler: Callable[[V], object], *, workers: int = 1) -> None:
        """
        Take jobs and call ``handler`` with each, until the queue is closed.

        To end it, call ``close`` in another thread, in a signal handler, or in ``handler``. The jobs in progress are
        completed first, also after Ctrl-C. A second Ctrl-C ends this immediately and closes the queue, and the jobs are
        delivered again.

        If ``handler`` raises an exception, the job is delivered again, as with ``take``. The exception is logged
        as a warning. If another process takes the jobs, this continues when that one ends.

        If this fails, it logs an error, too, since nobody may look at the thread. After that, ``put`` raises
        ``WALFailedError``.

        Args:
            handler: Works on a job. Threads call it at the same time.
            workers: The number of threads.

        Raises:
            WALFailedError: A write or a sync failed. Close the queue, and open it again.
        """
        check_run(handler, workers)
        if inspect.iscoroutinefunction(handler):
            raise TypeError("the handler is an async function. Use it with wal.aio.Queue")
        is_over = threading.Event()
        ended: SimpleQueue[BaseException | None] = SimpleQueue()

        def work() -> None:
            try:
                self._work(taker, handler, is_over)
                ended.put(None)
            except BaseException as error:
                ended.put(error)

        threads: list[threading.Thread] = []
        with self._use():
            try:
                taker = self._stand_by()
                # Daemons, so that a second Ctrl-C ends the program. Otherwise, this waits for them.
                threads += [threading.Thread(target=work, name="wal-queue", daemon=True) for _ in range(workers)]
                for thread in threads:
                    thread.start()
                for _ in threads:
                    if error := ended.get():
                        raise error
            except WALClosedError:
                pass  # it ends the waiting
            except Exception as error:
                self._end_run(error)
                raise
            finally:
                is_over.set()  # each thread completes its job first
                self._join(threads)

    def _end_run(self, error: Exception) -> None:
        """Accept no more jobs, or a service would go on as if somebody worked on them."""
        report_end(self.path, error)
        self._run_error = error

    def _work(self, taker: Taker, handler: Callable[[V], object], is_over: threading.Event) -> None:
        """Work on jobs in one thread of ``run``."""
        with self._use():
            while not is_over.is_set():
                try:
                    taken = taker.wait(1.0)
                except OSError as error:
                    report_no_files(self.path, error)
                    time.sleep(STANDBY_S)
                    continue
                if taken is None:
                    continue
                if is_over.is_set():
                    taker.give_back(taken)
                    break
                try:
                    if inspect.iscoroutine(result := handler(self._decode(taken.data))):
                        result.close()
                        raise TypeError("the handler has returned a coroutine. Use it with wal.aio.Queue")
                except BaseException as error:
                    # No signal handler can raise a SystemExit in this thread. But a child that the handler forks can.
                    if isinstance(error, (KeyboardInterrupt, GeneratorExit)) or not taker.is_owner:
                        taker.give_back(taken)
                        raise
                    if self._is_refused_job(error):
                        taker.give_back(taken)
                        break
                    attempt = taken.attempts
                    delay_s = taker.give_back(taken, error)
                    report_attempt(self.path, taken.number, attempt, delay_s, error)
                    taker.clean()
                else:
                    self._finish(taker, taken)

    def _join(self, threads: list[threading.Thread]) -> None:
        try:
            for thread in threads:
                if thread.ident is not None:
                    thread.join()
        except KeyboardInterrupt:
            self._is_closing = True
            self._calls.call_close(self._close)
            raise

    def _stand_by(self) -> Taker:
        """Return the taker as soon as no other process takes the jobs."""
        is_reported = False
        while True:
            try:
                return self._open_taker()
            except WALLockedError as error:
                if not is_reported:
                    report_standby(self.path, error)
                    is_reported = True
            except OSError as error:
                report_no_files(self.path, error)
            time.sleep(STANDBY_S)

    def _decode(self, data: bytes) -> V:
        job: Any = data if self._codec is None else self._codec.decode(data)
        return job  # type: ignore[no-any-return]

    def _open_taker(self) -> Taker:
        current_process()
        return self._calls.call(self._get_taker)

    def _get_taker(self) -> Taker:
        with self._opening:
            if self._is_closing:
                raise WALClosedError(f"{self.path} is closed")
            self._log._check()  # so that a process that stands by ends, too, if it cannot put jobs any more
            if self._taker is None or not self._taker.is_owner:  # a forked child is not
                attempts = self._open_attempts()
                self._taker = Taker(
                    self._log, attempts, self._most_attempts, self._retry_delay_s, self._segment_bytes, self._users
                )
                if self._is_closing:  # since a moment ago
                    self._taker.end()
            return self._taker

    def __len__(self) -> int:
        """
        How many jobs wait or are in progress, without those that have failed too often.

        Any process can ask. This reads the whole log.
        """
        return read_jobs(self._log, count_jobs)

    def __bool__(self) -> bool:
        return True  # `if queue` should not read the log

    def failed(self) -> list[FailedJob[V]]:
        """Return the jobs that have failed too often, in any process. They stay until ``retry`` or ``discard``."""
        return read_jobs(self._log, partial(find_failed, self._codec))

    def retry(self, *indexes: int) -> None:
        """
        Put failed jobs back into the queue, in any process. They have all their attempts again.

        Raises:
            LogFullError: The disk is almost full, as for ``put``.
            LookupError: There is no failed job with this index (any more).
        """
        records = [pack(JOB, job._record, job.data, "", job._name, job.index) for job in self._find_failed(indexes)]
        self._check_disk(records)
        self._calls.call(self._log.extend, records)

    def discard(self, *indexes: int) -> None:
        """
        Remove failed jobs for good, in any process.

        Raises:
            LookupError: There is no failed job with this index (any more).
        """
        records = [pack(DONE, job._record, name=job._name) for job in self._find_failed(indexes)]
        self._calls.call(self._log.extend, records)

    def _find_failed(self, indexes: tuple[int, ...]) -> list[FailedJob[V]]:
        failed = {job.index: job for job in self.failed()}
        for index in indexes:
            if index not in failed:
                raise LookupError(f"{self.path}: there is no failed job {index}. See failed()")
        return [failed[index] for index in dict.fromkeys(indexes)]

    # ---------------------------------------------------------------------------------------------------- close

    def close(self) -> None:
        """
        Take no more jobs, wait until those in progress are done, and close the queue. A second call does nothing.

        This ends ``run``, and a ``take`` that waits for a job gets ``WALClosedError``. Ctrl-C ends the waiting for jobs
        in progress: they are delivered again, and this does not count as an attempt.

        If you call this in a signal handler, or while you work on a job, it does not wait: the queue is closed when the
        jobs in progress are done. To wait for that later, call this again, or end the ``with`` block.
        """
        self._is_closing = True
        if self._taker is not None:
            self._taker.end()
        is_user = threading.get_ident() in list(self._users.values())
        if not is_user and not (self._users and is_in_signal_handler()):  # otherwise, see _use()
            self._calls.call_close(self._drain)

    def _drain(self) -> None:
        try:
            while self._users and not self._is_closed:
                time.sleep(DRAIN_CHECK_S)
        finally:
            self._close()

    def _close(self) -> None:
        with self._opening:  # another thread may just have become the taker
            if self._taker is not None and self._taker.is_owner:
                self._taker.close()
            self._is_closed = True
            self._log.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
