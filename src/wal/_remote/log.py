# SPDX-License-Identifier: Apache-2.0
"""
One log over numbered objects that are created once.

The log is a sequence of objects::

    log/1  fence of A    log/2  values    log/3  values    log/4  fence of B    log/5  values

Each one says what the log has, and where (see ``values``). So its last object is enough to open it.

Who opens the log creates a *fence* with the first free number. The previous owner finds the number of its next object
taken, and stops with ``FencedError``. There is no lock, no lease, and no clock.

That is safe because of these rules. Break one, and acknowledged saves get lost; ``tests/remote/model.py`` shows how.

1.  An owner creates one object at a time, and the next one only after the store has answered.
2.  A request is repeated with exactly the same bytes. If the object exists, compare it (see ``requests``).
3.  Fences are never deleted, nor is the last object. Otherwise an owner that slept for a while could create the object
    it was about to create, and would not notice that it was replaced.
4.  An opener owns the log only if there is no greater number than its fence's *after* that was created.
5.  What is missing or damaged is no damage if somebody has taken over meanwhile, and deleted what was being read.
6.  A fence repeats what the object directly before it says of the log, and not what an earlier one has said.
7.  Objects are deleted only after an object was created that says that the log starts later.
8.  An object is created only after the one that its owner has read or written last. If the store has lost that one, it
    went back in time. Then the owner stops, instead of leaving a gap that nobody can read over.
9.  What was deleted may come back, or be replaced by a fence, since a late request may create it. So readers rely only
    on what the newest object refers to, and check that each object continues the one before.

Taking over a busy owner would never end, because the opener is always one number late. So an opener first creates a
*claim*, in a series of its own. Busy owners look for the next claim once a second, and pause if there is one.
"""

from __future__ import annotations

import json
import os
import secrets
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from .._deprecation import LegacyFormatError
from .._errors import (
    CorruptionError,
    FencedError,
    StoreRefusedError,
    StoreUnavailableError,
    WALError,
    WALExistsError,
    WALFailedError,
    WALNotFoundError,
)
from .._segment.checksum import extend
from .requests import RepeatedRequests
from .store import Store

HEAD_BYTES = 16 << 10
"""An object has at most this many bytes besides its records."""

OWNER_CHECK_S = 1.0
"""How often a busy owner checks that it still is the owner."""

GIVE_WAY_S = 1.0
"""How long an owner waits for a process that wants the log. Far from the store, that one needs a few tenths."""

CLAIM_AGAIN_S = 5.0
"""Create another claim if the log could not be taken over in this time."""

CLAIMED_OBJECTS = 1000
"""
An owner creates another claim after this many objects. Each claim says which object was the last, so
looking for the last one lists only those after it.
"""

OLD_CLAIMS = 100
"""How many claims are kept. Busy owners look only for the next one, and must not miss it."""

WENT_BACK = (
    "this object is lost, although the last one is never deleted. So the store went back to an earlier state: to an old"
    " backup, or to a standby that did not have the last saves"
)
CRC_BYTES = 4


# ------------------------------------------------------------------------------------------------- objects


@dataclass(frozen=True, slots=True)
class LogObject:
    r"""
    One object of the log: a line of JSON, the records, and a CRC-32C of both.

    >>> LogObject(7, "5f2a", "log", records=b"...").encode()
    b'{"number": 7, "owner": "5f2a", "kind": "log"}\n...\x05\xb0i\xf5'
    """

    number: int
    owner: str
    """A random name, which makes the bytes of each owner unique."""
    kind: str = ""
    """What the log contains."""
    fence: str = ""
    """Who has taken over, if this is a fence."""
    opened: int = 0
    """The number of the last fence before this object, or 0."""
    trimmed: int = 0
    """All objects before this one were deleted, except fences."""
    data: Any = None
    """What the log has. A fence repeats this."""
    records: bytes = b""

    @property
    def start(self) -> bytes:
        """What its bytes begin with. An object of another owner begins differently."""
        return json.dumps({"number": self.number, "owner": self.owner}).encode()[:-1]

    def encode(self) -> bytes:
        """Return the bytes to store."""
        names = ("number", "owner", "kind", "fence", "opened", "trimmed", "data")
        head = {name: value for name in names if (value := getattr(self, name))}
        data = json.dumps(head).encode() + b"\n" + self.records
        return data + extend(0, data).to_bytes(CRC_BYTES, "little")

    @classmethod
    def decode(cls, path: Path, number: int, data: bytes) -> LogObject:
        """Return the object with these bytes, or raise ``CorruptionError``."""
        content = data[:-CRC_BYTES]
        if not content or extend(0, content) != int.from_bytes(data[-CRC_BYTES:], "little"):
            raise CorruptionError(path / str(number), 0, "the checksum of this object is wrong")
        head, _, records = content.partition(b"\n")
        try:
            found = cls(**json.loads(head), records=records)
        except TypeError as error:
            raise CorruptionError(path / str(number), 0, "a newer version of wal has written this object") from error
        if found.number != number:
            raise CorruptionError(path / str(number), 0, f"this is object {found.number}, under a wrong number")
        return found


# ------------------------------------------------------------------------------------------------- reading


class LogObjects:
    """Reads the objects of a log, and changes nothing."""

    def __init__(self, store: Store) -> None:
        self.name = store.name
        self.path = Path(store.name.partition("://")[2] or store.name, "log")
        self.requests = RepeatedRequests(store.series("log"), store.timeout_s)
        self.claims = RepeatedRequests(store.series("claims"), store.timeout_s)

    def look(self) -> tuple[list[int], LogObject | None]:
        """
        Return the numbers of all claims, and the last object, if there is a log.

        Raises:
            CorruptionError: The object is damaged, or lost.
        """
        while True:
            # Listing all fences of a long life would take long. So each claim says where to start.
            claims = self.claims.numbers()
            last = self.read_claim(claims[-1]).data if claims else 0
            numbers = self.requests.numbers(last or 1)
            if last and not numbers:
                raise CorruptionError(self.path / str(last), 0, WENT_BACK)
            if not numbers:
                self.requests.check_vacant()
            found = self.find(numbers[-1]) if numbers else None
            if found or not numbers:  # otherwise it was trimmed just now
                return claims, found

    def exists(self) -> bool:
        """Return whether the store has a log, including one that must be imported first."""
        if self.find(1):  # the first object is never deleted
            return True
        try:
            self.requests.check_vacant()
        except (StoreRefusedError, WALExistsError) as error:  # a missing bucket has no log either
            return isinstance(error, LegacyFormatError)
        return False

    def read_claim(self, number: int) -> LogObject:
        """Return a claim. If it is damaged, or was deleted just now, it says nothing."""
        with suppress(CorruptionError):
            if claim := self.claims.read(number):
                return LogObject.decode(self.path.with_name("claims"), number, claim)
        return LogObject(number, "", data=0)

    def read_last(self) -> LogObject:
        """Return the last object. Raise ``WALNotFoundError`` if there is no log. See ``look`` for the other errors."""
        _, last = self.look()
        if last is None:
            raise WALNotFoundError(self.path.parent, "there is nothing in this store yet")
        return last

    def read(self, number: int) -> LogObject:
        """Return one object, which must exist."""
        found = self.find(number)
        if found is None:
            raise self.missing(number)
        return found

    def find(self, number: int) -> LogObject | None:
        """Return one object, or ``None`` if it does not exist."""
        data = self.requests.read(number)
        return None if data is None else LogObject.decode(self.path, number, data)

    def opener(self, last: LogObject) -> str:
        """Return who has written an object, for people. It must not hide a more important error if that is unknown."""
        with suppress(CorruptionError, StoreUnavailableError):
            return last.fence or self.read(last.opened).fence
        return "another process"

    def missing(self, number: int) -> CorruptionError:
        """Return the error for an object that is not there."""
        return CorruptionError(self.path / str(number), 0, "this object is missing")

    def objects(self, start: int) -> Iterator[LogObject]:
        """Yield the objects from a number on. Every one must exist."""
        expected = start
        for number, data in self.requests.objects(start):
            # A listing may skip objects that are created while it runs. Only a read proves that one is missing.
            yield from map(self.read, range(expected, number))
            expected = number + 1
            yield LogObject.decode(self.path, number, data)


# ------------------------------------------------------------------------------------------------- opening


def open_log(store: Store, new: LogObject, check: Callable[[LogObject], object]) -> LogOwner:
    """
    Take over a log, or create it.

    Args:
        store: The store.
        new: The first object of a new log. Its owner becomes that of any log.
        check: Is called with the last object before the log is taken over. If it raises, the owner does not notice.

    Raises:
        FencedError: Somebody else has opened the log at the same time.
        CorruptionError: An object is damaged or missing.
        StoreUnavailableError: The store did not answer.
        StoreRefusedError: The store is full, or a permission is missing.
    """
    objects = LogObjects(store)
    while True:
        claims, last = objects.look()
        if last:
            check(last)
        claim = create_claim(objects, claims, last)
        fence = _create_fence(objects, last, replace(new, fence=_this_process()), check)
        if fence:
            _check_that_nothing_is_replaced(objects, fence)
            if _is_last(objects, fence):
                return LogOwner(objects, fence, claim)


def create_claim(objects: LogObjects, claims: list[int], last: LogObject | None) -> int:
    """Announce that this process wants the log, and return the number of the claim. ``look`` returns the arguments."""
    claim = LogObject(max(claims, default=0) + 1, secrets.token_hex(8), data=last.number if last else 0)
    while not objects.claims.create(claim.number, claim.encode())[0]:
        claim = replace(claim, number=claim.number + 1)
    objects.claims.delete([number for number in claims if number < claim.number - OLD_CLAIMS])
    return claim.number


def _this_process() -> str:
    """Return what people call this process. Containers often have the same names, so programs must not rely on it."""
    return f"process {os.getpid()} on {socket.gethostname()}"


def _create_fence(
    objects: LogObjects, last: LogObject | None, new: LogObject, check: Callable[[LogObject], object]
) -> LogObject | None:
    """
    Create a fence with the first free number, and return it.

    Return ``None`` if a busy owner was always faster, or if the last object is gone: it was trimmed, or the store has
    lost it.
    """
    fence, give_up = new, time.monotonic() + CLAIM_AGAIN_S
    while time.monotonic() < give_up:
        if last:
            opened = last.number if last.fence else last.opened
            fence = replace(last, number=last.number + 1, owner=new.owner, fence=new.fence, opened=opened, records=b"")
        is_created, found = objects.requests.create(fence.number, fence.encode(), last.start if last else b"")
        if is_created:
            return fence
        if found is None:
            break
        last = LogObject.decode(objects.path, fence.number, found)
        check(last)
    return None


def _check_that_nothing_is_replaced(objects: LogObjects, fence: LogObject) -> None:
    if objects.requests.create(fence.number, replace(fence, owner="nobody").encode())[0]:
        raise StoreRefusedError(
            f"{objects.name}: this store replaces an object that it was asked to create, so a log would lose data"
            " there. Use another store, or a version of it that supports conditional writes"
        )


def _is_last(objects: LogObjects, fence: LogObject) -> bool:
    """
    Return whether there is nothing after a fence.

    Otherwise, the fence does not stop the previous owner: it has got the number of an object that was trimmed.

    Raises:
        FencedError: Another process has opened the log since.
    """
    newer = objects.requests.numbers(fence.number + 1)
    last = objects.find(newer[-1]) if newer else None
    if last and (last.fence or last.opened > fence.number):
        reason = f"{objects.opener(last)} has opened the log at the same time, with object {newer[0]}"
        raise FencedError(f"{objects.name}: {reason}")
    return not newer


# ------------------------------------------------------------------------------------------------- writing


class LogOwner:
    """
    Writes to a log. ``open_log`` returns one.

    If ``append`` raises, the log must be opened again. Only one thread may call it at a time.
    """

    def __init__(self, objects: LogObjects, fence: LogObject, claim: int) -> None:
        self.objects = objects
        self.max_bytes = self.objects.requests.max_bytes - HEAD_BYTES
        """The most bytes of records in an object."""
        self.last = fence
        """The object that was created last."""
        self.fence = fence
        self._claim = claim
        self._claimed = fence.number  # the last object when that was created
        self._claims = objects.claims.series  # nobody waits for these requests
        self._next_check = time.monotonic() + OWNER_CHECK_S
        self._trimmed = fence.trimmed or 1
        self._fences: set[int] = set()  # those that ``trim`` must keep; it looks for them when it is first called

    @property
    def next_number(self) -> int:
        """The number of the next object."""
        return self.last.number + 1

    def append(self, records: bytes, data: Any) -> None:
        """
        Create the next object. When this returns, it is durable.

        Args:
            records: Its content.
            data: What the log has with this object.

        Raises:
            FencedError: Another process has taken over the log.
            CorruptionError: The store has lost what this process has written last.
            StoreUnavailableError: Nobody knows whether the object exists, or will.
            StoreRefusedError: It does not exist.
        """
        number, path, fence = self.next_number, self.objects.path, self.fence
        if time.monotonic() >= self._next_check:
            with suppress(StoreUnavailableError):  # the next request will tell
                self._look_for_claims()
        made = LogObject(number, fence.owner, fence.kind, "", fence.number, self._trimmed, data, records)
        is_created, found = self.objects.requests.create(number, made.encode(), self.last.start)
        if not is_created:
            if found is None and not self.objects.requests.numbers(number):
                raise CorruptionError(path / str(number - 1), 0, WENT_BACK)
            who = (found and LogObject.decode(path, number, found).fence) or "another process"
            raise FencedError(f"{self.objects.name}: {who} has taken over the log")
        self.last = made

    def error_after(self, failure: BaseException) -> WALError:
        """Return the error for a save if an earlier call has failed."""
        if isinstance(failure, FencedError):
            return FencedError(failure.reason)
        kept = (
            "was not kept" if isinstance(failure, (StoreRefusedError, CorruptionError)) else "may have been kept or not"
        )
        reason = f"the log has stopped, and the save that failed {kept}: {failure}. Open the log again"
        return WALFailedError(self.objects.path.parent, reason)

    def checked_s_ago(self) -> float:
        """Return how many seconds ago the last check was, or when the log was opened."""
        return time.monotonic() - self._next_check + OWNER_CHECK_S

    def check_owner(self) -> None:
        """Raise ``FencedError`` if another process has taken over the log."""
        with suppress(StoreUnavailableError):  # the next request will tell
            if found := self.objects.find(self.next_number):
                raise FencedError(f"{self.objects.name}: {self.objects.opener(found)} has taken over the log")
        self._next_check = time.monotonic() + OWNER_CHECK_S

    def _look_for_claims(self) -> None:
        last, is_wanted = self.last.number, False
        while claim := self._claims.read(self._claim + 1):
            self._claim += 1
            if claim.startswith(LogObject(self._claim, self.fence.owner).start):
                self._claimed = last
                self._claims.delete([self._claim - OLD_CLAIMS])
            else:
                is_wanted = True
        give_up = time.monotonic() + GIVE_WAY_S
        while is_wanted and time.monotonic() < give_up:  # the other process may have been killed or refused
            self.check_owner()
            time.sleep(min(self.objects.requests.series.poll_s, GIVE_WAY_S / 4))
        if last >= self._claimed + CLAIMED_OBJECTS:
            # If the answer is lost, or another process is faster, the next look finds out.
            self._claims.create(self._claim + 1, LogObject(self._claim + 1, self.fence.owner, data=last).encode())
        self._next_check = time.monotonic() + OWNER_CHECK_S

    def trim(self, before: int) -> None:
        """Delete all objects before a number, except fences. The last object must say that the log starts there."""
        if before <= self._trimmed:
            return
        self._fences = self._fences or self._find_fences()
        self.objects.requests.delete([number for number in range(self._trimmed, before) if number not in self._fences])
        self._trimmed = before

    def _find_fences(self) -> set[int]:
        """Find all fences since the last object that was deleted. Each one refers to the one before."""
        number, fences = self.fence.number, set()
        while number >= self._trimmed:
            fences.add(number)
            number = self.objects.read(number).opened
        return fences
