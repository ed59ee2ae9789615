"""The exceptions of kazoo. The exception of Quorate is the ``__cause__`` of each."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from ..errors import ClientClosedError, QuorateError, UnknownError


class KazooException(Exception):
    """The base class of all exceptions here."""


class ZookeeperError(KazooException):
    """An error of the server."""

    code: int | None = None


class CancelledError(KazooException):
    """Another thread has cancelled the wait."""


class ConfigurationError(KazooException):
    """An argument is wrong."""


class ZookeeperStoppedError(KazooException):
    """The client isn't started."""


class LockTimeout(KazooException):
    """A lock or semaphore wasn't acquired in time."""


class ConnectionDropped(KazooException):
    """It is never raised here. Programs for kazoo may name it."""


class WriterNotClosedException(KazooException):
    """It is never raised here. Programs for kazoo may name it."""


class SASLException(KazooException):
    """It is never raised here. Programs for kazoo may name it."""


class KazooTimeoutError(Exception):
    """The client couldn't connect in time."""


class _ByNumber(dict[int, type[ZookeeperError]]):
    def __missing__(self, code: int) -> type[ZookeeperError]:
        raise _UnknownNumberError(f"ZooKeeper has no error with the number {code}")


class _UnknownNumberError(KeyError, RuntimeError):
    """kazoo raises RuntimeError where a dict raises KeyError."""


EXCEPTIONS: dict[int, type[ZookeeperError]] = _ByNumber()
"""The exceptions by ZooKeeper's numbers."""

E = TypeVar("E", bound=type[ZookeeperError])


def _numbered(code: int) -> Callable[[E], E]:
    def register(kind: E) -> E:
        kind.code = code
        EXCEPTIONS[code] = kind
        return kind

    return register


@_numbered(0)
class RolledBackError(ZookeeperError):
    """The step was undone, because a later step of its transaction has failed."""


@_numbered(-1)
class SystemZookeeperError(ZookeeperError):
    """An error of the server itself."""


@_numbered(-2)
class RuntimeInconsistency(ZookeeperError):
    """The step wasn't tried, because an earlier step of its transaction has failed."""


@_numbered(-3)
class DataInconsistency(ZookeeperError):
    """The stored data contradict themselves."""


@_numbered(-4)
class ConnectionLoss(ZookeeperError):
    """The connection was lost. The change may have been applied."""


@_numbered(-5)
class MarshallingError(ZookeeperError):
    """The request can't be decoded."""


@_numbered(-6)
class UnimplementedError(ZookeeperError):
    """The server doesn't know the request."""


@_numbered(-7)
class OperationTimeoutError(ZookeeperError):
    """There was no answer in time. The change may have been applied."""


@_numbered(-8)
class BadArgumentsError(ZookeeperError):
    """An argument is wrong."""


@_numbered(-12)
class UnknownSessionError(ZookeeperError):
    """The server doesn't know the session."""


@_numbered(-13)
class NewConfigNoQuorumError(ZookeeperError):
    """The new membership would have no quorum."""


@_numbered(-14)
class ReconfigInProcessError(ZookeeperError):
    """Another change of the membership is under way."""


@_numbered(-100)
class APIError(ZookeeperError):
    """The base of the numbers below."""


@_numbered(-101)
class NoNodeError(ZookeeperError):
    """There is no such znode."""


@_numbered(-102)
class NoAuthError(ZookeeperError):
    """The znode's ACL doesn't allow it."""


@_numbered(-103)
class BadVersionError(ZookeeperError):
    """The znode has another version."""


@_numbered(-108)
class NoChildrenForEphemeralsError(ZookeeperError):
    """An ephemeral znode can have no children."""


@_numbered(-110)
class NodeExistsError(ZookeeperError):
    """The znode exists."""


@_numbered(-111)
class NotEmptyError(ZookeeperError):
    """The znode has children."""


@_numbered(-112)
class SessionExpiredError(ZookeeperError):
    """The session has ended."""


@_numbered(-113)
class InvalidCallbackError(ZookeeperError):
    """The callback is invalid."""


@_numbered(-114)
class InvalidACLError(ZookeeperError):
    """The ACL is malformed or empty."""


@_numbered(-115)
class AuthFailedError(ZookeeperError):
    """The credentials are wrong."""


@_numbered(-118)
class SessionMovedError(ZookeeperError):
    """The session is attached to another connection."""


@_numbered(-119)
class NotReadOnlyCallError(ZookeeperError):
    """Writes aren't served now."""


@_numbered(-120)
class EphemeralOnLocalSessionError(ZookeeperError):
    """A local session of ZooKeeper can't own ephemeral znodes."""


@_numbered(-121)
class NoWatcherError(ZookeeperError):
    """There is no such watch."""


@_numbered(-122)
class RequestTimeoutError(ZookeeperError):
    """The request took too long."""


@_numbered(-123)
class ReconfigDisabledError(ZookeeperError):
    """The members may not be changed."""


@_numbered(-124)
class SessionClosedRequireSaslError(ZookeeperError):
    """The server accepts only sessions with SASL."""


@_numbered(-125)
class QuotaExceededError(ZookeeperError):
    """The quota would be exceeded."""


@_numbered(-127)
class ThrottledOpError(ZookeeperError):
    """The server has too much to do."""


class ConnectionClosedError(SessionExpiredError):
    """The client was stopped."""


# The names that early releases of kazoo had.
ApiErrorException = APIError
AuthFailedException = AuthFailedError
BadArgumentsException = BadArgumentsError
BadVersionException = BadVersionError
ConnectionLossException = ConnectionLoss
DataInconsistencyException = DataInconsistency
InvalidACLException = InvalidACLError
InvalidCallbackException = InvalidCallbackError
MarshallingErrorException = MarshallingError
NoAuthException = NoAuthError
NoChildrenForEphemeralsException = NoChildrenForEphemeralsError
NodeExistsException = NodeExistsError
NoNodeException = NoNodeError
NotEmptyException = NotEmptyError
OperationTimeoutException = OperationTimeoutError
RuntimeInconsistencyException = RuntimeInconsistency
SessionExpiredException = SessionExpiredError
SystemErrorException = SystemZookeeperError
UnimplementedException = UnimplementedError


def from_quorate(error: QuorateError) -> ZookeeperError:
    if isinstance(error, ClientClosedError):
        return ConnectionClosedError(str(error))
    if isinstance(error, UnknownError):
        # The session has ended while a write was under way.
        return SessionExpiredError(str(error))
    return EXCEPTIONS.get(error.number, ZookeeperError)(str(error))


@contextmanager
def translated() -> Iterator[None]:
    """Raises the exceptions of kazoo instead of Quorate's."""
    try:
        yield
    except QuorateError as error:
        raise from_quorate(error) from error
