"""An OpenFeature provider: ``pip install quorate[openfeature]``.

::

    flags = await client.flags("app", cache="cache")
    openfeature.api.set_provider(QuorateProvider(flags))

It answers from memory, so it never waits for the network.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEventDetails
from openfeature.exception import ErrorCode, ProviderNotReadyError
from openfeature.flag_evaluation import FlagResolutionDetails, FlagValueType, Reason
from openfeature.provider import AbstractProvider, Metadata

from . import flags as asyncio_flags
from .sync import flags as sync_flags
from .sync.streams import Observation

__all__ = ["QuorateProvider"]

T = TypeVar("T")


class QuorateProvider(AbstractProvider):
    """Evaluates the flags that ``Client.flags`` has opened, of asyncio or of ``quorate.sync``.

    ``timeout``: how many seconds the start waits for the cluster where there are no cached values yet.
    """

    def __init__(self, flags: asyncio_flags.Flags | sync_flags.Flags, *, timeout: float = 5) -> None:
        super().__init__()
        self._flags = sync_flags.Flags(flags._native)
        self._timeout = timeout
        self._changes: Observation[list[str]] | None = None
        self._staleness: Observation[bool] | None = None
        # Whether the first values are still to be reported, because they weren't there in time.
        self._late = False

    def get_metadata(self) -> Metadata:
        return Metadata("quorate")

    def initialize(self, evaluation_context: EvaluationContext) -> None:
        """Raises ProviderNotReadyError if there are no values in time. They are still used when they arrive."""
        if self._changes is None:
            self._changes = self._flags.changes
            self._staleness = self._flags.staleness
            threading.Thread(target=self._report, args=(self._changes,), daemon=True).start()
            threading.Thread(target=self._report_staleness, args=(self._staleness,), daemon=True).start()
        if self._flags.status.source == "default" and not self._flags.wait_until_live(self._timeout):
            self._late = True
            raise ProviderNotReadyError(self._flags.status.problem or "the cluster didn't answer in time")

    def shutdown(self) -> None:
        if self._changes is not None:
            self._changes.stop()
            self._changes = None
        if self._staleness is not None:
            self._staleness.stop()
            self._staleness = None

    def _report_staleness(self, staleness: Observation[bool]) -> None:
        for is_stale in staleness:
            if is_stale:
                self.emit_provider_stale(ProviderEventDetails(message=self._flags.status.problem))
            else:
                self.emit_provider_ready(ProviderEventDetails())

    def _report(self, changes: Observation[list[str]]) -> None:
        for names in changes:
            details = ProviderEventDetails(flags_changed=names)
            if self._late:
                self._late = False
                self.emit_provider_ready(details)
            self.emit_provider_configuration_changed(details)

    def _resolve(self, name: str, kind: str, default: T, context: EvaluationContext | None) -> FlagResolutionDetails[T]:
        more: str | None = None
        if context is not None:
            attributes: dict[str, Any] = dict(context.attributes)
            if context.targeting_key:
                attributes["targetingKey"] = context.targeting_key
            more = json.dumps(attributes, default=str)
        found = self._flags._snapshot().evaluate(name, kind, more)
        value, variant, reason, error, message, source, _, metadata = found
        return FlagResolutionDetails(
            value=default if value is None else json.loads(value),
            variant=variant,
            reason=Reason.CACHED if source == "cache" else Reason(reason),
            error_code=None if error is None else ErrorCode(error),
            error_message=message or None,
            flag_metadata=json.loads(metadata),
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
