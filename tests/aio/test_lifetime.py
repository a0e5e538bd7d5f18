"""Closing asyncio objects: cancellation, other loops, forks, and the end of the program."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import wal.aio
from support.logs import HANG, HeldDisk
from support.processes import in_child
from support.tasks import in_sync, run, threads
from support.waiting import wait_until
from wal._aio.log import Log


def values(path: Path) -> list[bytes]:
    return [value for _, value in wal.open(path, "r")]


def test_close_completes_appends_ends_followers_and_ends_the_thread(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        log = await wal.aio.open(path, fs=fs)

        async def follow() -> list[bytes]:
            return [value async for _, value in log.follow()]

        following = asyncio.create_task(follow())
        saves = [asyncio.create_task(log.append(b"1"))]
        await in_sync(fs)
        saves += [asyncio.create_task(log.append(b"2")) for _ in range(50)]
        await asyncio.sleep(0)
        closing = [asyncio.create_task(log.close()) for _ in range(2)]
        assert await following == []
        for call in log.append(b"3"), log.trim(1):
            with pytest.raises(wal.WALClosedError):  # at once, although the disk is busy
                await call
        with pytest.raises(wal.WALClosedError):
            log.follow()
        fs.go_on.set()
        await asyncio.gather(*saves, *closing)
        await log.close()
        assert threads() == []

    run(main)
    assert len(values(path)) == 51


def test_another_event_loop_is_rejected_but_can_close(path: Path) -> None:
    async def open() -> tuple[Log[bytes], wal.aio.Consumer[bytes], wal.aio.Queue[bytes]]:
        log = await wal.aio.open(path)
        await log.append(b"1")
        return log, await wal.aio.consumer(path, "name"), await wal.aio.Queue(path / "queue")

    log, consumer, queue = asyncio.run(open())

    async def take() -> None:
        async with queue.take():
            pass

    async def follow() -> None:
        follower = log.follow()
        await anext(follower)

    async def main() -> None:
        for call in log.append(b"2"), log.trim(1), consumer.poll(), consumer.commit(0), queue.put(b""), take():
            with pytest.raises(RuntimeError, match="another event loop"):
                await call
        await asyncio.gather(log.close(), consumer.close(), queue.close())

    run(main)
    assert values(path) == [b"1"]


@pytest.mark.posix("fork")
def test_a_forked_child_can_close_and_open_again(path: Path) -> None:
    async def open() -> Log[bytes]:
        return await wal.aio.open(path)

    log = asyncio.run(open())

    async def in_the_child() -> int:
        await log.close()
        async with wal.aio.open(path) as own:
            return await own.append(b"child")

    assert in_child(lambda: asyncio.run(in_the_child())) == "1"
    asyncio.run(log.close())
    assert values(path) == [b"child"]


IN_A_THREAD = """
import asyncio, sys, threading, wal.aio

async def main():
    async with wal.aio.open(sys.argv[1]) as log:
        is_open.set()
        while threading.main_thread().is_alive():
            await asyncio.sleep(0.001)
        await asyncio.sleep(0.01)
        print(await log.append(b"1"))

is_open = threading.Event()
threading.Thread(target=asyncio.run, args=(main(),)).start()
is_open.wait()  # a thread cannot be started later
"""


def test_a_log_works_after_the_main_thread_has_ended(path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", IN_A_THREAD, path], capture_output=True, text=True, timeout=HANG)
    assert (done.stdout, done.stderr) == ("1\n", "")


FORGOTTEN = """
import asyncio, sys, wal.aio

async def main():
    log = await wal.aio.open(sys.argv[1])
    queue = await wal.aio.Queue(sys.argv[1] + "-queue")
    events = await wal.aio.consumer(sys.argv[1], "name")
    asyncio.create_task(anext(queue.take().gen))
    asyncio.create_task(anext(log.follow()))
    asyncio.create_task(events.poll(timeout_s=None))
    await asyncio.sleep(0.05)
    await log.append(b"1")
    if len(sys.argv) > 2:
        globals().update(locals())

asyncio.run(main())
"""


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("until_exit", [False, True])
def test_a_forgotten_close_is_a_warning_and_the_program_ends(path: Path, until_exit: bool) -> None:
    command = [sys.executable, "-W", "always", "-c", FORGOTTEN, str(path), *["global"] * until_exit]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stdout) == (0, "")
    assert "Traceback" not in done.stderr
    if not until_exit:
        for name in f"the log {str(path)!r}", f"the log {f'{path}-queue'!r}", "consumer 'name'":
            assert f"ResourceWarning: {name}" in done.stderr
    assert values(path) == [b"1"]


FULL_AT_THE_END = """
import asyncio, sys, wal.aio

async def main():
    log = await wal.aio.open(sys.argv[1], keep=wal.Keep(consumed=True, bytes=1_000_000, wait_s=None))
    async with asyncio.timeout(1):
        while True:
            await log.append(bytes(100_000))

asyncio.run(main())
"""


@pytest.mark.slow
def test_a_program_ends_although_an_append_waits_for_room(path: Path) -> None:
    command = [sys.executable, "-c", FULL_AT_THE_END, str(path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG)
    assert done.stderr.endswith("TimeoutError\n")


INTERRUPTED = """
import asyncio, sys, wal.aio

async def main():
    async with wal.aio.open(sys.argv[1]) as log:
        async def append():
            while True:
                print(await log.append(b"value"), flush=True)
        await asyncio.gather(*(append() for _ in range(10)))

asyncio.run(main())
"""


@pytest.mark.posix("sending signals")
def test_ctrl_c_closes_the_log_and_keeps_what_was_acknowledged(path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", INTERRUPTED, path], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout
        process.stdout.readline()
        process.send_signal(signal.SIGINT)
        output, errors = process.communicate(timeout=HANG)
    assert errors.strip().endswith("KeyboardInterrupt")
    assert len(values(path)) >= max(map(int, output.split()), default=1)
    assert any(b"wal ends" in segment.read_bytes() for segment in path.glob("*.wal"))


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(
    "open",
    [wal.aio.open, wal.aio.Queue, lambda path: wal.aio.consumer(path, "name", missing_ok=True)],
    ids=["log", "queue", "consumer"],
)
def test_a_cancelled_opening_leaves_nothing_open(
    path: Path, open: Callable[[Path], wal.aio.Opening[Log[bytes]]]
) -> None:
    async def open_it() -> None:
        await open(path)

    async def main() -> None:
        for steps in range(4):
            task = asyncio.create_task(open_it())
            for _ in range(steps):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                pytest.fail("it was open at once")
        for thread in threads():
            thread.join(HANG)
        gc.collect()  # a log that is still open would warn
        async with open(path):
            pass

    run(main)


def test_a_batcher_leaves_no_timers(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each timer starts another, so under steady load they would pile up and stall the loop."""

    async def main() -> None:
        loop, timers = asyncio.get_running_loop(), []
        set_timer = loop.call_later

        def call_later(delay: float, *call: object) -> asyncio.TimerHandle:
            timers.append(set_timer(delay, *call))
            return timers[-1]

        async with await wal.aio.AsyncWAL.create(path) as log, wal.aio.Batcher(log) as batcher:
            monkeypatch.setattr(loop, "call_later", call_later)
            await batcher.save(wal.Entry(wal.NEXT, b""))
        assert {timer.cancelled() for timer in timers} == {True}

    run(main)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # the task cannot wait for the closing
def test_an_abandoned_task_closes_its_machine_when_it_is_collected(path):
    async def serve():
        async with wal.aio.StateMachine(path, list.append, []) as machine:
            await machine.update(b"awaited")
            machine.update(b"not awaited").close()
            loop.stop()
            await asyncio.Event().wait()

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # a log record would keep the task alive
        task = loop.create_task(serve())
        loop.run_forever()
        del task
        gc.collect()
        with wal.StateMachine(path, list.append, [], lock_timeout_s=HANG) as reopened:
            assert reopened.state == [b"awaited", b"not awaited"]
        wait_until(lambda: not threads())
