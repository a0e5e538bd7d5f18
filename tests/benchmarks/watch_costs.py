"""
What it costs a state machine to watch for changes outside ``apply``, beside another checkout.

    python -m benchmarks.watch_costs OTHER_CHECKOUT [--directory /dev/shm] [--turns 100]

Each checkout has a process of its own, and they take turns. The figures are CPU time, as medians over the turns.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import cycle, islice
from pathlib import Path
from statistics import median

import attrs
import pydantic

import wal

WATCHED_CALLS = 600
"""After this many updates, the budget is spent."""

SIZES = {"100 B": 4, "2 KB": 100, "20 KB": 850, "100,000 objects": 100_000}

SERVICE_ITEMS, SERVICE_NAME_LENGTH = 2000, 39
"""A state of 120 KB. Its names are long, because a state with over 3,000 objects is not watched."""


@dataclass
class Stocked(wal.JSONRecord, wal.LogEntry):
    new_items: int
    index: int = wal.NEXT


@dataclass
class Item:
    name: str
    count: int


@dataclass
class Shop:
    items: dict[str, Item] = field(default_factory=dict)


@attrs.define
class SlottedItem:
    name: str
    count: int


@attrs.define
class SlottedShop:
    items: dict[str, SlottedItem] = attrs.Factory(dict)


class ItemModel(pydantic.BaseModel):
    name: str
    count: int


class ShopModel(pydantic.BaseModel):
    items: dict[str, ItemModel] = {}


CLASSES = {"dataclasses": (Shop, Item), "attrs": (SlottedShop, SlottedItem), "pydantic": (ShopModel, ItemModel)}


def open_shop(path, classes, name_length=0):
    shop_class, item_class = CLASSES[classes]

    def apply(shop, event):
        for number in range(event.new_items):
            shop.items[f"k{number}"] = item_class(name=f"n{number}".ljust(name_length), count=0)
        shop.items["k0"].count += 1

    return wal.StateMachine(path, apply, shop_class(), registry=wal.RecordRegistry(entry=Stocked))


def update(machine, count):
    for _ in range(count):
        machine.update(Stocked(0))


def transact(machine, count):
    for _ in range(count):
        machine.transact(lambda tx: tx.update(Stocked(0)))


def create_shop(path, classes, items, name_length=0):
    with open_shop(path, classes, name_length) as machine:
        machine.update(Stocked(items))
        update(machine, 1000)  # past the early checks
        machine.snapshot()


def distinct_transactions():
    """Return 30 transactions that each take ``tx.state`` on two lines of their own, since each line has a budget."""
    source = """
def transaction(tx):
    if tx.state.items:
        tx.update(Stocked(0))
    return tx.state.items["k0"].count
"""
    spaces = [{"Stocked": Stocked} for _ in range(30)]
    for number, space in enumerate(spaces):
        exec(compile(source, f"<transaction {number}>", "exec"), space)
    return [space["transaction"] for space in spaces]


def serve(directory):
    """Answer each line of input with the seconds that its work has taken."""
    with tempfile.TemporaryDirectory(dir=directory) as root, open_shop(f"{root}/running", "dataclasses") as running:
        running.update(Stocked(SIZES["100 B"]))
        update(running, WATCHED_CALLS)
        create_shop(f"{root}/service", "dataclasses", SERVICE_ITEMS, SERVICE_NAME_LENGTH)
        transactions = distinct_transactions()
        for line in sys.stdin:
            work, *arguments = line.strip().split(";")
            path = Path(root, "-".join(arguments))
            if work == "open" and not path.exists():
                create_shop(path, arguments[0], SIZES[arguments[1]])
            started = time.process_time()
            if work == "open":
                with open_shop(path, arguments[0]) as machine:
                    update(machine, WATCHED_CALLS)
            elif work == "service":
                with open_shop(f"{root}/service", "dataclasses") as machine:
                    for transaction in islice(cycle(transactions), WATCHED_CALLS):
                        machine.transact(transaction)
            else:
                {"update": update, "transact": transact}[work](running, 500)
            print(time.process_time() - started, flush=True)


def take_turns(processes, work, turns):
    """Return the seconds of this checkout and of the other one, for each turn. They alternate in going first."""
    pairs = []
    for turn in range(turns + 1):
        seconds = {}
        for process in processes[:: 1 if turn % 2 else -1]:
            print(work, file=process.stdin, flush=True)
            seconds[process] = float(process.stdout.readline())
        pairs.append([seconds[process] for process in processes])
    return pairs[1:]


def extra_time(pairs):
    extra, usual = median(own - other for own, other in pairs), median(other for _, other in pairs)
    return f"{usual * 1e3:.0f} {extra * 1e3:+.0f} ms"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("other", type=Path)
    parser.add_argument("--directory", help="where the logs go")
    parser.add_argument("--turns", type=int, default=100, help="of 500 calls each, for a running machine")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(options.directory)
        return
    with ExitStack() as stack:
        command, pipes = (
            [sys.executable, "-m", "benchmarks.watch_costs", *sys.argv[1:], "--serve"],
            {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE},
        )
        sources = (
            os.environ | {"PYTHONPATH": str(each / "src")} for each in (Path(__file__).parents[2], options.other)
        )
        processes = [stack.enter_context(subprocess.Popen(command, env=env, text=True, **pipes)) for env in sources]
        for work in "update", "transact":
            pairs = take_turns(processes, work, options.turns)
            print(f"{work}, once the budget is spent: {median(own / other for own, other in pairs):.3f} times the time")
        for classes in CLASSES:
            for size in SIZES:
                pairs = take_turns(processes, f"open;{classes};{size}", 9)
                print(f"open, {WATCHED_CALLS} updates, {classes}, {size}: {extra_time(pairs)}")
        pairs = take_turns(processes, "service", 9)
        print(f"open, {WATCHED_CALLS} calls of 30 transactions, dataclasses, 120 KB: {extra_time(pairs)}")


if __name__ == "__main__":
    main()
