"""A plain ``WAL``, a storage in a directory and one in a store, each blocking and in asyncio, behind one interface."""

import asyncio
import inspect
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager
from contextvars import copy_context

import pytest

import wal
import wal.aio
from support.logs import tree

KINDS = ["wal", "directory", "store"]


class _Blocking:
    """Runs each method of an asyncio object to its end."""

    def __init__(self, runner, target):
        self._runner, self.target = runner, target

    def __getattr__(self, name):
        found = getattr(self.target, name)
        if not inspect.ismethod(found):
            return found

        async def call(arguments, options):
            result = found(*arguments, **options)
            return self._block(result) if isinstance(result, AbstractAsyncContextManager) else await result

        # On free-threaded Python, ``pytest.warns`` sees only the warnings of its own context.
        return lambda *arguments, **options: self._runner.run(call(arguments, options), context=copy_context())

    @contextmanager
    def _block(self, manager):
        with ExitStack() as stack:
            file = self._runner.run(manager.__aenter__())
            stack.push(lambda *error: self._runner.run(manager.__aexit__(*error)))
            yield _Blocking(self._runner, file)


class Place:
    """The location of one log. Opening it again closes the previous writer."""

    def __init__(self, kind, path, runner):
        self.kind = kind
        self.location = wal.stores.MemoryStore() if kind == "store" else path
        self.entries = []  # what the last opening has recovered
        self._runner = runner
        self._log = None

    def open(self, **options):
        self.close()
        api = wal if self._runner is None else wal.aio
        if self.kind == "wal":
            log, *_, self.entries = self._call(api.read_wal, create=True, **options)
        else:
            log, recovered = self._call(api.open_storage, **options)
            self.entries = recovered.entries
        self._log = log if self._runner is None else _Blocking(self._runner, log)
        return self._log

    def _call(self, function, **options):
        async def call():
            return await function(self.location, **options)

        return function(self.location, **options) if self._runner is None else self._runner.run(call())

    def close(self):
        if self._log is not None:
            self._log.close()

    def contents(self):
        """Return what the writer shows, and what is stored."""
        if self.kind == "store":
            stored = {(name, number) for name, series in self.location._series.items() for number in series.numbers()}
        else:
            stored = tree(self.location)
        return self._log.last_index, self._log.entries(), stored

    @contextmanager
    def refuses(self, message, error=wal.IndexOrderError):
        """Expect an error that changes nothing."""
        before = self.contents()
        with pytest.raises(error, match=message):
            yield
        assert self.contents() == before


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture(params=["blocking", "asyncio"])
def place(request, kind, path):
    with asyncio.Runner() as runner:
        place = Place(kind, path, runner if request.param == "asyncio" else None)
        yield place
        place.close()
