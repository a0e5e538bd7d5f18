"""``create=False`` changes nothing for a log of an earlier release: it opens, or fails, as without the option."""

import gc
import shutil

import pytest

import wal
from compat.released import unpack, written_since

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")  # the samples were written with other classes


def count(state, event):
    return state + 1


def open_storage(location, **options):
    with wal.open_storage(location, lazy=True, **options)[0] as storage:
        return storage.last_index


def open_machine(location, **options):
    with wal.StateMachine(location, count, 0, version=1000, **options) as machine:  # no snapshot has this version
        return machine.state


def open_record_machine(location, **options):
    return open_machine(location, registry=wal.RecordRegistry(), **options)


def open_values(location, **options):
    with wal.open(location, **options) as log:
        return log.last_index


def open_queue(location, **options):
    with wal.Queue(location, **options) as queue:
        return len(queue)


def find_samples(root):
    """Yield each directory with a log, and whether it is a store."""
    for path in sorted(root.rglob("*")):
        if any(path.glob("*.wal")) or any(path.glob("wal/*.wal")):
            yield path, False
        elif any(path.glob("log/0*")):
            yield path, True


def outcome(open_log, sample, copy, is_store, **options):
    shutil.copytree(sample, copy)
    try:
        return open_log(copy.as_uri() if is_store else copy, **options)
    except wal.WALError as error:
        return type(error)
    finally:
        try:
            shutil.rmtree(copy)
        except OSError:  # on Windows, if an opening that was refused has left a file to the collector
            gc.collect()
            shutil.rmtree(copy)


@pytest.mark.parametrize("release", ["early-0.1", *written_since("0.1")])
def test_no_sample_is_taken_for_missing(memory, release):
    unpack(f"{release}/logs.tar.xz", memory / "samples")
    opened = set()
    for sample, is_store in find_samples(memory / "samples"):
        for open_log in open_storage, open_machine, open_record_machine, open_values, open_queue:
            arguments = open_log, sample, memory / "copy", is_store
            expected = outcome(*arguments)
            assert outcome(*arguments, create=False) == expected, (sample, open_log)
            if isinstance(expected, int):
                opened.add(open_log)
    assert opened >= ({open_storage} if release == "early-0.1" else {open_storage, open_values, open_queue})
