# SPDX-License-Identifier: Apache-2.0
"""
Noticing a queue's handler or an ``on_saved`` that returns a generator, which nothing will run.

1. Calling a generator function runs none of its body, so the call has failed. Any other function may have done its work
   before it returned a generator, such as that of ``Executor.map``, and only gets a warning.
2. Only exact types count. ``isinstance`` would evaluate a lazy proxy, and ``inspect`` takes the proxy of a generator
   function, such as a decorator from ``wrapt``, for that function, even if the proxy runs it.
"""

from __future__ import annotations

from functools import partial
from inspect import isasyncgenfunction, isgeneratorfunction
from threading import Lock
from types import AsyncGeneratorType, FunctionType, GeneratorType, MethodType
from typing import Any

from ._interrupts import suppress_unless_interrupt
from ._logger import log_warning


class GeneratorCheck:
    """Checks the results of one function, which messages call ``role``. Thread-safe."""

    def __init__(self, function: object, role: str, path: object) -> None:
        self._function = function
        self._role = role
        self._path = path
        self._first_warning = Lock()  # never released, so only one thread gets it

    def refuse_or_warn(self, result: object) -> None:
        """Raise ``TypeError`` if the result comes from a generator function, and warn of any other generator."""
        if _is_generator(result) and _contains_yield(self._function):
            raise TypeError(f"{self._role} contains yield, so calling it runs none of its body. Remove the yield")
        self.warn(result)

    def warn(self, result: object) -> None:
        """Log the first generator. The record gets only its ``repr``, since a logging handler may keep records."""
        if _is_generator(result) and self._first_warning.acquire(blocking=False):
            message = "%s returned %s, which nothing will run. Such calls count as done: do the work, and return None"
            with suppress_unless_interrupt(Exception):  # a logging handler's error must not repeat the work
                log_warning("returned_generator", self._path, message, self._role, repr(result))


def _is_generator(result: object) -> bool:
    return type(result) is GeneratorType or type(result) is AsyncGeneratorType


def _contains_yield(function: Any) -> bool:
    if type(function) is MethodType:
        return _contains_yield(function.__func__)
    if type(function).__call__ is partial.__call__:  # also a subclass, unless it makes the call in its own way
        return _contains_yield(function.func)
    return type(function) is FunctionType and (isgeneratorfunction(function) or isasyncgenfunction(function))
