"""Handlers of either queue, and ``on_saved`` of either batcher, that return a generator, a future or a coroutine."""

import asyncio
import gc
import logging
import threading
import types
import weakref
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial, wraps

import pytest

import wal
from support.batchers import REGISTRY, Put, Tasks, Threads, in_thread, outcome
from support.interrupts import time_out_in_handler
from support.logs import HANG
from support.tasks import run
from support.waiting import until, wait_until

JOBS = [b"a", b"b", b"c", b"d"]
OPTIONS = {"attempts": 2, "retry_delay_s": 0}
handled = []


@pytest.fixture(autouse=True)
def _nothing_is_handled():
    handled.clear()


@pytest.fixture
def path(memory):
    with wal.Queue(memory / "jobs") as queue:
        queue.put(*JOBS)
    return memory / "jobs"


def drain_in_threads(path, handler, while_idle=lambda: None):
    """Run the jobs until each is finished or a dead letter, and return the dead letters."""
    with wal.Queue(path, **OPTIONS) as queue:
        running = in_thread(partial(queue.run, handler, workers=3))
        wait_until(lambda: running.done() or not len(queue))
        while_idle()
        failed = queue.failed()
    running.result(HANG)
    return failed


def drain_in_tasks(path, handler, while_idle=lambda: None):
    async def main():
        async with wal.aio.Queue(path, **OPTIONS) as queue:
            running = asyncio.create_task(queue.run(handler, workers=3))
            await asyncio.to_thread(wait_until, lambda: running.done() or not len(queue))
            while_idle()
            failed.extend(await queue.failed())
        await running

    failed = []
    run(main)
    return failed


@pytest.fixture(params=[drain_in_threads, drain_in_tasks])
def drain(request):
    return request.param


@pytest.fixture(params=[Threads, Tasks])
def save_all(request, memory):
    def save(on_saved, name="log"):
        """Save three entries with a new batcher, and return the outcomes."""
        callers = request.param("wal", memory / name, on_saved=on_saved, registry=REGISTRY)
        try:
            return [outcome(callers.save(Put(key))) for key in "abc"]
        finally:
            callers.end()

    return save


def events(caplog):
    return [record.wal_event for record in caplog.records]


@contextmanager
def logging_calls(emit):
    handler = logging.Handler()
    handler.emit = emit
    logging.getLogger("wal").addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger("wal").removeHandler(handler)


def steps(job, database=None):
    handled.append(job)
    yield "progress"


async def async_steps(job, database=None):
    handled.append(job)
    yield "progress"


async def send(job):
    await asyncio.sleep(0)
    handled.append(job)


def fail(job):
    raise ConnectionError("the server is down")


@pytest.fixture
def pool():
    with ThreadPoolExecutor(2) as pool:
        yield pool


@pytest.fixture
def other_loop():
    """An event loop that runs in another thread."""
    loop = asyncio.new_event_loop()
    running = in_thread(loop.run_forever)
    wait_until(loop.is_running)
    yield loop
    loop.call_soon_threadsafe(loop.stop)
    running.result(HANG)
    loop.close()


# --------------------------------------------------------------------------------------------------------- generators


class Service:
    def __call__(self, job):
        yield from steps(job)


def stream_after_work(job):
    handled.append(job)
    return (each for each in [job])


@wraps(steps)
def exhausted(job):
    list(generator := steps(job))
    return generator


def yields_steps(job):
    yield steps(job)


def returns_steps(job):
    yield "progress"
    return steps(job)


class Settings(dict):
    __getattr__ = dict.__getitem__  # raises KeyError

    def __call__(self, job):
        return stream_after_work(job)


WORKING = {
    "generator expression": stream_after_work,
    "exhausted generator": exhausted,
    "partial": partial(stream_after_work),
}
WRAPPED = {
    "lambda": lambda job: steps(job, "shop"),
    "decorator": wraps(steps)(lambda job: steps(job)),
    "callable object": Service(),
}
GENERATORS = WORKING | WRAPPED | {"function": steps, "yielded": yields_steps, "returned": returns_steps}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", GENERATORS)
def test_a_generator_is_run_to_its_end_once(name, drain, path, caplog):
    assert (drain(path, GENERATORS[name]), sorted(handled), events(caplog)) == ([], JOBS, [])


def test_a_generator_is_closed_before_its_failed_job_runs_again(drain, path, pool):
    def handler(job):
        handled.append((job, "start"))
        try:
            yield pool.submit(fail, job)
        finally:
            handled.append((job, "end"))

    assert len(drain(path, handler)) == 4
    assert [step for job, step in handled if job == b"a"] == ["start", "end"] * 2


def test_an_idle_worker_keeps_no_result_alive(drain, path):
    def handler(job):
        results.append(weakref.ref(result := steps(job)))
        return result

    def wait_until_freed():
        wait_until(lambda: gc.collect() >= 0 and not any(result() for result in results))

    results = []
    drain(path, handler, wait_until_freed)
    assert len(results) == 4


# ------------------------------------------------------------------------------------------------------------ futures

IN_POOL = {
    "future": lambda pool, work, job: pool.submit(work, job),
    "future of a future": lambda pool, work, job: pool.submit(pool.submit, work, job),
    "generator of futures": lambda pool, work, job: (pool.submit(work, each) for each in [job]),
    "map": lambda pool, work, job: pool.map(work, [job]),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", IN_POOL)
def test_a_job_fails_with_its_future_and_finishes_with_it(name, drain, path, pool):
    failed = drain(path, partial(IN_POOL[name], pool, fail))
    assert sorted((each.job, each.error) for each in failed) == [
        (job, "ConnectionError: the server is down") for job in JOBS
    ]
    with wal.Queue(path) as queue:
        queue.retry(*(each.index for each in failed))
    assert (drain(path, partial(IN_POOL[name], pool, handled.append)), sorted(handled)) == ([], JOBS)


def test_a_stop_iteration_in_a_future_fails_the_job(drain, path, pool):
    assert len(drain(path, lambda job: pool.submit(next, iter(())))) == 4


def test_a_cancelled_future_fails_the_job(drain, path):
    (future := Future()).cancel()
    assert [each.error for each in drain(path, lambda job: future)] == ["CancelledError: "] * 4


def test_a_handler_that_returns_none_does_not_wait_for_its_future(drain, path):
    assert (drain(path, lambda job: handled.append(Future())), len(handled)) == ([], 4)


def test_a_blocking_queue_waits_for_a_task_of_another_thread(path, other_loop):
    async def work(job):
        await asyncio.sleep(0.01)
        (fail if job == b"a" else handled.append)(job)

    async def start(job):
        return asyncio.create_task(work(job))

    failed = drain_in_threads(path, lambda job: asyncio.run_coroutine_threadsafe(start(job), other_loop))
    assert [(each.job, each.error) for each in failed] == [(b"a", "ConnectionError: the server is down")]
    assert sorted(handled) == JOBS[1:]


def test_a_blocking_queue_does_not_wait_for_a_loop_that_is_not_running(path):
    loop = asyncio.new_event_loop()
    failed = drain_in_threads(path, lambda job: loop.create_future())
    loop.close()
    assert len(failed) == 4 and "needs a running event loop" in failed[0].error


# --------------------------------------------------------------------------------------------------------- coroutines


@types.coroutine
def generator_based_coroutine(job):
    yield from asyncio.sleep(0)
    handled.append(job)


NEED_A_LOOP = {
    "coroutine": lambda job: send(job),
    "async generator": async_steps,
    "generator-based coroutine": generator_based_coroutine,
    "generator of coroutines": lambda job: (send(each) for each in [job]),
}


@pytest.mark.parametrize("name", NEED_A_LOOP)
def test_what_needs_a_loop_fails_in_threads_and_runs_in_tasks(name, path):
    failed = drain_in_threads(path, NEED_A_LOOP[name])
    assert (len(failed), handled) == (4, [])
    assert all(each.error.startswith("TypeError") and each.error.endswith("Use wal.aio.Queue") for each in failed)

    with wal.Queue(path) as queue:
        queue.retry(*(each.index for each in failed))
    assert (drain_in_tasks(path, NEED_A_LOOP[name]), sorted(handled)) == ([], JOBS)


@pytest.mark.parametrize(
    "start",
    [send, async_steps, steps, lambda job: asyncio.create_task(send(job)), lambda job: asyncio.gather(send(job))],
)
def test_what_an_async_handler_returns_is_finished_too(start, path):
    async def handler(job):
        return start(job)

    assert (drain_in_tasks(path, handler), sorted(handled)) == ([], JOBS)


def test_a_coroutine_that_was_awaited_does_not_run_again(path):
    async def handler(job):
        await (coroutine := send(job))
        return coroutine

    assert (drain_in_tasks(path, handler), sorted(handled)) == ([], JOBS)


# ------------------------------------------------------------------------------------------------------ other results


class LazyProxy:
    @property
    def __class__(self):
        raise RuntimeError("evaluated outside of its context")


class Cursor:
    def __iter__(self):
        return self

    def __next__(self):
        raise RuntimeError("the last statement has no result")


class Model:
    def __await__(self):
        yield
        return self


@pytest.mark.one_quick_case
@pytest.mark.parametrize("make", [bool, list, LazyProxy, Cursor, Model, lambda: steps])
def test_any_other_result_finishes_the_job(make, drain, path, caplog):
    failed = drain(path, lambda job: handled.append(job) or make())
    assert (failed, sorted(handled), events(caplog)) == ([], JOBS, [])


def test_an_error_from_the_handlers_getattr_repeats_no_job(path):
    assert (drain_in_tasks(path, Settings()), sorted(handled)) == ([], JOBS)


# ----------------------------------------------------------------------------------------------------------- shutdown


def left_over(location):
    """Return the jobs that are delivered again, although each had only one attempt."""
    with wal.Queue(location, attempts=1) as queue:
        jobs = []
        while len(queue):
            with queue.take(timeout_s=HANG) as job:
                jobs.append(job)
        assert queue.failed() == []
    return jobs


def test_closing_a_blocking_queue_waits_for_the_future_of_a_job(backend):
    future, started = Future(), threading.Event()
    with wal.Queue(backend(), attempts=1) as queue:
        queue.put(b"a", b"b")
        running = in_thread(queue.run, lambda job: started.set() or future)
        assert started.wait(HANG)
        closing = in_thread(queue.close)
        wait_until(lambda: queue._session._is_closing)
        assert not closing.done() and len(queue) == 2
        future.set_result(None)
        assert closing.result(HANG) is running.result(HANG) is None
    assert left_over(backend()) == [b"b"]


def test_ctrl_c_in_a_close_does_not_wait_for_the_future_and_costs_no_attempt(backend, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    future, started = Future(), threading.Event()
    with wal.Queue(backend(), attempts=1) as queue:
        queue.put(b"a")
        running = in_thread(queue.run, lambda job: started.set() or future)
        assert started.wait(HANG)
        monkeypatch.setattr("wal._queue.session.time", types.SimpleNamespace(sleep=interrupt))
        with pytest.raises(KeyboardInterrupt):
            queue.close()
    assert left_over(backend()) == [b"a"]
    future.set_result(None)
    running.result(HANG)


def test_a_loop_that_a_job_needs_closes_the_blocking_queue_in_a_thread(path):
    async def main():
        async def work(job):
            handled.append(job)
            await until(lambda: queue._session._is_closing)

        loop = asyncio.get_running_loop()
        with wal.Queue(path) as queue:
            running = in_thread(queue.run, lambda job: asyncio.run_coroutine_threadsafe(work(job), loop))
            await until(lambda: handled)
            await asyncio.to_thread(queue.close)
        await asyncio.wrap_future(running)

    run(main)
    assert left_over(path) == JOBS[1:]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("new_future", [Future, asyncio.Future], ids=["concurrent", "asyncio"])
@pytest.mark.parametrize("how", ["close", "cancel run", "cancel close"])
def test_an_asyncio_queue_waits_for_a_future_unless_it_is_cancelled(backend, new_future, how):
    async def main():
        future = new_future()
        async with wal.aio.Queue(backend(), attempts=1) as queue:
            await queue.put(b"a", b"b")
            running = asyncio.create_task(queue.run(lambda job: handled.append(job) or future))
            await until(lambda: handled)
            closing = asyncio.create_task(queue.close())
            await until(lambda: queue._is_closing)
            assert await asyncio.to_thread(len, queue) == 2 and not closing.done()
            if how == "close":
                future.set_result(None)
            else:
                (running if how == "cancel run" else closing).cancel()
            await asyncio.wait([running, closing])
        assert future.cancelled() == (how != "close")
        assert [task.exception() for task in (running, closing) if not task.cancelled()] in ([None], [None, None])

    run(main)
    assert left_over(backend()) == ([b"b"] if how == "close" else [b"a", b"b"])


# ----------------------------------------------------------------------------------------------------------- on_saved


ASYNC = {"async generator": lambda job: async_steps(job, "shop")}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", WORKING | WRAPPED | ASYNC)
def test_a_generator_from_on_saved_is_logged_once_for_each_batcher(name, save_all, caplog):
    for batchers in 1, 2:
        assert save_all((WORKING | WRAPPED | ASYNC)[name], f"log-{batchers}") == [1, 2, 3]
        assert events(caplog) == ["returned_generator"] * batchers
    assert len(handled) == (6 if name in WORKING else 0)
    assert "on_saved returned <" in caplog.records[0].getMessage()


def test_a_logging_handlers_error_fails_no_save(save_all):
    with logging_calls(lambda record: 1 / 0):
        assert save_all(stream_after_work) == [1, 2, 3]


def test_a_signal_handlers_error_during_the_warning_reaches_the_caller_of_save(memory):
    with wal.WAL.create(memory / "log") as log, wal.Batcher(log, on_saved=stream_after_work) as batcher:
        with logging_calls(time_out_in_handler), pytest.raises(TimeoutError):
            batcher.save(wal.Entry(wal.NEXT, b"a"))
        assert batcher.save(wal.Entry(wal.NEXT, b"b")) == 2
