"""
Time the syncs of a process, and make them last as long as those of a slower disk. Needs Linux and a C compiler.

sqlite3 syncs from C, so this replaces the functions of the C library. That treats all subjects alike, and keeps the
wait for the GIL out of the time of a sync.
"""

import ctypes
import multiprocessing
import os
import subprocess
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from unittest.mock import patch

SOURCE = """
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

_Atomic long long sync_count, sync_total_ns, sync_minimum_ns;

static long long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

static int timed(long call, int fd) {
    long long start = now(), end = start + sync_minimum_ns;
    int result = syscall(call, fd);
    if (result == 0 && now() < end) {
        struct timespec until = {end / 1000000000, end % 1000000000};
        prctl(PR_SET_TIMERSLACK, 1);  /* by default, a sleep may end 50 microseconds late */
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL);
    }
    sync_count += 1;
    sync_total_ns += now() - start;
    return result;
}

int fsync(int fd) { return timed(SYS_fsync, fd); }
int fdatasync(int fd) { return timed(SYS_fdatasync, fd); }
"""


def run(directory, function, *args):
    """Return the result of a function that runs in a new process, where it can use the two functions below."""
    library = Path(directory, "syncs.so").resolve()
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=SOURCE, text=True, check=True)
    context = multiprocessing.get_context("spawn")
    with patch.dict(os.environ, LD_PRELOAD=str(library)), ProcessPoolExecutor(1, context) as process:
        return process.submit(function, *args).result()


def restart(minimum_ms):
    """Forget the syncs so far, and let each later one last at least this long."""
    _variable("sync_count").value = _variable("sync_total_ns").value = 0
    _variable("sync_minimum_ns").value = round(minimum_ms * 1e6)


def mean_ms():
    """Return how long a sync has taken since ``restart``."""
    return _variable("sync_total_ns").value / _variable("sync_count").value / 1e6


def _variable(name):
    return ctypes.c_longlong.in_dll(ctypes.CDLL(None), name)
