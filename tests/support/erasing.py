"""Saving a secret, erasing it, and looking for it."""

from pathlib import Path

from support.logs import tree
from wal import NEXT, CommitState, Entry

SECRET = b"a private message"


def fill(log, saves=1):
    for _ in range(saves):
        log.save(CommitState(NEXT), [Entry(NEXT, SECRET * 50)])


def erase(log):
    log.reset(log.last_index + 1, erase=True)


def holders(location):
    """Return the files or objects that have the secret."""
    if not isinstance(location, Path):
        return [number for number, data in location.series("log").objects(1) if SECRET in data]
    return [name for name, data in tree(location).items() if data and SECRET in data]
