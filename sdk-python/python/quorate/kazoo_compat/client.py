"""``KazooClient`` on Quorate."""

from __future__ import annotations

import logging
import os
import threading
import warnings
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from functools import partial
from types import NoneType
from typing import Any, Literal, TypeVar, overload

from .. import sync, values
from .._options import Tls, create_options
from ..errors import AuthFailedError as CredentialsError
from ..errors import BadArgumentsError as ArgumentError
from ..errors import QuorateError
from ..sync import Client as Connection
from ..sync._run import result
from ..transactions import Step, step
from ..values import Change, Stat
from ._addresses import absolute, chroot_of, joined, quorate_endpoints
from ._session import Session, keeper_state
from ._watches import Watcher
from .exceptions import (
    ConfigurationError,
    ConnectionClosedError,
    ConnectionLoss,
    KazooTimeoutError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    RolledBackError,
    RuntimeInconsistency,
    ZookeeperError,
    from_quorate,
)
from .handlers.threading import SequentialThreadingHandler
from .protocol.states import EventType, KazooState, KeeperState, WatchedEvent, ZnodeStat
from .recipe.barrier import Barrier, DoubleBarrier
from .recipe.counter import Counter
from .recipe.election import Election
from .recipe.lease import MultiNonBlockingLease, NonBlockingLease
from .recipe.lock import Lock, ReadLock, Semaphore, WriteLock
from .recipe.partitioner import SetPartitioner
from .recipe.party import Party, ShallowParty
from .recipe.queue import LockingQueue, Queue
from .recipe.watchers import ChildrenWatch, DataWatch
from .retry import KazooRetry
from .security import ACL, from_lines, to_lines

__all__ = [
    "EventType",
    "KazooClient",
    "KazooRetry",
    "KazooState",
    "KeeperState",
    "TransactionRequest",
    "WatchedEvent",
    "quorate_endpoints",
]

T = TypeVar("T")
Listener = Callable[[str], object]

log = logging.getLogger(__name__)

STATES = {KeeperState.CONNECTED: KazooState.CONNECTED, KeeperState.CONNECTING: KazooState.SUSPENDED}

START_TIMEOUT = 15
"""How many seconds connecting may take by default."""

# The limits of a session's timeout, in seconds. ZooKeeper adjusts other values too.
TIMEOUT_MIN = 1.0
TIMEOUT_MAX = 300.0

OLD_RETRY_ARGUMENTS = {
    "max_retries": "max_tries",
    "retry_delay": "delay",
    "retry_backoff": "backoff",
    "retry_max_delay": "max_delay",
}
"""Deprecated arguments of the client, and those of ``KazooRetry`` that they stand for."""


ALSO_ACCEPTED: dict[type, tuple[type, ...]] = {
    bool: (int, NoneType),
    bytes: (bytearray, memoryview, NoneType),
    int: (NoneType,),
}
"""What an argument may be besides the type that kazoo asks for."""


def _check(kind: type, **arguments: object) -> None:
    """Raises TypeError for an argument of another type, before anything is sent."""
    for name, value in arguments.items():
        if not isinstance(value, (kind, *ALSO_ACCEPTED.get(kind, ()))):
            raise TypeError(f"{name} must be of type {kind.__name__}, not {type(value).__name__}")


def _command_retry(retry: KazooRetry | dict[str, Any] | None, old: dict[str, Any]) -> KazooRetry:
    """Returns the client's ``retry``. By default it goes on until the connection is back."""
    settings: dict[str, Any] = {"max_tries": None}
    for name, value in old.items():
        if name not in OLD_RETRY_ARGUMENTS:
            raise TypeError(f"KazooClient got an unexpected keyword argument {name!r}")
        warnings.warn(f"{name} is deprecated: pass command_retry", DeprecationWarning, stacklevel=3)
        settings[OLD_RETRY_ARGUMENTS[name]] = value

    if isinstance(retry, KazooRetry):
        return retry
    return KazooRetry(**(settings if retry is None else retry))


def _environment_credentials() -> list[tuple[str, str]]:
    """Returns the credentials that a connection uses if it is given none."""
    credentials = []
    if token := os.environ.get("QUORATE_TOKEN"):
        credentials.append(("token", token))
    if auth := os.environ.get("QUORATE_AUTH"):
        scheme, _, secret = auth.partition(":")
        credentials.append((scheme, secret))
    return credentials


class KazooClient:
    """The client. ``hosts`` names nodes of Quorate; without it the environment does, as for ``quorate.connect``."""

    def __init__(
        self,
        hosts: str | Iterable[str] | None = None,
        timeout: float = 10.0,
        client_id: tuple[int, bytes] | None = None,
        handler: object = None,
        default_acl: Iterable[ACL] | None = None,
        auth_data: Iterable[tuple[str, str]] | None = None,
        read_only: bool | None = None,
        randomize_hosts: bool = True,
        connection_retry: KazooRetry | dict[str, Any] | None = None,
        command_retry: KazooRetry | dict[str, Any] | None = None,
        logger: logging.Logger | None = None,
        keyfile: str | None = None,
        keyfile_password: str | None = None,
        certfile: str | None = None,
        ca: str | None = None,
        use_ssl: bool = False,
        verify_certs: bool = True,
        check_hostname: bool = False,
        *,
        sasl_options: dict[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        """With TLS the name in a node's certificate is checked, whatever ``check_hostname`` is."""
        if client_id is not None or keyfile_password is not None or not verify_certs:
            raise ConfigurationError("client_id, keyfile_password and verify_certs=False aren't supported")
        if sasl_options:
            raise ConfigurationError("SASL isn't supported: pass a digest or a token in auth_data")
        if isinstance(handler, type):
            raise ConfigurationError(f"handler must be an object: write {handler.__name__}()")

        self.hosts = None if hosts is None else quorate_endpoints(joined(hosts))
        self.chroot = chroot_of(self.hosts or "")
        self.randomize_hosts = randomize_hosts
        self.read_only = read_only
        self.default_acl = default_acl
        self.auth_data = set(auth_data or ())
        self.handler = SequentialThreadingHandler()
        self.logger = logger or log
        self.retry = _command_retry(command_retry, kwargs)
        self._timeout = min(max(timeout, TIMEOUT_MIN), TIMEOUT_MAX)

        self.use_ssl = use_ssl
        self.ca = ca
        self.certfile = certfile
        self.keyfile = keyfile
        self.keyfile_password = keyfile_password
        self.verify_certs = verify_certs
        self.check_hostname = check_hostname

        self.state = KazooState.LOST
        self.state_listeners: list[Listener] = []
        self._listeners_lock = threading.Lock()
        self._unreported: deque[str] = deque()
        self._session: Session | None = None
        # It is held while the state changes and the listeners run. They may stop the client.
        self._state_lock = threading.RLock()
        self._auth_lock = threading.Lock()

        self.Barrier = partial(Barrier, self)
        self.ChildrenWatch = partial(ChildrenWatch, self)
        self.Counter = partial(Counter, self)
        self.DataWatch = partial(DataWatch, self)
        self.DoubleBarrier = partial(DoubleBarrier, self)
        self.Election = partial(Election, self)
        self.Lock = partial(Lock, self)
        self.LockingQueue = partial(LockingQueue, self)
        self.MultiNonBlockingLease = partial(MultiNonBlockingLease, self)
        self.NonBlockingLease = partial(NonBlockingLease, self)
        self.Party = partial(Party, self)
        self.Queue = partial(Queue, self)
        self.ReadLock = partial(ReadLock, self)
        self.Semaphore = partial(Semaphore, self)
        self.SetPartitioner = partial(SetPartitioner, self)
        self.ShallowParty = partial(ShallowParty, self)
        self.WriteLock = partial(WriteLock, self)

    # The connection

    def _connect(self, auth_data: Iterable[tuple[str, str]], timeout: float) -> Connection:
        return sync.connect(
            self.hosts,
            credentials=[(scheme, secret.encode()) for scheme, secret in auth_data],
            timeout=self._timeout,
            connect_timeout=timeout,
            reopen=True,
            tls=Tls(ca=self.ca, cert=self.certfile, key=self.keyfile) if self.use_ssl else None,
        )

    def start(self, timeout: float = START_TIMEOUT) -> None:
        """Connects. Raises KazooTimeoutError if that takes too long."""
        if self._session is not None:
            return

        with self._state_lock:
            if self._session is not None:
                return
            try:
                connection = self._connect(self.auth_data, timeout)
            except ArgumentError as error:
                raise ConfigurationError(str(error)) from error
            except QuorateError as error:
                raise KazooTimeoutError(f"Connection time-out: {error}") from error

            self._session = Session(connection, self._on_state)
            self._change_state(KazooState.CONNECTED)

    def stop(self) -> None:
        """Closes the session, and waits for the watch functions. The client can start again."""
        session = self._session
        if session is None:
            return

        # This comes first, because it interrupts a listener that waits for the cluster.
        session.close()
        with self._state_lock:
            if self._session is not session:
                return
            self._session = None
            is_in_listener = bool(self._unreported)
            self._change_state(KazooState.LOST)

        session.watches.lose_all(KeeperState.CLOSED)
        session.callbacks.stop()
        # A listener doesn't wait: that would delay the others, and a function may be in ``stop``.
        if not is_in_listener:
            session.callbacks.join()

    def close(self) -> None:
        """Frees what a stopped client has; there is nothing to free."""

    def restart(self) -> None:
        self.stop()
        self.start()

    def set_hosts(self, hosts: str | Iterable[str], randomize_hosts: bool | None = None) -> None:
        """Names the nodes for the next ``start``. A running client learns them from the cluster."""
        endpoints = quorate_endpoints(joined(hosts))
        if chroot_of(endpoints) != self.chroot:
            raise ConfigurationError(f"the chroot must stay {self.chroot!r}: make a new client")
        self.hosts = endpoints
        if randomize_hosts is not None:
            self.randomize_hosts = randomize_hosts

    def add_auth(self, scheme: str, credential: str) -> bool:
        """Adds an identity, such as ``("digest", "ann:secret")``. Raises AuthFailedError.

        With a digest the session stays. A token replaces it: watches go on, and listeners aren't
        called. If the session owns ephemeral znodes then, it stays as it is, and ConfigurationError
        is raised.
        """
        _check(str, scheme=scheme, credential=credential)

        with self._auth_lock:
            session = self._session
            if session is None:
                self.auth_data.add((scheme, credential))
                raise ConnectionClosedError("the client isn't started")
            if (scheme, credential) in self.auth_data:
                return True

            auth_data = {*(self.auth_data or _environment_credentials()), (scheme, credential)}
            user, colon, password = credential.partition(":")
            if scheme == "digest" and user and colon:
                with session.call() as connection:
                    result(connection._native.add_digest(user, password))
            else:
                session.replace_connection(self._connect_again(auth_data))
            self.auth_data = auth_data
        return True

    def _connect_again(self, auth_data: Iterable[tuple[str, str]]) -> Connection:
        try:
            return self._connect(auth_data, START_TIMEOUT)
        except (ArgumentError, CredentialsError) as error:
            raise from_quorate(error) from error
        except QuorateError as error:
            raise ConnectionLoss(str(error)) from error

    @property
    def connected(self) -> bool:
        return self.client_state == KeeperState.CONNECTED

    @property
    def client_id(self) -> tuple[int, bytes] | None:
        session = self._session
        return None if session is None else (session.connection.session_id, b"")

    @property
    def client_state(self) -> str:
        session = self._session
        return KeeperState.CLOSED if session is None else keeper_state(session.connection.state)

    @property
    def last_zxid(self) -> int:
        session = self._session
        return 0 if session is None else session.connection.last_zxid

    def _started(self) -> Session:
        session = self._session
        if session is None:
            raise ConnectionClosedError("the client isn't started")
        return session

    def _call(self) -> AbstractContextManager[Connection]:
        return self._started().call()

    # Listeners

    def add_listener(self, listener: Listener) -> None:
        """Calls the listener with each new KazooState, until it returns True.

        It doesn't wait for watch functions, and its exceptions are logged. It is added only once.
        """
        if not callable(listener):
            raise ConfigurationError("the listener must be callable")
        with self._listeners_lock:
            if listener not in self.state_listeners:
                self.state_listeners.append(listener)

    def remove_listener(self, listener: Listener) -> None:
        with self._listeners_lock:
            if listener in self.state_listeners:
                self.state_listeners.remove(listener)

    def _on_state(self, session: Session, state: str) -> None:
        with self._state_lock:
            new = STATES.get(state, KazooState.LOST)
            if session is not self._session or new == self.state:
                return
            self._change_state(new)
            if new != KazooState.CONNECTED:
                session.watches.lose_all(state)

    def _change_state(self, state: str) -> None:
        if state == self.state:
            return
        self.state = state

        # If a listener stops or starts the client, the others still get the states in their order.
        self._unreported.append(state)
        if len(self._unreported) > 1:
            return
        try:
            while self._unreported:
                self._call_listeners(self._unreported[0])
                self._unreported.popleft()
        finally:
            self._unreported.clear()

    def _call_listeners(self, state: str) -> None:
        for listener in list(self.state_listeners):
            try:
                if listener(state) is True:
                    self.remove_listener(listener)
            except Exception:
                self.logger.exception("a listener has failed at the state %s", state)

    # Watches

    def _read(
        self,
        path: str,
        watch: Watcher | None,
        children: bool,
        read: Callable[[Connection], T],
    ) -> T:
        """Reads something, and calls ``watch`` once: when it changes, or the connection is lost."""
        if watch and not callable(watch):
            raise TypeError("watch must be callable")
        session = self._started()
        with session.call() as connection:
            if not callable(watch):
                return read(connection)
            return session.watches.read(connection, path, watch, children, read)

    def _follow(self, path: str, on_change: Callable[[Change], object]) -> Callable[[], None]:
        session = self._started()
        with session.call() as connection:
            return session.watches.follow(connection, path, on_change)

    def _call_later(self, callback: Callable[[], object]) -> None:
        """Runs a callback on the thread of the watch functions, unless the client is stopped."""
        if (session := self._session) is not None:
            session.callbacks.call(callback)

    # Znodes

    def _acl(self, acl: Iterable[ACL] | None) -> list[str]:
        return to_lines(acl or self.default_acl)

    def unchroot(self, path: str) -> str:
        """Returns a path of the cluster as this client names it."""
        if path == self.chroot or path.startswith(f"{self.chroot}/"):
            return path.removeprefix(self.chroot) or "/"
        return path

    @overload
    def create(
        self,
        path: str,
        value: bytes | None = b"",
        acl: Iterable[ACL] | None = None,
        ephemeral: bool = False,
        sequence: bool = False,
        makepath: bool = False,
        include_data: Literal[False] = False,
    ) -> str: ...

    @overload
    def create(
        self,
        path: str,
        value: bytes | None = b"",
        acl: Iterable[ACL] | None = None,
        ephemeral: bool = False,
        sequence: bool = False,
        makepath: bool = False,
        *,
        include_data: Literal[True],
    ) -> tuple[str, ZnodeStat]: ...

    def create(
        self,
        path: str,
        value: bytes | None = b"",
        acl: Iterable[ACL] | None = None,
        ephemeral: bool = False,
        sequence: bool = False,
        makepath: bool = False,
        include_data: bool = False,
    ) -> str | tuple[str, ZnodeStat]:
        """Returns the path of the new znode, and with ``include_data`` its stat."""
        _check(bool, ephemeral=ephemeral, sequence=sequence)
        _check(bool, makepath=makepath, include_data=include_data)
        path = absolute(path, sequence)
        entries = self._acl(acl)
        options = create_options(ephemeral, False, None, sequence, entries)

        while True:
            try:
                with self._call() as connection:
                    native = connection._native
                    call = native.create_null(path, options) if value is None else native.create(path, value, options)
                    node = values.node(result(call))
                return (node.path, ZnodeStat.of(node.stat)) if include_data else node.path
            except NoNodeError:
                if not makepath:
                    raise
                makepath = False
                self._create_missing(path.rpartition("/")[0] or "/", entries)

    def ensure_path(self, path: str, acl: Iterable[ACL] | None = None) -> str | bool:
        """Creates a znode and those above it, where they are missing.

        Returns the path, or True if the znode existed.
        """
        path = absolute(path)
        if self._is_present(path):
            return True
        self._create_missing(path, self._acl(acl))
        return path

    def _is_present(self, path: str) -> bool:
        try:
            return self.exists(path) is not None
        except NoAuthError:
            # Only a znode that exists has an ACL.
            return True

    def _create_missing(self, path: str, acl: list[str]) -> None:
        if not acl:
            with self._call() as connection:
                connection.ensure_path(path)
            return

        # The root is missing too if it is a new chroot.
        missing = [path]
        while missing[-1] != "/":
            parent = missing[-1].rpartition("/")[0] or "/"
            if self._is_present(parent):
                break
            missing.append(parent)

        for one in reversed(missing):
            try:
                with self._call() as connection:
                    connection.create(one, acl=acl)
            except NodeExistsError:
                continue

    def exists(self, path: str, watch: Watcher | None = None) -> ZnodeStat | None:
        path = absolute(path)
        stat = self._read(path, watch, False, lambda connection: connection.exists(path))
        return None if stat is None else ZnodeStat.of(stat)

    def get(self, path: str, watch: Watcher | None = None) -> tuple[bytes | Any, ZnodeStat]:
        """Returns data and stat. The data are None if None was stored."""
        path = absolute(path)

        # The SDK's own ``get`` returns null as empty data.
        def read(connection: Connection) -> tuple[bytes | None, ZnodeStat]:
            _, data, stat = result(connection._native.get(path, False))
            return data, ZnodeStat.of(Stat(*stat))

        return self._read(path, watch, False, read)

    @overload
    def get_children(
        self, path: str, watch: Watcher | None = None, include_data: Literal[False] = False
    ) -> list[str]: ...

    @overload
    def get_children(
        self, path: str, watch: Watcher | None = None, *, include_data: Literal[True]
    ) -> tuple[list[str], ZnodeStat]: ...

    def get_children(
        self, path: str, watch: Watcher | None = None, include_data: bool = False
    ) -> list[str] | tuple[list[str], ZnodeStat]:
        """Returns the names of the children, and with ``include_data`` the stat of the znode."""
        _check(bool, include_data=include_data)
        path = absolute(path)
        names = self._read(path, watch, True, lambda connection: connection.children(path))
        return (names, self.get(path)[1]) if include_data else names

    def set(self, path: str, value: bytes | None, version: int = -1) -> ZnodeStat:
        with self._call() as connection:
            if value is None:
                return ZnodeStat.of(Stat(*result(connection._native.set_null(absolute(path), version))))
            return ZnodeStat.of(connection.set(absolute(path), value, version=version))

    def delete(self, path: str, version: int = -1, recursive: bool = False) -> bool:
        """Deletes a znode. With ``recursive`` there is no error if it doesn't exist."""
        _check(bool, recursive=recursive)
        try:
            with self._call() as connection:
                if recursive:
                    connection.delete(absolute(path), recursive=True)
                else:
                    connection.delete(absolute(path), version=version)
        except NoNodeError:
            if not recursive:
                raise
        return True

    def get_acls(self, path: str) -> tuple[list[ACL], ZnodeStat]:
        with self._call() as connection:
            entries, stat = connection.get_acl(absolute(path))
        return from_lines(entries), ZnodeStat.of(stat)

    def set_acls(self, path: str, acls: Iterable[ACL], version: int = -1) -> ZnodeStat:
        with self._call() as connection:
            return ZnodeStat.of(connection.set_acl(absolute(path), to_lines(acls), version=version))

    def sync(self, path: str = "/") -> str:
        with self._call() as connection:
            connection.sync()
        return absolute(path)

    def transaction(self) -> TransactionRequest:
        return TransactionRequest(self)


class TransactionRequest:
    """Steps that are applied all or not at all."""

    def __init__(self, client: KazooClient) -> None:
        self.client = client
        self.operations: list[Step] = []
        self.committed = False

    def create(
        self,
        path: str,
        value: bytes = b"",
        acl: Iterable[ACL] | None = None,
        ephemeral: bool = False,
        sequence: bool = False,
    ) -> None:
        _check(bytes, value=value)
        _check(bool, ephemeral=ephemeral, sequence=sequence)
        entries = self.client._acl(acl)
        path = absolute(path, sequence)
        self._add(step.create(path, value, ephemeral=ephemeral, sequential=sequence, acl=entries))

    def delete(self, path: str, version: int = -1) -> None:
        _check(int, version=version)
        self._add(step.delete(absolute(path), version=None if version == -1 else version))

    def set_data(self, path: str, value: bytes, version: int = -1) -> None:
        _check(bytes, value=value)
        _check(int, version=version)
        self._add(step.set(absolute(path), value, version=None if version == -1 else version))

    def check(self, path: str, version: int) -> None:
        _check(int, version=version)
        self._add(step.check(absolute(path), version=None if version == -1 else version))

    def _add(self, operation: Step) -> None:
        if self.committed:
            raise ValueError("the transaction is committed already")
        self.operations.append(operation)

    def commit(self) -> list[Any]:
        """Returns a result for each step: the path of a new znode, the stat of changed data, otherwise True.

        If a step fails, the results are exceptions.
        """
        if self.committed:
            raise ValueError("the transaction is committed already")
        self.committed = True

        with self.client._call() as connection:
            try:
                steps = connection.txn(self.operations).steps
            except QuorateError as error:
                if error.step is None:
                    raise
                before: list[ZookeeperError] = [RolledBackError() for _ in range(error.step)]
                after = [RuntimeInconsistency() for _ in self.operations[error.step + 1 :]]
                return [*before, from_quorate(error), *after]
        return [one.path or (ZnodeStat.of(one.stat) if one.stat else True) for one in steps]

    def __enter__(self) -> TransactionRequest:
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        if kind is None:
            self.commit()
