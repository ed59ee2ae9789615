"""Flags with flagd's own providers, with OpenFeature's provider for OFREP, and under gunicorn."""

import json
import sys
from collections.abc import Iterator
from typing import Any

import grpc  # type: ignore[import-untyped]
import pytest
from processes import LIMIT, PROGRAMS, Process, Start, request, wait_until

from quorate import sync
from quorate.testing import Server

USERS = [f"{name}-{number}" for name in ["user", "jürgen"] for number in range(100)]


def document(title: str, hash_version: int = 2) -> bytes:
    """A document as files may be, and as no provider reads it: its flags are an array, one has a
    description, and a shared rule refers to another."""
    titles = {
        "key": "title",
        "description": "What the first screen shows",
        "state": "ENABLED",
        "variants": {"local": title, "other": f"far-{title}"},
        "defaultVariant": "other",
        "targeting": {"if": [{"$ref": "local"}, "local", None]},
        "metadata": {"team": "shop"},
    }
    rollout = {
        "key": "rollout",
        "state": "ENABLED",
        "variants": {name: name for name in "abc"},
        "defaultVariant": "a",
        "targeting": {"fractional": [["a", 50], ["b", 30], ["c", 20]]},
        "metadata": {"fractionalHash": hash_version},
    }
    shared = {"city": {"var": "city"}, "local": {"==": [{"$ref": "city"}, "Zürich"]}}
    root = {"flags": [titles, rollout], "$evaluators": shared, "metadata": {"version": "7"}}
    return json.dumps(root).encode()


@pytest.fixture
def publisher(quorate_server: Server) -> Iterator[sync.Client]:
    """A client of the server, which has the flag set `app` with the title `one`."""
    with sync.connect(quorate_server.endpoints) as client:
        client.ensure_path("/flags")
        client.create("/flags/app", document("one"))
        yield client
        client.delete("/flags/app")


def port(server: Server) -> str:
    return server.endpoints.rpartition(":")[2]


def values(program: Process, title: str) -> Any:
    """Waits until a program has printed this title, and returns that line."""
    line = json.loads(program.wait_for(rf'(?m)^{{"title": ?"{title}".*}}$'))
    # The provider for Node adds its selector.
    line["metadata"].pop("scope", None)
    assert line["metadata"] == {"version": "7", "team": "shop"}
    return line


def own_rollout(publisher: sync.Client) -> str:
    """Returns the variants that Quorate's SDK gives."""
    flags = publisher.flags("app")
    assert flags.wait_until_live(LIMIT)
    return "".join(flags.string("rollout", "!", context={"targetingKey": user}) for user in USERS)


def test_flagd_for_python_follows_and_agrees_with_version_3_of_the_hash(
    quorate_server: Server, publisher: sync.Client, start: Start
) -> None:
    program = PROGRAMS / "flagd_python.py"
    provider = start(sys.executable, program, port(quorate_server))
    assert values(provider, "one")["rollout"] != own_rollout(publisher)

    publisher.set("/flags/app", document("two", hash_version=3))
    assert values(provider, "two")["rollout"] == own_rollout(publisher)
    assert "Traceback" not in provider.output()


def test_flagd_for_node_follows_and_agrees_with_version_2_of_the_hash(
    quorate_server: Server, publisher: sync.Client, start: Start
) -> None:
    provider = start("node", PROGRAMS / "flagd-node.mjs", port(quorate_server))
    # It doesn't hash UTF-8, so only the keys in ASCII agree.
    assert values(provider, "one")["rollout"] == own_rollout(publisher)[:100]

    publisher.set("/flags/app", document("two"))
    values(provider, "two")


def test_the_mode_rpc_is_refused_with_the_remedy(quorate_server: Server) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{port(quorate_server)}") as channel:
        for version in ["v1", "v2"]:
            resolve = channel.unary_unary(f"/flagd.evaluation.{version}.Service/ResolveBoolean")
            with pytest.raises(grpc.RpcError, match="in-process mode"):
                resolve(b"", timeout=LIMIT)


def test_the_web_provider_for_ofrep_follows(
    quorate_server: Server, publisher: sync.Client, start: Start
) -> None:
    address = f"http://{quorate_server.http[0]}/flags/app"
    provider = start("node", PROGRAMS / "ofrep-web.mjs", address)
    values(provider, "one")

    publisher.set("/flags/app", document("two"))
    values(provider, "two")


def test_flags_that_gunicorn_has_preloaded_follow_in_its_workers(
    quorate_server: Server, publisher: sync.Client, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_ENDPOINTS", quorate_server.endpoints)
    options = ["--preload", "--workers", "2", "--timeout", "120", "--bind", "127.0.0.1:0"]
    gunicorn = start(sys.executable, "-m", "gunicorn", *options, "preloaded_flags:app")
    url = gunicorn.wait_for(r"Listening at: (\S+) ")
    assert request("GET", url) == (200, "far-one far-one")

    publisher.set("/flags/app", document("two"))
    wait_until(lambda: request("GET", url) == (200, "far-two far-two"))
    assert gunicorn.terminate() == 0
    assert "Traceback" not in gunicorn.output()


def test_the_provider_starts_and_reports_changes_under_gevent(
    quorate_server: Server, publisher: sync.Client, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_ENDPOINTS", quorate_server.endpoints)
    program = start(sys.executable, PROGRAMS / "greenlet_flags.py")
    program.wait_for("far-one")

    publisher.set("/flags/app", document("two"))
    assert program.wait() == 0
    assert program.output().split()[-1] == "far-two"
