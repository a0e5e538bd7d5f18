# SPDX-License-Identifier: Apache-2.0
"""Stand-ins for moved private modules. A pickle names the module that defined each class, and outlives it in a log."""

from __future__ import annotations

from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from types import ModuleType


class _PublicNames(Loader):
    def exec_module(self, module: ModuleType) -> None:
        def lookup(name: str) -> object:
            public = import_module("wal.aio" if module.__name__.startswith("wal._aio.") else "wal")
            if name in public.__all__:
                return getattr(public, name)
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")

        vars(module)["__getattr__"] = lookup


def stand_in(name: str) -> ModuleSpec:
    """Return the spec of a module that forwards to the public API."""
    return ModuleSpec(name, _PublicNames(), is_package=True)
