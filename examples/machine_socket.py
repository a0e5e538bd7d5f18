"""
Lets other processes run transactions on a state machine. Copy this file unchanged; ``shop_owner.py`` shows its use.

One process, the owner, opens the machine and calls ``serve``. The others use a ``Client``, which sends the name of a
transaction and its arguments as JSON over a Unix socket. So this does not run on Windows.

Each request has a key, and its answer is saved under that key, in the same save as its events. A request that arrives
again gets the saved answer, and changes nothing. That is why a client can repeat a request whose reply it has missed,
and why the owner can be killed at any moment. For this, the machine needs three additions:

- a field ``answers: Answers`` in its state;
- ``Answered`` among the classes of its ``codec=``;
- an ``apply`` that passes each ``Answered`` to ``remember``.

A machine with ``registry=`` registers ``AnsweredEntry`` instead, and passes that class to ``serve``.
"""

import asyncio
import hashlib
import json
import logging
import os
import signal
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import wal

THREADS = 32  # in the owner, this many transactions can share a sync

logger = logging.getLogger(__name__)


class Refused(Exception):
    """A transaction raises this to refuse a request, and the client raises it again. Nothing has changed."""


# The saved answers


@dataclass
class Answered:
    key: str
    digest: str  # of the request
    reply: str
    time: int
    expires: int


@dataclass
class AnsweredEntry(Answered, wal.JSONRecord, wal.LogEntry):
    index: int = wal.NEXT


Answers = dict[int, dict[str, tuple[str, str]]]
"""The digest and the reply for each key, in groups that expire at the same time."""


def remember(answers: Answers, event: Answered) -> None:
    """Add an answer, and drop those that have expired. The time comes from the event, so a replay does the same."""
    answers.setdefault(event.expires, {})[event.key] = event.digest, event.reply
    for expires in list(answers):
        if expires <= event.time:
            del answers[expires]


# The owner


def serve(
    machine: wal.StateMachine[Any, Any],
    path: str,
    transactions: Iterable[Callable[..., Any]],
    event_class: type[Answered] = Answered,
    *,
    keep_s: int = 600,
) -> None:
    """
    Answer requests until SIGTERM or Ctrl-C, finish those that have begun, and return. Call it in the main thread.

    Args:
        machine: An open machine in a directory. Its lock keeps a second owner from reaching the socket too early.
        path: Where to create the socket, in a directory that other users cannot change. At most about 100 bytes.
        transactions: The functions that clients may run.
        event_class: ``AnsweredEntry`` for a machine with ``registry=``.
        keep_s: An answer is kept for at least this long by the system's clock, and expires after at most twice as
            long. **A request that is repeated after that runs again.** The answers are part of the state, so each
            reader holds them in memory too, and each snapshot includes them. They stay in the log like any event,
            unless the machine has ``keep_events=False``.

    Raises:
        FileExistsError: Another process serves this socket, as when you try a new version on a copy of the log.
    """
    if not keep_s >= 1:
        raise ValueError(f"keep_s must be at least 1, not {keep_s}")
    owner = _Owner(machine, {each.__name__: each for each in transactions}, event_class, int(keep_s))
    for number in signal.SIGTERM, signal.SIGINT:
        signal.signal(number, owner.stop)
    _remove_old_socket(path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        os.chmod(path, 0o600)  # before listen, so that no other user can ever connect
        listener.listen(128)
        threads = [threading.Thread(target=owner.work, args=[listener], daemon=True) for _ in range(THREADS)]
        for thread in threads:
            thread.start()
        while not owner.is_stopping:
            time.sleep(0.1)
        for _ in threads:
            _wake_a_thread(path)
        for thread in threads:
            thread.join()


def _remove_old_socket(path: str) -> None:
    """Raise if the owner of another log still listens there. Its clients' requests would go to the wrong log."""
    if not Path(path).is_socket():
        return
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(10)
        try:
            connection.connect(path)
        except ConnectionRefusedError:
            os.unlink(path)
        else:
            raise FileExistsError(f"another process serves {path}. Give each log a socket of its own")


def _wake_a_thread(path: str) -> None:
    """End one wait in ``accept``. If this is refused, enough clients are queued to wake every thread."""
    with socket.socket(socket.AF_UNIX) as connection, suppress(BlockingIOError, ConnectionRefusedError):
        connection.setblocking(False)
        connection.connect(path)


@dataclass
class _Owner:
    machine: wal.StateMachine[Any, Any]
    transactions: dict[str, Callable[..., Any]]
    event_class: type[Answered]
    keep_s: int
    is_stopping: bool = False

    def stop(self, *_: object) -> None:
        self.is_stopping = True

    def work(self, listener: socket.socket) -> None:
        while not self.is_stopping:
            try:
                with listener.accept()[0] as connection, connection.makefile("rb") as lines:
                    connection.settimeout(10)  # or a client that is suspended would hold this thread
                    if line := lines.readline():
                        key, request = json.loads(line)
                        connection.sendall(self._reply(key, request).encode())
            except Exception as error:
                logger.warning("a client has gone away, or has sent no valid request: %.200r", error)

    def _reply(self, key: str, request: str) -> str:
        try:
            try:
                return self.machine.transact(self._answer_once, key, request)
            except Refused as refusal:  # caught out here, so that any events before the refusal are undone
                # Save the refusal too. Otherwise a delayed copy of the request could succeed after the client has
                # been told no.
                return self.machine.transact(self._answer_once, key, request, refusal)
        except wal.WALFailedError:
            logger.exception("the log has stopped")
            os._exit(1)  # without a reply, since only the next owner can tell what was saved
        except Exception as error:
            logger.exception("the request %.100r has failed", key)
            return json.dumps(["failed", repr(error)])

    def _answer_once(
        self, tx: wal.Transaction[Any, Any], key: str, request: str, refusal: Refused | None = None
    ) -> str:
        digest = hashlib.blake2b(request.encode(), digest_size=16).hexdigest()
        answers: Answers = tx.state.answers
        for group in answers.values():
            if key in group:
                saved_digest, reply = group[key]
                return (
                    reply if saved_digest == digest else json.dumps(["refused", "the key belongs to another request"])
                )
        # The result is encoded inside the transaction, so that the events are undone if it is not JSON.
        reply = json.dumps(["done", self._run(tx, request)] if refusal is None else ["refused", str(refusal)])
        now = int(time.time())
        tx.update(self.event_class(key, digest, reply, now, expires=(now // self.keep_s + 2) * self.keep_s))
        return reply

    def _run(self, tx: wal.Transaction[Any, Any], request: str) -> Any:
        name, arguments = json.loads(request)
        if name not in self.transactions:
            raise LookupError(f"the owner serves no transaction named {name}")
        return self.transactions[name](tx, *arguments)


# The other processes


class Client:
    """
    Has the owner at ``path`` run transactions. It is thread-safe, and can be created before a fork.

    A call waits while there is no owner. Make ``timeout_s`` longer than a restart of the owner, and shorter than both
    your web server's timeout and the owner's ``keep_s``.
    """

    def __init__(self, path: str, timeout_s: float = 10) -> None:
        self._path = path
        self._timeout_s = timeout_s
        self._threads: ThreadPoolExecutor | None = None

    def call(self, transaction: Callable[..., Any], *arguments: Any, key: str | None = None) -> Any:
        """
        Run a transaction once, and return its result when that is durable. Arguments and result travel as JSON.

        Pass a unique ``key`` if you may have to repeat the call. A repeat gets the same result, or the same refusal.

        Raises:
            Refused: The transaction has refused, or the key was used for another request.
            RuntimeError: The transaction has raised another exception. Nothing was saved, so a repeat runs it again.
            TimeoutError: The transaction may have run, or may still run. To find out, repeat the call with its key.
        """
        return self._call(transaction, arguments, key, time.monotonic() + self._timeout_s)

    async def call_async(self, transaction: Callable[..., Any], *arguments: Any, key: str | None = None) -> Any:
        """Like ``call``. It waits in threads of its own, so that reads still get a thread while the owner is away."""
        if self._threads is None:
            self._threads = ThreadPoolExecutor(THREADS)
        deadline = time.monotonic() + self._timeout_s  # the wait for a thread counts too
        return await asyncio.wrap_future(self._threads.submit(self._call, transaction, arguments, key, deadline))

    def _call(self, transaction: Callable[..., Any], arguments: object, key: str | None, deadline: float) -> Any:
        if not isinstance(key, str | None):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise TypeError(f"the key must be a string, not {key!r}")
        request = json.dumps([transaction.__name__, arguments], sort_keys=True)
        outcome, value = self._ask(key or uuid.uuid4().hex, request, deadline)
        if outcome == "refused":
            raise Refused(value)
        if outcome == "failed":
            raise RuntimeError(f"{transaction.__name__} has failed with {value}")
        return value

    def _ask(self, key: str, request: str, deadline: float) -> Any:
        """Send a request until it is answered. Each attempt has a new connection, so a late reply reaches nobody."""
        problem = None
        while (left_s := deadline - time.monotonic()) > 0:
            try:
                with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as reply:
                    connection.settimeout(left_s)
                    connection.connect(self._path)
                    connection.sendall(json.dumps([key, request]).encode() + b"\n")
                    return json.load(reply)
            except (FileNotFoundError, ConnectionError, BlockingIOError, TimeoutError, json.JSONDecodeError) as error:
                problem = error  # the owner is away or busy, or has ended before its reply was complete
                time.sleep(0.02)
        raise TimeoutError(f"no answer from {self._path} to the request with the key {key!r}") from problem
