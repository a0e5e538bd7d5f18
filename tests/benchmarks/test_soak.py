"""The short form of the soak benchmark."""

from contextlib import closing

import pytest

from benchmarks.soak import MAX_RATIO, SERVICES, age, simulated_clock


@pytest.mark.slow
@pytest.mark.posix("/dev/fd lists the descriptors")
@pytest.mark.parametrize("name", SERVICES)
def test_disk_space_and_descriptors_do_not_grow_with_age(memory, name, monkeypatch):
    monkeypatch.setattr("wal.Queue._segment_bytes", 300_000)
    peaks = []
    for cycles in 30, 90:
        with simulated_clock(), closing(SERVICES[name](memory / str(cycles))) as service:
            peaks.append(age(service, cycles, 10, traces=False))
    young, old = peaks
    for figure in "disk, bytes", "descriptors":
        assert 0 < old[figure] <= MAX_RATIO * young[figure], figure


@pytest.mark.slow
@pytest.mark.posix("/dev/fd lists the descriptors")
@pytest.mark.parametrize("leaked_bytes", [0, 500])
def test_the_memory_figure_shows_a_leak_and_only_a_leak(memory, leaked_bytes):
    class Leaking(SERVICES["storage"]):
        def clean_up(self):
            super().clean_up()
            leaked.extend(bytes(leaked_bytes))

    peaks = []
    for cycles in 20, 40, 160:  # the first one warms up
        leaked = bytearray()
        with simulated_clock(), closing(Leaking(memory / str(cycles))) as service:
            peaks.append(age(service, cycles, 10)["memory, bytes"])
    assert (peaks[2] > MAX_RATIO * peaks[1]) == bool(leaked_bytes)
