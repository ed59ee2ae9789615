"""Leases that end at a time and not with a session. The holders' clocks must agree.

The znodes are those of kazoo's leases, so programs with kazoo itself may compete for them.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from ..exceptions import NoNodeError

if TYPE_CHECKING:
    from ..client import KazooClient

TIME_FORMAT = "%Y-%m-%dT%H:%M:%S"


def _utc_now() -> datetime:
    return datetime.now(UTC).replace(tzinfo=None)


class NonBlockingLease:
    """Tries once to acquire or renew a lease for ``duration``. The object is true if it did.

    ``identifier`` names the holder, by default with the name of this machine.
    """

    _version = 1
    """The version of the stored record. A lease with another version is never taken over."""

    def __init__(
        self,
        client: KazooClient,
        path: str,
        duration: timedelta,
        identifier: str | None = None,
        utcnow: Callable[[], datetime] = _utc_now,
    ) -> None:
        holder = identifier or socket.gethostname()
        record_path = f"{path}/lease_holder"

        with client.Lock(path, holder):
            now = utcnow()
            try:
                stored = client.get(record_path)[0]
            except NoNodeError:
                stored = None

            self.obtained = stored is None or self._is_available(stored, holder, now)
            if self.obtained:
                end = (now + duration).strftime(TIME_FORMAT)
                record = {"version": self._version, "holder": holder, "end": end}
                write = client.create if stored is None else client.set
                write(record_path, json.dumps(record).encode())

    def _is_available(self, stored: bytes, holder: str, now: datetime) -> bool:
        record = json.loads(stored)
        if record["version"] != self._version:
            return False
        return record["holder"] == holder or datetime.strptime(record["end"], TIME_FORMAT) <= now

    def __bool__(self) -> bool:
        return self.obtained


class MultiNonBlockingLease:
    """Tries once to acquire or renew one of ``count`` leases. The object is true if it did."""

    def __init__(
        self,
        client: KazooClient,
        count: int,
        path: str,
        duration: timedelta,
        identifier: str | None = None,
        utcnow: Callable[[], datetime] = _utc_now,
    ) -> None:
        paths = (f"{path}/{number}" for number in range(count))
        leases = (NonBlockingLease(client, one, duration, identifier, utcnow) for one in paths)
        self.obtained = any(leases)

    def __bool__(self) -> bool:
        return self.obtained
