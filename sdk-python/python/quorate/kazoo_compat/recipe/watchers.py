"""Functions that are called with the data or the children of a znode, now and after each change."""

from __future__ import annotations

import threading
import time
import warnings
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from ..exceptions import ConnectionClosedError, KazooException, NoNodeError
from ..handlers.threading import AsyncResult
from ..protocol.states import EventType, KazooState, WatchedEvent, ZnodeStat
from ..retry import KazooRetry

if TYPE_CHECKING:
    from ..client import KazooClient

F = TypeVar("F", bound=Callable[..., Any])

# The pauses stay short, because the other watch functions wait meanwhile, and so does ``stop``.
_until_connected = KazooRetry(max_tries=None, max_delay=1)


class _Following:
    """Reads a znode after each change and each new connection, until the function returns False."""

    def __init__(
        self,
        client: KazooClient,
        path: str,
        func: Callable[..., Any] | None,
        resumes: bool,
    ) -> None:
        self._client = client
        self._path = path
        self._resumes = resumes
        self._func: Callable[..., Any] | None = None
        self._one_at_a_time = threading.Lock()
        self._stopped = False
        if func is not None:
            self(func)

    def __call__(self, func: F) -> F:
        if self._func is not None:
            raise KazooException(f"this {type(self).__name__} has a function already")
        self._func = func

        if self._resumes:
            self._client.add_listener(self._on_state)
        self._run()
        return func

    def _on_state(self, state: str) -> None:
        if state == KazooState.CONNECTED:
            self._client._call_later(self._run)

    def _on_event(self, event: WatchedEvent) -> None:
        if event.type != EventType.NONE:
            self._run(event)

    def _run(self, event: WatchedEvent | None = None) -> None:
        with self._one_at_a_time:
            if self._stopped or self._func is None:
                return
            try:
                if self._report(self._func, event) is False:
                    self._client.remove_listener(self._on_state)
                    self._stopped = True
            except ConnectionClosedError:
                # It begins again when the client is started.
                pass

    def _report(self, func: Callable[..., Any], event: WatchedEvent | None) -> object:
        raise NotImplementedError


class DataWatch(_Following):
    """Calls ``func(data, stat, event)``, or ``func(data, stat)`` if it takes no event.

    Data and stat are None if the znode doesn't exist.
    """

    def __init__(
        self,
        client: KazooClient,
        path: str,
        func: Callable[..., Any] | None = None,
        *args: object,
        **kwargs: object,
    ) -> None:
        if args or kwargs:
            warnings.warn("DataWatch ignores further arguments", DeprecationWarning, stacklevel=2)
        self._last_mzxid: int | None = -1
        super().__init__(client, path, func, resumes=True)

    def _read(self) -> tuple[bytes | None, ZnodeStat | None]:
        while True:
            try:
                return self._client.get(self._path, self._on_event)
            except NoNodeError:
                # Only ``exists`` can watch a znode that is missing.
                if self._client.exists(self._path, self._on_event) is None:
                    return None, None

    def _report(self, func: Callable[..., Any], event: WatchedEvent | None) -> object:
        data, stat = _until_connected(self._read)
        mzxid = None if stat is None else stat.mzxid
        if mzxid == self._last_mzxid:
            return None
        self._last_mzxid = mzxid

        # A signature doesn't show what a decorator passes on, so only a call can find that out.
        try:
            return func(data, stat, event)
        except TypeError:
            return func(data, stat)


class ChildrenWatch(_Following):
    """Calls ``func(children)``, or with ``send_event`` ``func(children, event)``.

    It ends when the znode is deleted, and without ``allow_session_lost`` when the connection is
    lost.
    """

    def __init__(
        self,
        client: KazooClient,
        path: str,
        func: Callable[..., Any] | None = None,
        allow_session_lost: bool = True,
        send_event: bool = False,
    ) -> None:
        self._send_event = send_event
        self._last_children: list[str] | None = None
        super().__init__(client, path, func, resumes=allow_session_lost)

    def _read(self) -> list[str]:
        return self._client.get_children(self._path, self._on_event)

    def _report(self, func: Callable[..., Any], event: WatchedEvent | None) -> object:
        try:
            children = _until_connected(self._read)
        except NoNodeError:
            return False

        # A new connection alone is no change.
        if event is None and children == self._last_children:
            return None
        self._last_children = list(children)
        return func(children, event) if self._send_event else func(children)


class PatientChildrenWatch:
    """Waits until the children of a znode have been the same for ``time_boundary`` seconds."""

    def __init__(self, client: KazooClient, path: str, time_boundary: float = 30) -> None:
        self.client = client
        self.path = path
        self.time_boundary = time_boundary
        self.children: list[str] = []
        self.children_changed = threading.Event()

    def start(self) -> AsyncResult:
        """Returns at once.

        The result becomes a pair: the children, and a result that is set at their next change.
        """
        result = self.client.handler.async_result()
        self.client.handler.spawn(self._wait, result)
        return result

    def _on_event(self, next_change: AsyncResult, event: WatchedEvent) -> None:
        self.children_changed.set()
        next_change.set(time.monotonic())

    def _read(self, next_change: AsyncResult) -> list[str]:
        return self.client.get_children(self.path, partial(self._on_event, next_change))

    def _wait(self, result: AsyncResult) -> None:
        try:
            while True:
                self.children_changed.clear()
                next_change = self.client.handler.async_result()
                self.children = self.client.retry(self._read, next_change)
                if not next_change.wait(self.time_boundary):
                    break
        except Exception as error:
            result.set_exception(error)
        else:
            result.set((self.children, next_change))
