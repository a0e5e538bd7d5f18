# SPDX-License-Identifier: Apache-2.0
"""
The side of a queue that takes jobs.

Waiting jobs stay on disk. The ``Taker`` reads them in order, a few in advance. While a job waits for another attempt,
it stays in memory if it is short and there are not too many. Otherwise, only its place does, and it is read again.

If a job kills the process, nobody knows which one of those in progress it was. So all lose an attempt. Those that have
none left get one more when the queue is opened again: they are taken first, and one at a time. Then only the one to
blame is put aside. This cannot be done for somebody who holds one of them, and waits for another one without a time
limit.
"""

from __future__ import annotations

import logging
import math
import os
import threading
import time
from collections import deque
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from heapq import heappop, heappush
from pathlib import Path
from typing import Any

from .._disk.files import is_from_handler, is_out_of_files
from .._errors import CompactedError, CorruptionError, WALClosedError, WALError, WALLockedError, WALNotFoundError
from .._log.local.cursor import ValueCursor
from .._log.log import Log, Pending
from .attempts import ALONE, IN_PROGRESS, SUSPECT, WAITING, AttemptRecords, AttemptsFile, Job, Recorded
from .jobs import DONE, FAILED, JOB, TRIED, Replaced, pack, unpack

MOST_DELAY_S = 600.0
"""The time between two attempts does not grow beyond this."""

SHORT_BYTES = 10_000
"""Up to this length, jobs stay in memory while they wait for another attempt."""

MOST_SHORT = 10_000
"""If this many jobs wait for another attempt, only the places of further ones stay in memory."""

AGAIN_BYTES = 1_000_000
MOST_AGAIN = 8
"""
Reading a job again means to read all that were saved together with it. So about this many bytes of those that follow
are kept, for so many places: jobs that were put together also fail together, and are tried again in the same order.
"""

SUSPECT_S = 0.05
"""How often to look whether a job that has to run alone is done."""

SPARE_BYTES = 50_000_000
SPARE_PART = 0.25
"""
``put`` leaves this much space on the disk, or this part of a small one. Finishing a job takes space, too, and only when
many are done, a file of the log can be removed.
"""

_logger = logging.getLogger("wal")


def free_bytes(path: Path) -> float:
    """Return how much space a queue may use besides that for finishing jobs."""
    try:
        disk = os.statvfs(path)
    except OSError:
        return math.inf  # the next write says what is wrong
    if not disk.f_blocks:
        return math.inf  # some file systems have no size
    return disk.f_frsize * (disk.f_bavail - min(SPARE_BYTES / disk.f_frsize, SPARE_PART * disk.f_blocks))


def describe(error: BaseException) -> str:
    """Return the class and the message of what an attempt has raised."""
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # from its __str__
        return type(error).__name__


def report_attempt(path: Path, job: int, attempt: int, delay_s: float | None, error: BaseException) -> None:
    """Log a failed attempt, and when the next one comes."""
    extra = {"wal_event": "attempt_failed", "wal_path": str(path), "wal_job": job, "wal_attempt": attempt}
    then = "" if delay_s is None else f", and is tried again in {delay_s:g} seconds"
    with suppress(Exception):  # a logging handler has failed, too, maybe in the same outage
        _logger.warning(
            "%s: job %d has failed in attempt %d%s: %r", path, job, attempt, then, error, exc_info=error, extra=extra
        )


def report_standby(path: Path, error: WALLockedError) -> None:
    """Log that ``run`` waits for another process."""
    extra = {"wal_event": "standby", "wal_path": str(path)}
    _logger.info("%s: %s. This one stands by, and takes over when that one ends", path, error.reason, extra=extra)


def report_no_files(path: Path, error: OSError) -> None:
    """Log that ``run`` waits until the process has fewer open files. Raise any other error."""
    if not is_out_of_files(error):
        raise error
    extra = {"wal_event": "no_files", "wal_path": str(path), "wal_error": repr(error)}
    _logger.warning("%s: no job can be taken, since too many files are open. Will try again", path, extra=extra)


def report_end(path: Path, error: Exception) -> None:
    """Log that ``run`` has failed. If nobody awaits its task, the exception stays hidden until the program ends."""
    extra = {"wal_event": "run_failed", "wal_path": str(path), "wal_error": repr(error)}
    _logger.error("%s: run has failed, and takes no more jobs: %s", path, describe(error), extra=extra)


class Taker:
    """
    Delivers the jobs of a queue. There is one taker at a time for each queue. Thread-safe.

    A signal handler can raise an exception in the middle of any call, and the program may catch it. Then the place of a
    job may be lost: it is neither waiting nor in progress, or the call that has started it is over. So after that, set
    ``was_interrupted``, and the next call finds such jobs.

    Args:
        log: The queue.
        attempts: Where the attempts are recorded. It is closed with this.
        most_attempts: After this many attempts, a job has failed.
        retry_delay_s: How long a job waits before the second attempt. Before each further one, it waits twice as long.
        segment_bytes: The length of the log's segments.
        users: The calls of ``Queue.take`` and ``run`` that are not over, and their threads.
    """

    def __init__(
        self,
        log: Log[bytes],
        attempts: AttemptsFile | AttemptRecords,
        most_attempts: int,
        retry_delay_s: float,
        segment_bytes: int,
        users: Mapping[Any, int],
    ) -> None:
        self._log = log
        self._most_attempts = most_attempts
        self._retry_delay_s = retry_delay_s
        self._segment_bytes = segment_bytes
        self._users = users
        self._lock = threading.RLock()  # guards everything below
        self._changed = threading.Condition(self._lock)
        self.was_interrupted = False
        self._is_closing = False  # no more jobs are started
        self._is_watched = False
        self._left: dict[int, Job] = {}  # all jobs that were read and are not done, by index
        self._failed: dict[int, Job] = {}  # those that have failed too often, by the index that ``failed`` shows
        self._ready: deque[Job] = deque()
        self._delayed: list[tuple[float, int, Job]] = []  # a heap: when to start them again, and their indexes
        self._again: deque[dict[int, bytes]] = deque(maxlen=MOST_AGAIN)  # records that were read again, by index
        self._suspects: set[Job] = set()  # as long as there are any, jobs are taken one at a time
        self._last: Job | None = None  # that was started
        self._cursor: ValueCursor | None = None
        self._offset = 0  # how many bytes the cursor has read
        self._clean_at = segment_bytes // 2
        self._cleaning = threading.Lock()
        self._attempts = attempts
        try:
            self._watch = log._new_watch()
            self._recover()
        except BaseException:
            self._attempts.close()
            raise

    def _recover(self) -> None:
        """Find out which records were replaced, and how often jobs were started."""
        # A killed taker may have written something that only the next commit finds. That must come before all else.
        self._log.append(pack(DONE, 0))
        self._next = self._log.first_index  # what the cursor reads next
        self._recovered = 0  # the last record that another taker may have written
        found = Replaced()
        tried: dict[int, Recorded] = {}
        for index, record in self._log:
            found.add(index, record)
            kind, replaces, data, _, name, _ = unpack(record)
            if replaces:
                moved = tried.pop(replaces, None)
                if moved and kind == JOB:
                    tried[index] = moved
            elif kind == TRIED:
                tried[name] = Recorded.decode(data)
            self._recovered = index
        if found.strays:  # the records that show this may be removed first
            self._log.extend([pack(DONE, index) for index in sorted(found.strays)])
        self._replaced = found.replaced  # later, it has only what the cursor has not reached yet
        self._started = self._attempts.read(tried, lambda index: index >= self._next and index not in self._replaced)
        in_progress = [index for index, (_, recorded) in self._started.items() if recorded.state == IN_PROGRESS]
        for index in in_progress:
            slot, recorded = self._started[index]
            recorded = recorded._replace(state=ALONE if len(in_progress) == 1 else SUSPECT)
            self._started[index] = slot, recorded
            self._attempts.record(index, slot, recorded)
        suspects = {index for index, (_, recorded) in self._started.items() if self._is_suspect(recorded)}
        if suspects:
            for index, record in self._log.read(min(suspects), max(suspects) + 1):
                if index in suspects:
                    self._read_record(index, record)
                    self._suspects.add(self._left[index])
                    self._replaced.add(index)  # the cursor passes over it
            extra = {"wal_event": "careful_start", "wal_path": str(self._log.path)}
            message = (
                "%s: the last process ended in the middle of some jobs. One of them may be to blame, so they get one"
                " more attempt, one at a time: %s"
            )
            numbers = ", ".join(map(str, sorted(job.number for job in self._suspects)))
            _logger.warning(message, self._log.path, numbers, extra=extra)

    def _is_suspect(self, recorded: Recorded) -> bool:
        """Return whether a job needs one more attempt, alone."""
        return recorded.state == SUSPECT and recorded.attempts >= self._most_attempts

    # --------------------------------------------------------------------------------------------- read the log

    def _read(self) -> bool:
        """Read the next records, and return whether there were any."""
        cursor, self._cursor = self._cursor, None  # so that whatever interrupts this, no record is skipped
        if cursor is None:
            cursor = self._log._cursor(self._next)
        try:
            records = cursor.read_batch(1000)
        except (CompactedError, CorruptionError, WALNotFoundError):
            self._log._check()  # maybe this is another log now
            raise
        self._next = cursor.next_index - len(records)  # a salvaged log has gaps
        for record in records:
            self._read_record(self._next, record)
            self._offset += len(record)
            self._next += 1
        if records:
            self._offset += self._log._save_bytes
        self._cursor = cursor
        return bool(records)

    def _read_record(self, index: int, record: bytes) -> None:
        if index in self._replaced or index in self._left:
            return
        kind, replaces, data, _, name, number = unpack(record)
        if kind == TRIED:
            return
        if index > self._recovered:
            if name and kind != FAILED:  # retry() or discard()
                if not self._settle(name, index):
                    if kind == JOB:
                        self._log.append(pack(DONE, index))
                    return
            elif name or (replaces and kind == JOB):  # Ctrl-C has interrupted _append_again()
                self._follow_move(self._failed.get(name) if name else self._left.get(replaces), index)
                return
        if kind == DONE:
            return
        job = self._left[index] = Job(index, number or index, self._offset, len(record), data, kind == FAILED)
        if job.has_failed:
            job.data = b""
            self._failed[name or index] = job
        else:
            job.slot, recorded = self._started.pop(index, (-1, Recorded()))
            job.attempts = recorded.attempts
            self._continue(job, recorded)

    def _continue(self, job: Job, recorded: Recorded) -> None:
        """Decide what becomes of a job after a restart."""
        if recorded.state == ALONE and job.attempts >= self._most_attempts:
            self._fail(job, f"the process ended during attempt {job.attempts}")
        elif (failures := job.attempts - (recorded.state != WAITING)) and not self._is_suspect(recorded):
            # The process may end again and again, for another reason. So this also delays what was in progress.
            delay_s = self._delay_s(failures)
            self._delay(job, time.monotonic() + min(max(recorded.time_s + delay_s - time.time(), 0.0), delay_s))
        else:
            self._ready.append(job)

    def _settle(self, name: int, index: int) -> bool:
        """Forget a failed job that was retried or discarded. Return false if another process has done that before."""
        failed = self._failed.get(name)
        if failed is None:
            return False
        if failed.index > index:  # it was moved meanwhile
            self._log.append(pack(DONE, failed.index))
        del self._failed[name], self._left[failed.index]
        self._clean_at = 0  # it may have taken a lot of space
        return True

    def _follow_move(self, job: Job | None, index: int) -> None:
        if job is None:  # it was finished, retried, or discarded since
            self._log.append(pack(DONE, index))
        else:
            self._left[index] = self._left.pop(job.index)
            job.index = index

    # -------------------------------------------------------------------------------------------- take and finish

    def next(self, user: object = None, *, must_come: bool = False) -> Job | None:
        """
        Start the next job, or return ``None`` if there is none now. Call ``confirm`` before you deliver it.

        Args:
            user: The call of ``Queue.take`` that wants the job.
            must_come: Start it even if another one has to run alone, since that one waits for this one.
        """
        with self._lock:
            self._check_open()
            if self._cursor is None and not self._log._is_end(self._next):
                self._read()  # again, if an exception has interrupted it, before the jobs that it has found are done
            if self.was_interrupted:
                self._find_lost()
            job = None if self._runs_alone() and not must_come else self._next_waiting()
            if job:
                self._start(job, user)
            else:
                self._log._check()
            return job

    def _find_lost(self) -> None:
        """Let jobs wait again that an exception has made everybody forget. See above."""
        self.was_interrupted = False
        waiting = {*self._ready, *(job for _, _, job in self._delayed)}
        for job in self._left.values():
            if job.in_progress:
                if job.user is not None and job.user not in self._users:
                    self.give_back(job)
            elif not job.has_failed and job not in waiting:
                self._delay(job, 0.0)

    def _runs_alone(self) -> Job | None:
        """Return the job that has to be over before another one is started."""
        if not self._suspects:
            return None
        return next((job for job in (self._last, *self._suspects) if job and job.in_progress), None)

    def _check_open(self) -> None:
        if self._is_closing:
            raise WALClosedError(f"{self._log.path} is closed")

    def confirm(self, job: Job) -> None:
        """
        Wait until it is recorded that a job was started, and all those that were started before it.

        If it were delivered earlier, and it kills the process, nobody would know of this attempt.
        """
        try:
            if job.tried is not None:
                _wait_in_a_thread(job.tried)
            self._check_open()  # a signal handler may want to close the queue
        except BaseException:
            with suppress(WALError):  # the log has stopped
                self.give_back(job)
            raise

    def _start(self, job: Job, user: object) -> None:
        job.user = user
        job.attempts += 1
        job.state = ALONE if job in self._suspects else IN_PROGRESS
        try:
            self._attempts.write(job)
        except BaseException:  # the disk may be full
            job.attempts -= 1
            job.state = WAITING
            self._delay(job, 0.0)
            with suppress(OSError, WALError):  # if Ctrl-C came after the write
                self._attempts.write(job)
            raise
        self._last = job

    _was_retry = False
    """Whether the last job had failed before."""

    def _next_waiting(self) -> Job | None:
        is_due = bool(self._delayed) and self._delayed[0][0] <= time.monotonic()
        if not is_due or self._was_retry:  # new jobs must have their turn, too
            self._was_retry = False
            while not self._ready and not self._log._is_end(self._next) and self._read():
                pass
            if self._ready:
                return self._ready.popleft()
        if not is_due:
            return None
        until, _, job = self._delayed[0]
        if not job.data:
            job.data = self._read_again(job)
        heappop(self._delayed)
        self._was_retry = until > 0
        return job

    def _read_again(self, job: Job) -> bytes:
        records = next((records for records in self._again if job.index in records), None)
        if records is None:
            with self._log._cursor(job.index) as cursor:
                batch = cursor.read_batch(AGAIN_BYTES // job.size + 1)
                records = dict(enumerate(batch, cursor.next_index - len(batch)))
            self._again.append(records)
        return unpack(records[job.index])[2]

    def _delay_s(self, attempts: int) -> float:
        """Return how many seconds to wait after so many attempts."""
        delay_s: float = min(self._retry_delay_s * 2 ** min(attempts - 1, 100), MOST_DELAY_S)
        return max(delay_s, self._retry_delay_s)

    def _delay(self, job: Job, until: float) -> None:
        if len(job.data) > SHORT_BYTES or len(self._delayed) >= MOST_SHORT:
            job.data = b""
        heappush(self._delayed, (until, job.index, job))

    @property
    def retry_at(self) -> float | None:
        """When to call ``next`` again even if no job comes, since one is to be tried again."""
        if self._suspects:
            return time.monotonic() + SUSPECT_S
        delayed = self._delayed
        return delayed[0][0] if delayed else None

    def finish(self, job: Job) -> Pending:
        """Record that a job is done. That is durable after ``wait()``."""
        if not self.is_owner:
            raise WALClosedError(
                f"{self._log.path}: a job cannot be finished after the queue was closed, or in a forked child. It is"
                " delivered again"
            )
        with self._lock:  # so that the job is not moved meanwhile
            done = self._log.submit([pack(DONE, job.index)])
            self._forget(job)
        return done

    def give_back(self, job: Job, error: BaseException | None = None) -> float | None:
        """
        Deliver a job again after a failed attempt, or put it aside if there were too many.

        Args:
            job: The job.
            error: What the attempt has raised, or ``None`` if it was interrupted, which does not count.

        Returns:
            How many seconds it waits for the next attempt, or ``None`` if there is none.
        """
        if not self.is_owner:  # a forked child has no use for the lock, which may never be released there
            return None
        delay_s = None
        with self._lock:
            job.state = WAITING
            self._suspects.discard(job)
            if error is None:
                job.attempts -= 1
                job.interrupted += 1  # there may be a time limit for each attempt, and other jobs must have their turn
                until = time.monotonic() + self._delay_s(job.interrupted - 1) if job.interrupted > 1 else 0.0
                self._delay(job, until)
                self._attempts.write(job)
            elif job.attempts < self._most_attempts:
                delay_s = self._delay_s(job.attempts)
                self._delay(job, time.monotonic() + delay_s)
                self._attempts.write(job)
            else:
                delay_s = self._fail(job, describe(error))
            self._changed.notify()
        return delay_s

    def _fail(self, job: Job, error: str) -> float | None:
        """
        Put a job aside. The cursor finds its new record later.

        If the disk is almost full, the job waits for another attempt instead. Return for how many seconds.
        """
        if free_bytes(self._log.path) < job.size:  # it would take the space for finishing others
            self._delay(job, time.monotonic() + MOST_DELAY_S)
            return MOST_DELAY_S
        self._log.append(pack(FAILED, job.index, job.data, error, number=job.number))
        self._forget(job)
        extra = {"wal_event": "job_failed", "wal_path": str(self._log.path), "wal_job": job.number}
        message = "%s: job %d has failed %d times, and was put aside: %s"
        _logger.warning(message, self._log.path, job.number, job.attempts, error, extra=extra)
        return None

    def _forget(self, job: Job) -> None:
        self._suspects.discard(job)
        self._left.pop(job.index, None)
        job.state = WAITING
        self._attempts.free(job)

    # ------------------------------------------------------------------------------------------------------ wait

    def wait(self, timeout_s: float | None, user: object = None) -> Job | None:
        """Start the next job as soon as there is one. Return ``None`` if there was none for ``timeout_s`` seconds."""
        deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        # Maybe this thread holds the job that has to run alone.
        must_come = timeout_s is None and list(self._users.values()).count(threading.get_ident()) > 1
        try:
            while (job := self.next(user, must_come=must_come)) is None:
                self.clean()
                if time.monotonic() >= deadline:
                    return None
                self._wait_for_change(deadline - time.monotonic())
        finally:
            with self._lock:
                self._changed.notify()  # the next thread looks for a job, and then watches the log if nobody does
        self.confirm(job)
        return job

    def timeout_error(self, timeout_s: float | None) -> TimeoutError:
        """Return the error that says why no job came."""
        reason = f"{self._log.path}: no job came within {timeout_s:g} seconds"
        if alone := self._runs_alone():
            reason += f". Job {alone.number} has to be over first, since it may have ended the process before"
        return TimeoutError(reason)

    def _wait_for_change(self, most_s: float) -> None:
        """Wait for a new job. One thread watches the log, and the others wait for this one."""
        is_watching = False
        try:
            with self._lock:
                seconds = min(most_s, 1.0 if self._watch.is_notified else 0.05)
                if self.retry_at is not None:
                    seconds = max(min(seconds, self.retry_at - time.monotonic()), 0)
                if self._is_watched:
                    self._changed.wait(seconds)
                    return
                self._is_watched = is_watching = True
            self._watch.wait(seconds)
        finally:
            if is_watching:
                self._is_watched = False

    # ------------------------------------------------------------------------------------------------ disk space

    def clean(self) -> None:
        """
        Give back the space of finished jobs, from time to time.

        Old jobs that take long or have failed are written to the end of the log again. This happens only when most of
        what they hold back is finished jobs, so that the disk is not busy with copying.
        """
        if self._offset >= self._clean_at:
            self._clean_at = self._offset + self._segment_bytes // 2  # first, so that other threads continue
            try:
                with self._cleaning:
                    self._clean()
            except (OSError, WALError) as error:  # the next call will tell if the log has stopped
                if is_from_handler(error):
                    raise
                extra = {"wal_event": "not_removed", "wal_path": str(self._log.path), "wal_error": repr(error)}
                _logger.warning("%s: cannot remove finished jobs: %s", self._log.path, error, extra=extra)

    def _clean(self) -> None:
        with self._lock:
            self._replaced = {index for index in self._replaced if index >= self._next}
            self._again.clear()
            old = [job for job in self._left.values() if job.offset < self._offset - 2 * self._segment_bytes]
            held_back = self._offset - min((job.offset for job in old), default=self._offset)
            is_worth_it = held_back > 4 * sum(job.size for job in old)
            indexes = {job.index for job in old}
        if indexes and is_worth_it:
            self._move(indexes)
        with self._lock:
            needed = min([self._next, *self._left])  # jobs that were moved come after the next record
        self._log.trim(needed)

    def _move(self, indexes: set[int]) -> None:
        """Write jobs to the end of the log again."""
        records: list[tuple[int, bytes]] = []
        size = 0
        for index, record in self._log.read(min(indexes), max(indexes) + 1):
            if index in indexes:
                if records and size + len(record) > min(self._log._longest_value, 1_000_000):
                    self._append_again(records)
                    records, size = [], 0
                records.append((index, record))
                size += len(record) + 4
        self._append_again(records)
        self._log.extend([])  # in a store, the attempts must be durable before the old records of them are removed

    def _append_again(self, records: list[tuple[int, bytes]]) -> None:
        with self._lock:  # so that none of these jobs is finished meanwhile: it would come back
            left = [(self._left[index], unpack(record)) for index, record in records if index in self._left]
            copies = [
                pack(kind, job.index, data, error, (name or job.index) if job.has_failed else 0, job.number)
                for job, (kind, _, data, error, name, _) in left
            ]
            for index, (job, _) in zip(self._log.extend(copies), left, strict=True):
                self._replaced.add(index)  # the cursor passes over it
                self._left[index] = self._left.pop(job.index)
                job.index, job.offset = index, self._offset
                if job.attempts:
                    self._attempts.write(job)

    # ------------------------------------------------------------------------------------------------------ close

    @property
    def is_owner(self) -> bool:
        """Whether this process takes the jobs. After a fork, the child does not."""
        return self._attempts.is_open

    def end(self) -> None:
        """
        Start no more jobs. Threads that wait for one get ``WALClosedError``.

        A signal handler can call this at any time.
        """
        self._is_closing = True
        self._watch.close()  # wakes the thread that watches the log, and each one wakes the next

    def close(self) -> None:
        """Let another process take the jobs. Those in progress are delivered again, as if they had not been started."""
        self.end()
        with self._lock:
            with suppress(OSError, WALError):  # the log has stopped
                for job in self._left.values():
                    if job.in_progress:
                        job.state = WAITING
                        job.attempts -= 1
                        self._attempts.write(job)
            if self._cursor is not None:
                self._cursor.close()  # it may have a segment open
            self._attempts.close()
            self._changed.notify_all()


def _wait_in_a_thread(pending: Pending) -> None:
    """
    Wait until something is saved.

    Ctrl-C interrupts only the main thread. If that sent the request, the log would stop, and nobody could record that
    the job was not delivered.
    """
    if threading.current_thread() is threading.main_thread():
        with ThreadPoolExecutor(1, "wal-take") as pool:
            try:
                waiting = pool.submit(pending.wait)
            except RuntimeError:  # in a function of ``atexit``, no thread can be started any more
                pending.wait()
            else:
                waiting.result()
    else:
        pending.wait()
