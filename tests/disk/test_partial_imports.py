"""While another thread imports gevent or eventlet, their modules are in ``sys.modules``, but still empty."""

import select
import sys
from types import ModuleType

import wal
from wal._disk.clock import doze
from wal._disk.threads import yield_to_greenlets


def test_a_queue_runs_while_gevent_is_being_imported(path, monkeypatch):
    def work(job):
        done.append(job)
        queue.close()

    monkeypatch.setitem(sys.modules, "gevent.monkey", ModuleType("gevent.monkey"))
    assert yield_to_greenlets(5) == 5
    done = []
    with wal.Queue(path) as queue:
        queue.put(b"job")
        queue.run(work)
    assert done == [b"job"]


def test_a_loop_can_pause_while_eventlet_is_being_imported(monkeypatch):
    pauses = []
    monkeypatch.setitem(sys.modules, "eventlet.patcher", ModuleType("eventlet.patcher"))
    monkeypatch.setattr(select, "select", lambda *arguments: pauses.append(arguments[-1]))
    doze(5)
    assert pauses == [5]
