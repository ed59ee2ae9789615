"""What a client has between ``start`` and ``stop``: its connection, its watches and its threads.

Not here: listeners, which outlast a restart (``client.py``).
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import quorate

from .. import sync
from ._callbacks import EventLoop, Worker
from ._watches import Watches
from .exceptions import ConfigurationError, ConnectionClosedError, translated
from .protocol.states import KeeperState

# Quorate's state "Connecting" follows only a loss. For kazoo the session stays expired meanwhile.
STATES = {
    "Connected": KeeperState.CONNECTED,
    "Suspended": KeeperState.CONNECTING,
    "Connecting": KeeperState.EXPIRED_SESSION,
    "Lost": KeeperState.EXPIRED_SESSION,
}


def keeper_state(state: str) -> str:
    """Returns kazoo's name for a state of Quorate's session."""
    return STATES.get(state, KeeperState.CLOSED)


class Session:
    """Reports each KeeperState of a connection to ``on_state``, on the thread of the listeners."""

    def __init__(self, connection: sync.Client, on_state: Callable[[Session, str], None]) -> None:
        self.connection = connection
        self.callbacks = Worker("quorate-callbacks")
        self._listeners = Worker("quorate-listeners")
        self._loop = EventLoop()
        self.watches = Watches(self._loop, self.callbacks)
        self._on_state = on_state

        self._turn = threading.Condition()
        self._running_calls = 0
        self._is_replacing = False
        self._is_closed = False
        self._follow_states()

    def _follow_states(self) -> None:
        connection = self.connection
        states = quorate.Client(connection._native).states()

        def report(state: str) -> None:
            self._listeners.call(partial(self._on_state, self, keeper_state(state)))

        async def follow() -> None:
            async for state in states:
                if self._is_closed:
                    return
                if connection is self.connection:
                    report(state)
                elif state == "Lost":
                    # It was lost just before it was replaced, perhaps with locks.
                    report(state)
                    report(self.connection.state)
                if state == "Closed":
                    return

        self._loop.start(follow())

    @contextmanager
    def call(self) -> Iterator[sync.Client]:
        """Gives the connection for one call, and translates its errors. Calls must not nest."""
        with self._turn:
            self._turn.wait_for(lambda: not self._is_replacing)
            if self._is_closed:
                raise ConnectionClosedError("the client was stopped")
            self._running_calls += 1

        try:
            with translated():
                yield self.connection
        finally:
            with self._turn:
                self._running_calls -= 1
                self._turn.notify_all()

    def replace_connection(self, new: sync.Client) -> None:
        """Continues with another connection and its session, and closes the one that is left over.

        Raises ConfigurationError if ephemeral znodes would be lost by that.
        """
        unused = new
        with self._turn:
            self._turn.wait_for(lambda: not self._is_replacing)
            self._is_replacing = True

        try:
            # A call that is still running may create an ephemeral znode.
            with self._turn:
                self._turn.wait_for(lambda: self._running_calls == 0)
            with translated():
                owned = self.connection.ephemerals()
            if owned:
                raise ConfigurationError(
                    f"add_auth needs a new session, but this one owns {owned[0]}: "
                    "call add_auth before ephemeral znodes are created, or pass auth_data"
                )

            with self._turn:
                if self._is_closed:
                    raise ConnectionClosedError("the client was stopped")
                unused = self.connection
                self.connection = new
                self.watches.move_to(new)
                self._follow_states()
        finally:
            with self._turn:
                self._is_replacing = False
                self._turn.notify_all()
            close_quietly(unused)

    def close(self) -> None:
        """Closes the connection, and waits until the calls that it interrupts have returned."""
        with self._turn:
            if self._is_closed:
                return
            self._is_closed = True
        close_quietly(self.connection)

        with self._turn:
            self._turn.wait_for(lambda: self._running_calls == 0)
        self._loop.stop()
        self._listeners.stop()


def close_quietly(connection: sync.Client) -> None:
    try:
        connection.close()
    except quorate.QuorateError:
        # The cluster can't be reached. The session expires there.
        pass
