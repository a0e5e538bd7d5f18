"""Many pydantic models are encoded to the same bytes as each one alone, whichever of their fields are set."""

from itertools import combinations, product
from typing import Any

import pydantic
import pytest

import wal

FIELDS = {"name": "é}", "größe": 1.0, "details": {"__unset__": [True]}}


class Profile(pydantic.BaseModel):
    name: str = ""
    größe: float = 0.0
    details: Any = None


@wal.stored_as("Note", droppable=["name"])
class Note(Profile):
    pass


class Empty(pydantic.BaseModel):
    pass


class Counts(pydantic.RootModel[dict[str, int]]):
    root: dict[str, int] = {}


def variants(cls):
    for count in range(len(FIELDS) + 1):
        for names in combinations(FIELDS, count):
            yield cls(**{name: FIELDS[name] for name in names})
    yield cls.model_construct({"name", "unknown"}, **FIELDS)
    yield cls(größe=1, details=True)


@pytest.mark.parametrize(
    "values",
    [[*variants(Profile)], [*variants(Note)], [*variants(Empty)], [Counts(), Counts({}), Counts({"a": 1})]],
    ids=lambda values: type(values[0]).__name__,
)
@pytest.mark.filterwarnings("ignore:.*will not remember")
def test_a_run_has_the_bytes_of_its_values(values):
    codec = wal.JSON(type(values[0]))
    for one, other in product(values, values):
        for run in [one, one, other], [one, other, other]:
            assert codec.encode_many(run) == [codec.encode(each) for each in run]


def test_saved_entries_remember_their_unset_fields(path):
    @wal.stored_as("Login", droppable=["device"])
    class Login(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
        user: str
        device: str = "web"
        index: int = wal.NEXT

    registry = wal.RecordRegistry(entry=Login)
    with wal.WAL.create(path, registry=registry) as log:
        log.save(None, [Login(user=user) for user in "abc"])
    log, _, _, entries = wal.read_wal(path, registry=registry)
    log.close()
    assert [(each.index, each.user) for each in entries] == [(1, "a"), (2, "b"), (3, "c")]
    assert all(each.model_fields_set == {"user"} for each in entries)
