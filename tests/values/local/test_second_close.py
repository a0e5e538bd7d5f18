"""If Ctrl-C ends the ``close`` of a value log with ``sync=False``, a second ``close`` makes the values durable."""

from contextlib import suppress

import pytest

import wal
from support.failing_disk import FailingDisk
from support.interrupts import Interrupt

PATH = FailingDisk.top / "log"


@pytest.mark.one_quick_case
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # Ctrl-C can leave a file open
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # in a generator that is being freed
@pytest.mark.parametrize("has_other_writer", [False, True])
def test_a_second_close_syncs_wherever_ctrl_c_has_ended_the_first(has_other_writer):
    def try_at(number):
        other = wal.open(PATH, fs=(disk := FailingDisk()))
        if not has_other_writer:
            other.close()
        log = wal.open(PATH, sync=False, fs=disk)
        log.append(b"imported")
        with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
            log.close()
        log.close()
        with other, wal.open(PATH, fs=disk.after_power_cut()) as recovered:
            assert recovered[:] == [b"imported"], interrupt.places[-1]
        return interrupt

    for number in try_at(0).different:
        try_at(number)
