"""Parties: the processes that take part in something."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from typing import TYPE_CHECKING

from ..exceptions import NodeExistsError, NoNodeError

if TYPE_CHECKING:
    from ..client import KazooClient


class Party:
    """The members' identifiers are the data of their znodes."""

    _MARK = "__party__"

    def __init__(self, client: KazooClient, path: str, identifier: object = None) -> None:
        self.client = client
        self.path = path
        self.data = str(identifier or "").encode()
        self.participating = False
        self.node = self._name()
        self.create_path = f"{path}/{self.node}"

    def _name(self) -> str:
        return uuid.uuid4().hex + self._MARK

    def join(self) -> None:
        self.client.retry(self._join)

    def _join(self) -> None:
        self.client.ensure_path(self.path)
        try:
            self.client.create(self.create_path, self.data, ephemeral=True)
        except NodeExistsError:
            # An earlier call has created it, and its answer was lost.
            pass
        self.participating = True

    def leave(self) -> bool:
        """Returns whether it was a member."""
        self.participating = False
        try:
            return self.client.retry(self.client.delete, self.create_path)
        except NoNodeError:
            return False

    def _members(self) -> list[str]:
        self.client.retry(self.client.ensure_path, self.path)
        names = self.client.retry(lambda: self.client.get_children(self.path))
        return [name for name in names if self._MARK in name]

    def __iter__(self) -> Iterator[str]:
        for name in self._members():
            try:
                yield (self.client.retry(self.client.get, f"{self.path}/{name}")[0] or b"").decode()
            except NoNodeError:
                continue

    def __len__(self) -> int:
        return len(self._members())


class ShallowParty(Party):
    """The members' identifiers are part of the names of their znodes, so that one call reads all."""

    _MARK = "-"

    def _name(self) -> str:
        return f"{uuid.uuid4().hex}-{self.data.decode()}"

    def __iter__(self) -> Iterator[str]:
        return (name.partition("-")[2] for name in self._members())
