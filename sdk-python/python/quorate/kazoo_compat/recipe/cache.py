"""A copy of a subtree in memory, which follows the changes.

One watch reports the changes of the whole subtree. Each cache has a thread that reads the changed
znodes and calls the listeners. As in kazoo, the copy is no snapshot: changes that follow each other
quickly may be reported as one.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Self, TypeVar

from ...values import Change
from .._addresses import absolute
from .._callbacks import Worker
from ..exceptions import ConnectionClosedError, KazooException, NoAuthError, NoNodeError
from ..protocol.states import KazooState, ZnodeStat
from ..retry import InterruptedError, KazooRetry

if TYPE_CHECKING:
    from ..client import KazooClient

__all__ = ["NodeData", "TreeCache", "TreeEvent"]

F = TypeVar("F", bound=Callable[..., Any])

log = logging.getLogger(__name__)


class NodeData(NamedTuple):
    """A znode in the cache."""

    path: str
    data: bytes
    stat: ZnodeStat

    @classmethod
    def make(cls, path: str, data: bytes, stat: ZnodeStat) -> Self:
        return cls(path, data, stat)


class _Event(NamedTuple):
    event_type: int
    event_data: NodeData | None


class TreeEvent(_Event):
    """What the listeners of a cache get. Only the events about a znode have data."""

    NODE_ADDED = 0
    NODE_UPDATED = 1
    NODE_REMOVED = 2
    CONNECTION_SUSPENDED = 3
    CONNECTION_RECONNECTED = 4
    CONNECTION_LOST = 5
    INITIALIZED = 6
    """The whole subtree was read: after the start, and after each new session."""

    @classmethod
    def make(cls, event_type: int, event_data: NodeData | None) -> Self:
        return cls(event_type, event_data)


@dataclass
class _Entry:
    node: NodeData | None = None
    """None if the client may not read the znode."""
    children: set[str] = field(default_factory=set)


def _child_path(path: str, name: str) -> str:
    return f"{path.rstrip('/')}/{name}"


class TreeCache:
    """Keeps the znodes at and below ``path`` in memory, from ``start`` until ``close``."""

    STATE_LATENT = 0
    STATE_STARTED = 1
    STATE_CLOSED = 2

    def __init__(self, client: KazooClient, path: str) -> None:
        self._client = client
        self._path = absolute(path)
        self._state = self.STATE_LATENT
        self._listeners: list[Callable[[TreeEvent], object]] = []
        self._fault_listeners: list[Callable[[Exception], object]] = []
        self._lock = threading.Lock()

        # Only the cache's thread changes these.
        self._entries: dict[str, _Entry] = {}
        self._is_initialized = False
        self._stop_watch: Callable[[], None] = lambda: None

    def start(self) -> None:
        """Creates the root if it is missing, and reads the subtree in the background."""
        if self._state != self.STATE_LATENT:
            raise KazooException("a cache can be started only once: make a new TreeCache")
        self._client.ensure_path(self._path)

        self._worker = Worker("quorate-tree-cache")
        self._state = self.STATE_STARTED
        self._client.add_listener(self._on_state)
        self._later(self._load)

    def close(self) -> None:
        """Ends the watch, and empties the cache. The znodes stay."""
        if self._state != self.STATE_STARTED:
            return
        self._state = self.STATE_CLOSED
        self._client.remove_listener(self._on_state)
        self._worker.call(self._free)
        self._worker.stop()

    def listen(self, listener: F) -> F:
        """Calls the listener with each :class:`TreeEvent`. It can be used as a decorator."""
        self._listeners.append(listener)
        return listener

    def listen_fault(self, listener: F) -> F:
        """Calls the listener with each exception of the cache's thread, instead of logging it."""
        self._fault_listeners.append(listener)
        return listener

    def get_data(self, path: str, default: Any = None) -> Any:
        """Returns the :class:`NodeData`. Raises ValueError for a path outside the subtree."""
        entry = self._entry(path)
        return default if entry is None else entry.node

    def get_children(self, path: str, default: Any = None) -> Any:
        """Returns the names as a frozenset. Raises ValueError for a path outside the subtree."""
        with self._lock:
            entry = self._entry(path)
            return default if entry is None else frozenset(entry.children)

    def _entry(self, path: str) -> _Entry | None:
        path = absolute(path)
        if path != self._path and not path.startswith(_child_path(self._path, "")):
            raise ValueError(f"{path} is outside of the cached tree {self._path}")
        return None if self._is_closed() else self._entries.get(path)

    def _is_closed(self) -> bool:
        return self._state == self.STATE_CLOSED

    # What the client reports

    def _on_state(self, state: str) -> None:
        self._later(partial(self._apply_state, state))

    def _on_change(self, change: Change) -> None:
        if change.kind == "Resync":
            self._later(self._load)
        elif change.kind in ("Created", "Deleted", "DataChanged"):
            self._later(partial(self._refresh, change.path))

    def _later(self, task: Callable[[], object]) -> None:
        self._worker.call(partial(self._run, task))

    # The cache's thread

    def _run(self, task: Callable[[], object]) -> None:
        if self._is_closed():
            return
        try:
            KazooRetry(max_tries=None, max_delay=1, interrupt=self._is_closed)(task)
        except (ConnectionClosedError, InterruptedError):
            # The cache was closed, or it reads everything again when the client is started.
            pass
        except Exception as error:
            self._report_fault(error)

    def _apply_state(self, state: str) -> None:
        if state == KazooState.CONNECTED:
            self._publish(TreeEvent.CONNECTION_RECONNECTED)
            self._later(self._load)
        elif state == KazooState.SUSPENDED:
            self._publish(TreeEvent.CONNECTION_SUSPENDED)
        else:
            self._is_initialized = False
            self._publish(TreeEvent.CONNECTION_LOST)

    def _load(self) -> None:
        """Places the watch, and then compares the whole subtree with the copy."""
        self._stop_watch()
        self._stop_watch = self._client._follow(self._path, self._on_change)

        paths = [self._path]
        while paths and not self._is_closed():
            path = paths.pop()
            entry = self._refresh(path)
            if entry is None:
                continue

            # The known names are visited too, because that removes those that are gone.
            names = set(entry.children)
            try:
                names.update(self._client.get_children(path))
            except (NoNodeError, NoAuthError):
                pass
            paths += (_child_path(path, name) for name in sorted(names, reverse=True))

        if not self._is_initialized:
            self._is_initialized = True
            self._publish(TreeEvent.INITIALIZED)

    def _refresh(self, path: str) -> _Entry | None:
        """Reads one znode into the copy. Returns None if it doesn't exist."""
        parent, _, name = path.rpartition("/")
        siblings = set[str]()
        if path != self._path:
            if (parent or "/") not in self._entries:
                # The parent was deleted since. If both exist again, further changes will follow.
                return None
            siblings = self._entries[parent or "/"].children

        try:
            node = NodeData(path, *self._client.get(path))
        except NoAuthError:
            node = None
        except NoNodeError:
            self._remove(path, siblings)
            return None

        old = self._entries[path].node if path in self._entries else None
        if old is not None and node is not None and old.stat.czxid != node.stat.czxid:
            self._remove(path, siblings)
            old = None

        with self._lock:
            entry = self._entries.setdefault(path, _Entry())
            entry.node = node
            siblings.add(name)

        if node is not None and old is None:
            self._publish(TreeEvent.NODE_ADDED, node)
        elif node is not None and old is not None and old.stat.mzxid != node.stat.mzxid:
            self._publish(TreeEvent.NODE_UPDATED, node)
        return entry

    def _remove(self, path: str, siblings: set[str]) -> None:
        """Removes a subtree from the copy, the children before their parents."""
        if path not in self._entries:
            return
        found = [(path, siblings)]
        for parent, _ in found:
            names = self._entries[parent].children
            found += [(_child_path(parent, name), names) for name in sorted(names)]

        for gone, names in reversed(found):
            with self._lock:
                entry = self._entries.pop(gone)
                names.discard(gone.rpartition("/")[2])
            if entry.node is not None:
                self._publish(TreeEvent.NODE_REMOVED, entry.node)

    def _free(self) -> None:
        self._stop_watch()
        self._entries.clear()

    def _publish(self, kind: int, node: NodeData | None = None) -> None:
        for listener in list(self._listeners):
            if self._is_closed():
                return
            try:
                listener(TreeEvent(kind, node))
            except Exception as error:
                self._report_fault(error)

    def _report_fault(self, error: Exception) -> None:
        if not self._fault_listeners:
            log.error("an error in the cache of %s", self._path, exc_info=error)
        for listener in list(self._fault_listeners):
            try:
                listener(error)
            except Exception:
                log.exception("a fault listener of the cache of %s has failed", self._path)
