"""kazoo's own tests of its recipes, with `quorate.kazoo_compat` in kazoo's place."""

import sys

import pytest
from processes import Start

from quorate.testing import Server

FILES = "barrier cache counter election lease lock partitioner party queue retry watchers"

LEFT_OUT: dict[str, list[str]] = {}
"""Tests that need kazoo's private parts or its asynchronous methods."""


@pytest.mark.parametrize("name", FILES.split())
def test_the_tests_of_kazoo_pass(
    quorate_server: Server, start: Start, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setenv("QUORATE_ENDPOINTS", quorate_server.endpoints)
    options = ["-q", "-p", "as_kazoo", "-p", "no:cacheprovider", "--noconftest"]
    selection = " and ".join(f"not {test}" for test in LEFT_OUT.get(name, []))
    module = f"kazoo.tests.test_{name}"

    tests = start(sys.executable, "-m", "pytest", *options, "-k", selection, "--pyargs", module)
    assert tests.wait() == 0
    assert "skipped" not in tests.output()
