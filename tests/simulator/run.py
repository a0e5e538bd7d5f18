"""One run of the real library on a simulated store. Its seed determines everything."""

import logging
from contextlib import ExitStack
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

from simulator.aims import AIMS
from simulator.drivers import connect
from simulator.refusals import with_refusals
from simulator.safeguards import SAFEGUARDS
from simulator.scheduler import Scheduler
from simulator.server import STORES, Server
from simulator.workloads.consumers import ConsumerWorkload
from simulator.workloads.log import LogWorkload
from simulator.workloads.machine import MachineWorkload
from simulator.workloads.queue import QueueWorkload
from simulator.workloads.replica import ReplicaWorkload
from simulator.workloads.state_readers import StateReaderWorkload
from simulator.workloads.storage import StorageWorkload
from wal._queue import attempts, dispatcher, schedule
from wal._remote import floors, log, objects, requests
from wal._remote.stores import bucket
from wal._remote.values import cursor, stored_values
from wal._values import log_reader
from wal._values.remote import backend, source

WORKLOADS = {
    "log": LogWorkload,
    "storage": StorageWorkload,
    "machine": MachineWorkload,
    "state-readers": StateReaderWorkload,
    "consumers": ConsumerWorkload,
    "queue": QueueWorkload,
    "replica": ReplicaWorkload,
}

SHARES = {"log": 18, "storage": 8, "machine": 3, "state-readers": 2, "consumers": 8, "queue": 2, "replica": 1}
"""How often a seed picks each workload. The rare ones are slow, and share most of their protocol with the others."""


class Outcome(NamedTuple):
    seed: int
    workload: str
    store: str
    schedule: int
    steps: int
    violation: tuple[str, str] | None
    trace: list[str] | None

    def __str__(self):
        result = ": ".join(self.violation or ["no violation"])
        options = f"--seed {self.seed} --workload {self.workload} --store {self.store} --schedule {self.schedule}"
        return f"{result}\n  replay: {options}"


def simulate(seed, workload=None, store=None, *, schedule=0, without=None, refuse="harmless", is_traced=False):
    """
    Play one seed, and return its ``Outcome``. The seed also picks the workload and the store, unless they are given.

    Another ``schedule`` keeps the seed's aim, actors and chances, and decides everything else anew.

    ``without`` names one of the ``SAFEGUARDS`` to take out, and ``refuse`` one of the ``REFUSALS``.
    """
    random = Random(seed)
    picked_workload, picked_store = random.choices([*SHARES], SHARES.values())[0], random.choice([*STORES])
    workload, store = workload or picked_workload, store or picked_store
    aim = AIMS[random.choice(WORKLOADS[workload].aims)]
    scheduler = Scheduler(random, aim, is_traced=is_traced)
    server = Server(scheduler, STORES[store], WORKLOADS[workload].contested)
    with ExitStack() as cleanup:

        def patch(owner, name, value):
            cleanup.callback(setattr, owner, name, vars(owner)[name])
            setattr(owner, name, value)

        simulate_time(scheduler, patch)
        if without:
            patch(*SAFEGUARDS[without])
        patch(floors, "KEPT_FLOORS", 3)
        patch(logging.getLogger("wal"), "disabled", True)
        open_store = with_refusals(connect(server, random, patch), scheduler, refuse)
        actors = WORKLOADS[workload](scheduler, server, aim, open_store, patch, cleanup)
        actors.spawn_actors()
        if schedule:
            random.seed(f"{seed}/{schedule}")
            server.listing_luck.seed(random.getrandbits(32))
        scheduler.play()
        if not scheduler.violation:
            scheduler.spawn("check", "check", lambda: (server.calm_down(), actors.check()))
            scheduler.play()
    return Outcome(seed, workload, store, schedule, scheduler.steps, scheduler.violation, scheduler.trace)


def simulate_time(scheduler, patch):
    def now():
        return scheduler.now

    for module in bucket, cursor, dispatcher, log, log_reader, objects, requests, schedule, stored_values:
        patch(module, "monotonic", now)
    for module in attempts, backend, dispatcher, floors, log, requests:
        patch(module, "time", SimpleNamespace(time=now, monotonic=now, sleep=scheduler.sleep))

    class Watch:
        is_closed = False
        wait = scheduler.sleep

        def notify(self):
            pass

        close = notify

    patch(source, "Watch", lambda _: Watch())
