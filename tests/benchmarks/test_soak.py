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
