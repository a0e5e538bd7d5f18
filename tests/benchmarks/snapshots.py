"""Saving and recovering a state in the marker of a snapshot, and as ``SnapshotData`` with its own serializer."""

import gc
from dataclasses import dataclass, field
from functools import partial
from statistics import mean

import msgspec
import pydantic

import wal
from benchmarks.timing import seconds

ACCOUNTS = 20_000
WARM_UP, MEASURED = 2, 3


@dataclass
class Account:
    name: str
    cents: int
    tags: list[str]
    is_open: bool = True


@dataclass
class Bank(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    accounts: dict[str, Account] = field(default_factory=dict)


class AccountModel(pydantic.BaseModel):
    name: str
    cents: int
    tags: list[str]
    is_open: bool = True


class BankModel(wal.JSONRecord, wal.Snapshot, pydantic.BaseModel):
    index: int = 0
    accounts: dict[str, AccountModel] = {}


STYLES = {"dataclasses": (Bank, Account), "pydantic models": (BankModel, AccountModel)}


def new_bank(style):
    bank, account = STYLES[style]
    return bank(accounts={f"user:{n}": account(name=f"name {n}", cents=n, tags=["a"]) for n in range(ACCOUNTS)})


def milliseconds(call):
    gc.collect()  # so that no call pays for the garbage of the one before
    return seconds(call) * 1e3


class Snapshots:
    """The workloads, for a subclass with ``registry(cls)``, ``snapshot(bank)`` and ``load(cls, recovered)``."""

    def __init__(self, path):
        self.path = path

    def save_snapshot(self, style):
        return mean(self._time_snapshots(new_bank(style), WARM_UP + MEASURED)[WARM_UP:])

    def recover_snapshot(self, style):
        self._time_snapshots(bank := new_bank(style), 2)  # as many as a storage keeps
        recover = partial(self._recover, type(bank))
        assert recover() == bank
        return mean([milliseconds(recover) for _ in range(WARM_UP + MEASURED)][WARM_UP:])

    def _time_snapshots(self, bank, number):
        def take_snapshot():
            storage.save_snap(snapshot := self.snapshot(bank))
            storage.release(snapshot)

        times = []
        with wal.open_storage(self.path, registry=self.registry(type(bank)))[0] as storage:
            for _ in range(number):
                [bank.index] = storage.save(None, [wal.Entry(wal.NEXT)])
                times.append(milliseconds(take_snapshot))
        return times

    def _recover(self, cls):
        storage, recovered = wal.open_storage(self.path, registry=self.registry(cls))
        with storage:
            return self.load(cls, recovered)


class InMarker(Snapshots):
    def registry(self, cls):
        return wal.RecordRegistry(snapshot=cls)

    def snapshot(self, bank):
        return bank

    def load(self, cls, recovered):
        return recovered.marker


class InData(Snapshots):
    def registry(self, cls):
        return wal.RecordRegistry()

    def snapshot(self, bank):
        data = msgspec.json.encode(bank) if isinstance(bank, Bank) else bank.model_dump_json().encode()
        return wal.SnapshotData(bank.index, data)

    def load(self, cls, recovered):
        data = recovered.snapshot.data
        return msgspec.json.decode(data, type=Bank) if cls is Bank else BankModel.model_validate_json(data)
