# SPDX-License-Identifier: Apache-2.0
"""The parser of a pydantic model, and its schema."""

from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any


@lru_cache(maxsize=1024)
def model_parser(cls: Any) -> tuple[Callable[[bytes], Any], Any]:
    """Return pydantic's decoder of a model by its fields' names, and the schema that it follows, if that is known."""
    decode = cls.model_validate_json
    if not cls.__pydantic_complete__ or not decode.__module__.startswith("pydantic."):
        return partial(decode, by_name=True), None
    decode, schema = cls.__pydantic_validator__.validate_json, cls.__pydantic_core_schema__  # skip a call
    return partial(decode, by_name=True) if find_in(schema, "validation_alias") else decode, schema


def find_in(schema: Any, key: str) -> list[Any]:
    """Return the values that a key has in one of pydantic's schemas, at any depth."""
    if isinstance(schema, dict):
        return ([schema[key]] if key in schema else []) + find_in([*schema.values()], key)
    return [found for each in schema for found in find_in(each, key)] if isinstance(schema, (list, tuple)) else []
