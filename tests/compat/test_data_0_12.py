"""Logs of 0.12 with names that are not ASCII, and its unusual snapshots. ``data/0.12/make.py`` describes them."""

import sys
from importlib.util import module_from_spec, spec_from_file_location

import pytest

import wal
from compat.released import DATA, RELEASES, working_in

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("kind", ["local", "remote"])]


@pytest.fixture(scope="module", params=RELEASES[RELEASES.index("0.12") :])
def samples(request):
    spec = spec_from_file_location("format13", DATA / "0.12/make.py")
    with pytest.MonkeyPatch.context() as patch, working_in(f"{request.param}/logs.tar.xz", "format13"):
        patch.setitem(sys.modules, "format13", module := module_from_spec(spec))
        spec.loader.exec_module(module)
        for name, value in vars(module).items():
            if isinstance(value, type) and value.__module__ == "format13":  # the pickles name those of the script
                patch.setattr(sys.modules["__main__"], name, value, raising=False)
        patch.delitem(sys.modules, "__mp_main__", raising=False)
        yield module


def test_values_and_records_come_back(samples, kind):
    with wal.open(samples.place("values", kind), "r", codec=wal.JSON(samples.Packed)) as log:
        assert [value for _, value in log.read()] == samples.events(1, samples.LAST)
    storage, found = wal.open_storage(samples.place("records", kind), registry=wal.RecordRegistry(entry=samples.Packed))
    with storage:
        assert found.entries == samples.events(1, samples.LAST)


def test_each_machine_and_its_reader_continue_from_the_snapshot(samples, kind):
    for name in samples.MACHINES:
        expected, (given, options) = samples.built(name, samples.LAST), samples.arguments(name, kind)
        samples.applied.clear()
        with wal.StateReader(*given, **options) as reader:
            assert reader.peek(repr) == repr(expected)
        with samples.machine(name, kind) as opened:
            assert (samples.applied, opened.state) == ({samples.LAST}, expected)
            samples.fill(opened, name, samples.LAST + 1, samples.LAST + 3)
            opened.verify()


def test_a_state_keeps_the_keys_that_its_upgrade_got(samples, kind):
    samples.applied.clear()
    with samples.machine("keys", kind) as opened:
        assert samples.applied == {samples.LAST}
        assert (opened.state["count"], [*opened.state["seats"].items()]) == (samples.LAST, [({"row": 1}, 1)])
