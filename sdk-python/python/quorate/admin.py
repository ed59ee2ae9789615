"""Administration of the cluster: members, sessions, access, and the components of recipes."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from ._convert import Seconds, file_path, from_json, milliseconds, to_json
from ._run import result
from .status import (
    Access,
    AccessTest,
    ClusterMember,
    ClusterMembers,
    ClusterStatus,
    Component,
    Instance,
    JoinToken,
    NewToken,
    Recipes,
    SessionInfo,
    WhoAmI,
)

if TYPE_CHECKING:
    from . import _native


class Admin:
    """Administration of the cluster. ``Client.admin`` and ``quorate.admin`` make it."""

    def __init__(self, client: _native.Client, args: dict[str, Any]) -> None:
        self._client = client
        self._args = args

    async def _request(self, method: str, **args: Any) -> Any:
        return from_json(await result(self._client.request(f"admin.{method}", to_json({**self._args, **args}))))

    async def status(self) -> ClusterStatus:
        return ClusterStatus.read(await self._request("status"))

    async def init(self, *, single: bool = False) -> list[ClusterMember]:
        """Initialises a new cluster. With ``single`` it has one node."""
        return [ClusterMember.read(member) for member in await self._request("init", single=single)]

    async def add_member(self, peer_address: str, *, voter: bool = False) -> ClusterMembers:
        return ClusterMembers.read(await self._request("add_member", peer_address=peer_address, voter=voter))

    async def promote_member(self, id: int) -> ClusterMembers:
        """Makes a member a voter."""
        return ClusterMembers.read(await self._request("promote_member", id=id))

    async def remove_member(self, id: int) -> ClusterMembers:
        return ClusterMembers.read(await self._request("remove_member", id=id))

    async def replace_member(self, old: int, new: int) -> ClusterMembers:
        """Replaces a voter by another member, in one step."""
        return ClusterMembers.read(await self._request("replace_member", old=old, new=new))

    async def transfer_leader(self, to: int | None = None) -> ClusterMembers:
        """Makes another node the leader."""
        return ClusterMembers.read(await self._request("transfer_leader", to=to))

    async def join_token(self) -> JoinToken:
        """Makes a token that lets an empty node join."""
        made = await self._request("join_token")
        return JoinToken(made["join_token"], made["valid_seconds"])

    async def sessions(self) -> list[SessionInfo]:
        sessions: list[SessionInfo] = []
        more = True
        while more:
            page = await self._request("sessions", after=sessions[-1].session if sessions else None)
            sessions += [SessionInfo.read(session) for session in page["sessions"]]
            more = page["more"]
        return sessions

    async def close_session(self, session: int) -> int:
        """Ends a session. Returns the zxid."""
        return int(await self._request("close_session", session=session))

    async def who_am_i(self) -> WhoAmI:
        """The identities, roles and grants of this client."""
        return WhoAmI.read(await self._request("who_am_i"))

    async def access(self) -> Access:
        """All grants, roles and tokens."""
        return Access.read(await self._request("access"))

    async def test_access(self, grant: str, identity: str | None = None) -> AccessTest:
        """Whether an identity, or this client, has a grant such as ``write:/billing``."""
        return AccessTest.read(await self._request("test_access", grant=grant, identity=identity))

    async def require_grants(self, required: bool = True) -> int:
        """Sets whether reading, writing and calling need a grant. Returns the zxid."""
        return int(await self._request("require_grants", required=required))

    async def grant(self, identity: str, *grants: str) -> int:
        """Gives grants such as ``read:/config`` or ``members`` to an identity or a role. Returns the zxid."""
        return int(await self._request("grant", identity=identity, grants=grants))

    async def revoke(self, identity: str, *grants: str) -> int:
        return int(await self._request("revoke", identity=identity, grants=grants))

    async def create_role(self, role: str, *grants: str) -> int:
        """Makes a role: a named set of grants. Returns the zxid."""
        return int(await self._request("create_role", role=role, grants=grants))

    async def remove_role(self, role: str) -> int:
        return int(await self._request("remove_role", role=role))

    async def give_role(self, role: str, identity: str) -> int:
        return int(await self._request("give_role", role=role, identity=identity))

    async def take_role(self, role: str, identity: str) -> int:
        return int(await self._request("take_role", role=role, identity=identity))

    async def create_token(self, name: str, *grants: str, valid: Seconds | None = None, note: str = "") -> NewToken:
        """Makes a token. Only this result has its secret; ``valid``: how long it is valid."""
        args = {"name": name, "grants": grants, "valid_ms": milliseconds("valid", valid), "note": note}
        return NewToken.read(await self._request("create_token", **args))

    async def revoke_token(self, name: str) -> int:
        """Revokes a token: it stops working at once, on open connections too. Returns the zxid."""
        return int(await self._request("revoke_token", name=name))

    async def audit(self, last: int | None = None) -> list[dict[str, Any]]:
        """The last entries of the audit log of the node that answers."""
        entries: list[dict[str, Any]] = await self._request("audit", last=last)
        return entries

    async def wait_for_standard_recipes(self) -> None:
        """Waits until locks, queues and the other standard recipes are there, soon after the initialisation."""
        await self._request("standard_recipes")

    async def recipes(self, instance: str | None = None) -> Recipes:
        """The installed components and their instances, or one instance."""
        listed = await self._request("recipes", instance=instance)
        components = [Component.read(component) for component in listed["components"]]
        return Recipes([Instance.read(one) for one in listed["instances"]], components)

    async def install(self, file: str | os.PathLike[str]) -> Component:
        """Installs a component from a file."""
        return Component.read(await self._request("install", file=file_path(file)))

    async def uninstall(self, component: str) -> Component:
        return Component.read(await self._request("uninstall", component=component))

    async def activate(self, instance: str, component: str, *, config: Any = None) -> Instance:
        """Runs a component under a name, or gives an instance another version."""
        return Instance.read(await self._request("activate", instance=instance, component=component, config=config))

    async def create_instance(self, instance: str, *, like: str, config: Any = None) -> Instance:
        """Makes another instance with the component of an existing one."""
        return Instance.read(await self._request("create_instance", instance=instance, like=like, config=config))

    async def wait_for_migration(self, instance: str) -> Instance:
        """Waits until an instance has migrated its state to the new version."""
        return Instance.read(await self._request("wait_for_migration", instance=instance))

    async def rollback(self, instance: str) -> Instance:
        """Goes back to the version before."""
        return Instance.read(await self._request("rollback", instance=instance))

    async def suspend(self, instance: str) -> Instance:
        """Refuses calls until ``resume``."""
        return Instance.read(await self._request("suspend", instance=instance))

    async def resume(self, instance: str) -> Instance:
        return Instance.read(await self._request("resume", instance=instance))

    async def deactivate(self, instance: str) -> Instance:
        return Instance.read(await self._request("deactivate", instance=instance))

    async def remove_instance(self, instance: str) -> Instance:
        """Removes an instance with its state."""
        return Instance.read(await self._request("remove_instance", instance=instance))

    async def namespaces(self) -> list[str]:
        """The names of the isolated namespaces."""
        return list(await self._request("namespaces"))

    async def create_namespace(self, name: str) -> None:
        """Creates a namespace with its own znodes, locks and queues. Clients use it with ``?namespace=NAME``."""
        await self._request("create_namespace", name=name)

    async def remove_namespace(self, name: str) -> None:
        """Removes an isolated namespace with everything in it."""
        await self._request("remove_namespace", name=name)
