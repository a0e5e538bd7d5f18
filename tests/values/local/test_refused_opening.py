"""An error's traceback keeps its frames alive, so a log that is refused must close its files itself."""

import pytest

import wal
from support.damage import overwrite, remove_footer, truncate
from wal._disk.files import OperatingSystem


class CountingDisk(OperatingSystem):
    def __init__(self):
        self.open_files = {}

    def open(self, path, *arguments):
        fd = super().open(path, *arguments)
        self.open_files[fd] = path
        return fd

    def close(self, fd):
        self.open_files.pop(fd, None)
        super().close(fd)


@pytest.mark.parametrize("opener", [wal.open, wal.Queue])
@pytest.mark.parametrize("harm", ["cut", "value", "head"])
def test_a_log_that_is_refused_for_damage_leaves_no_file_open(path, opener, harm):
    with opener(path) as log:
        for number in range(20):
            (log.append if opener is wal.open else log.put)(b"<value %d>" % number)
    [segment] = path.glob("*.wal")
    offset = 12 if harm == "head" else segment.read_bytes().index(b"<value 10>")
    remove_footer(segment)
    if harm == "cut":
        truncate(segment, offset)
    else:
        overwrite(segment, offset, b"damaged")

    with pytest.raises(wal.CorruptionError) as refusal:
        opener(path, fs=(disk := CountingDisk()))
    assert disk.open_files == {}, refusal.value
