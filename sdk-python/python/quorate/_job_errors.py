"""The exception of a job that is lost during its block."""

from __future__ import annotations

from .errors import LeaseLostError, StaleFenceError


class JobLostError(LeaseLostError, StaleFenceError):
    """A job was lost. It is also what an acknowledgement raises that comes too late, so either name catches it."""


def job_lost(id: str, reason: str) -> JobLostError:
    return JobLostError(f"{id}: the job was lost: {reason}", path=id, detail=reason)
