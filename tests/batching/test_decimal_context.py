"""A batcher says when its ``on_saved`` would compute other amounts than a replay."""

import decimal
from decimal import ROUND_HALF_UP, localcontext

import pytest

import wal.aio
from support.tasks import run


def blocking(path, on_saved):
    with wal.WAL.create(path) as log, wal.Batcher(log, on_saved=on_saved) as batcher:
        batcher.save(wal.Entry(wal.NEXT))


def in_asyncio(path, on_saved):
    async def main():
        async with wal.aio.AsyncWAL.create(path) as log, wal.aio.Batcher(log, on_saved=on_saved) as batcher:
            await batcher.save(wal.Entry(wal.NEXT))

    run(main)


pytestmark = pytest.mark.parametrize("save", [blocking, in_asyncio])


@pytest.mark.parametrize(("name", "value"), [("rounding", ROUND_HALF_UP), ("prec", 50), ("prec", 6)])
def test_other_settings_are_reported_until_the_default_context_has_them(
    tmp_path, caplog, monkeypatch, save, name, value
):
    seen = []

    def on_saved(entry):
        seen.append(getattr(decimal.getcontext(), name))

    with localcontext(**{name: value}):
        save(tmp_path / "before", on_saved)
        monkeypatch.setattr(decimal.DefaultContext, name, value)
        save(tmp_path / "after", on_saved)
    [record] = caplog.records
    assert (record.wal_event, record.levelname, record.wal_path) == (
        "decimal_context",
        "WARNING",
        str(tmp_path / "before"),
    )
    assert "decimal.DefaultContext" in record.getMessage() and f"{name}={value}" in record.getMessage()
    assert seen[0] != value == seen[1]


def test_a_batcher_without_on_saved_and_a_trap_are_not_reported(tmp_path, caplog, save):
    with localcontext(rounding=ROUND_HALF_UP):
        save(tmp_path / "plain", None)
    with localcontext(traps=[decimal.Inexact]):
        save(tmp_path / "trap", id)
    assert not caplog.records
