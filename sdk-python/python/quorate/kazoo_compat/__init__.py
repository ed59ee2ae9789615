"""kazoo's API on Quorate. Most programs for kazoo 2.11 change only their imports.

``from kazoo.client import KazooClient`` becomes ``from quorate.kazoo_compat.client import KazooClient``, and so on for
``exceptions``, ``security``, ``protocol.states`` and ``recipe``.

The recipes use the znodes that kazoo's own recipes use. So programs with kazoo, which connect to the server's ZooKeeper
port, and programs with this package exclude each other, and can be moved one by one. New programs should use
``quorate.sync``, whose recipes run in the cluster.

Absent: the ``*_async`` methods; ``command``, ``server_version`` and ``reconfig`` (use
``quorate.sync.admin``); handlers for gevent and eventlet; ``kazoo.testing``; and the modules of
kazoo's own implementation, such as ``protocol.paths``.

Refused: SASL, ``client_id``, ``keyfile_password`` and ``verify_certs=False``. Without effect:
``handler``, ``read_only``, ``randomize_hosts``, ``connection_retry`` and ``check_hostname``.

Different: ``add_auth`` with a token replaces the session, so it must come before the first ephemeral
znode. ``set_hosts`` takes effect at the next ``start``.
"""

from __future__ import annotations

from .client import KazooClient, TransactionRequest
from .protocol.states import EventType, KazooState, KeeperState, WatchedEvent, ZnodeStat
from .recipe.barrier import Barrier, DoubleBarrier
from .recipe.counter import Counter
from .recipe.election import Election
from .recipe.lock import Lock, ReadLock, Semaphore, WriteLock
from .recipe.party import Party, ShallowParty
from .recipe.queue import LockingQueue, Queue
from .recipe.watchers import ChildrenWatch, DataWatch

__all__ = [
    "Barrier",
    "ChildrenWatch",
    "Counter",
    "DataWatch",
    "DoubleBarrier",
    "Election",
    "EventType",
    "KazooClient",
    "KazooState",
    "KeeperState",
    "Lock",
    "LockingQueue",
    "Party",
    "Queue",
    "ReadLock",
    "Semaphore",
    "ShallowParty",
    "TransactionRequest",
    "WatchedEvent",
    "WriteLock",
    "ZnodeStat",
]
