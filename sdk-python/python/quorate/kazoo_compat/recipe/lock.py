"""Locks and semaphores of sequential ephemeral znodes, with kazoo's names for them."""

from __future__ import annotations

import re
import threading
import time
import uuid
from collections.abc import Iterable
from typing import TYPE_CHECKING, Self

from ..exceptions import (
    CancelledError,
    ConnectionClosedError,
    ConnectionLoss,
    KazooException,
    LockTimeout,
    NoNodeError,
    OperationTimeoutError,
    SessionExpiredError,
)
from ..protocol.states import KazooState, WatchedEvent

if TYPE_CHECKING:
    from ..client import KazooClient

__all__ = ["Lock", "ReadLock", "Semaphore", "WriteLock"]


class Deadline:
    """The end of a wait; None is never."""

    def __init__(self, timeout: float | None) -> None:
        self._end = None if timeout is None else time.monotonic() + timeout

    def left(self) -> float | None:
        return None if self._end is None else max(0.0, self._end - time.monotonic())


class Lock:
    """An exclusive lock. The contender with the lowest number holds it; each of the others watches one before it."""

    _MARK = "__lock__"
    """What the names of these contenders have before the number."""
    _RIVALS: tuple[str, ...] = ("__lock__",)
    """The marks of the contenders that this one waits for."""

    def __init__(
        self, client: KazooClient, path: str, identifier: object = None, extra_lock_patterns: Iterable[str] = ()
    ) -> None:
        self.client = client
        self.path = path
        self.data = str(identifier or "").encode()
        self.is_acquired = False
        self.cancelled = False
        self.node: str | None = None
        self.prefix = uuid.uuid4().hex + self._MARK
        self.create_path = f"{path}/{self.prefix}"
        self._rivals = (*self._RIVALS, *extra_lock_patterns)
        self.wake_event = threading.Event()
        self._free = threading.Condition()
        self._acquiring = False

    def _numbers(self, names: Iterable[str], marks: Iterable[str]) -> dict[str, str]:
        """The contenders with these marks, and their numbers."""
        pattern = re.compile(f"(?:{'|'.join(marks)})(-?[0-9]{{10}})$")
        found = {name: pattern.search(name) for name in names}
        return {name: match.group(1) for name, match in found.items() if match}

    def acquire(self, blocking: bool = True, timeout: float | None = None, ephemeral: bool = True) -> bool:
        """Waits for the lock. Returns False if it isn't free and ``blocking`` is False.

        Raises LockTimeout after ``timeout`` seconds. It can't be acquired twice: the second call waits for ``release``.
        """
        deadline = Deadline(timeout)
        with self._free:
            busy = not self._free.wait_for(
                lambda: not self._acquiring and not self.is_acquired, 0 if not blocking else timeout
            )
            if busy:
                return False
            self._acquiring = True

        try:
            while True:
                try:
                    self.is_acquired = self._wait_in_line(blocking, deadline, timeout, ephemeral)
                    return self.is_acquired
                except ConnectionClosedError:
                    raise
                except (ConnectionLoss, OperationTimeoutError, SessionExpiredError):
                    # It takes a new place in line if the session has ended.
                    if deadline.left() == 0:
                        raise
                    time.sleep(0.1)
        finally:
            if not self.is_acquired:
                self._leave_line()
            with self._free:
                self._acquiring = False
                self._free.notify_all()

    def _wait_in_line(self, blocking: bool, deadline: Deadline, timeout: float | None, ephemeral: bool) -> bool:
        self.client.ensure_path(self.path)
        listener = self._on_state
        self.client.add_listener(listener)

        try:
            while True:
                self.wake_event.clear()
                if self.cancelled:
                    self.cancelled = False
                    raise CancelledError("the wait for the lock was cancelled")

                names = self.client.get_children(self.path)
                # Also after a lost connection, when the znode was created and its name didn't arrive.
                own = next((name for name in names if name.startswith(self.prefix)), None)
                if own is None:
                    create = self.client.create(
                        self.create_path,
                        self.data,
                        ephemeral=ephemeral,
                        sequence=True,
                    )
                    self.node = create.rpartition("/")[2]
                    continue
                self.node = own

                rivals = self._numbers(names, self._rivals)
                before = [name for name in rivals if rivals[name] < own.removeprefix(self.prefix)]
                if not before:
                    return True
                if not blocking:
                    return False

                last = max(before, key=lambda name: rivals[name])
                if self.client.exists(f"{self.path}/{last}", watch=self._on_event) is None:
                    continue
                if not self.wake_event.wait(deadline.left()):
                    raise LockTimeout(f"Failed to acquire lock on {self.path} after {timeout} seconds")
        finally:
            self.client.remove_listener(listener)

    def _on_state(self, state: str) -> None:
        self.wake_event.set()

    def _on_event(self, event: WatchedEvent) -> None:
        self.wake_event.set()

    def _leave_line(self) -> None:
        try:
            for name in self.client.get_children(self.path):
                if name.startswith(self.prefix):
                    self.client.delete(f"{self.path}/{name}")
        except KazooException:
            # It goes with the session.
            pass
        self.node = None

    def cancel(self) -> None:
        """Makes a thread that waits raise CancelledError."""
        self.cancelled = True
        self.wake_event.set()

    def release(self) -> bool:
        """Returns whether it was held."""
        if not self.is_acquired:
            return False
        try:
            self.client.retry(self.client.delete, f"{self.path}/{self.node}")
        except NoNodeError:
            # It went with the session.
            pass
        with self._free:
            self.node, self.is_acquired = None, False
            self._free.notify_all()
        return True

    def contenders(self) -> list[str]:
        """The identifiers of the holder and of those that wait, in their order."""
        self.client.ensure_path(self.path)
        numbers = self._numbers(self.client.get_children(self.path), {*self._rivals, self._MARK})
        identifiers = []
        for name in sorted(numbers, key=lambda name: numbers[name]):
            try:
                data = self.client.get(f"{self.path}/{name}")[0]
            except NoNodeError:
                continue
            if data is not None:
                identifiers.append(data.decode())
        return identifiers

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        self.release()


class WriteLock(Lock):
    """Excludes the readers and writers of the same path."""

    _RIVALS = ("__lock__", "__rlock__")


class ReadLock(Lock):
    """Excludes the writers of the same path, and no readers."""

    _MARK = "__rlock__"


class Semaphore:
    """At most ``max_leases`` holders at once. Only one of those that wait watches the holders; it has a lock."""

    def __init__(self, client: KazooClient, path: str, identifier: object = None, max_leases: int = 1) -> None:
        self.client = client
        self.path = path
        self.data = str(identifier or "").encode()
        self.max_leases = max_leases
        self.is_acquired = False
        self.cancelled = False
        self.create_path = f"{path}/{uuid.uuid4().hex}"
        self.lock_path = f"{path}-__lock__"
        self._checked = False
        self._is_session_lost = False
        self._lock: Lock | None = None
        self.wake_event = threading.Event()

    def _check_limit(self) -> None:
        """The first that uses a semaphore writes its limit; all others must have the same."""
        if self._checked:
            return
        if self.client.exists(self.path) is None:
            self.client.ensure_path(self.path)
            self.client.set(self.path, str(self.max_leases).encode())
        stored = self.client.get(self.path)[0] or b""
        if stored.isdigit() and int(stored) != self.max_leases:
            raise ValueError(f"Inconsistent max leases: {int(stored)}, expected: {self.max_leases}")
        self._checked = True

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        """Waits for a lease. Raises LockTimeout after ``timeout`` seconds, ValueError if another limit is stored."""
        deadline = Deadline(timeout)
        self.cancelled = False
        while True:
            try:
                return self._try_acquire(blocking, deadline, timeout)
            except ConnectionClosedError:
                raise
            except (ConnectionLoss, OperationTimeoutError, SessionExpiredError):
                if deadline.left() == 0:
                    raise
                time.sleep(0.1)

    def _try_acquire(self, blocking: bool, deadline: Deadline, timeout: float | None) -> bool:
        self._is_session_lost = False
        self._check_limit()
        if self.client.exists(self.create_path):
            self.is_acquired = True
            return True
        self._lock = self.client.Lock(self.lock_path, self.data.decode())
        self.client.add_listener(self._on_state)
        try:
            if not self._lock.acquire(blocking=blocking, timeout=deadline.left()):
                return False
            self.is_acquired = self._wait_for_lease(blocking, deadline, timeout)
            return self.is_acquired
        except KazooException:
            self._delete()
            raise
        finally:
            self.client.remove_listener(self._on_state)
            self._lock.release()
            self._lock = None

    def _wait_for_lease(self, blocking: bool, deadline: Deadline, timeout: float | None) -> bool:
        while True:
            self.wake_event.clear()
            if self.cancelled:
                raise CancelledError("the wait for the semaphore was cancelled")
            holders = self.client.get_children(self.path, self._on_event if blocking else None)
            if self._is_session_lost:
                # Without the lock, two could see the same free lease.
                raise SessionExpiredError("the session has ended during the wait for the semaphore")
            if len(holders) < self.max_leases:
                self.client.create(self.create_path, self.data, ephemeral=True)
                return True
            if not blocking:
                return False
            if not self.wake_event.wait(deadline.left()):
                raise LockTimeout(f"Failed to acquire semaphore on {self.path} after {timeout} seconds")

    def _on_state(self, state: str) -> None:
        if state == KazooState.LOST:
            self._is_session_lost = True
            self.wake_event.set()

    def _on_event(self, event: WatchedEvent) -> None:
        self.wake_event.set()

    def cancel(self) -> None:
        """Makes a thread that waits raise CancelledError."""
        self.cancelled = True
        self.wake_event.set()
        if (lock := self._lock) is not None:
            lock.cancel()

    def _delete(self) -> None:
        try:
            self.client.delete(self.create_path)
        except KazooException:
            # There is none, or it goes with the session.
            pass

    def release(self) -> bool:
        """Returns whether it was held."""
        if not self.is_acquired:
            return False
        try:
            self.client.retry(self.client.delete, self.create_path)
        except NoNodeError:
            # It went with the session.
            pass
        self.is_acquired = False
        return True

    def lease_holders(self) -> list[str]:
        """The identifiers of the holders, in no order."""
        holders = []
        for name in self.client.get_children(self.path) if self.client.exists(self.path) else []:
            try:
                holders.append((self.client.get(f"{self.path}/{name}")[0] or b"").decode())
            except NoNodeError:
                continue
        return holders

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        self.release()
