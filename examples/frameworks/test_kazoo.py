"""kazoo's own tests of its recipes, with `quorate.kazoo_compat` in kazoo's place."""

import sys

import pytest
from processes import Start

from quorate.testing import Server

FILES = "barrier cache counter election lease lock partitioner party queue retry watchers"

LEFT_OUT = {
    "cache": [
        "(test_start and not test_start_)",
        "test_close",
        "test_delete_operation",
        "test_session_reconnected",
        "test_root_recreated",
        "test_exception_",
    ],
    "lock": ["test_get_predecessor"],
    "partitioner": ["test_party_session_failure"],
    "retry": ["test_reset", "test_too_many_tries", "test_maximum_delay"],
    "watchers": [
        "test_no_such_node_for_children_watch",
        "test_child_watcher_remove_session_watcher",
    ],
}
"""Tests that need kazoo's private parts or its asynchronous methods."""


@pytest.mark.parametrize("name", FILES.split())
def test_the_tests_of_kazoo_pass(
    quorate_server: Server, start: Start, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setenv("QUORATE_ENDPOINTS", quorate_server.endpoints)
    # Without these, the tests of queues ask the server for its version.
    monkeypatch.setenv("CI", "true")
    monkeypatch.setenv("ZOOKEEPER_VERSION", "3.9.0")

    options = ["-q", "-p", "as_kazoo", "-p", "no:cacheprovider", "--noconftest"]
    selection = " and ".join(f"not {test}" for test in LEFT_OUT.get(name, []))
    module = f"kazoo.tests.test_{name}"

    tests = start(sys.executable, "-m", "pytest", *options, "-k", selection, "--pyargs", module)
    assert tests.wait() == 0
    assert "skipped" not in tests.output()
