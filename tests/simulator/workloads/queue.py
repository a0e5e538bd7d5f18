"""``wal.Queue``: owners put jobs, finish them and fail them. Compaction moves the failed ones, and trims."""

from contextlib import suppress

import wal
from simulator.workloads.base import Workload


class JobFailedError(Exception):
    pass


class SmallQueue(wal.Queue):
    _segment_bytes = 20  # it compacts after almost every job


class QueueWorkload(Workload):
    aims = "slow opener", "slow opener", "slow owner", "anything"
    max_saves = 6

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._put = set()
        self._done = set()  # the block of ``take`` has ended normally
        self._finished = set()  # and the queue has acknowledged that

    def spawn_actors(self):
        self.spawn_owners(self.random.choice(["B", "B", "BC"]))

    def own(self, name, saves):
        scheduler, began = self.scheduler, self.scheduler.steps
        with self._open() as queue:
            tenure = self.opened(name, began, 0, 0)
            for count in range(saves):
                began, job = scheduler.steps, f"{name}.{count}".encode()
                self.saved(tenure, began, queue.put(job)[0], job)
                self._put.add(job)
                if self.wants_to_trim():
                    with suppress(JobFailedError, TimeoutError):
                        self._take(queue, fails=self.random.random() < 0.25)

    def check(self):
        with self._open() as queue:
            for _ in range(len(queue)):
                self._take(queue)
        if lost := self._put - self._done:
            self.scheduler.fail("lost-save", f"the jobs {sorted(lost)} were never finished")

    def _open(self):
        return SmallQueue(self.open_store(), attempts=1000, retry_delay_s=0)

    def _take(self, queue, *, fails=False):
        finished_before = self._finished.copy()
        with queue.take(timeout_s=0) as job:
            if job in finished_before:
                self.scheduler.fail("repeat", f"job {job} is delivered after it was finished")
            if fails:
                raise JobFailedError
            self._done.add(job)
        self._finished.add(job)
        self.scheduler.returned(f"finished {job}", "trims")
