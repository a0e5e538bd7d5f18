"""Handlers of either queue, and ``on_saved`` of either batcher, whose result is a generator."""

import asyncio
import gc
import logging
import types
import weakref
from contextlib import contextmanager
from functools import partial, wraps

import pytest

import wal
from support.batchers import REGISTRY, Put, Tasks, Threads, in_thread, outcome
from support.interrupts import time_out_in_handler
from support.logs import HANG
from support.tasks import run
from support.waiting import wait_until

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


# ------------------------------------------------------------------------------------------------ generator functions


class Service:
    def steps(self, job):
        yield from steps(job)

    @classmethod
    async def async_steps(cls, job):
        yield

    def __call__(self, job):
        yield from steps(job)


class NamedPartial(partial):
    pass


WITH_YIELD = {
    "function": steps,
    "async function": async_steps,
    "method": Service().steps,
    "async class method": Service.async_steps,
    "partial": partial(steps, database="shop"),
    "async partial": partial(async_steps, database="shop"),
    "partial of a method": partial(Service().steps),
    "method of a partial": types.MethodType(partial(steps), "self"),
    "subclass of partial": NamedPartial(steps),
}


@pytest.mark.parametrize("name", WITH_YIELD)
def test_a_handler_with_yield_loses_no_job(name, drain, path, caplog):
    failed = drain(path, WITH_YIELD[name])
    assert sorted(each.job for each in failed) == JOBS
    assert all(each.error.startswith("TypeError: the handler contains yield") for each in failed)
    assert sorted(events(caplog)) == ["attempt_failed"] * 8 + ["job_failed"] * 4

    with wal.Queue(path) as queue:
        queue.retry(*(each.index for each in failed))
    assert (drain(path, handled.append), sorted(handled)) == ([], JOBS)


@types.coroutine
def generator_based_coroutine(job):
    yield from asyncio.sleep(0)
    return stream_after_work(job)


def test_a_generator_based_coroutine_fails_in_threads_and_runs_in_tasks(path, caplog):
    failed = drain_in_threads(path, generator_based_coroutine)
    assert (len(failed), handled) == (4, [])

    with wal.Queue(path) as queue:
        queue.retry(*(each.index for each in failed))
    caplog.clear()
    assert drain_in_tasks(path, generator_based_coroutine) == []
    assert (sorted(handled), events(caplog)) == (JOBS, ["returned_generator"])


# ---------------------------------------------------------------------------------------------------- other functions


def stream_after_work(job):
    handled.append(job)
    return (each for each in [job])


@wraps(steps)
def exhausted(job):
    list(generator := steps(job))
    return generator


class TransparentDecorator:
    """``inspect`` takes it for the generator function that it runs, as with a decorator from ``wrapt``."""

    __class__ = types.FunctionType

    def __getattr__(self, name):
        return getattr(steps, name)

    def __call__(self, job):
        return exhausted(job)


class RunningPartial(partial):
    def __call__(self, job):
        list(generator := super().__call__(job))
        return generator


class Settings(dict):
    __getattr__ = dict.__getitem__  # raises KeyError

    def __call__(self, job):
        return stream_after_work(job)


class LazyProxy:
    @property
    def __class__(self):
        raise RuntimeError("evaluated outside of its context")


WORKING = {
    "generator expression": stream_after_work,
    "exhausted generator": exhausted,
    "async generator": lambda job: handled.append(job) or async_steps(job),
    "partial": partial(stream_after_work),
}
DISGUISED = {"transparent decorator": TransparentDecorator(), "subclass of partial": RunningPartial(steps)}
WRAPPED = {
    "lambda": lambda job: steps(job, "shop"),
    "async lambda": lambda job: async_steps(job, "shop"),
    "decorator": wraps(steps)(lambda job: steps(job)),
    "callable object": Service(),
}


@pytest.mark.parametrize("name", WORKING | DISGUISED)
def test_a_handler_that_has_done_its_work_may_return_a_generator(name, drain, path, caplog):
    assert drain(path, (WORKING | DISGUISED)[name]) == []
    assert (sorted(handled), events(caplog)) == (JOBS, ["returned_generator"])


@pytest.mark.parametrize("name", WRAPPED)
def test_a_wrapped_handler_with_yield_is_logged_once_for_each_run(name, drain, path, caplog):
    for runs in 1, 2:
        assert drain(path, WRAPPED[name]) == []
        assert events(caplog) == ["returned_generator"] * runs
        with wal.Queue(path) as queue:
            queue.put(*JOBS)
    record = caplog.records[0]
    assert (record.levelname, record.wal_path) == ("WARNING", str(path))
    assert "the handler returned <" in record.getMessage()


def test_the_result_of_an_async_handler_is_judged(path, caplog):
    async def handler(job):
        return async_steps(job)

    assert (drain_in_tasks(path, handler), events(caplog)) == ([], ["returned_generator"])


@pytest.mark.parametrize("result", [None, [1], iter([1]), steps], ids=["None", "list", "iterator", "function"])
def test_other_results_are_not_logged(result, drain, path, caplog):
    assert (drain(path, lambda job: result), events(caplog)) == ([], [])


def test_an_awaited_proxy_is_not_evaluated(path, caplog):
    async def handler(job):
        return LazyProxy()

    assert (drain_in_tasks(path, handler), events(caplog)) == ([], [])


def test_an_error_from_the_handlers_getattr_repeats_no_job(path):
    assert (drain_in_tasks(path, Settings()), sorted(handled)) == ([], JOBS)


def test_a_logging_handlers_error_repeats_no_job(drain, path):
    with logging_calls(lambda record: 1 / 0):
        assert (drain(path, stream_after_work), sorted(handled)) == ([], JOBS)


def test_neither_an_idle_worker_nor_the_warning_keeps_a_result_alive(drain, path, caplog):
    def handler(job):
        results.append(weakref.ref(result := steps(job)))
        return result

    async def async_handler(job):
        return handler(job)

    def wait_until_freed():
        wait_until(lambda: gc.collect() >= 0 and not any(result() for result in results))

    results = []
    drain(path, handler if drain is drain_in_threads else async_handler, wait_until_freed)
    assert (len(results), events(caplog)) == (4, ["returned_generator"])


# ----------------------------------------------------------------------------------------------------------- on_saved


@pytest.mark.parametrize("name", WORKING | WRAPPED)
def test_a_generator_from_on_saved_is_logged_once_for_each_batcher(name, save_all, caplog):
    for batchers in 1, 2:
        assert save_all((WORKING | WRAPPED)[name], f"log-{batchers}") == [1, 2, 3]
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
