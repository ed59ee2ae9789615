"""An OpenFeature provider: ``pip install quorate[openfeature]``.

::

    flags = await client.flags("app", cache="cache")
    openfeature.api.set_provider_and_wait(QuorateProvider(flags))

It answers from memory, so it never waits for the network.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEventDetails
from openfeature.exception import ErrorCode, ProviderNotReadyError
from openfeature.flag_evaluation import FlagResolutionDetails, FlagValueType, Reason
from openfeature.provider import AbstractProvider, Metadata, ProviderStatus

from . import flags as asyncio_flags
from .sync import flags as sync_flags

__all__ = ["QuorateProvider"]

T = TypeVar("T")

START_INTERVAL = 0.5
"""Seconds between two looks at flags that aren't live yet. No stream reports their source."""


class _Events:
    """Emits the events of a provider, from its start until its shutdown."""

    def __init__(self, provider: AbstractProvider, flags: sync_flags.Flags) -> None:
        self._provider = provider
        self._flags = flags
        self._changes = flags.changes
        self._staleness = flags.staleness
        self._ended = threading.Event()
        self._lock = threading.RLock()
        self._is_stale = False
        self._pid = os.getpid()
        self._start_status = ProviderStatus.READY
        # The status that OpenFeature has. While it is NOT_READY, OpenFeature would overwrite ours.
        self._status = ProviderStatus.NOT_READY

        threading.Thread(target=self._follow_changes, daemon=True).start()
        threading.Thread(target=self._follow_staleness, daemon=True).start()

    def started(self, status: ProviderStatus) -> None:
        """Takes over the status after OpenFeature has set it to the result of the start."""
        self._start_status = status
        threading.Thread(target=self._follow_start, args=(status,), daemon=True).start()

    def in_this_process(self) -> _Events:
        """Returns new events in a forked child, which has none of its parent's threads."""
        if self._pid == os.getpid() or self._ended.is_set():
            return self

        self._pid = os.getpid()
        events = _Events(self._provider, self._flags)
        events.started(self._start_status if self._status == ProviderStatus.NOT_READY else self._status)
        return events

    def stop(self) -> None:
        if self._pid != os.getpid():
            return
        self._ended.set()
        self._changes.stop()
        self._staleness.stop()

    def _follow_start(self, status: ProviderStatus) -> None:
        while not self._ended.wait(START_INTERVAL):
            is_live = self._flags.status.source == "live"
            with self._lock:
                if self._status == ProviderStatus.NOT_READY:
                    self._status = status
                self._update_status()
            if is_live:
                return

    def _follow_changes(self) -> None:
        for names in self._changes:
            self._update_status(names)
            self._provider.emit_provider_configuration_changed(ProviderEventDetails(flags_changed=names))

        # The stream also ends when the client is closed.
        self._ended.set()

    def _follow_staleness(self) -> None:
        for is_stale in self._staleness:
            self._is_stale = is_stale
            self._update_status()

    def _update_status(self, changed: list[str] | None = None) -> None:
        with self._lock:
            flags = self._flags.status
            if self._status == ProviderStatus.NOT_READY or flags.source == "default":
                return

            is_stale = self._is_stale or flags.source == "cache"
            status = ProviderStatus.STALE if is_stale else ProviderStatus.READY
            if status == self._status:
                return

            self._status = status
            if is_stale:
                self._provider.emit_provider_stale(ProviderEventDetails(message=flags.problem))
            else:
                self._provider.emit_provider_ready(ProviderEventDetails(flags_changed=changed))


class QuorateProvider(AbstractProvider):
    """Evaluates the flags that ``Client.flags`` has opened, of asyncio or of ``quorate.sync``.

    It is ``STALE`` while its values are those of the cache, or don't follow the cluster.
    ``timeout``: how many seconds the start waits for the cluster where there are no cached values yet.
    """

    def __init__(self, flags: asyncio_flags.Flags | sync_flags.Flags, *, timeout: float = 5) -> None:
        super().__init__()
        self._flags = sync_flags.Flags(flags._native)
        self._timeout = timeout
        self._events: _Events | None = None

    def get_metadata(self) -> Metadata:
        return Metadata("quorate")

    def initialize(self, evaluation_context: EvaluationContext) -> None:
        """Raises ProviderNotReadyError if there are no values in time. They are still used when they arrive."""
        self.shutdown()
        events = _Events(self, self._flags)
        self._events = events

        if self._flags.status.source == "default" and not self._flags.wait_until_live(self._timeout):
            events.started(ProviderStatus.ERROR)
            raise ProviderNotReadyError(self._flags.status.problem or "the cluster didn't answer in time")
        events.started(ProviderStatus.READY)

    def shutdown(self) -> None:
        if self._events is not None:
            self._events.stop()
            self._events = None

    def _resolve(self, name: str, kind: str, default: T, context: EvaluationContext | None) -> FlagResolutionDetails[T]:
        if (events := self._events) is not None and (own := events.in_this_process()) is not events:
            self._events = own

        attributes: dict[str, Any] | None = None
        if context is not None:
            attributes = dict(context.attributes)
            if context.targeting_key:
                attributes["targetingKey"] = context.targeting_key

        found = self._flags._details(name, kind, default, attributes)
        return FlagResolutionDetails(
            value=found.value,
            variant=found.variant,
            reason=Reason.CACHED if found.source == "cache" else Reason(found.reason),
            error_code=None if found.error_code is None else ErrorCode(found.error_code),
            error_message=found.error_message or None,
            flag_metadata=found.metadata,
        )

    def resolve_boolean_details(
        self, flag_key: str, default_value: bool, evaluation_context: EvaluationContext | None = None
    ) -> FlagResolutionDetails[bool]:
        return self._resolve(flag_key, "boolean", default_value, evaluation_context)

    def resolve_string_details(
        self, flag_key: str, default_value: str, evaluation_context: EvaluationContext | None = None
    ) -> FlagResolutionDetails[str]:
        return self._resolve(flag_key, "string", default_value, evaluation_context)

    def resolve_integer_details(
        self, flag_key: str, default_value: int, evaluation_context: EvaluationContext | None = None
    ) -> FlagResolutionDetails[int]:
        return self._resolve(flag_key, "integer", default_value, evaluation_context)

    def resolve_float_details(
        self, flag_key: str, default_value: float, evaluation_context: EvaluationContext | None = None
    ) -> FlagResolutionDetails[float]:
        return self._resolve(flag_key, "float", default_value, evaluation_context)

    def resolve_object_details(
        self,
        flag_key: str,
        default_value: Sequence[FlagValueType] | Mapping[str, FlagValueType],
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[Sequence[FlagValueType] | Mapping[str, FlagValueType]]:
        return self._resolve(flag_key, "object", default_value, evaluation_context)
