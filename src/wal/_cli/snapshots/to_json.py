# SPDX-License-Identifier: Apache-2.0
"""
Convert stored data to one line of JSON in printable ASCII.

As Python objects, a state takes ten times its size or more, so it is converted in parts. A first pass prints nothing,
because even the last part may show that the data is in another format.
"""

import codecs
import json
import re
from collections import deque
from collections.abc import Generator, Iterator
from datetime import datetime
from itertools import chain
from math import isfinite
from typing import Any

from ..._codec.classes.libraries import import_msgspec
from ..._codec.encoding.unset_fields import KEY
from ..._errors import RecordTypeError
from ..._machine.state.class_lists import split_classes
from ..._machine.state.plain import decode_without_class
from ..output import text_or_hex

PART_BYTES = 1 << 18

_FORMS = [
    *[(0, 0, 0)] * 0x80,  # small integers, and then short maps, arrays and strings
    *((per_item, 0, length) for per_item, count in ((2, 16), (1, 16), (0, 32)) for length in range(count)),
    *[(0, 0, 0)] * 4,  # constants
    *((0, width, length) for length in (0, 1) for width in (1, 2, 4)),  # bytes, extension types
    *((0, 0, length) for length in (4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17)),  # numbers, extension types
    *((0, width, 0) for width in (1, 2, 4)),  # strings
    *((per_item, width, 0) for per_item in (1, 2) for width in (2, 4)),  # arrays, maps
    *[(0, 0, 0)] * 0x20,  # small negative integers
]
"""
For each first byte of a MessagePack value: how many values an item has, which is 0 unless it is an array or a map; how
many bytes of length follow; and what to add to that length. It counts the items, or else the bytes.
"""

_STRINGS = {*range(0xA0, 0xC0), 0xD9, 0xDA, 0xDB}
_UNSET = bytes([0xA0 + len(KEY)]) + KEY.encode()
_LAYOUT = re.compile(r"[\t\n\r]+")
_UNPRINTABLE = re.compile(r"[^ -~]+")
_dumps = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


def from_json(data: bytes) -> Iterator[str] | None:
    """Return JSON as it is stored, with its exact numbers, or ``None`` if this is not JSON."""
    try:
        deque(_decode(data), 0)
    except UnicodeDecodeError:
        return None
    try:
        import_msgspec().json.decode(data, type=import_msgspec().Raw)  # this builds no objects
    except ModuleNotFoundError, ValueError, RecursionError:
        try:  # Python's own JSON may have NaN
            data = _dumps(_plain(json.loads(data.decode()))).encode()
        except ValueError, RecursionError:
            return None
    # Line breaks and tabs can only be between values, and other unprintable characters only in strings.
    return (_UNPRINTABLE.sub(lambda run: _escape(run[0]), _LAYOUT.sub("", text)) for text in _decode(data))


def from_msgpack(data: bytes) -> Iterator[str] | None:
    """Return a state in the default format as JSON, or ``None`` if this is not MessagePack."""
    try:
        import_msgspec().msgpack.decode(data, type=import_msgspec().Raw)
        deque(_convert(state := split_classes(data)[1], 0), 0)
    except ValueError, RecursionError, RecordTypeError:
        return None
    return _convert(state, 0)


def from_bytes(data: bytes | memoryview) -> Iterator[str]:
    """Yield a string with the data in hexadecimal."""
    yield '"'
    yield from map(bytes.hex, _parts(data))
    yield '"'


def _parts(data: bytes | memoryview) -> Iterator[bytes]:
    return (bytes(data[at : at + PART_BYTES]) for at in range(0, len(data), PART_BYTES))


def _decode(data: bytes | memoryview) -> Iterator[str]:
    return codecs.iterdecode(_parts(data), "utf-8")


def _escape(text: str) -> str:
    return _dumps(text)[1:-1]


def _plain(value: Any) -> Any:
    """Replace the values and the keys that JSON lacks."""
    match value:
        case dict():
            return {_key(key): _plain(item) for key, item in value.items()}
        case list() | tuple():
            return [*map(_plain, value)]
        case float() if not isfinite(value):
            return json.dumps(value)
        case str() | int() | float() | None:
            return value
        case datetime():
            return value.isoformat()
    return text_or_hex(value if isinstance(value, bytes) else value.data)  # or an extension type


def _key(key: Any) -> str:
    return plain if isinstance(plain := _plain(key), str) else _dumps(plain)


def _text(data: bytes) -> str:
    """Convert a part of a state."""
    value = decode_without_class(data, set())
    try:
        return _dumps(value)
    except TypeError, ValueError:  # most parts do without the slow search
        return _dumps(_plain(value))


def _convert(data: bytes, at: int) -> Generator[str, None, int]:
    """Yield the JSON of the MessagePack value at an offset, and return its end."""
    if end := _skip(data, at, 1, at + PART_BYTES):
        yield _text(data[at:end])
        return end
    per_item, width, length = _FORMS[first := data[at]]
    start = at + 1 + width
    length += int.from_bytes(data[at + 1 : start])
    if per_item:
        return (yield from _convert_items(data, start, length, per_item))
    content = memoryview(data)[start : start + length]
    if first in _STRINGS:
        yield from chain('"', map(_escape, _decode(content)), '"')
    else:
        yield from chain(['{"hex":'], from_bytes(content), "}")
    return start + length


def _convert_items(data: bytes, at: int, count: int, per_item: int) -> Generator[str, None, int]:
    """Convert a large array or map: small items in runs, and a large one by itself."""
    header, opening, closing = (b"\xdd", "[", "]") if per_item == 1 else (b"\xdf", "{", "}")
    yield opening
    comma = ""
    while count:
        if per_item == 2 and count == 1 and data.startswith(_UNSET, at) and _FORMS[data[at + len(_UNSET)]][0] == 1:
            at = _skip(data, at, 2, len(data))  # a pydantic model ends with the list of its unset fields
            break
        start, taken = at, 0
        while taken < count - 1 and (end := _skip(data, at, per_item, start + PART_BYTES)):
            at, taken = end, taken + 1
        yield comma
        if taken:
            yield _text(header + taken.to_bytes(4) + data[start:at])[1:-1]
        else:
            if per_item == 2:
                at = _skip(data, at, 1, len(data))
                yield _text(b"\x81" + data[start:at] + b"\x00")[1:-2]  # the key and its colon
            at = yield from _convert(data, at)
        count, comma = count - (taken or 1), ","
    yield closing
    return at


def _skip(data: bytes, at: int, count: int, limit: int) -> int:
    """Return where some MessagePack values end, or 0 if that is beyond a limit."""
    while count and at <= limit:
        per_item, width, length = _FORMS[data[at]]
        at += 1
        if width:
            length += int.from_bytes(data[at : at + width])
            at += width
        if per_item:
            count += per_item * length - 1
        else:
            at, count = at + length, count - 1
    return at if at <= limit else 0
