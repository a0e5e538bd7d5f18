"""Machines of 0.11 whose state is only in their snapshots open with all of it. ``data/0.11/make.py`` describes them."""

import sys
from importlib.util import module_from_spec, spec_from_file_location

import pytest

import wal
from compat.released import DATA, RELEASES, working_in

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=RELEASES[RELEASES.index("0.11") :])
def samples(request):
    spec = spec_from_file_location("format12", DATA / "0.11/make.py")
    with pytest.MonkeyPatch.context() as patch, working_in(f"{request.param}/logs.tar.xz", "format12"):
        patch.setitem(sys.modules, "format12", module := module_from_spec(spec))
        spec.loader.exec_module(module)
        yield module


def test_each_machine_continues_from_its_snapshot(samples):
    for name, kind in samples.SAMPLES:
        for last in samples.LAST, samples.LAST + 4:
            with samples.machine(name, kind) as opened:
                expected = samples.built(samples.MACHINES[name][0], last)
                assert not samples.applied and samples.outline(opened.state, {}) == samples.outline(expected, {})
                samples.add(opened, name, *range(last + 1, last + 5))
                opened.verify()


@pytest.mark.parametrize("kind", ["local", "remote"])
def test_a_reader_has_the_state_of_the_machine(samples, kind):
    options = {"codec": wal.JSON(int), "state_codec": wal.Pickle(), "version": 0}
    with wal.StateReader(samples.place("office-values", kind), samples.apply, samples.Office(), **options) as reader:
        expected = samples.built(samples.Office, reader.applied_index)
        assert reader.applied_index >= samples.LAST
        assert reader.peek(samples.outline, {}) == samples.outline(expected, {})
