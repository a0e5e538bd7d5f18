import pytest

from compat.released import unpack


@pytest.fixture
def samples(memory):
    """Work in a directory with the data and programs of commit 1920e17."""
    for name in "logs", "remote", "programs":
        unpack(f"1920e17/{name}.tar.xz", memory)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(memory)
        yield memory
