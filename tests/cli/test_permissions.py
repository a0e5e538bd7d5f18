"""A log that the user may not read is reported as such, and not left out in silence."""

import errno
import os

import pytest

import wal
from support.commands import run
from support.logs import HANG
from wal._cli.commands.metrics import Collector
from wal._cli.exits import Exit

pytestmark = pytest.mark.posix("file modes")


@pytest.fixture(autouse=True)
def _measure_briefly(monkeypatch):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
    monkeypatch.setattr("wal._cli.monitoring.findings.SLOW_DISK_SYNC_S", HANG)


@pytest.fixture(params=["directory", "files"])
def secret(request, memory, monkeypatch):
    """A log in ``memory`` whose directory, or only whose files, cannot be opened. File modes would not stop root."""

    def guarded(call):
        def guard(path, *arguments, **options):
            name = "" if isinstance(path, int) else os.fsdecode(path)
            if any(name.startswith(prefix) for prefix in denied):
                raise PermissionError(errno.EACCES, "Permission denied", name)
            return call(path, *arguments, **options)

        return guard

    path = memory.resolve() / "secret"
    with wal.open(path) as log:
        log.append(b"value")
    (path.parent / "lost+found").mkdir()
    denied = [str(path.parent / "lost+found"), str(path) if request.param == "directory" else f"{path}/"]
    with monkeypatch.context() as patch:
        for name in "open", "listdir", "scandir":
            patch.setattr(os, name, guarded(getattr(os, name)))
        yield path


@pytest.mark.parametrize("command", ["ls", "verify"])
def test_an_unreadable_log_is_not_called_missing(secret, command):
    for path in secret, secret.parent:
        code, output = run(command, path)
        assert code == Exit.SYSTEM
        assert str(secret) in output and "Permission denied" in output and "is no log" not in output


def test_an_unreadable_log_beside_others_keeps_the_exit_code(secret):
    wal.open(secret.with_name("other")).close()
    code, output = run("ls", secret.parent)
    assert (code, output.count("Permission denied"), "other" in output) == (Exit.OK, 1, True)


def test_only_verify_fails_if_one_of_its_arguments_is_unreadable(secret):
    wal.open(other := secret.with_name("other")).close()
    assert (run("ls", secret, other)[0], run("verify", secret, other)[0]) == (Exit.OK, Exit.SYSTEM)


@pytest.mark.parametrize("secret", ["directory", "files"], indirect=True)
def test_a_search_by_verify_fails_for_what_it_cannot_read(secret):
    wal.open(secret.with_name("other")).close()
    assert run("verify", secret.parent)[0] == Exit.SYSTEM


def test_the_exporter_reports_an_unreadable_log_in_each_scrape_and_once_on_stderr(secret, capsys):
    pytest.importorskip("prometheus_client")
    collector = Collector([secret.parent])
    for _ in range(2):
        samples = [sample[:3] for metric in collector.collect() for sample in metric.samples]
        assert samples == [("wal_unreadable", {"log": str(secret)}, 1)]
    assert capsys.readouterr().err.count("Permission denied") == 1
