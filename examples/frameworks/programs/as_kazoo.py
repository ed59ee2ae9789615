"""A plugin for pytest that runs kazoo's own tests with `quorate.kazoo_compat` in its place.

The tests come with kazoo's package. Their harness, which starts ZooKeeper, is replaced by one for
the server of `QUORATE_ENDPOINTS`.
"""

import importlib
import os
import pkgutil
import sys
import unittest
import uuid
from collections.abc import Callable
from threading import Event
from types import ModuleType
from typing import Any

from quorate import kazoo_compat, sync
from quorate.kazoo_compat import KazooClient

LIMIT = 120


class Harness(unittest.TestCase):
    """Gives each test a client with a chroot of its own. The names are those that the tests use."""

    def setup_zookeeper(self, **options: Any) -> None:
        self.hosts = f"{os.environ['QUORATE_ENDPOINTS']}/kazoo-{uuid.uuid4()}"
        self._clients: list[KazooClient] = []
        self.client = self._get_client(**options)
        self.client.start(LIMIT)
        self.client.ensure_path("/")

    def teardown_zookeeper(self) -> None:
        for client in self._clients:
            client.stop()

    def _get_client(self, **options: Any) -> KazooClient:
        self._clients.append(KazooClient(self.hosts, **{"timeout": 30, **options}))
        return self._clients[-1]

    def expire_session(self, new_event: Callable[[], Event]) -> None:
        session = self.client.client_id
        assert session is not None
        with sync.connect() as operator:
            self._until_back("LOST", new_event(), lambda: operator.admin.close_session(session[0]))

    def lose_connection(self, new_event: Callable[[], Event]) -> None:
        connection = self.client._started().connection
        self.client.add_listener(lambda state: connection.resume())
        self._until_back("SUSPENDED", new_event(), connection.pause)

    def _until_back(self, state: str, is_back: Event, interrupt: Callable[[], object]) -> None:
        states = []

        def listener(new: str) -> None:
            states.append(new)
            if states[-2:] == [state, "CONNECTED"]:
                is_back.set()

        self.client.add_listener(listener)
        interrupt()
        assert is_back.wait(LIMIT), states


class Case(Harness):
    def setUp(self) -> None:
        self.setup_zookeeper()

    def tearDown(self) -> None:
        self.teardown_zookeeper()


def replace_kazoo() -> None:
    """Makes every import of one of kazoo's modules return ours, if there is one."""
    kazoo = importlib.import_module("kazoo")
    for found in pkgutil.walk_packages(kazoo_compat.__path__, f"{kazoo_compat.__name__}."):
        name = found.name.removeprefix(f"{kazoo_compat.__name__}.")
        sys.modules[f"kazoo.{name}"] = importlib.import_module(found.name)
        if "." not in name:
            setattr(kazoo, name, sys.modules[found.name])

    # The tests of the cache import this private class.
    vars(sys.modules["kazoo.recipe.cache"]).setdefault("TreeNode", None)

    testing = ModuleType("kazoo.testing")
    vars(testing).update(KazooTestHarness=Harness, KazooTestCase=Case)
    sys.modules["kazoo.testing"] = testing


replace_kazoo()
