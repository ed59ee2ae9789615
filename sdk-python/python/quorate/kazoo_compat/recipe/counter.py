"""A number in one znode."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, Self

from ..exceptions import BadVersionError

if TYPE_CHECKING:
    from ..client import KazooClient


class Counter:
    """``counter += 2`` and ``counter -= 1`` change it. Its type is that of ``default``.

    As in kazoo, a change whose answer was lost is repeated, so it may be applied twice.
    """

    def __init__(self, client: KazooClient, path: str, default: Any = 0, support_curator: bool = False) -> None:
        if support_curator and not isinstance(default, int):
            raise TypeError("when support_curator is enabled the default type must be an int")
        self.client = client
        self.path = path
        self.default = default
        self.default_type = type(default)
        self.support_curator = support_curator
        self.pre_value: Any = None
        """The value before the last change."""
        self.post_value: Any = None
        """The value after the last change."""
        self._ensured = False

    def _read(self) -> tuple[Any, int]:
        if not self._ensured:
            self.client.ensure_path(self.path)
            self._ensured = True
        data, stat = self.client.get(self.path)
        if not data:
            return self.default, stat.version
        value = struct.unpack(">i", data)[0] if self.support_curator else type(self.default)(data.decode("ascii"))
        return value, stat.version

    @property
    def value(self) -> Any:
        return self._read()[0]

    def _change(self, difference: Any) -> Self:
        if not isinstance(difference, type(self.default)):
            raise TypeError("invalid type for value change")
        return self.client.retry(self._add, difference)

    def _add(self, difference: Any) -> Self:
        while True:
            before, version = self._read()
            after = before + difference
            data = struct.pack(">i", after) if self.support_curator else repr(after).encode("ascii")
            try:
                self.client.set(self.path, data, version=version)
            except BadVersionError:
                continue
            self.pre_value, self.post_value = before, after
            return self

    def __add__(self, difference: Any) -> Self:
        return self._change(difference)

    def __sub__(self, difference: Any) -> Self:
        return self._change(-difference)
