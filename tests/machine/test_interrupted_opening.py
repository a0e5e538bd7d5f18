"""What a signal handler raises while a machine or a reader opens never leads to a wrong state."""

import sys
from contextvars import copy_context

import pytest

from support.interrupts import Interrupt, time_out_in_handler
from support.shops import Shops, order
from wal._disk.processes import boot_id
from wal._disk.system import OperatingSystem


def raise_in_handler():
    def handler(number, frame):
        raise ValueError

    handler(0, sys._getframe())


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("kind", ["records", "values"])
def test_an_error_of_a_signal_handler_does_not_pass_for_the_end_of_the_log(memory, kind):
    shops = Shops("blocking", kind, "directory", memory / "log")
    with shops() as shop:
        shop.update(order(1, "a" * 100_000))  # more than one chunk, so that its length is parsed first
    with Interrupt(0) as all_places:
        shops.reader().close()
    numbers = [number for number, place in enumerate(all_places.places, 1) if "decoder.py" in place]
    assert numbers
    for number in numbers:
        try:
            with Interrupt(number, raise_in_handler):
                reader = copy_context().run(shops.reader)
        except Exception:
            continue
        with reader:
            assert (reader._state.orders, reader.applied_index) == (1, 1), all_places.places[number - 1]


@pytest.mark.skipif(not OperatingSystem.has_proc, reason="needs /proc")
def test_reading_proc_does_not_swallow_the_timeout_of_a_signal_handler(monkeypatch):
    with monkeypatch.context() as patch, pytest.raises(TimeoutError):
        patch.setattr("pathlib.Path.read_text", lambda *_, **__: time_out_in_handler())
        boot_id()
