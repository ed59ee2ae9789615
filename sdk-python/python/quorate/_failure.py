"""The base class of all exceptions, and the function that makes them for the native part."""

from __future__ import annotations

from typing import ClassVar, Literal, cast

from ._load import native

Retry = Literal["safe", "unknown", "never"]

_classes: dict[str, type[QuorateError]] = {}


class QuorateError(Exception):
    """A failed call. There is a subclass in ``quorate.errors`` for every code."""

    code: str = ""
    """The name of the error. It is the same in every language."""
    number: ClassVar[int] = 0
    """ZooKeeper's number of the error, if it has one."""

    def __init__(
        self,
        message: str,
        *,
        code: str = "",
        retry: Retry = "never",
        path: str = "",
        step: int | None = None,
        detail: str = "",
    ) -> None:
        super().__init__(message)
        self.code = code or type(self).code
        self.retry: Retry = retry
        """``safe``: it wasn't applied, and may be repeated. ``unknown``: it may have been applied. ``never``: it wasn't
        applied, and repeating it changes nothing."""
        self.path = path
        """The znode, host or argument that the error is about; may be empty."""
        self.step = step
        """The index of the failed step of a transaction."""
        self.detail = detail
        """What the cluster or the operating system reported; may be empty."""

    def __init_subclass__(cls) -> None:
        # A subclass of a code's class doesn't replace it.
        _classes.setdefault(cls.code, cls)

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (str(self),), self.__dict__

    @property
    def maybe_applied(self) -> bool:
        """Whether the change may have been applied nevertheless. If so, read before you repeat it."""
        return self.retry == "unknown"


def exception(code: str, retry: str, path: str, step: int | None, detail: str, message: str) -> QuorateError:
    kind = _classes.get(code, QuorateError)
    return kind(message, code=code, retry=cast(Retry, retry), path=path, step=step, detail=detail)


native.set_error_factory(exception)
