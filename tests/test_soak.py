"""A log whose live data stays the same needs no more disk space, descriptors or memory as it ages."""

import json
import logging
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import wal
from support.soak import MAX_RATIO, SERVICES, age, simulated_clock

pytestmark = [pytest.mark.slow, pytest.mark.posix("/dev/fd lists the descriptors")]


def in_new_process(measure, *arguments):
    """Descriptors and memory are counted for the whole process, so what other tests have left would count too."""
    program = f"import json, test_soak as soak; print(json.dumps(soak.{measure.__name__}{arguments!r}))"
    command = [sys.executable, "-W", "error", "-c", program]
    done = subprocess.run(command, cwd=Path(__file__).parent, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr  # from a thread or a finalizer
    return json.loads(done.stdout)


def peaks_at_two_ages(directory, name):
    wal.Queue._segment_bytes = 300_000
    logging.getLogger("wal").setLevel(logging.ERROR)  # the queue warns of each dead letter
    peaks = []
    for cycles in 30, 90:
        with simulated_clock(), closing(SERVICES[name](Path(directory, str(cycles)))) as service:
            peaks.append(age(service, cycles, 10, traces=False))
    return peaks


def memory_at_two_ages(directory, leaked_bytes):
    class Leaking(SERVICES["storage"]):
        def clean_up(self):
            super().clean_up()
            leaked.extend(bytes(leaked_bytes))

    peaks = []
    for cycles in 20, 40, 160:
        leaked = bytearray()
        with simulated_clock(), closing(Leaking(Path(directory, str(cycles)))) as service:
            peaks.append(age(service, cycles, 10)["memory, bytes"])
    return peaks[1:]  # the first one warms up


@pytest.mark.parametrize("name", SERVICES)
def test_disk_space_and_descriptors_do_not_grow_with_age(memory, name):
    young, old = in_new_process(peaks_at_two_ages, str(memory), name)
    for figure in "disk, bytes", "descriptors":
        assert 0 < old[figure] <= MAX_RATIO * young[figure], figure


@pytest.mark.parametrize("leaked_bytes", [0, 500])
def test_the_memory_figure_shows_a_leak_and_only_a_leak(memory, leaked_bytes):
    young, old = in_new_process(memory_at_two_ages, str(memory), leaked_bytes)
    assert (old > MAX_RATIO * young) == bool(leaked_bytes)
