"""Waiting for changes, with and without notifications from the kernel."""

import asyncio
import math
import threading
from contextlib import closing

import pytest

from support.interrupts import Interrupt
from support.logs import open_descriptors
from support.processes import in_child
from wal._disk import watch
from wal._disk.watch import Watch


def test_without_inotify_no_wait_exceeds_50_ms(tmp_path, monkeypatch):
    waits = []
    monkeypatch.setattr(watch, "_watch_directory", lambda directory: None)
    monkeypatch.setattr(watch.Wakeups, "wait", lambda self, timeout_s: waits.append(timeout_s))
    with closing(Watch(tmp_path)) as watched:
        for timeout_s in math.inf, 1, 0.001, -1:
            watched.wait(timeout_s)
    assert waits == [0.02, 0.02, 0.001, 0]


def test_closing_ends_an_endless_wait():
    watched = Watch(None)
    closer = threading.Timer(0.01, watched.close)
    closer.start()
    assert watched.wait(math.inf)
    closer.join()


@pytest.mark.parametrize("call", [Watch.notify, Watch.close])
def test_a_signal_handler_can_close_it_at_any_place(tmp_path, call):
    """The interrupted call must not go on to write to a descriptor that was closed, and that another file may have."""
    with closing(Watch(tmp_path)) as watched, Interrupt(0) as whole:
        call(watched)
    assert whole.different
    before = set(open_descriptors())
    for number in whole.different:
        watched = Watch(tmp_path)
        with Interrupt(number, watched.close):
            call(watched)
        assert watched.is_closed and before.issuperset(open_descriptors())


@pytest.mark.parametrize("has_directory", [True, False])
def test_another_thread_can_notify_the_default_event_loop(tmp_path, has_directory):
    async def run():
        changed = asyncio.Event()
        with closing(Watch(tmp_path if has_directory else None)) as watched:
            watched.attach(asyncio.get_running_loop(), changed.set)
            await asyncio.sleep(0)
            assert not changed.is_set()
            await asyncio.to_thread(watched.notify)
            await asyncio.wait_for(changed.wait(), 60)
            watched.detach()

    asyncio.run(run())


@pytest.mark.linux("inotify")
def test_parent_and_forked_child_both_see_a_change(tmp_path):
    def child():
        seen = [watched.wait(0), watched.wait(0)]
        (tmp_path / "file").touch()
        return [*seen, watched.wait(0)]

    with closing(Watch(tmp_path)) as watched:
        assert in_child(child) == "[True, False, True]"
        assert [watched.wait(0), watched.wait(0)] == [True, False]
