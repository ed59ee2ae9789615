"""Barriers, and double barriers that parties enter and leave together."""

from __future__ import annotations

import logging
import os
import socket
import uuid
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING

from ..exceptions import KazooException, NodeExistsError, NoNodeError
from ..protocol.states import EventType, WatchedEvent
from ..retry import KazooRetry, RetryFailedError
from .lock import Deadline

if TYPE_CHECKING:
    from ..client import KazooClient

log = logging.getLogger(__name__)


class Barrier:
    """It is in place while its znode exists."""

    def __init__(self, client: KazooClient, path: str) -> None:
        self.client = client
        self.path = path

    def create(self) -> None:
        self.client.retry(self.client.ensure_path, self.path)

    def remove(self) -> bool:
        """Returns whether it was in place."""
        try:
            return self.client.retry(self.client.delete, self.path)
        except NoNodeError:
            return False

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until it is removed. Returns False after ``timeout`` seconds."""
        deadline = Deadline(timeout)
        events: SimpleQueue[WatchedEvent] = SimpleQueue()

        # Other changes end the watch too, and so does a lost connection.
        while True:
            retry = KazooRetry(max_tries=None, max_delay=1, deadline=deadline.left())
            try:
                if retry(self.client.exists, self.path, events.put) is None:
                    return True
                if events.get(timeout=deadline.left()).type == EventType.DELETED:
                    return True
            except (Empty, RetryFailedError):
                return False


class DoubleBarrier:
    """All wait until ``num_clients`` have entered, and when they leave until all have left."""

    def __init__(self, client: KazooClient, path: str, num_clients: int, identifier: str | None = None) -> None:
        self.client = client
        self.path = path
        self.num_clients = num_clients
        self.participating = False
        self.node_name = uuid.uuid4().hex
        self.create_path = f"{path}/{self.node_name}"
        self._identifier = identifier or f"{socket.getfqdn()}-{os.getpid()}"

    def enter(self) -> None:
        """Waits until all have entered. As in kazoo, only ``participating`` shows a failure."""
        self.participating = False
        try:
            self.client.retry(self._enter)
        except KazooException as error:
            log.warning("the barrier %s wasn't entered: %r", self.path, error)
            self._delete(self.create_path)
        else:
            self.participating = True

    def _enter(self) -> None:
        self.client.ensure_path(self.path)
        ready = f"{self.path}/ready"
        events: SimpleQueue[WatchedEvent] = SimpleQueue()

        while True:
            # The watch comes first: the last party creates this znode at any moment from now on.
            is_ready = self.client.exists(ready, watch=events.put) is not None
            try:
                self.client.create(self.create_path, self._identifier.encode(), ephemeral=True)
            except NodeExistsError:
                # An earlier attempt has created it.
                pass

            if len(self.client.get_children(self.path)) >= self.num_clients:
                self.client.ensure_path(ready)
                return
            # A lost connection ends the watch, and a lost session also removes this party.
            if is_ready or events.get().type != EventType.NONE:
                return

    def leave(self) -> None:
        """Waits until all have left: each deletes its znode, the one with the lowest name last."""
        try:
            self.client.retry(self._leave)
        except KazooException as error:
            log.warning("the barrier %s was left without waiting: %r", self.path, error)
            self._delete(self.create_path)
        finally:
            self.participating = False

    def _leave(self) -> None:
        self._delete(f"{self.path}/ready")
        while names := sorted(self.client.get_children(self.path)):
            if names == [self.node_name]:
                self._delete(self.create_path)
                break
            other = names[-1] if names[0] == self.node_name else names[0]
            if names[0] != self.node_name:
                self._delete(self.create_path)
            Barrier(self.client, f"{self.path}/{other}").wait()

    def _delete(self, path: str) -> None:
        try:
            self.client.delete(path)
        except NoNodeError:
            # Another party has deleted it, or the session has ended.
            pass
