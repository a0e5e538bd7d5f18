"""macOS gives ``EPERM`` for unlinking a directory, and also for a file that really is protected."""

import errno
import os

import pytest

import wal

pytestmark = pytest.mark.posix("the macOS platform module")


@pytest.fixture
def macos():
    from wal._disk.macos import MacOS

    return MacOS()


@pytest.fixture
def refuse_unlink(monkeypatch):
    """Make unlinking one path fail with an error code."""

    def install(refused, code):
        def unlink(path, *, real=os.unlink, **options):
            if path == refused:
                raise OSError(code, os.strerror(code), str(path))
            real(path, **options)

        monkeypatch.setattr(os, "unlink", unlink)

    return install


def test_a_directory_is_reported_as_on_the_other_platforms(tmp_path, macos, refuse_unlink):
    refuse_unlink(tmp_path, errno.EPERM)
    with pytest.raises(IsADirectoryError) as caught:
        macos.unlink(tmp_path)
    assert (caught.value.errno, caught.value.filename) == (errno.EISDIR, str(tmp_path))


def test_a_directory_with_the_name_of_an_unfinished_snapshot_is_left_alone(tmp_path, macos, refuse_unlink):
    (directory := tmp_path / f"{8:016x}.snap.tmp").mkdir()
    (tmp_path / f"{9:016x}.snap.tmp").touch()
    refuse_unlink(directory, errno.EPERM)
    wal.Snapshotter(tmp_path, fs=macos).remove_temporary_files()
    assert list(tmp_path.iterdir()) == [directory]


@pytest.mark.parametrize(
    ("name", "code"),
    [("file", errno.EPERM), ("link", errno.EPERM), ("missing", errno.EPERM), ("directory", errno.EACCES)],
)
def test_a_real_lack_of_permission_stays_an_error(tmp_path, macos, refuse_unlink, name, code):
    (tmp_path / "file").touch()
    (tmp_path / "directory").mkdir()
    (tmp_path / "link").symlink_to("directory")
    refuse_unlink(tmp_path / name, code)
    with pytest.raises(PermissionError) as caught:
        macos.unlink(tmp_path / name)
    assert caught.value.errno == code


@pytest.mark.linux("its own error codes")
def test_linux_does_not_take_eperm_for_a_directory(tmp_path, refuse_unlink):
    from wal._disk.linux import Linux

    refuse_unlink(tmp_path, errno.EPERM)
    with pytest.raises(PermissionError):
        Linux().unlink(tmp_path)


@pytest.mark.parametrize("function", ["unlink", "remove"])
def test_the_simulation_unlinks_as_macos_does(tmp_path, request, function):
    if not request.config.getoption("--as-macos"):
        pytest.skip("needs --as-macos")
    with pytest.raises(PermissionError) as caught:
        getattr(os, function)(tmp_path)
    assert (caught.value.errno, caught.value.filename) == (errno.EPERM, str(tmp_path))
