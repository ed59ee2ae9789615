"""Feature flags and settings: defaults, then the cache, then live values.

Evaluation never fails because of the network, the cache or the document. Where a flag is missing, invalid or of another
type, the default in the call counts.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, TypeVar, cast

from ._convert import Seconds, from_json, milliseconds, optional_int
from ._flag_context import context_json
from ._fork import follow_in_children
from ._run import result
from .streams import Observation

if TYPE_CHECKING:
    from . import _native

# A method below has the name of each of these types.
Bool: TypeAlias = bool
Json: TypeAlias = Any

DefaultInteger = TypeVar("DefaultInteger", bound=int | None)
DefaultNumber = TypeVar("DefaultNumber", bound=float | None)

Context: TypeAlias = Mapping[str, Any]
"""What targeting rules know about the user or device, such as ``{"targetingKey": "ann", "plan": "pro"}``.

Times, UUIDs, enums, sets and the like are converted to JSON. What can't be is left out and logged.
"""

Source: TypeAlias = Literal["default", "cache", "live"]
"""Where a value comes from: the app itself, the cache on disk, or the cluster in this run of the app."""


@dataclass(frozen=True, slots=True)
class Evaluation:
    """The value of a flag with all that is known about it."""

    value: Any
    variant: str | None
    reason: str
    """As OpenFeature names it: ``STATIC``, ``TARGETING_MATCH``, ``DEFAULT``, ``DISABLED`` or ``ERROR``."""
    source: Source
    age: timedelta | None
    """How old the value may be; 0 while the cluster reports every change."""
    error_code: str | None
    """As OpenFeature names it, such as ``FLAG_NOT_FOUND`` or ``TYPE_MISMATCH``."""
    error_message: str
    metadata: Mapping[str, str | float | Bool]


@dataclass(frozen=True, slots=True)
class FlagStatus:
    """Where the flags stand."""

    source: Source
    age: timedelta | None
    """How old the values may be. None without values from the cluster, and where this device's clock went back."""
    version: int | None
    """The zxid of the document's last change."""
    problem: str
    """What is wrong at present, in a sentence; empty if nothing is."""


def _age(ms: int | None) -> timedelta | None:
    return None if ms is None else timedelta(milliseconds=ms)


def _kind(default: object) -> str:
    """The type of flag that fits a default."""
    kinds = ((bool, "boolean"), (int, "integer"), (float, "float"), (str, "string"), (Mapping | list | tuple, "object"))
    return next((kind for type_, kind in kinds if isinstance(default, type_)), "any")


def _read(kind: str, value: str | None, default: Any) -> Any:
    """Returns a value with the type that was asked for: JSON has one type for 1 and 1.0."""
    if value is None:
        return default
    found = from_json(value)
    return int(found) if kind == "integer" else float(found) if kind == "float" else found


class FlagValues:
    """What flags and their snapshots have in common."""

    def _snapshot(self) -> _native.FlagSnapshot:
        raise NotImplementedError

    def _evaluate(self, name: str, kind: str, context: Context | None) -> _native.EvaluationRecord:
        snapshot = self._snapshot()
        found = snapshot.evaluate(name, kind, None if context is None else context_json(context))

        # Without this, an app that lacks a grant would use its defaults in silence.
        source = found[5]
        if source != "live" and (refusal := snapshot.take_refusal()):
            logging.getLogger("quorate").warning("%s", refusal)
        return found

    def _value(self, name: str, kind: str, default: Any, context: Context | None) -> Any:
        return _read(kind, self._evaluate(name, kind, context)[0], default)

    def bool(self, name: str, default: Bool, *, context: Context | None = None) -> Bool:
        """A switch. ``context`` adds to that of the flags, for this call."""
        return cast(Bool, self._value(name, "boolean", default, context))

    def string(self, name: str, default: str, *, context: Context | None = None) -> str:
        """A text."""
        return cast(str, self._value(name, "string", default, context))

    def integer(self, name: str, default: DefaultInteger, *, context: Context | None = None) -> int | DefaultInteger:
        """A number without decimals."""
        value = self._value(name, "integer", default, context)
        return default if value is None else int(value)

    def number(self, name: str, default: DefaultNumber, *, context: Context | None = None) -> float | DefaultNumber:
        """Any number."""
        value = self._value(name, "float", default, context)
        return default if value is None else float(value)

    def json(self, name: str, default: Json, *, context: Context | None = None) -> Json:
        """An object or an array."""
        return self._value(name, "object", default, context)

    def details(self, name: str, default: Any, *, context: Context | None = None) -> Evaluation:
        """The value with its reason, source and age. The type of ``default`` is the one that the flag must have."""
        return self._details(name, _kind(default), default, context)

    def _details(self, name: str, kind: str, default: Any, context: Context | None) -> Evaluation:
        value, variant, reason, code, message, source, age, metadata = self._evaluate(name, kind, context)
        value = _read(kind, value, default)
        return Evaluation(value, variant, reason, cast(Source, source), _age(age), code, message, from_json(metadata))

    def names(self) -> list[str]:
        """The names of all flags, sorted."""
        return self._snapshot().names()


class FlagSnapshot(FlagValues):
    """All flags as they were at one moment, so that one screen is consistent."""

    def __init__(self, native: _native.FlagSnapshot) -> None:
        self._native = native

    def _snapshot(self) -> _native.FlagSnapshot:
        return self._native


class Flags(FlagValues):
    """The flags of an app, which follow the cluster, also in a forked child. ``Client.flags`` opens them."""

    def __init__(self, native: _native.Flags) -> None:
        self._native = native
        follow_in_children(self, native)

    def __repr__(self) -> str:
        status = self.status
        return f"<quorate.Flags {status.source} version={status.version} problem={status.problem!r}>"

    def _snapshot(self) -> _native.FlagSnapshot:
        return self._native.snapshot()

    def snapshot(self) -> FlagSnapshot:
        """All values as they are now. They don't change for as long as you use the snapshot."""
        return FlagSnapshot(self._native.snapshot())

    def set_context(self, context: Context) -> None:
        """Replaces what targeting rules know about the user or device, for example after a login."""
        self._native.set_context(context_json(context))

    @property
    def status(self) -> FlagStatus:
        """Where the values come from, how old they may be, and what is wrong."""
        status = from_json(self._native.status())
        version = optional_int(status["version"])
        return FlagStatus(status["source"], _age(status["age_ms"]), version, status["problem"])

    @property
    def changes(self) -> Observation[list[str]]:
        """The names of flags that may have another value, after each change from now on."""
        return Observation(self._native.changes(), lambda names: cast(list[str], names))

    @property
    def staleness(self) -> Observation[Bool]:
        """True when live values no longer follow the cluster, and False when they do again."""
        return Observation(self._native.staleness(), lambda is_stale: cast(Bool, is_stale))

    @property
    def problems(self) -> Observation[str]:
        """What is wrong, in sentences. The app continues with the values that it has."""
        return Observation(self._native.problems(), str)

    async def wait_until_live(self, timeout: Seconds) -> Bool:
        """Waits until the values come from the cluster. Returns False if the time is over before."""
        return await result(self._native.wait_until_live(milliseconds("timeout", timeout) or 0))
