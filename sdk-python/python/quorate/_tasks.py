"""What the loops for asyncio and for threads share: how the end of a function is reported."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeAlias

from ._convert import to_json

if TYPE_CHECKING:
    from ._native import Service

log = logging.getLogger("quorate")

Plan: TypeAlias = Mapping[tuple[str, int], Sequence[str]]
"""The ids of the members for each resource and partition, the owner first. Partitions that are left out stay."""


@dataclass(frozen=True, slots=True)
class Loop:
    """How the functions of one loop are called."""

    about: str
    """What its log lines begin with."""
    function: Callable[[Any], Any]
    argument: Callable[[Service, int, Any], Any]
    """Makes the function's argument of a task's number and its input."""
    plans: bool = False
    """Whether the function returns a plan. Such a function may block, and the loop doesn't wait for its end."""

    def __post_init__(self) -> None:
        if not callable(self.function):
            raise TypeError(f"{self.about}: expected a function, not {type(self.function).__name__}")

    def finish(self, service: Service, task: int, result: Any) -> None:
        service.finish(task, "done", plan_json(result) if self.plans else "")

    def fail(self, service: Service, task: int, error: BaseException, *, was_cancelled: bool) -> None:
        if not isinstance(error, Exception):
            service.finish(task, "cancelled", "")
            return

        if not was_cancelled:
            log.error("%s: the function has failed", self.about, exc_info=error)
        reason = f"{type(error).__name__}: {error}" if self.plans else str(error) or type(error).__name__
        service.finish(task, "failed", reason.encode(errors="replace").decode())


def plan_json(plan: Plan) -> str:
    """Converts the result of a planner. Raises TypeError if it is none."""
    expected = "a planner returns {(resource, partition): [ids of members]}"
    if not isinstance(plan, Mapping):
        raise TypeError(f"{expected}, not {type(plan).__name__}")

    changes = []
    for place, members in plan.items():
        if not isinstance(place, tuple) or len(place) != 2 or isinstance(members, str):
            raise TypeError(f"{expected}, not {place!r}: {members!r}")
        changes.append({"resource": place[0], "partition": place[1], "members": list(members)})
    return to_json(changes)
