# SPDX-License-Identifier: Apache-2.0
"""
Asking pydantic which stored keys it drops.

Only pydantic knows which member of a union it takes, and which keys a validator passes on. So it decodes the JSON
again, with a strict copy of the class's schema, in which an object that would lose something is invalid. Nothing is
lost exactly if that gives the same value. ``extra="forbid"`` would not do: it knows no droppable fields, and also
overrides a class that keeps its extra keys.

The copy cannot see into a validator or a hook that builds an instance. ``built_instances`` finds those.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import Any

lazy import pydantic
lazy import pydantic_core

from ..._errors import RecordTypeError
from ..._runtime.interrupts import raise_interrupt, suppress_unless_interrupt
from ..classes.contents import extras_of, parts
from ..classes.libraries import field_names
from ..classes.shapes import Field, Shape, shape_of_class
from ..exactness.comparison import same
from ..wording.messages import LOST
from .built_instances import built_pairs, call_validator, copy_plain, preview
from .model_init import class_stand_in
from .probes import Expected, Loss

_CLASSES = "model", "dataclass", "typed-dict"
_FIELDS = "model-fields", "dataclass-args", "typed-dict"
_VALIDATORS = "function-before", "function-wrap", "function-plain", "function-after"
_NO_SCHEMAS = "config", "default", "expected", "metadata", "serialization"

type _Walk = Callable[[Shape, Any], set[Loss]]
type _Required = Callable[[Shape], list[Field]]


@dataclass
class _Question:
    """
    One run of a strict copy. The copy finds it in ``_questions``, so that one copy serves all records.

    Attributes:
        subject: The type and the JSON.
        walk: Returns the losses of parsed JSON, if it is decoded as a type.
        rejected: The losses of each invalid object, even if pydantic has only tried it as a member of a union.
        fields: By class, the validated fields of the instance that pydantic is about to create.
        instances: By ``id``, each instance with those fields, which a hook may have replaced since.
    """

    subject: tuple[Any, bytes]
    expected: Expected
    walk: _Walk
    rejected: list[set[Loss]] = field(default_factory=list)
    fields: dict[type, dict[Field, Any]] = field(default_factory=dict)
    instances: dict[int, tuple[Any, dict[Field, Any]]] = field(default_factory=dict)

    def reject(self, losses: set[Loss]) -> None:
        if losses:
            self.rejected.append(losses)
            raise _LossError(losses)

    def losses_of(self, stored: Any, shape: Shape) -> set[Loss]:
        """Return the losses of an object that validators may have converted in part."""
        return self.walk(shape, pydantic_core.to_jsonable_python(stored, bytes_mode="base64", serialize_unknown=True))

    def check_built(self, built: Iterable[tuple[Any, Shape]], declared: Shape) -> None:
        """Raise if an instance that the program has built for a type has lost a part of its object."""
        for stored, shape in built:
            if issubclass(shape.origin, _classes_in(declared)):
                self.reject(self.losses_of(stored, shape))

    def check_hooks(self, value: Any) -> None:
        """Check what hooks have assigned in a decoded value, as with ``self.card = Card(**self.card)``."""
        for instance in _within(value) if self.instances else ():
            _, fields = self.instances.get(id(instance), (None, {}))
            for each, before in fields.items():
                self.check_built(built_pairs(before, _field_of(instance, each.name)), each.shape)


_questions: ContextVar[tuple[_Question, ...]] = ContextVar("questions", default=())


class _LossError(ValueError):
    """Makes an object invalid. Its argument is the set of losses."""

    def __str__(self) -> str:
        return "a stored field would be lost"


def ask_pydantic(expected: Expected, shape: Shape, stored: Any, walk: _Walk) -> set[Loss] | None:
    """Return the losses of one object in parsed JSON, or ``None`` if pydantic cannot decode it for another reason."""
    if (validators := _validators(shape, expected.required)) is None:
        return None
    question, outer = _Question((shape.origin, data := json.dumps(stored).encode()), expected, walk), _questions.get()
    if any(each.subject == question.subject for each in outer):  # a validator builds its own class
        return None
    plain, strict = (partial(each.validate_json, data, by_name=True) for each in validators)
    try:
        with _questions.set((*outer, question)):
            question.check_hooks(value := strict())
    except _LossError:
        return question.rejected[-1]
    except Exception as error:
        raise_interrupt(error)
        causes = [each.get("ctx", {}).get("error") for each in getattr(error, "errors", list)()]
        return _likeliest([each.args[0] for each in causes if type(each) is _LossError], plain)
    # Where the usual member of a union was invalid, pydantic may have taken another.
    with suppress_unless_interrupt(Exception):
        if question.rejected and not same(usual := plain(), value) and _differs(value, usual, plain()):
            return _likeliest(question.rejected, plain)
    return set()


def _differs(value: Any, usual: Any, again: Any) -> bool:
    """Return whether a value differs from the usual one, in more than what differs each time, such as a lock."""
    if isinstance(usual, Iterator) or same(usual, value):
        return False
    if type(value) is not type(usual) or same(usual, again):
        return True
    inner = [dict(_parts(each)) for each in (value, usual, again)]
    if inner[0].keys() != inner[1].keys():
        return True
    return any(_differs(*(each.get(step) for each in inner)) for step in inner[0])


def _parts(value: Any) -> Iterator[tuple[str, Any]]:
    yield from parts(value)
    yield from parts(extras_of(value))


def _within(value: Any) -> list[Any]:
    """Return a value and all that it contains, each once."""
    found, pending = {}, [value]
    for each in pending:
        if id(each) not in found:
            found[id(each)] = each
            pending += (part for _, part in _parts(each))
    return [*found.values()]


def _field_of(instance: Any, name: str) -> Any:
    """Reading a deprecated field of a model as an attribute would warn."""
    fields = getattr(instance, "__dict__", {})
    return fields[name] if name in fields else getattr(instance, name, None)


def _likeliest(candidates: list[set[Loss]], decode: Callable[[], Any]) -> set[Loss] | None:
    """Choose the losses to report. Each member of a union has its own, so prefer a class of the decoded value."""
    classes: set[type] = set()
    with suppress_unless_interrupt(Exception):
        classes = {*map(type, _within(decode()))} if len(candidates) > 1 else classes
    return min(candidates, key=lambda losses: (next(iter(losses)).cls not in classes, len(losses)), default=None)


@lru_cache(maxsize=1024)
def _validators(shape: Shape, required: _Required) -> tuple[Any, Any] | None:
    """Return pydantic's own validator for a type and the strict one, or ``None`` if it does not support the type."""
    try:
        adapter = pydantic.TypeAdapter(shape.annotation)
        adapter.rebuild()  # with ``defer_build``, it has no schema before
    except pydantic.PydanticUserError, NameError:
        return None
    copier = _Copier(shape, required)
    try:  # without the private argument, pydantic takes each model's own validator. See ``check_pydantic``
        schema = copier.copy(adapter.core_schema, None, shape)
        config = copier.configs.get(shape.origin)
        return adapter.validator, pydantic_core.SchemaValidator(schema, config, _use_prebuilt=False)
    except Exception as error:  # a guess in its place could lose a field
        raise_interrupt(error)
        problem = f"the fields of {shape.annotation} cannot be checked with pydantic {pydantic.VERSION}"
        raise RecordTypeError(f"{problem}. Upgrade wal, or use an earlier pydantic") from error


class _Copier:
    """Makes the strict copy of a schema."""

    def __init__(self, root: Shape, required: _Required) -> None:
        self._root, self._required = root, required
        self.configs: dict[Any, Any] = {}

    def copy(self, schema: Any, owner: Any, declared: Shape) -> Any:
        """Copy a part of the schema of the class ``owner``. ``declared`` is the type of the field that it is in."""
        if type(schema) in (list, tuple):
            return type(schema)([self.copy(each, owner, declared) for each in schema])
        if type(schema) is not dict:
            return schema
        if type(kind := schema.get("type")) is not str:  # the members of a union, by their tags
            return {key: self.copy(each, owner, declared) for key, each in schema.items()}
        if kind in _CLASSES:
            self.configs[owner := schema.get("cls") or _described(schema, declared)] = schema.get("config", {})
            declared = shape_of_class(owner)
        skipped = (*_NO_SCHEMAS, "fields") if kind in _FIELDS else _NO_SCHEMAS
        new = {key: each if key in skipped else self.copy(each, owner, declared) for key, each in schema.items()}
        if kind in ("model", "dataclass"):
            if new.get("custom_init"):
                new["cls"] = class_stand_in(owner, partial(_check_init, self._required))
            note = partial(_note_instance, owner)
            return pydantic_core.core_schema.no_info_after_validator_function(note, new, ref=new.pop("ref", None))
        if kind == "default" and new.get("on_error") == "omit":
            # Unlike a wrap validator, a union leaves the input as JSON, which a strict field needs.
            omit = pydantic_core.core_schema.no_info_plain_validator_function(partial(_check_omitted, declared))
            new["schema"] = pydantic_core.core_schema.union_schema([new["schema"], omit], mode="left_to_right")
            del new["on_error"]
        elif kind == "generator":  # it would check its items only once the program asks for them
            items = pydantic_core.core_schema.list_schema(new.get("items_schema"))
            return pydantic_core.core_schema.no_info_after_validator_function(iter, items, ref=new.get("ref"))
        elif kind in _FIELDS:
            return self._check_fields(new, shape_of_class(owner))
        elif kind in _VALIDATORS and _classes_in(declared):
            new["function"]["function"] = partial(_check_validator, schema, declared)
        return new

    def _check_fields(self, schema: dict[str, Any], shape: Shape) -> Any:
        """Make the schema of a class's fields raise for a key that it would skip, or a default that may vary."""
        is_list, declared = type(schema["fields"]) is list, {each.name: each.shape for each in shape.fields}
        named = {each["name"]: each for each in schema["fields"]} if is_list else schema["fields"]
        fields = {name: self.copy(each, shape.origin, declared.get(name, shape)) for name, each in named.items()}
        # pydantic never reads a field with ``init=False``, so a stand-in takes its key.
        stand_ins = {name: f"stored {name}" for name, each in fields.items() if each.get("init") is False}
        fields |= {stand_in: _stand_in(stand_in, name) for name, stand_in in stand_ins.items()}
        schema["fields"] = [*fields.values()] if is_list else fields
        required = [each for each in self._required(shape) if each.name in fields]
        for each in (fields[each.name] for each in required if each.name not in stand_ins):
            if each["schema"]["type"] == "default":
                each["schema"] = _or_lost(each["schema"]["schema"])
        behavior = schema.get("extra_behavior") or self.configs.get(shape.origin, {}).get("extra_fields_behavior")
        if skips := behavior in (None, "ignore"):
            schema["extra_behavior"] = "allow"
        loses = skips or schema["type"] == "dataclass-args"  # a dataclass may allow keys that it does not store
        with_classes = [each for each in shape.fields if _classes_in(each.shape)]

        def check(result: Any) -> Any:
            values = result if schema["type"] == "typed-dict" else result[0]
            extra = result[1] if schema["type"] == "model-fields" else values
            unknown = extra.keys() - fields.keys() if loses else set()
            missing = [each for each in required if values.get(stand_ins.get(each.name, each.name)) is LOST]
            question = _questions.get()[-1]
            if missing or unknown:
                question.reject(question.expected.losses(shape, unknown, missing))
            for key in (*(unknown if skips else ()), *stand_ins.values()):
                del extra[key]
            plain = (each for each in with_classes if type(values.get(each.name)) in (dict, list))
            question.fields[shape.origin] = {each: copy_plain(values[each.name]) for each in plain}
            return (values, None, result[2] - unknown) if skips and extra is not values else result

        return pydantic_core.core_schema.no_info_after_validator_function(check, schema, ref=schema.pop("ref", None))


def _or_lost(schema: Any) -> Any:
    return pydantic_core.core_schema.with_default_schema(schema, default=LOST, validate_default=False)


def _stand_in(name: str, key: str) -> Any:
    return pydantic_core.core_schema.dataclass_field(name, _or_lost({"type": "any"}), validation_alias=key)


def _described(schema: dict[str, Any], declared: Shape) -> Any:
    """Return the class that a hand-written schema of a typed dict stands for, as for an attrs class, or ``dict``."""
    names = schema["fields"].keys()
    return next((s.origin for s in declared.walk() if s.is_class and names <= {f.name for f in s.fields}), dict)


@lru_cache(maxsize=1024)
def _classes_in(declared: Shape) -> tuple[type, ...]:
    """Return the classes that a type allows. What a validator builds for a field of type ``Any`` is not checked."""
    shapes = declared.walk(implied=True)
    return (*(each.origin for each in shapes if each.origin is object or field_names(each.origin) is not None),)


def _check_validator(schema: dict[str, Any], declared: Shape, *arguments: Any) -> Any:
    """Call a program's validator, and raise if an instance that it has built has lost a part of its object."""
    result, built = call_validator(schema, *arguments)
    _questions.get()[-1].check_built(built, declared)
    return result


def _note_instance(cls: type, instance: Any) -> Any:
    question = _questions.get()[-1]
    if fields := question.fields.pop(cls, None):
        question.instances[id(instance)] = instance, fields
    return instance


def _check_init(required: _Required, stored: dict[str, Any], passed: dict[str, Any], self_instance: Any) -> Any:
    """Validate what a model's ``__init__`` passes on. A stored key that it holds back is lost, unless it is a field."""
    question, shape = _questions.get()[-1], shape_of_class(self_instance.__class__)
    passed, seen = preview(stored, passed)
    question.reject(question.expected.losses(shape, stored.keys() - passed.keys(), ()))
    for each in shape.fields:
        if (key := each.key_in(stored)) is not None and key in passed:
            question.check_built(built_pairs(stored[key], seen[key]), each.shape)
    _, strict = _validators(shape, required) or (None, shape.origin.__pydantic_validator__)
    return strict.validate_python(passed, self_instance=self_instance)


def _check_omitted(declared: Shape, stored: Any) -> Any:
    """Omit an invalid item of ``OnErrorOmit``, unless it has a loss. A renamed field makes every old item invalid."""
    question, marker = _questions.get()[-1], pydantic.OnErrorOmit.__metadata__[0]
    shapes = [each for each in declared.walk(implied=True) if any(part is marker for part in each.metadata)]
    if shapes and type(stored) in (dict, list):
        question.reject(question.losses_of(stored, min(shapes, key=lambda each: each.misfit(stored))))
    raise pydantic_core.PydanticOmit
