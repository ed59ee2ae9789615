"""A real server for tests. pytest finds this module by itself once quorate is installed.

``def test(quorate_target): ...`` gets the connection string of an empty namespace on a server that all tests of a run
share. ``quorate_server`` is that :class:`Server`, and ``with Server() as server:`` starts one of your own.
:func:`simulate` tries a planner without a server.

The binary is ``QUORATE_BIN``, or ``quorate`` in ``PATH``, or that in a checkout's ``target``.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import selectors
import shutil
import subprocess
import tempfile
import time
import uuid
from collections.abc import Awaitable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import IO, Any, Self

import pytest

from . import sync
from ._convert import from_json
from ._service import Planner
from ._tasks import Plan, plan_json
from .partitions import Problem

__all__ = ["Server", "quorate_server", "quorate_target", "simulate"]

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
        self.http: list[str] = started["http"]
        """The address of each node's HTTP port."""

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


def _plan(planner: Planner, problem: Problem) -> Plan:
    plan = planner(problem)
    if not inspect.isawaitable(plan):
        return plan

    async def wait(pending: Awaitable[Plan]) -> Plan:
        return await pending

    # The test's own thread may already run an event loop.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, wait(plan)).result()


def _answer(planner: Planner, problems: IO[bytes], plans: IO[bytes]) -> None:
    """Answers each problem with a line. If the planner raises, the line is empty, which ends the simulation."""
    for line in problems:
        answer = ""
        try:
            answer = plan_json(_plan(planner, Problem.read(from_json(line.decode()))))
        finally:
            with suppress(BrokenPipeError):
                plans.write(f"{answer}\n".encode())


def simulate(scenario_file: str | os.PathLike[str], planner: Planner) -> list[dict[str, Any]]:
    """Runs ``quorate part simulate`` with a function for ``plan_with``, which is called in this process.

    Returns the report: a row for the start and one for each event. Raises what the planner raises, and RuntimeError if
    the scenario or a plan is invalid.
    """
    their_input, our_output = os.pipe()
    our_input, their_output = os.pipe()
    relay = (
        'while problem=$(head -n 1) && [ -n "$problem" ]; do '
        f'printf "%s\\n" "$problem" >/dev/fd/{their_output} && head -n 1 </dev/fd/{their_input} || exit; done'
    )

    with (
        open(our_input, "rb") as problems,
        open(our_output, "wb", buffering=0) as plans,
        tempfile.TemporaryFile() as report,
        tempfile.TemporaryFile() as errors,
    ):
        try:
            command = [binary(), "part", "simulate", "--output", "json", "--planner", relay, "--", scenario_file]
            process = subprocess.Popen(command, stdout=report, stderr=errors, pass_fds=(their_input, their_output))
        finally:
            os.close(their_input)
            os.close(their_output)

        with process, plans, problems:
            _answer(planner, problems, plans)

        report.seek(0)
        errors.seek(0)
        if process.returncode != 0:
            raise RuntimeError(f"the simulation has failed: {errors.read().decode(errors='replace').strip()}")
        return list(json.load(report))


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
