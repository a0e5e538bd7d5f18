"""CRC-32C, with each package that can compute it."""

from __future__ import annotations

import subprocess
import sys
import sysconfig
from importlib.util import find_spec

import pytest

PROGRAM = """
import sys, warnings
warnings.simplefilter("error")
for module in sys.argv[1:]:
    sys.modules[module] = None  # importing it raises ImportError
from wal._segments.format.checksum import extend
assert extend(0, b"") == 0
assert extend(0, b"123456789") == 0xE3069283
assert extend(0, bytes(32)) == 0x8A9136AA  # from RFC 3720
assert extend(0, b"\\xff" * 32) == 0x62A8AB43
assert extend(extend(0, b"1234"), b"56789") == 0xE3069283
assert extend(extend(0, b"1234"), b"") == extend(0, b"1234")
print(extend.__module__, "crcmod" in sys.modules)
"""


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(
    ("missing", "used"),
    [
        ([], "google_crc32c._crc32c False"),
        (["google_crc32c.cext"], "wal._segments.format.checksum True"),
        (["google_crc32c.cext", "crcmod._crcfunext"], "wal._segments.format.checksum True"),
    ],
)
def test_checksums_are_right_and_only_pure_python_warns(missing: list[str], used: str) -> None:
    if not missing and not find_spec("google_crc32c._crc32c"):
        pytest.skip("google-crc32c has no C extension for this interpreter")
    found = subprocess.run([sys.executable, "-c", PROGRAM, *missing], check=False, capture_output=True, text=True)
    assert found.stdout.strip() == used
    is_pure = "crcmod._crcfunext" in missing or (missing and not find_spec("crcmod._crcfunext"))
    assert ["pure Python" in line for line in found.stderr.splitlines()] == ([True] if is_pure else [])


@pytest.mark.skipif(not sysconfig.get_config_var("Py_GIL_DISABLED"), reason="needs free-threaded Python")
def test_importing_does_not_enable_the_gil(monkeypatch):
    monkeypatch.delenv("PYTHON_GIL", raising=False)
    command = [sys.executable, "-c", PROGRAM + "assert not sys._is_gil_enabled()", "google_crc32c.cext"]
    assert "PYTHON_GIL=0" in subprocess.run(command, check=True, capture_output=True, text=True).stderr
