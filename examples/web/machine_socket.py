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

The answers are part of the state, so an existing machine needs a new ``version``. They are events too, which code that
reads ``events()`` must skip.

Have a supervisor restart the owner: ``serve`` exits if the log fails, and returns on SIGTERM. Deploy new code to the
clients first. Their calls to a new transaction raise ``RuntimeError`` until you deploy the owner.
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
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from numbers import Real
from pathlib import Path
from typing import Any

import wal

THREADS = 32  # in the owner, this many transactions can share a sync. Further clients wait, and use no descriptor

logger = logging.getLogger(__name__)


class Refused(Exception):
    """A transaction raises this to refuse a request, and the client raises it again. Nothing has changed."""


def _receive(connection: socket.socket) -> bytes:
    """Read to the end of the line or of the connection. ``makefile`` would slow each request by about a tenth."""
    parts = [connection.recv(65536)]
    while parts[-1] and b"\n" not in parts[-1]:
        parts.append(connection.recv(65536))
    line, end, _ = b"".join(parts).partition(b"\n")
    return line + end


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

_original_handlers: dict[int, Any] = {}  # by signal, from before the first call of serve


def serve(
    machine: wal.StateMachine[Any, Any],
    path: str | Path,
    transactions: Iterable[Callable[..., Any]],
    event_class: type[Answered] = Answered,
    *,
    keep_s: int = 600,
) -> None:
    """
    Answer requests until SIGTERM or Ctrl-C, finish those that have begun, and return. Call it in the main thread.

    Ctrl-C and systemd also signal the owner's children. So use a ``ProcessPoolExecutor`` for work in other processes:
    it raises ``BrokenProcessPool`` if a child has died. Do not turn that error into ``Refused``, since a refusal is
    saved. The ``Pool`` and ``Queue`` of ``multiprocessing`` would wait forever, and ``Process.join`` would just return.

    Args:
        machine: An open machine in a directory. Its lock keeps a second owner from reaching the socket too early.
        path: Where to create the socket, in a directory that other users cannot change. At most about 100 bytes.
        transactions: The functions that clients may run. Each needs a ``__name__`` of its own.
        event_class: ``AnsweredEntry`` for a machine with ``registry=``.
        keep_s: An answer is kept for at least this long by the system's clock, and expires after at most twice as
            long. **A request that is repeated after that runs again.** The answers are part of the state, so each
            reader holds them in memory too, and each snapshot includes them. They stay in the log like any event,
            unless the machine has ``keep_events=False``.

    Raises:
        FileExistsError: Another process serves this socket.
        PermissionError: The socket belongs to another user, whose owner still runs or was killed.
    """
    if not keep_s >= 1:
        raise ValueError(f"keep_s must be at least 1, not {keep_s}")
    by_name: dict[str, Callable[..., Any]] = {}
    for each in transactions:
        if by_name.setdefault(each.__name__, each) != each:
            raise ValueError(f"two transactions are named {each.__name__}. Rename one, or use functools.wraps")
    owner = _Owner(machine, by_name, event_class, int(keep_s))
    for number in signal.SIGTERM, signal.SIGINT:
        _original_handlers.setdefault(number, signal.signal(number, owner.stop))
    os.register_at_fork(before=owner.block_signals, after_in_parent=owner.unblock_signals, after_in_child=owner.let_go)
    _remove_old_socket(os.fspath(path))
    with owner.listen(os.fspath(path)) as listener:
        threads = [threading.Thread(target=owner.work, args=[listener], daemon=True) for _ in range(THREADS)]
        for thread in threads:
            thread.start()
        while not owner.is_stopping:
            time.sleep(0.1)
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
        except PermissionError as error:
            raise PermissionError(error.errno, f"{path} belongs to another user. Remove it if it is unused") from None
        else:
            raise FileExistsError(f"another process serves {path}. Give each log a socket of its own")


@dataclass(repr=False)  # the signal module may take the repr of a handler, and would do so in each forked child
class _Owner:
    machine: wal.StateMachine[Any, Any]
    transactions: dict[str, Callable[..., Any]]
    event_class: type[Answered]
    keep_s: int
    is_stopping: bool = False
    is_forked_child: bool = False
    has_reported_apply: bool = False
    accepting: threading.Lock = field(default_factory=threading.Lock)
    sockets: set[socket.socket] = field(default_factory=set[socket.socket])
    per_thread: threading.local = field(default_factory=threading.local)

    def stop(self, *_: object) -> None:
        self.is_stopping = True

    @contextmanager
    def listen(self, path: str) -> Generator[socket.socket]:
        """Create the socket, and remove it in the end, since another user could not tell that it is unused."""
        with socket.socket(socket.AF_UNIX) as listener:
            self.sockets.add(listener)
            listener.bind(path)
            file, created = Path(path).absolute(), os.stat(path)
            try:
                os.chmod(path, 0o600)  # before listen, so that no other user can ever connect
                listener.listen(128)
                listener.settimeout(0.1)  # to notice is_stopping
                yield listener
            finally:
                self.stop()
                with suppress(OSError):
                    if not self.is_forked_child and os.path.samestat(created, file.stat()):
                        file.unlink()

    def work(self, listener: socket.socket) -> None:
        while not self.is_stopping and (connection := self._accept(listener)):
            self.sockets.add(connection)
            try:
                with connection:
                    connection.settimeout(10)  # or a client that is suspended would hold this thread
                    if line := _receive(connection):
                        key, request = json.loads(line)
                        connection.sendall(self._reply(key, request).encode())
                        connection.shutdown(socket.SHUT_WR)  # a child that was forked during accept keeps it open
            except Exception as error:
                logger.warning("a client has gone away, or has sent no valid request: %.200r", error)
            self.sockets.remove(connection)

    def _accept(self, listener: socket.socket) -> socket.socket | None:
        with self.accepting:  # or each client would wake every thread
            while not self.is_stopping:
                try:
                    with suppress(TimeoutError):
                        return listener.accept()[0]
                except OSError as error:  # such as too many open files
                    logger.warning("cannot accept a client: %r", error)
                    time.sleep(0.1)
        return None

    def _reply(self, key: str, request: str) -> str:
        ordered = json.dumps(json.loads(request), sort_keys=True)  # a repeat may list a dict in another order
        digest = hashlib.blake2b(ordered.encode(), digest_size=16).hexdigest()  # before transact, which holds a lock
        try:
            try:
                return self.machine.transact(self._answer_once, key, digest, request)
            except Refused as refusal:  # caught out here, so that any events before the refusal are undone
                # Save the refusal too. Otherwise a delayed copy of the request could succeed after the client has
                # been told no.
                return self.machine.transact(self._answer_once, key, digest, request, refusal)
        except wal.WALFailedError:
            logger.exception("the log has stopped")
            os._exit(1)  # without a reply, since only the next owner can tell what was saved
        except BaseException as error:  # even sys.exit, which would end only this thread
            if self.is_forked_child:
                raise
            logger.exception("the request %.100r has failed", key)
            # SIGTERM may be the cause, if it has also ended a process pool. With no reply, the client asks again.
            return "" if self.is_stopping else json.dumps(["failed", repr(error)])

    def _answer_once(
        self, tx: wal.Transaction[Any, Any], key: str, digest: str, request: str, refusal: Refused | None = None
    ) -> str:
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
        if not self.has_reported_apply and not any(key in group for group in tx.state.answers.values()):
            self.has_reported_apply = True
            logger.error("apply must pass each Answered to remember, or a repeated request will run again")
        return reply

    def _run(self, tx: wal.Transaction[Any, Any], request: str) -> Any:
        name, arguments = json.loads(request)
        if name not in self.transactions:
            raise LookupError(f"the owner serves no transaction named {name}")
        return self.transactions[name](tx, *arguments)

    # If the owner forks, as a process pool does

    def block_signals(self) -> None:
        """Delay the signals during a fork. The child would lose one that arrives before it has run ``let_go``."""
        self.per_thread.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _original_handlers.keys())

    def unblock_signals(self) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, self.per_thread.mask)

    def let_go(self) -> None:
        """Give up the sockets and the handlers. Otherwise the child would block the next owner, and ignore SIGTERM."""
        self.is_forked_child = self.is_stopping = True
        for each in self.sockets:
            with suppress(OSError):
                each.close()
        for number, handler in _original_handlers.items():
            if signal.getsignal(number) == self.stop:
                signal.signal(number, signal.SIG_DFL if handler is None else handler)
        self.unblock_signals()


# The other processes


class Client:
    """
    Has the owner at ``path`` run transactions. It is thread-safe, and can be created before a fork.

    A call waits while there is no owner. Make ``timeout_s`` longer than a restart of the owner, and shorter than both
    your web server's timeout and the owner's ``keep_s``.
    """

    def __init__(self, path: str | Path, timeout_s: float = 10) -> None:
        if not isinstance(timeout_s, int | float | Real):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise TypeError(f"timeout_s must be a number of seconds, not {timeout_s!r}")
        if not 0 < timeout_s <= threading.TIMEOUT_MAX:
            raise ValueError(f"timeout_s must be above 0 and at most {threading.TIMEOUT_MAX:.0f}, not {timeout_s}")
        self._path = os.fspath(path)
        self._timeout_s = float(timeout_s)
        self._pid = os.getpid()
        self._threads: ThreadPoolExecutor | None = None

    def call(self, transaction: Callable[..., Any], *arguments: Any, key: str | None = None) -> Any:
        """
        Run a transaction once, and return its result when that is durable.

        Only the function's ``__name__`` is sent, and the owner runs the function that it serves under that name.
        Arguments and result travel as JSON. The result must fit in a record, and stays in the state until it expires,
        so use a ``StateReader`` for large reads.

        Pass a unique ``key`` if you may have to repeat the call. A repeat gets the same result, or the same refusal.

        Raises:
            Refused: The transaction has refused, or the key was used for another request.
            RuntimeError: The transaction has raised another exception. Nothing was saved, so a repeat runs it again.
            TimeoutError: The transaction may have run, or may still run. To find out, repeat the call with its key.
        """
        return self._call(transaction, arguments, key, time.monotonic() + self._timeout_s)

    async def call_async(self, transaction: Callable[..., Any], *arguments: Any, key: str | None = None) -> Any:
        """Like ``call``. It waits in threads of its own, so that reads still get a thread while the owner is away."""
        if self._threads is None or self._pid != os.getpid():  # a forked child has none of its parent's threads
            self._threads, self._pid = ThreadPoolExecutor(THREADS), os.getpid()
        deadline = time.monotonic() + self._timeout_s  # the wait for a thread counts too
        return await asyncio.wrap_future(self._threads.submit(self._call, transaction, arguments, key, deadline))

    def _call(self, transaction: Callable[..., Any], arguments: object, key: str | None, deadline: float) -> Any:
        if not isinstance(key, str | None):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise TypeError(f"the key must be a string, not {key!r}")
        if key == "":
            raise ValueError("the key must not be empty. For a call without a key, pass None")
        request = json.dumps([transaction.__name__, arguments])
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
                with socket.socket(socket.AF_UNIX) as connection:
                    connection.settimeout(left_s)
                    connection.connect(self._path)
                    connection.sendall(json.dumps([key, request]).encode() + b"\n")
                    return json.loads(_receive(connection))
            except (FileNotFoundError, ConnectionError, BlockingIOError, TimeoutError, json.JSONDecodeError) as error:
                problem = error  # the owner is away or busy, or has ended before its reply was complete
                time.sleep(0.02)
        raise TimeoutError(f"no answer from {self._path} to the request with the key {key!r}") from problem
