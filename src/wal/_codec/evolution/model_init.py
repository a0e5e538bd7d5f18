# SPDX-License-Identifier: Apache-2.0
"""
Running a model's own ``__init__`` within a strict copy of its schema.

pydantic calls such a class, whose ``super().__init__`` then takes the class's validator, and so would leave the copy.
"""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

from .built_instances import copy_plain


def class_stand_in(cls: Any, validate: Callable[..., Any]) -> type:
    """
    Return what takes the place of a model in a schema. A subclass would be seen by the program's registries.

    ``validate`` replaces the validator. It gets the stored object, what ``__init__`` passes on, and ``self_instance``.
    """

    class StandIn(type):
        def __instancecheck__(self, value: Any) -> bool:
            return isinstance(value, cls)

        def __call__(self, /, **stored: Any) -> Any:
            if isinstance(instance := cls.__new__(cls, **stored), cls):
                # This hides the validator of the class, until pydantic replaces the ``__dict__`` with the fields.
                validator = SimpleNamespace(validate_python=partial(validate, copy_plain(stored)))
                vars(instance)["__pydantic_validator__"] = validator
                type(instance).__init__(instance, **stored)
                vars(instance).pop("__pydantic_validator__", None)
            return instance

    return StandIn(cls.__name__, (), {"__new__": lambda _: cls.__new__(cls)})  # for input that is no object
