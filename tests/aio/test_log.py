"""``wal.aio.open``: a log of values for tasks."""

from __future__ import annotations

import asyncio
import gc
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import wal.aio
from support.faults import FaultyFileSystem
from support.logs import HANG, HeldDisk, in_child
from support.tasks import in_sync, run, threads
from wal._aio.log import Log


def values(path: Path) -> list[bytes]:
    return [value for _, value in wal.open(path, "r")]


# ---------------------------------------------------------------------------------------------------------- append


def test_tasks_share_syncs_and_the_event_loop_continues(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        async with await wal.aio.open(path, fs=fs) as log:
            first = asyncio.create_task(log.append(b"first"))
            await in_sync(fs)
            others = [asyncio.create_task(log.append(b"%d" % number)) for number in range(1000)]
            for _ in range(100):
                await asyncio.sleep(0)
            assert not first.done()
            assert log.last_index == 0
            fs.writes.clear()
            fs.go_on.set()
            assert await asyncio.gather(first, *others) == list(range(1, 1002))
            assert len(fs.writes) <= 3  # one save, and two ends that were published

    run(main)
    assert values(path) == [b"first", *(b"%d" % number for number in range(1000))]


def test_a_forgotten_await_is_explained(path: Path) -> None:
    log = wal.aio.open(path)
    with pytest.raises(AttributeError, match=r"Write `log = await wal\.aio\.open"):
        log.append  # type: ignore[attr-defined]  # noqa: B018
    log.close()
    assert not path.exists()


def test_a_forgotten_async_is_explained(path: Path) -> None:
    """Otherwise, the loop would never end."""

    async def main() -> None:
        async with wal.aio.open(path) as log:
            with pytest.raises(TypeError, match="use async for"):
                list(log)  # type: ignore[call-overload]
            with pytest.raises(TypeError, match="not reversible"):
                reversed(log)

    run(main)


def test_values_get_their_indexes_in_the_order_of_the_calls(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path) as log:
            one, two, three = log.append(b"1"), log.extend([b"2", b"3"]), log.extend([])
            four = asyncio.create_task(log.append(b"4"))
            assert await log.append(b"5") == 5
            assert (await four, await three, await two, await one) == (4, range(4, 4), range(2, 4), 1)

    run(main)
    assert values(path) == [b"1", b"2", b"3", b"4", b"5"]


def test_a_rejected_value_fails_alone(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path) as log:
            saves = log.append(b"1"), log.append("no"), log.extend([b"2", None]), log.append(b"3")  # type: ignore
            outcomes = await asyncio.gather(*saves, return_exceptions=True)
            assert [type(outcome) for outcome in outcomes] == [int, TypeError, TypeError, int]

    run(main)
    assert values(path) == [b"1", b"3"]


def test_a_cancelled_task_stops_waiting_and_its_value_is_in_the_log(path: Path) -> None:
    async def main() -> None:
        fs = HeldDisk()
        async with await wal.aio.open(path, fs=fs) as log:
            saves = [asyncio.create_task(log.append(b"%d" % number)) for number in range(20)]
            await in_sync(fs)
            for task in saves[::3]:
                task.cancel()
            await asyncio.wait(saves[::3])
            fs.go_on.set()
            outcomes = await asyncio.gather(*saves, return_exceptions=True)
            assert [isinstance(outcome, int) for outcome in outcomes] == [number % 3 != 0 for number in range(20)]

    run(main)
    assert values(path) == [b"%d" % number for number in range(20)]


def test_long_values_are_saved_in_several_groups(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, sync=False) as log:
            saves = [log.append(bytes([number]) * 5_000_000) for number in range(5)]
            assert await asyncio.gather(*saves, log.extend([b"a", b"b"])) == [1, 2, 3, 4, 5, range(6, 8)]
            assert [value[:1] async for _, value in log] == [b"\0", b"\1", b"\2", b"\3", b"\4", b"a", b"b"]

    run(main)


def test_after_a_failed_sync_each_task_gets_the_error(path: Path) -> None:
    async def main() -> None:
        fs = FaultyFileSystem()
        async with await wal.aio.open(path, fs=fs) as log:
            await log.append(b"saved")
            fs.fail("fdatasync")
            outcomes = await asyncio.gather(*(log.append(b"lost") for _ in range(40)), return_exceptions=True)
            assert {type(outcome) for outcome in outcomes} == {wal.WALFailedError}
            with pytest.raises(wal.WALFailedError):
                await log.append(b"later")

    run(main)


# ------------------------------------------------------------------------------------------------------------ read


def test_reading_and_trimming(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path) as log:
            await log.extend([b"%d" % number for number in range(1, 3001)])
            assert [index async for index, _ in log] == list(range(1, 3001))
            assert [value async for value in log.read(1500, 1502)] == [(1500, b"1500"), (1501, b"1501")]
            assert (await log[-1], log.first_index, log.last_index, len(log)) == (b"3000", 1, 3000, 3000)
            assert await log.trim(3001) == 3001
            assert [value async for value in log] == []
            with pytest.raises(wal.CompactedError):
                await log[5]
        async with wal.aio.open(path, "r") as reader:
            assert type(reader) is wal.aio.LogReader
            assert reader.last_index == 3000

    run(main)


def test_a_value_that_cannot_be_decoded_comes_after_those_before_it(path: Path) -> None:
    class Numbers:
        def encode(self, value: int) -> bytes:
            return b"%d" % value

        def decode(self, data: bytes) -> int:
            return int(data)

    async def main() -> None:
        async with wal.aio.open(path) as log:
            await log.extend([b"1", b"2", b"three", b"4"])
        async with wal.aio.open(path, "r", codec=Numbers()) as reader:
            for iterator in reader.read(), reader.follow():
                found = []
                with pytest.raises(ValueError, match="three") as error:
                    async for _, value in iterator:
                        found.append(value)
                assert found == [1, 2]
                assert error.value.__notes__ == [f"This is value 3 of {path}. To skip it, call read(4) or follow(4)"]

    run(main)


def test_hundreds_of_followers_get_each_value_and_need_no_thread_of_their_own(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path) as log:

            async def follow() -> list[int]:
                found = []
                async for index, _ in log.follow():
                    found.append(index)
                    if index == 20:
                        break
                return found

            followers = [asyncio.create_task(follow()) for _ in range(100)]
            for number in range(20):
                await log.append(b"%d" % number)
                await asyncio.sleep(0.001 * (number % 3))
            assert await asyncio.gather(*followers) == [list(range(1, 21))] * 100
            assert threading.active_count() < 50

    run(main)


def test_a_follower_sees_what_another_process_appends(path: Path) -> None:
    async def main() -> None:
        wal.open(path).close()
        async with wal.aio.open(path, "r") as reader:
            follower = reader.follow(timeout_s=HANG)
            step = asyncio.ensure_future(anext(follower))
            program = "import sys, wal; wal.open(sys.argv[1]).append(b'hello')"
            done = await asyncio.create_subprocess_exec(sys.executable, "-c", program, path)
            assert await step == (1, b"hello")
            assert await done.wait() == 0
            assert [value async for value in reader.follow(2, timeout_s=0.01)] == []

    run(main)


def test_a_cancelled_step_of_a_follower_loses_nothing(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, sync=False) as log, log.follow() as follower:
            found: list[int] = []
            while len(found) < 200:
                if len(found) + 1 > log.last_index:
                    await log.append(b"")
                step = asyncio.ensure_future(anext(follower))
                for _ in range(len(found) % 7):
                    await asyncio.sleep(0)
                step.cancel()
                await asyncio.wait([step])
                index, _ = await anext(follower) if step.cancelled() else step.result()
                found.append(index)
            assert found == list(range(1, 201))

    run(main)


def test_an_error_ends_a_follower_and_skips_nothing_silently(path: Path) -> None:
    class Text:
        def encode(self, value: str) -> bytes:
            return value.encode("latin-1")

        def decode(self, data: bytes) -> str:
            return data.decode()

    async def main() -> None:
        async with wal.aio.open(path, codec=Text()) as log:
            await log.extend(["1", "\xff", "3"])
            follower = log.follow(timeout_s=HANG)
            assert await anext(follower) == (1, "1")
            with pytest.raises(UnicodeDecodeError):
                await anext(follower)
            await log.append("4")
            with pytest.raises(StopAsyncIteration):
                await anext(follower)

    run(main)


# ------------------------------------------------------------------------------------------------------ a full log


FULL = wal.Keep(consumed=True, bytes=1_000_000, wait_s=None)


async def append_to_full(log: Log[bytes]) -> asyncio.Task[int]:
    """Start an append that waits for room."""
    with wal.open(log.path) as unlimited:
        unlimited.extend([bytes(100_000)] * 10)
    append = asyncio.create_task(log.append(b"more"))
    await asyncio.sleep(0.01)
    return append


def test_a_full_log_can_be_closed(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, keep=FULL) as log:
            append = await append_to_full(log)
        with pytest.raises(wal.LogFullError):
            await append

    run(main)


def test_a_trim_makes_room_in_a_full_log(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, keep=FULL) as log:
            append = await append_to_full(log)
            await log.trim(11)
            assert await append == 11

    run(main)


def test_tasks_can_append_more_at_once_than_a_log_has_room_for(path: Path) -> None:
    async def main() -> None:
        async with wal.aio.open(path, keep=FULL) as log, wal.aio.consumer(path, "name") as events:
            appends = asyncio.gather(*[log.append(bytes(100_000)) for _ in range(10)])
            while events.position < 10:
                await events.poll()
                await events.commit()
            assert await appends == list(range(1, 11))

    run(main)


# ----------------------------------------------------------------------------------------------------------- close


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
        for call in log.append(b"2"), log.trim(1), consumer.poll(), consumer.commit(), queue.put(b""), take():
            with pytest.raises(RuntimeError, match="another event loop"):
                await call
        await asyncio.gather(log.close(), consumer.close(), queue.close())

    run(main)
    assert values(path) == [b"1"]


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


@pytest.mark.parametrize("until_exit", [False, True])
def test_a_forgotten_close_is_a_warning_and_the_program_ends(path: Path, until_exit: bool) -> None:
    command = [sys.executable, "-W", "always", "-c", FORGOTTEN, str(path), *["global"] * until_exit]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stdout) == (0, "")
    assert "Traceback" not in done.stderr
    if not until_exit:
        for name in f"the log '{path}'", f"the log '{path}-queue'", "consumer 'name'":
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
