"""The client: operations on znodes, and the way to everything else."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from . import recipes, values
from ._convert import Seconds, file_path, from_json, milliseconds, to_json
from ._flag_context import context_json
from ._load import native as _native
from ._options import Tls, connect_options, connection_string, create_options, holder_meta
from ._run import Connecting, connecting, result
from ._settings import TokenFunction, serve_tokens
from .admin import Admin
from .assignment import Assignment
from .flags import Flags
from .leases import DoubleBarrier, Election, Lease, Lock, Semaphore
from .partitions import Fence
from .results import Notice
from .settings import Settings
from .streams import Observation, Watch
from .transactions import Compare, Step
from .values import Node, Quota, QuotaLimits, Reply, SessionState, Stat, TxnResult

if TYPE_CHECKING:
    from ._native import Data


class Client:
    """A connection to a cluster, with its session. ``quorate.connect`` makes it. Any task may use it."""

    def __init__(self, native: _native.Client) -> None:
        self._native = native

    def __repr__(self) -> str:
        return f"<quorate.Client session={self.session_id:#x} {self.state}>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the session: its ephemeral znodes and leases go at once."""
        await result(self._native.close())

    def pause(self) -> None:
        """Closes the connection until ``resume``, for an app in the background.

        Calls wait meanwhile, and watches report afterwards what they missed. A session ends if the pause is longer than
        its timeout.
        """
        self._native.pause()

    def resume(self) -> None:
        """Connects again after ``pause``."""
        self._native.resume()

    def traced(self, traceparent: str) -> Self:
        """The same client, whose requests belong to a distributed trace.

        ``traceparent`` is W3C's header of the calling span, as OpenTelemetry's ``propagate.inject`` writes it.
        """
        return type(self)(self._native.traced(traceparent))

    # The session

    @property
    def state(self) -> SessionState:
        """``Suspended``: there is no connection, and the session may still be there. ``Lost``: it is gone."""
        return cast(SessionState, self._native.state)

    @property
    def session_id(self) -> int:
        """0 without a session."""
        return self._native.session

    @property
    def session_timeout(self) -> timedelta:
        """How long the session lives without a connection, as the cluster has granted it."""
        return timedelta(milliseconds=self._native.session_timeout_ms)

    @property
    def last_zxid(self) -> int:
        """The newest zxid that this client has seen."""
        return self._native.last_zxid

    def states(self) -> Observation[SessionState]:
        """The state of the session, now and after each change."""
        return Observation(self._native.observe("states", "{}"), lambda state: cast(SessionState, state))

    def notices(self) -> Observation[Notice]:
        """What recipes send to this session."""
        return Observation(self._native.observe("notices", "{}"), Notice.read)

    async def reopen(self) -> None:
        """Opens a new session after the old one was lost, unless the client does that itself, and waits for it."""
        await self._request("reopen")

    async def identities(self) -> list[str]:
        """This client's identities, as ACLs see them."""
        return list(await self._request("identities"))

    async def _request(self, name: str, **args: Any) -> Any:
        return from_json(await result(self._native.request(name, to_json(args))))

    # Znodes

    async def get(self, path: str, *, local: bool = False) -> Node:
        """Reads a znode. ``local`` reads the connected node's own state, which is faster and may be a little older."""
        return values.node(await result(self._native.get(path, local)))

    async def exists(self, path: str, *, local: bool = False) -> Stat | None:
        """Returns the stat, or None if there is no such znode."""
        stat = await result(self._native.exists(path, local))
        return None if stat is None else Stat(*stat)

    async def create(
        self,
        path: str,
        data: Data = b"",
        *,
        ephemeral: bool = False,
        container: bool = False,
        ttl: Seconds | None = None,
        sequential: bool = False,
        acl: Iterable[str] = (),
    ) -> Node:
        """Creates a znode. The result has its path, with the number that ``sequential`` appends.

        ``ephemeral``: it is deleted with the session. ``container``: it is deleted after its last child. ``ttl``: it is
        deleted after so long without a change. ``acl``: see ``quorate.acl``; without it every client may do everything.
        """
        options = create_options(ephemeral, container, ttl, sequential, acl)
        created = values.node(await result(self._native.create(path, data, options)))
        return Node(created.path, bytes(data), created.stat)

    async def set(self, path: str, data: Data, *, version: int | None = None) -> Stat:
        """Replaces a znode's data, if it has this version."""
        return Stat(*await result(self._native.set(path, data, version)))

    async def delete(self, path: str, *, version: int | None = None, recursive: bool = False) -> None:
        """Deletes a znode, if it has this version. With ``recursive`` it deletes the whole subtree."""
        if not recursive:
            await result(self._native.delete(path, version))
        elif version is None:
            await self._request("delete_tree", path=path)
        else:
            raise ValueError("version and recursive exclude each other")

    async def ensure_path(self, path: str) -> None:
        """Creates a znode and those above it, where they are missing."""
        await self._request("ensure_path", path=path)

    async def _children(
        self, path: str, prefix: str | None, after: str | None, limit: int | None, with_data: bool, local: bool
    ) -> list[Node]:
        nodes: list[Node] = []
        more = True
        while more and (limit is None or len(nodes) < limit):
            last = nodes[-1].path if nodes else after
            size = None if limit is None else limit - len(nodes)
            page = self._native.children(path, prefix, last, size, with_data, with_data, local)
            records, more = await result(page)
            nodes += map(values.node, records)
        return nodes

    async def children(
        self,
        path: str,
        *,
        prefix: str | None = None,
        after: str | None = None,
        limit: int | None = None,
        local: bool = False,
    ) -> list[str]:
        """The names of the children, sorted. ``after``: only those that sort after this name."""
        return [node.path for node in await self._children(path, prefix, after, limit, False, local)]

    async def children_with_data(
        self,
        path: str,
        *,
        prefix: str | None = None,
        after: str | None = None,
        limit: int | None = None,
        local: bool = False,
    ) -> list[Node]:
        """The children with data and stat, sorted. The path of each is its name."""
        return await self._children(path, prefix, after, limit, True, local)

    async def count(self, path: str) -> int:
        """The number of znodes below this one."""
        return int(await self._request("count", path=path))

    async def ephemerals(self, path: str = "/") -> list[str]:
        """The paths of this session's ephemeral znodes below a path."""
        return list(await self._request("ephemerals", path=path))

    async def get_acl(self, path: str) -> tuple[list[str], Stat]:
        """The ACL as entries ``scheme:id:permissions``, and the stat, whose ``aversion`` belongs to the ACL."""
        acl, stat = await result(self._native.get_acl(path))
        return acl, Stat(*stat)

    async def set_acl(self, path: str, acl: Iterable[str], *, version: int | None = None) -> Stat:
        """Replaces the ACL, if it has this version."""
        return Stat(*await result(self._native.set_acl(path, list(acl), version)))

    async def quota(self, path: str) -> Quota:
        """What a subtree uses, and its limits. Raises NoNodeError if it has no quota."""
        quota = await self._request("quota", path=path)
        return Quota(quota["count"], quota["bytes"], QuotaLimits(**quota["limits"]))

    async def set_quota(self, path: str, limits: QuotaLimits) -> None:
        """Limits a subtree. Without any limit the quota is removed."""
        hard = {"count_hard": limits.count_hard, "bytes_hard": limits.bytes_hard}
        await self._request("set_quota", path=path, count=limits.count, bytes=limits.bytes, **hard)

    async def sync(self) -> int:
        """Waits until the connected node has everything that was written before. Returns its zxid."""
        return int(await self._request("sync"))

    async def txn(
        self,
        then: Sequence[Step],
        *,
        when: Sequence[Compare] = (),
        or_else: Sequence[Step] = (),
        guard: Lease | Fence | None = None,
    ) -> TxnResult:
        """Applies the steps of ``then`` if all comparisons of ``when`` hold, otherwise those of ``or_else``.

        With ``guard`` nothing is applied unless the lease is held at that moment; GuardFailedError is raised then.
        """
        paths, token = (guard.paths, guard.token) if guard else ([], None)
        # They come last, so that errors and results have the numbers of the caller's steps.
        guards: list[_native.Step] = [("guard", path, None, token, None) for path in paths]
        first, second = ([one.record for one in steps] + guards for steps in (then, or_else))
        call = self._native.txn([one.record for one in when], first, second)
        succeeded, steps = await result(call)
        return TxnResult(succeeded, [values.step_result(one) for one in steps[: len(steps) - len(guards)]])

    def watch(
        self,
        path: str,
        *,
        recursive: bool = False,
        since: int | tuple[int, int] | None = None,
        with_values: bool = False,
        acl_changes: bool = False,
        once: bool = False,
        once_children: bool = False,
    ) -> Watch:
        """Watches a znode, or with ``recursive`` its subtree.

        ``since``: reports everything after this zxid, or after (zxid, index) of the last change that was seen.
        ``with_values``: each change has data and stat. ``once``, ``once_children``: ends after the first change of the
        znode, or of its list of children.
        """
        if once and once_children:
            raise ValueError("once and once_children exclude each other")
        zxid, index = since if isinstance(since, tuple) else (since, None)
        one_shot = "data" if once else "children" if once_children else ""
        return Watch(lambda: self._native.watch(path, recursive, one_shot, zxid, index, with_values, acl_changes))

    async def flags(
        self,
        name: str,
        *,
        cache: str | os.PathLike[str] | None = None,
        cache_owner: str | None = None,
        context: Mapping[str, Any] | None = None,
        defaults: Mapping[str, Any] | bytes | None = None,
    ) -> Flags:
        """Opens the feature flags and settings in ``/flags/<name>``. Returns at once, also without a network.

        - ``cache``: the folder where the newest values are kept for the next start. It may begin with ``~``.
        - ``cache_owner``: whose cache it is, such as the app or its user. Without it, a new token has a new cache.
        - ``context``: what targeting rules know about the user or device, such as ``{"targetingKey": "ann"}``.
        - ``defaults``: a flag document that the app brings along.
        """
        folder = None if cache is None else file_path(cache)
        document = defaults if defaults is None or isinstance(defaults, bytes) else to_json(defaults).encode()
        attributes = None if context is None else context_json(context)
        return Flags(self._native.flags(name, folder, cache_owner, attributes, document))

    async def settings(
        self,
        app: str,
        *,
        store: str | os.PathLike[str] | None = None,
        defaults: Mapping[str, Any] | None = None,
        local: Sequence[str] = (),
        user: str | None = None,
        token: TokenFunction | None = None,
    ) -> Settings:
        """Opens the settings of this app's user. Doesn't wait for the cluster.

        - ``store``: the folder for values and unsent changes. Without it they are only in memory.
        - ``defaults``: the values of keys for which the user has chosen none.
        - ``local``: keys that stay on this device.
        - ``user``: by default the subject of the JWT, or else ``default``.
        - ``token``: returns a fresh JWT, for the first request and whenever one is refused.
        """
        options = {
            "store": None if store is None else file_path(store),
            "defaults": dict(defaults or {}),
            "local": local,
            "user": user,
            "has_token": token is not None,
        }
        native = self._native.settings(app, to_json(options))
        if token is not None:
            serve_tokens(native, token)
        return Settings(native, await result(native.open()))

    # Recipes

    def lock(
        self,
        *keys: str,
        shared: bool = False,
        timeout: Seconds | None = None,
        meta: Any = None,
        instance: str | None = None,
    ) -> Lock:
        """A lock. With several keys all are acquired at once, without deadlocks.

        ``timeout``: how long to wait for it. ``meta``: any JSON that others see in ``holders`` and ``waiters``;
        unless the lock is shared, the default has ``host``, ``pid`` and ``program``.
        """
        if not keys or not all(isinstance(key, str) for key in keys):
            raise TypeError("lock() needs one or more keys, each a str")
        key: dict[str, Any] = {"key": keys[0]} if len(keys) == 1 else {"keys": keys}
        # The recipe of 0.1.0 runs out of fuel when it serves 40 shared waiters with metadata.
        args = {"shared": shared, "meta": meta if shared else holder_meta(meta), "instance": instance}
        return Lock(self._for_recipe(), {**key, **args, "timeout_ms": milliseconds("timeout", timeout)})

    def semaphore(
        self,
        key: str,
        limit: int | None = None,
        *,
        permits: int = 1,
        timeout: Seconds | None = None,
        meta: Any = None,
        instance: str | None = None,
    ) -> Semaphore:
        """A semaphore. ``limit``: how many permits there are. ``permits``: how many this one acquires."""
        args = {"key": key, "limit": limit, "permits": permits, "meta": holder_meta(meta), "instance": instance}
        return Semaphore(self._for_recipe(), {**args, "timeout_ms": milliseconds("timeout", timeout)})

    def election(
        self,
        key: str,
        *,
        id: str | None = None,
        data: Any = None,
        priority: int | None = None,
        timeout: Seconds | None = None,
        instance: str | None = None,
    ) -> Election:
        """An election. ``data``: any JSON that others see. The greatest ``priority`` leads next."""
        args = {"key": key, "id": id, "data": data, "priority": priority, "instance": instance}
        return Election(self._for_recipe(), {**args, "timeout_ms": milliseconds("timeout", timeout)})

    def _for_recipe(self) -> _native.Client:
        """Returns the native client. The first time, this warns of a path that recipes ignore."""
        if warning := self._native.take_namespace_warning():
            warnings.warn(warning, stacklevel=3)
        return self._native

    def _barrier(self, key: str, timeout: Seconds | None, instance: str | None, **args: Any) -> dict[str, Any]:
        return {"key": key, "timeout_ms": milliseconds("timeout", timeout), "instance": instance, **args}

    def barrier(self, key: str, *, timeout: Seconds | None = None, instance: str | None = None) -> recipes.Barrier:
        """Parties that wait for each other."""
        return recipes.Barrier(self._for_recipe(), self._barrier(key, timeout, instance))

    def double_barrier(
        self, key: str, parties: int, *, timeout: Seconds | None = None, instance: str | None = None
    ) -> DoubleBarrier:
        """Parties that enter together and leave together."""
        return DoubleBarrier(self._for_recipe(), self._barrier(key, timeout, instance, parties=parties))

    def gate(self, key: str, *, timeout: Seconds | None = None, instance: str | None = None) -> recipes.Gate:
        """A gate that is open until somebody closes it."""
        return recipes.Gate(self._for_recipe(), self._barrier(key, timeout, instance))

    def latch(self, key: str, *, timeout: Seconds | None = None, instance: str | None = None) -> recipes.Latch:
        """A number that counts down to 0."""
        return recipes.Latch(self._for_recipe(), self._barrier(key, timeout, instance))

    def queue(
        self,
        key: str,
        *,
        visibility: Seconds | None = None,
        timeout: Seconds | None = None,
        time_limit: Seconds | None = None,
        instance: str | None = None,
    ) -> recipes.Queue:
        """A queue.

        ``visibility``: an item that is neither acknowledged nor extended for so long is given to another worker.
        ``time_limit``: how long the block of a job may run; then the job is lost, as a failed attempt.
        """
        times = {
            "visibility_ms": milliseconds("visibility", visibility),
            "timeout_ms": milliseconds("timeout", timeout),
            "time_limit_ms": milliseconds("time_limit", time_limit),
        }
        return recipes.Queue(self._for_recipe(), {"key": key, "instance": instance, **times})

    def counter(self, key: str, *, instance: str | None = None) -> recipes.Counter:
        """A whole number of 64 bits."""
        return recipes.Counter(self._for_recipe(), {"key": key, "instance": instance})

    def value(self, key: str, *, instance: str | None = None) -> recipes.SharedValue:
        """Any JSON value, with a version."""
        return recipes.SharedValue(self._for_recipe(), {"key": key, "instance": instance})

    def bucket(
        self, key: str, *, capacity: int, refill: int, period: Seconds = 1, instance: str | None = None
    ) -> recipes.TokenBucket:
        """A rate limit: ``refill`` tokens come in each ``period``, and ``capacity`` is the most that it holds."""
        args = {"key": key, "capacity": capacity, "refill": refill, "instance": instance}
        return recipes.TokenBucket(self._for_recipe(), {**args, "period_ms": milliseconds("period", period)})

    def ids(self, key: str, *, instance: str | None = None) -> recipes.Ids:
        """Numbers that are given out once."""
        return recipes.Ids(self._for_recipe(), {"key": key, "instance": instance})

    def group(self, group: str, *, instance: str | None = None) -> recipes.Group:
        """The members of a group."""
        return recipes.Group(self._for_recipe(), {"group": group, "instance": instance})

    def assignment(self, group: str, *, instance: str | None = None) -> Assignment:
        """A group whose members share the partitions of its resources."""
        return Assignment(self._for_recipe(), {"group": group, "instance": instance})

    async def call(self, instance: str, method: str, args: Any = b"", *, timeout: Seconds | None = None) -> Reply:
        """Calls a method of any recipe. Arguments that aren't bytes are sent as JSON."""
        call = self._for_recipe().call(instance, method, _encoded(args), milliseconds("timeout", timeout))
        return Reply(*await result(call))

    async def query(self, instance: str, method: str, args: Any = b"", *, local: bool = False) -> Reply:
        """Runs a read-only method of any recipe. Arguments that aren't bytes are sent as JSON."""
        return Reply(*await result(self._native.query(instance, method, _encoded(args), local)))

    @property
    def admin(self) -> Admin:
        """Administration of the cluster."""
        return Admin(self._native, {})


def _encoded(args: Any) -> Data:
    return args if isinstance(args, bytes | bytearray | memoryview) else to_json(args).encode()


def connect(
    endpoints: str | Sequence[str] | None = None,
    *,
    namespace: str | None = None,
    context: str | None = None,
    timeout: Seconds | None = None,
    operation_timeout: Seconds | None = None,
    connect_timeout: Seconds | None = None,
    digest: tuple[str, str] | None = None,
    credentials: Iterable[tuple[str, bytes]] = (),
    tls: Tls | None = None,
    sessionless: bool = False,
    reopen: bool | None = None,
    cluster: str | None = None,
    token: str | None = None,
    wait: bool = True,
) -> Connecting[Client]:
    """Connects to a cluster, and waits for the session.

    ``endpoints``: a connection string such as ``quorate://db1,db2,db3/shop``, or a list of ``host:port``. Without it
    the environment variable ``QUORATE_ENDPOINTS`` names the cluster, or the command line's context.

    - ``namespace``: the prefix of every path of a znode. For separate locks and queues too, end the connection string
      with ``?namespace=NAME``.
    - ``context``: a context of the command line, by name.
    - ``timeout``: how long the session lives without a connection. ``operation_timeout``: how long a call may take.
    - ``connect_timeout``: how long to try. Without it connecting fails as soon as no address could be reached.
    - ``token``: the secret that ``quorate token create`` shows; by default the environment variable ``QUORATE_TOKEN``.
      It is sent to another machine with TLS only.
    - ``digest``: user and password. ``credentials``: others, as pairs of scheme and secret.
    - ``sessionless``: for reads and watches only.
    - ``reopen``: whether a new session is opened after the old one was lost. By default it is, unless the old one had
      created ephemeral znodes. Without a new session, calls raise SessionExpiredError until ``reopen()``.
    - ``cluster``: the id of the only cluster that is accepted, in hex digits.
    - ``wait=False``: returns at once and connects in the background, for apps that start without a network.
    """
    target = connection_string(endpoints, namespace)
    options = connect_options(
        context=context,
        timeout=timeout,
        operation_timeout=operation_timeout,
        connect_timeout=connect_timeout,
        token=token,
        digest=digest,
        credentials=credentials,
        tls=tls,
        sessionless=sessionless,
        reopen=reopen,
        cluster=cluster,
        background=not wait,
    )
    return connecting(Client, lambda: _native.Client.connect(target, options))


def admin(
    endpoints: str | Sequence[str] | None = None,
    *,
    context: str | None = None,
    timeout: Seconds | None = None,
    digest: tuple[str, str] | None = None,
    credentials: Iterable[tuple[str, bytes]] = (),
    tls: Tls | None = None,
    token: str | None = None,
) -> Admin:
    """Administration of a cluster, without a session. It also works before the cluster is initialised.

    ``timeout``: how long a request may take. The other arguments are those of ``connect``.
    """
    options = connect_options(
        context=context, token=token, digest=digest, credentials=credentials, tls=tls, sessionless=True
    )
    native = _native.Client.connect_lazy(connection_string(endpoints, None), options)
    return Admin(native, {"timeout_ms": milliseconds("timeout", timeout)})
