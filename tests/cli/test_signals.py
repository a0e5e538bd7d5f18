"""A terminating signal ends a command, wherever it interrupts it."""

import signal
import subprocess
import sys

import pytest

from support.logs import HANG

IN_A_FINALIZER = f"""
import signal, time
from wal._cli.signals import run_until_terminated

class Garbage:
    def __del__(self):
        signal.raise_signal(signal.SIGTERM)

def command():
    try:
        Garbage()
        for _ in range({HANG} * 50):
            time.sleep(0.01)
    finally:
        print("cleaned up", flush=True)

run_until_terminated(command)
"""


@pytest.mark.one_quick_case
@pytest.mark.posix("dying of a signal")
@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT"])
def test_a_signal_that_interrupts_a_finalizer_is_not_lost(name):
    done = subprocess.run(
        [sys.executable, "-c", IN_A_FINALIZER.replace("SIGTERM", name)], capture_output=True, text=True
    )
    last_error = done.stderr.splitlines()[-1:]
    assert last_error == (["KeyboardInterrupt"] if name == "SIGINT" else [])
    assert "Exception ignored" not in done.stderr
    assert (done.returncode, done.stdout) == (-getattr(signal, name), "cleaned up\n")
