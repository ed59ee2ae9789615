"""Scripts on three real nodes: upgrades between languages, generated clients, and mistakes."""

import asyncio
import runpy
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import quorate
import quorate.sync
from quorate.errors import BadArgumentsError, RecipeFailedError
from quorate.testing import Server

import support
from support import ROOT, build, run

RUST_LIMITER = ROOT / "examples/rate-limiter/rate-limiter.wasm"
SWIFT_CLIENT = ROOT / "sdk-swift/Tests/QuorateTests/LimiterClient.swift"
HOUR_MS = 3_600_000


def activate(server: Server, instance: str, component: Path) -> None:
    # This fills the cache that the nodes share. On a busy machine, compiling outlasts a request.
    run(ROOT, "quorate", "recipe", "check", component)
    with quorate.sync.connect(server.endpoints) as client:
        client.admin.activate(instance, client.admin.install(component).component)


def assert_nodes_are_equal(server: Server) -> None:
    """Compares the digests of all nodes when they have applied the same entries."""
    nodes = [quorate.sync.admin(address) for address in server.addresses]

    # The leader's ticks keep coming, so the nodes are asked at the same time.
    deadline = time.monotonic() + 120
    with ThreadPoolExecutor(max_workers=3) as pool:
        while True:
            states = list(pool.map(lambda node: node.status(), nodes))
            if len({state.applied_zxid for state in states}) == 1:
                break
            assert time.monotonic() < deadline, states

    assert len({state.node for state in states}) == 3
    assert len({state.digest for state in states}) == 1


@pytest.fixture
def limiter(tmp_path: Path, language: str) -> Path:
    """The component of the template, which has the methods and the state of the one in Rust."""
    run(tmp_path, "quorate", "recipe", "new", "limiter", "--lang", language)
    return build(tmp_path / "limiter")


def test_a_script_replaces_a_recipe_in_rust_and_the_other_way_round(
    server: Server, limiter: Path, language: str
) -> None:
    instance = f"replaced-{language}"
    args = {"key": "ann", "limit": 3, "window-ms": HOUR_MS}

    with quorate.sync.connect(server.endpoints) as client:
        for left, component in [(2, RUST_LIMITER), (1, limiter), (0, RUST_LIMITER)]:
            activate(server, instance, component)
            assert client.call(instance, "hit", args).data == b'{"allowed":true,"left":%d}' % left
        stored = client.query(instance, "hits", {"key": "ann"}).data

        activate(server, instance, limiter)
        assert client.query(instance, "hits", {"key": "ann"}).data == stored
        assert client.call(instance, "hit", args).json()["allowed"] is False
    assert_nodes_are_equal(server)


def test_generated_clients_have_the_declared_arguments(
    server: Server, limiter: Path, language: str
) -> None:
    project = limiter.parent
    stubs = project / "limiter_client.py"
    stubs.write_text(run(project, "quorate", "recipe", "stubs", "--lang", "py"))
    classes = runpy.run_path(str(stubs))
    instance = f"stubs-{language}"
    activate(server, instance, limiter)

    async def hit() -> object:
        async with await quorate.connect(server.endpoints) as client:
            return await classes["LimiterClient"](client, instance).hit(key="a", window_ms=HOUR_MS)

    assert asyncio.run(hit()) == {"allowed": True, "left": 9}
    with quorate.sync.connect(server.endpoints) as client:
        typed = classes["SyncLimiterClient"](client, instance)
        assert len(typed.hits(key="a")["hits"]) == 1
        with pytest.raises(BadArgumentsError, match="`limit` is an integer from 1 to"):
            typed.hit(key="a", limit=0)


@pytest.mark.parametrize("language", ["ts"])
def test_the_swift_tests_have_the_client_that_is_generated_now(limiter: Path) -> None:
    generated = run(limiter.parent, "quorate", "recipe", "stubs", "--lang", "swift")
    assert generated == SWIFT_CLIENT.read_text()


def test_a_type_checker_refuses_wrong_arguments_of_a_generated_client(
    component: Callable[[str], Path], tmp_path: Path
) -> None:
    stubs = run(tmp_path, "quorate", "recipe", "stubs", component("probe.ts"), "--lang", "py")
    wrong = "def use(probe: SyncProbeClient) -> None:\n    probe.arguments(key='a', ids=['1'])\n"
    (tmp_path / "client.py").write_text(stubs + wrong)

    sdk = str(ROOT / "sdk-python/python")
    mypy = "mypy --strict --follow-imports=silent client.py >&2"
    printed = run(tmp_path, "sh", "-c", mypy, code=1, MYPYPATH=sdk)
    assert 'List item 0 has incompatible type "str"; expected "int"' in printed
    assert "Found 1 error" in printed


def test_a_component_from_rust_has_no_stubs() -> None:
    refused = run(ROOT, "quorate", "recipe", "stubs", RUST_LIMITER, "--lang", "py", code=2)
    assert "declares no arguments" in refused


def test_no_mistake_stops_a_node_or_makes_nodes_differ(
    server: Server, component: Callable[[str], Path], language: str
) -> None:
    instance = f"mistakes-{language}"
    activate(server, instance, component(f"probe.{language}"))

    with quorate.sync.connect(server.endpoints) as client:
        with pytest.raises(RecipeFailedError) as failed:
            client.call(instance, "mistake", {"kind": "exception"})
        assert support.place(f"probe.{language}", "thrown") in str(failed.value)

        for kind in ["loop", "memory", "nan", "cycle", "promise", "wait", "tree"]:
            with pytest.raises(quorate.QuorateError):
                client.call(instance, "mistake", {"kind": kind})
        with pytest.raises(RecipeFailedError, match=r"(?i)maximum"):
            client.query(instance, "recurse", {"depth": 1_000_000})

        numbers = client.call(instance, "random").json()
        client.call(instance, "create", {"path": "numbers", "value": numbers})
        client.call(instance, "set-timer", {"name": "soon", "ms": 1})

        deadline = time.monotonic() + 60
        while not client.query(instance, "list", {"path": "hooks", "limit": 1}).json()["names"]:
            assert time.monotonic() < deadline, "the timer fires"
            time.sleep(0.02)
    assert_nodes_are_equal(server)
