"""The settings of one user, which follow the user across devices and work offline."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableMapping
from typing import TYPE_CHECKING, Any, cast

from ._convert import Seconds, from_json, milliseconds, to_json
from ._run import result
from ._settings import SettingsConflict, SettingsEdit, SettingsProblem, SettingsStatus, problem_of, status_of
from .streams import Observation

if TYPE_CHECKING:
    from . import _native


class Settings(MutableMapping[str, Any]):
    """A mapping from keys to JSON values. ``Client.settings`` opens it.

    Reads use no I/O. A write is in the store when it returns, and is sent in the background.
    Values are copies: to change a list, set it again, or use ``add`` and ``discard``.
    """

    def __init__(self, native: _native.Settings, user: str) -> None:
        self._native = native
        self.user = user

    def _request(self, name: str, argument: str = "") -> Any:
        return from_json(self._native.request(name, argument))

    def __getitem__(self, key: str) -> Any:
        for value in self._request("get", key):
            return value
        raise KeyError(key)

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def __setitem__(self, key: str, value: Any) -> None:
        self.apply([SettingsEdit("set", key, value)])

    def __delitem__(self, key: str) -> None:
        """Removes a key, so that its default counts again."""
        self.apply([SettingsEdit("remove", key)])

    def clear(self) -> None:
        """Removes all keys, so that the defaults count again."""
        for key in self:
            del self[key]

    def snapshot(self) -> dict[str, Any]:
        """All values as they are now, with the defaults."""
        return cast(dict[str, Any], self._request("values"))

    def add(self, key: str, element: Any) -> None:
        """Adds an element to a list, unless the list has it. Never conflicts."""
        self.apply([SettingsEdit("add", key, element)])

    def discard(self, key: str, element: Any) -> None:
        """Removes an element from a list. Never conflicts."""
        self.apply([SettingsEdit("discard", key, element)])

    def increment(self, key: str, by: int = 1) -> None:
        """Adds to a whole number. Never conflicts."""
        self.apply([SettingsEdit("increment", key, by)])

    def apply(self, edits: Iterable[SettingsEdit]) -> None:
        """Makes edits that are applied together or not at all."""
        fields = [{"op": edit.op, "key": edit.key, "value": edit.value} for edit in edits]
        self._request("update", to_json(fields))

    async def flush(self, timeout: Seconds = 30) -> None:
        """Waits until the cluster has all changes, and this device has the cluster's values."""
        await result(self._native.flush(milliseconds("timeout", timeout) or 0))

    @property
    def status(self) -> SettingsStatus:
        """How far the settings are synchronised."""
        return status_of(self._request("status"))

    @property
    def statuses(self) -> Observation[SettingsStatus]:
        """The status, and then each other one."""
        return Observation(self._native.stream("statuses"), status_of)

    @property
    def changes(self) -> Observation[list[str]]:
        """The keys whose values have changed, by this device or another, from now on."""
        return Observation(self._native.stream("changes"), lambda keys: cast(list[str], keys))

    @property
    def conflicts(self) -> Observation[SettingsConflict]:
        """Edits that have lost. The store keeps each conflict until one reader has got it."""
        stream = self._native.stream("conflicts")
        return Observation(stream, lambda conflict: SettingsConflict(**conflict))

    @property
    def problems(self) -> Observation[SettingsProblem]:
        """Dropped changes, and what has happened to the store. They are kept like conflicts."""
        return Observation(self._native.stream("problems"), problem_of)

    def close(self) -> None:
        """Stops synchronising, and ends all streams. Unsent changes stay in the store."""
        self._request("close")
