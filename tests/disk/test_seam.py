"""Only ``_disk`` knows the platform, and a custom ``FileSystem`` needs only the methods of the first release."""

import ast
import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import wal
from wal._disk.files import OPERATING_SYSTEM, OperatingSystem

PLATFORM_SPECIFIC = re.compile(
    r"""
    (fcntl|resource|pwd|grp|termios|tty|pty|select|selectors|ctypes|msvcrt|_winapi|platform)(\..*)?
    | _disk\.(posix|linux|macos|windows|win32)(\..*)?
    | sys\.platform
    | os\.(name|uname|fork|register_at_fork|kill\w*|p(read|write)v?|f(data)?sync|sync|link|f?statvfs|[fl]?chown|fchmod)
    | os\.([gs]ete?[ug]id|major|minor|sched_\w+|posix_\w+|sysconf|O_(DIRECTORY|NOFOLLOW|NONBLOCK|CLOEXEC|NOATIME))
    | signal\.(SIG(?!INT|TERM|_)\w+|alarm|pause|setitimer|pthread_\w+)
    | time\.(clock_\w+|CLOCK_\w+|tzset)
    | .*\.(add_reader|add_writer|add_signal_handler)
    """,
    re.VERBOSE,
)

RELEASED_METHODS = """
    open close size is_at pread pwrite truncate fdatasync fsync lock unlock lock_shared lock_directory relock_directory
    unlock_directory rename unlink mkdir rmdir is_directory listdir
"""


def is_platform_specific(node):
    match node:
        case ast.Import(names):
            return any(PLATFORM_SPECIFIC.fullmatch(name.name) for name in names)
        case ast.ImportFrom(module, names):
            return any(PLATFORM_SPECIFIC.fullmatch(f"{module}.{name.name}") for name in names)
        case ast.Attribute(value, name):
            return PLATFORM_SPECIFIC.fullmatch(f"{getattr(value, 'id', '')}.{name}")
        case ast.Call(ast.Name("hasattr" | "getattr"), [ast.Name("os" | "signal"), *_]):
            return True
        case ast.Constant(str(text)):
            return text.startswith(("/proc", "/dev/", "/sys/"))


@pytest.mark.slow(everywhere=True)
def test_nothing_above_the_seam_depends_on_the_platform():
    package = Path(wal.__file__).parent
    found = [
        f"{path.relative_to(package)}:{node.lineno}: {ast.unparse(node)}"
        for path in package.rglob("*.py")
        if path.parent.name != "_disk"
        for node in ast.walk(ast.parse(path.read_bytes()))
        if is_platform_specific(node)
    ]
    assert not found, "\n".join(found)


def test_a_shared_directory_is_reached_only_through_the_seam():
    """``os`` and ``pathlib`` take a long path on Windows for a missing one, and ``glob`` hides errors."""
    code = Path(wal.__file__).with_name("_remote").joinpath("stores", "directory.py").read_text("utf-8")
    assert not re.findall(r"\bos\.(?!PathLike)\w+|\.(?:r?glob|iterdir|exists|is_dir|is_file|stat|read_bytes)\(", code)


def test_subprocesses_use_the_platform_module_under_test(request):
    expected = {"linux": "Linux", "darwin": "MacOS", "win32": "Windows"}.get(sys.platform, "Posix")
    code = "from wal._disk.system import OperatingSystem; print(OperatingSystem.__name__)"
    found = subprocess.check_output([sys.executable, "-c", code], text=True).strip()
    assert found == OperatingSystem.__name__ == ("MacOS" if request.config.getoption("--as-macos") else expected)


def test_a_file_system_with_only_the_released_methods_works(tmp_path):
    fs = SimpleNamespace(**{name: getattr(OPERATING_SYSTEM, name) for name in RELEASED_METHODS.split()})
    assert {name for name in vars(wal.FileSystem) if not name.startswith("_")} == set(vars(fs))
    for index in range(1, 6):
        storage, recovered = wal.open_storage(tmp_path / "storage", segment_bytes=4096, fs=fs)
        with storage:
            assert recovered.state.committed == index - 1
            storage.save(wal.CommitState(index), [wal.Entry(index, bytes(5000))])
            storage.save_snap(snapshot := wal.SnapshotData(index, b"state"))
            storage.release(snapshot)
        with wal.Log(tmp_path / "log", None, keep=wal.Keep(consumed=True), segment_bytes=4096, fs=fs) as log:
            with wal.Consumer(log.path, "reader", None, "oldest", fs=fs) as consumer:
                log.append(bytes(5000))
                assert consumer.poll() == [(index, bytes(5000))]
                consumer.commit(index)
    assert wal.WALReader(tmp_path / "storage", fs=fs).last_index == 5
