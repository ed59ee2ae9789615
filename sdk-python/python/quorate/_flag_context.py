"""Converts the context of flags to JSON, whatever its attributes are.

Reading a flag must not fail because of an attribute. Times are written as JavaScript writes them,
so that rules decide as in the Node SDK.

Not here: data for other clients, where a value that JSON lacks is an error.
"""

from __future__ import annotations

import dataclasses
import logging
import sys
from collections.abc import Mapping, Sequence, Set
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from numbers import Integral, Real
from typing import Any

from ._convert import to_json

DEPTH_MAX = 126
"""How deep the lists and objects of an attribute may be nested: what the native part reads."""

WARNINGS_MAX = 256
"""How many warnings are remembered, so that they aren't logged for each evaluation."""

_LEFT_OUT = object()


def context_json(context: Mapping[str, Any]) -> str:
    """Returns the context as JSON. What can't be converted is left out, with a warning."""
    if not isinstance(context, Mapping):
        # The native part says what a context must be.
        return to_json(context)

    attributes: dict[Any, Any] = {}
    for name, value in context.items():
        try:
            attributes |= _members({name: value}, str(name), 0)
        except Exception as error:  # Converting runs the app's own code, such as `__str__`.
            _warn(str(name), f"{type(error).__name__}: {error}")
    return to_json(attributes)


@lru_cache(WARNINGS_MAX)
def _warn(attribute: str, reason: str) -> None:
    logging.getLogger("quorate").warning("flags ignore a value in the attribute %r: %s", attribute, reason)


def _members(members: Mapping[Any, Any], attribute: str, depth: int) -> dict[Any, Any]:
    converted = {}
    for name, value in members.items():
        json_name = _convert(name, attribute, depth)
        json_value = _convert(value, attribute, depth)
        if json_name is not _LEFT_OUT and json_value is not _LEFT_OUT:
            converted[to_json(json_name) if isinstance(json_name, list | dict) else json_name] = json_value
    return converted


def _convert(value: Any, attribute: str, depth: int) -> Any:
    """Returns a value that JSON has, or ``_LEFT_OUT``."""
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, str):
        return value if value.isascii() else _well_formed(value)
    if isinstance(value, Enum):
        return _convert(value.value, attribute, depth)
    if isinstance(value, int | float | Decimal | Real):
        return _number(value)
    if isinstance(value, datetime):
        return _time(value)
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).decode(errors="replace")

    if isinstance(value, Mapping | Sequence | Set):
        return _collection(value, attribute, depth + 1)

    # UUIDs, addresses and paths have a text. That of a plain object is only its place in memory.
    kind: Any = type(value)
    if kind.__str__ is not object.__str__:
        return _well_formed(str(value))
    if dataclasses.is_dataclass(value):
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        return _collection(fields, attribute, depth + 1)

    _warn(attribute, f"{kind.__name__} has no form in JSON")
    return _LEFT_OUT


def _collection(values: Mapping[Any, Any] | Sequence[Any] | Set[Any], attribute: str, depth: int) -> Any:
    if depth > DEPTH_MAX:
        raise ValueError(f"it contains itself, or is nested deeper than {DEPTH_MAX} levels")
    if isinstance(values, Mapping):
        return _members(values, attribute, depth)

    # The other items keep their positions.
    converted = (_convert(item, attribute, depth) for item in values)
    items = [None if item is _LEFT_OUT else item for item in converted]

    # The order of a set differs between processes, and a rollout may hash it.
    return sorted(items, key=to_json) if isinstance(values, Set) else items


def _well_formed(text: str) -> str:
    """Replaces halves of surrogate pairs, which a text that was cut within an emoji has."""
    return text.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


def _number(value: Any) -> int | float | None:
    """Returns None for numbers that aren't finite, or too large for a float."""
    number = int(value) if isinstance(value, Integral) else float(value)
    return number if abs(number) <= sys.float_info.max else None


def _time(time: datetime) -> str:
    """Returns RFC 3339 in UTC. A time without a zone is in UTC, as OpenFeature defines it."""
    if time.utcoffset() is not None:
        time = time.astimezone(UTC)
    return time.replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"
