"""Queues of sequential znodes."""

from __future__ import annotations

import threading
import uuid
from typing import TYPE_CHECKING

from ..exceptions import NodeExistsError, NoNodeError
from ..protocol.states import WatchedEvent
from .lock import Deadline

if TYPE_CHECKING:
    from ..client import KazooClient


def _check(value: object, priority: int) -> None:
    if not isinstance(value, bytes):
        raise TypeError("value must be a byte string")
    if not isinstance(priority, int):
        raise TypeError("priority must be an int")
    if not 0 <= priority <= 999:
        raise ValueError("priority must be between 0 and 999")


class Queue:
    """A queue whose items are removed before they are processed."""

    def __init__(self, client: KazooClient, path: str) -> None:
        self.client = client
        self.path = path

    def put(self, value: bytes, priority: int = 100) -> None:
        """Low numbers of ``priority`` come first."""
        _check(value, priority)
        self.client.create(f"{self.path}/entry-{priority:03}-", value, sequence=True, makepath=True)

    def get(self) -> bytes | None:
        """Removes the first item, and returns it. Returns None if the queue is empty."""
        return self.client.retry(self._get)

    def _get(self) -> bytes | None:
        self.client.ensure_path(self.path)
        while names := self.client.get_children(self.path):
            path = f"{self.path}/{min(names)}"
            try:
                data = self.client.get(path)[0]
                self.client.delete(path)
            except NoNodeError:
                # Another consumer was faster.
                continue
            return data
        return None

    def __len__(self) -> int:
        self.client.ensure_path(self.path)
        return self.client.retry(self.client.get, self.path)[1].children_count


class LockingQueue:
    """A queue whose items are locked while they are processed. They return if the session ends."""

    def __init__(self, client: KazooClient, path: str) -> None:
        self.client = client
        self.path = path
        self.id = uuid.uuid4().hex.encode()
        self.processing_element: tuple[str, bytes] | None = None
        self._entries = f"{path}/entries"
        self._taken = f"{path}/taken"
        self._ensured = False
        self._changed = threading.Event()

    def _ensure(self) -> None:
        if not self._ensured:
            self.client.ensure_path(self._entries)
            self.client.ensure_path(self._taken)
            self._ensured = True

    def __len__(self) -> int:
        self._ensure()
        return self.client.retry(self.client.get, self._entries)[1].children_count

    def put(self, value: bytes, priority: int = 100) -> None:
        """Low numbers of ``priority`` come first."""
        self.put_all([value], priority)

    def put_all(self, values: list[bytes], priority: int = 100) -> None:
        """Puts all items, or none."""
        if not isinstance(values, list):
            raise TypeError("values must be a list of byte strings")
        for value in values:
            _check(value, priority)
        self._ensure()
        with self.client.transaction() as transaction:
            for value in values:
                transaction.create(f"{self._entries}/entry-{priority:03}-", value, sequence=True)

    def get(self, timeout: float | None = None) -> bytes | None:
        """Waits for an item, and locks it. Returns None after ``timeout`` seconds.

        Until ``consume`` or ``release`` it returns the same item again.
        """
        self._ensure()
        deadline = Deadline(timeout)
        while self.processing_element is None:
            self._changed.clear()
            taken = set(self.client.retry(self._watch_children, self._taken))
            names = sorted(self.client.retry(self._watch_children, self._entries))
            self.processing_element = next(
                filter(None, map(self._lock, (name for name in names if name not in taken))), None
            )
            if self.processing_element is None and not self._changed.wait(deadline.left()):
                return None
        return self.processing_element[1]

    def _watch_children(self, path: str) -> list[str]:
        return self.client.get_children(path, self._on_event)

    def _on_event(self, event: WatchedEvent) -> None:
        self._changed.set()

    def _lock(self, name: str) -> tuple[str, bytes] | None:
        try:
            self.client.create(f"{self._taken}/{name}", self.id, ephemeral=True)
        except NodeExistsError:
            return None
        try:
            return name, self.client.retry(self.client.get, f"{self._entries}/{name}")[0]
        except NoNodeError:
            # Another consumer has finished it in the meantime.
            self.client.delete(f"{self._taken}/{name}")
            return None

    def holds_lock(self) -> bool:
        """Whether the item is still locked by this object."""
        if self.processing_element is None:
            return False
        path = f"{self._taken}/{self.processing_element[0]}"
        try:
            return self.client.retry(self.client.get, path)[0] == self.id
        except NoNodeError:
            return False

    def _finish(self, remove: bool) -> bool:
        if self.processing_element is None or not self.holds_lock():
            return False
        name = self.processing_element[0]
        with self.client.transaction() as transaction:
            if remove:
                transaction.delete(f"{self._entries}/{name}")
            transaction.delete(f"{self._taken}/{name}")
        self.processing_element = None
        return True

    def consume(self) -> bool:
        """Removes the item. Returns False if it isn't locked by this object any more."""
        return self._finish(remove=True)

    def release(self) -> bool:
        """Gives the item back. Returns False if it isn't locked by this object any more."""
        return self._finish(remove=False)
