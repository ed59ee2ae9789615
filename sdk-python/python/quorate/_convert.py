"""Arguments on their way to the native part: durations, paths of files, and JSON."""

from __future__ import annotations

import base64
import json
import math
import os
from datetime import timedelta
from typing import Any

Seconds = float | timedelta
"""A duration: seconds as a number, or a ``timedelta``."""


def milliseconds(name: str, duration: Seconds | None) -> int | None:
    if duration is None:
        return None
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {type(duration).__name__}")
    if not math.isfinite(duration) or duration < 0:
        raise ValueError(f"{name} must be a number of seconds from 0, not {duration}")
    # A duration that is shorter than 1 ms isn't 0, which means "don't wait".
    return math.ceil(duration * 1000)


def file_path(path: str | os.PathLike[str]) -> str:
    """Replaces a leading ``~`` by the home folder, as a shell does."""
    return os.path.expanduser(path)


def to_json(value: object) -> str:
    """Raises TypeError or ValueError for what JSON doesn't have. Arguments that are null mean "not given"."""
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"), default=_from_bytes)


def _from_bytes(value: object) -> str | dict[str, str]:
    """Returns the JSON from which all clients read these bytes."""
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")

    data = bytes(value)
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def to_bytes(data: Any) -> bytes:
    """Returns the bytes that were stored as an item of a queue, a shared value or metadata.

    Bytes arrive as a ``str`` if they are UTF-8, and as ``{"base64": "..."}`` otherwise. For any
    other value this returns its JSON, without whitespace.
    """
    if isinstance(data, str):
        return data.encode()

    if isinstance(data, dict) and list(data) == ["base64"] and isinstance(data["base64"], str):
        try:
            base64.b64decode(data["base64"], validate=True).decode()
        except UnicodeDecodeError:
            return base64.b64decode(data["base64"])
        except ValueError:
            pass  # Like the base64 of a text, this is an ordinary object.

    return to_json(data).encode()


def from_json(text: str) -> Any:
    return json.loads(text)


def optional_int(value: str | int | None) -> int | None:
    """An id, which is text in JSON because many languages lose digits of large numbers."""
    return None if value is None else int(value)
