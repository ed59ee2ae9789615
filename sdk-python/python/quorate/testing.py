"""A real server for tests. pytest finds this module by itself once quorate is installed.

``def test(quorate_target): ...`` gets the connection string of an empty namespace on a server that all tests of a run
share. ``quorate_server`` is that :class:`Server`, and ``with Server() as server:`` starts one of your own.

The binary is ``QUORATE_BIN``, or ``quorate`` in ``PATH``, or that in a checkout's ``target``.
"""

from __future__ import annotations

import json
import os
import selectors
import shutil
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Self

import pytest

from . import sync

__all__ = ["Server", "quorate_server", "quorate_target"]

# The first start on a machine compiles the recipes, which takes an unoptimised server on a busy machine a minute.
START_TIMEOUT = 180.0
STOP_TIMEOUT = 20.0


def binary() -> str:
    """Returns the path of the server's binary."""
    if named := os.environ.get("QUORATE_BIN"):
        return named
    if installed := shutil.which("quorate"):
        return installed
    folders = [folder / "target" for folder in Path(__file__).resolve().parents]
    found = [
        file for folder in folders for kind in ("release", "debug") if (file := folder / kind / "quorate").is_file()
    ]
    if found:
        return str(found[0])
    raise FileNotFoundError(
        "the tests need the program quorate: set QUORATE_BIN to its path, put it into a folder of PATH, or build it "
        "with `cargo build --bin quorate`"
    )


class Server:
    """A cluster on this machine with free ports and temporary data. It ends with its block, or with ``stop``.

    It also ends when this process does, because it reads its commands from it.
    """

    def __init__(self, nodes: int = 1) -> None:
        options = ["--output", "json", "--random-ports", "--commands", "--nodes", str(nodes)]
        # In a session of its own it isn't reached by Ctrl-C, which would end it before the tests.
        self._process = subprocess.Popen(
            [binary(), "dev", *options], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        try:
            started = json.loads(self._first_line())
        except BaseException:
            self.stop()
            raise
        self.addresses: list[str] = started["endpoints"]
        """The address of each node."""
        self.endpoints = ",".join(self.addresses)
        """What ``quorate.connect`` takes."""
        self.zookeeper = ",".join(started["zookeeper"])
        """The addresses for ZooKeeper's clients."""

    def _first_line(self) -> bytes:
        stream = self._process.stdout
        assert stream is not None
        deadline = time.monotonic() + START_TIMEOUT
        output = b""
        with selectors.DefaultSelector() as selector:
            selector.register(stream, selectors.EVENT_READ)
            while b"\n" not in output:
                if not selector.select(deadline - time.monotonic()):
                    raise TimeoutError(f"the server wasn't ready after {START_TIMEOUT:.0f} s")
                part = os.read(stream.fileno(), 65536)
                if not part:
                    raise RuntimeError("the server couldn't start; its error output says why")
                output += part
        return output.partition(b"\n")[0]

    def _command(self, line: str) -> None:
        stream = self._process.stdin
        assert stream is not None
        stream.write(f"{line}\n".encode())
        stream.flush()

    @contextmanager
    def namespace(self) -> Iterator[str]:
        """Returns the connection string of a new, empty namespace, which is removed at the end of the block."""
        name = f"test-{uuid.uuid4().hex}"
        admin = sync.admin(self.endpoints)
        admin.create_namespace(name)
        try:
            yield f"quorate://{self.endpoints}?namespace={name}"
        finally:
            admin.remove_namespace(name)

    def kill(self, node: int) -> None:
        """Kills a node. The first has the number 1."""
        self._command(f"kill {node}")

    def restart(self, node: int) -> None:
        """Starts a killed node again, with its data."""
        self._command(f"restart {node}")

    def pause(self, node: int) -> None:
        """Stops a node's process without ending it, as a machine that hangs."""
        self._command(f"pause {node}")

    def resume(self, node: int) -> None:
        """Lets a paused node go on."""
        self._command(f"resume {node}")

    def stop(self) -> None:
        """Stops the cluster, and waits until its processes are gone."""
        if self._process.stdin is not None:
            self._process.stdin.close()
        try:
            self._process.wait(STOP_TIMEOUT)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        if self._process.stdout is not None:
            self._process.stdout.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()


@pytest.fixture(scope="session")
def quorate_server() -> Iterator[Server]:
    """A server with one node, for all tests of a run."""
    with Server() as server:
        yield server


@pytest.fixture
def quorate_target(quorate_server: Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The connection string of an empty namespace for this test. ``connect()`` without arguments uses it, too."""
    with quorate_server.namespace() as target:
        monkeypatch.setenv("QUORATE_ENDPOINTS", target)
        yield target
