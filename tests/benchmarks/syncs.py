"""
Count the syncs of a process, and make them last as long as those of a slower disk. Needs Linux and a C compiler.

sqlite3 syncs from C, so this replaces the functions of the C library, which treats all subjects alike.
"""

import ctypes
import subprocess
from pathlib import Path

SOURCE = """
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

_Atomic long long sync_count, sync_minimum_ns;

static long long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

static int counted(long call, int fd) {
    long long end = now() + sync_minimum_ns;
    int result = syscall(call, fd);
    if (result == 0 && now() < end) {
        struct timespec until = {end / 1000000000, end % 1000000000};
        prctl(PR_SET_TIMERSLACK, 1);  /* by default, a sleep may end 50 microseconds late */
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL);
    }
    sync_count += 1;
    return result;
}

int fsync(int fd) { return counted(SYS_fsync, fd); }
int fdatasync(int fd) { return counted(SYS_fdatasync, fd); }
"""


def build(directory):
    """Return the path of the library. A process that has it in ``LD_PRELOAD`` can use the two functions below."""
    library = Path(directory, "syncs.so").resolve()
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=SOURCE, text=True, check=True)
    return library


def restart(minimum_ms):
    """Forget the syncs so far, and let each later one last at least this long."""
    _variable("sync_count").value = 0
    _variable("sync_minimum_ns").value = round(minimum_ms * 1e6)


def count():
    """Return the number of syncs since ``restart``."""
    return _variable("sync_count").value


def _variable(name):
    return ctypes.c_longlong.in_dll(ctypes.CDLL(None), name)
