"""A batcher is refused if its ``on_saved`` would compute other amounts than a replay."""

import decimal
import threading
from decimal import ROUND_HALF_UP, localcontext

import pytest

import wal.aio
from support.every_log import kind, place  # noqa: F401  # fixtures
from support.tasks import run


def blocking(path, on_saved):
    with wal.WAL.create(path) as log, wal.Batcher(log, on_saved=on_saved) as batcher:
        batcher.save(wal.Entry(wal.NEXT))


def in_asyncio(path, on_saved):
    async def main():
        async with wal.aio.AsyncWAL.create(path) as log, wal.aio.Batcher(log, on_saved=on_saved) as batcher:
            await batcher.save(wal.Entry(wal.NEXT))

    run(main)


both = pytest.mark.parametrize("save", [blocking, in_asyncio])


@both
@pytest.mark.parametrize(("name", "value"), [("rounding", ROUND_HALF_UP), ("prec", 50), ("prec", 6)])
def test_other_settings_are_refused_until_the_default_context_has_them(tmp_path, monkeypatch, save, name, value):
    seen, threads = [], threading.enumerate()

    def on_saved(entry):
        seen.append(getattr(decimal.getcontext(), name))

    with localcontext(**{name: value}):
        with pytest.raises(ValueError, match=f"{name}={value}.*Give DefaultContext the same settings"):
            save(tmp_path / "before", on_saved)
        assert not [thread for thread in threading.enumerate() if thread not in threads and "batcher" in thread.name]
        monkeypatch.setattr(decimal.DefaultContext, name, value)
        save(tmp_path / "after", on_saved)
    assert seen == [value]


@both
def test_a_batcher_without_on_saved_and_a_trap_are_accepted(tmp_path, caplog, save):
    with localcontext(rounding=ROUND_HALF_UP):
        save(tmp_path / "plain", None)
    with localcontext(traps=[decimal.Inexact]):
        save(tmp_path / "trap", id)
    assert not caplog.records
    assert [wal.WALReader(tmp_path / name).last_index for name in ("plain", "trap")] == [1, 1]


def test_every_kind_of_log_refuses_the_batcher_and_stays_usable(place):  # noqa: F811
    log = place.open()
    cls, target = (wal.Batcher, log) if isinstance(log, wal.WAL) else (wal.aio.Batcher, log.target)
    with place.refuses("DefaultContext", ValueError), localcontext(prec=50):
        cls(target, on_saved=id)
    assert log.save(None, [wal.Entry(wal.NEXT)]) == range(1, 2)
