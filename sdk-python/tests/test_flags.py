"""Feature flags: without a network, with changes, and as an OpenFeature provider."""

import asyncio
import json
import threading

import pytest
from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEvent
from openfeature.exception import ErrorCode, ProviderNotReadyError
from openfeature.flag_evaluation import Reason
from openfeature.provider import ProviderStatus

import quorate
from quorate import sync
from quorate.openfeature import QuorateProvider
from quorate.testing import Server
from waiting import wait_until

PATIENCE = 30


def document(on, text="hello"):
    title = {"all": text, "pro": f"{text} for pros"}
    rule = {"if": [{"==": [{"var": "plan"}, "pro"]}, "pro", None]}
    checkout = {"state": "ENABLED", "variants": {"on": True, "off": False}, "defaultVariant": "on" if on else "off"}
    size = {"state": "ENABLED", "variants": {"all": {"width": 3}}, "defaultVariant": "all"}
    flags = {"title": {"state": "ENABLED", "variants": title, "defaultVariant": "all", "targeting": rule}}
    return json.dumps({"flags": {"checkout": checkout, "size": size, **flags}}).encode()


@pytest.fixture
def flag_set(observer, key):
    """The name of a flag set that exists."""
    name = key[-40:]
    observer.ensure_path("/flags")
    observer.create(f"/flags/{name}", document(False))
    return name


async def test_values_changes_and_snapshots(endpoints, observer, flag_set):
    async with quorate.connect(endpoints, sessionless=True, wait=False) as client:
        flags = await client.flags(flag_set, context={"targetingKey": "ann"})
        assert await flags.wait_until_live(PATIENCE)
        assert flags.bool("checkout", True) is False
        assert flags.string("title", "") == "hello"
        assert flags.string("title", "", context={"plan": "pro"}) == "hello for pros"
        assert flags.json("size", {}) == {"width": 3}
        assert flags.names() == ["checkout", "size", "title"]

        changes, problems, screen = flags.changes, flags.problems, flags.snapshot()
        observer.set(f"/flags/{flag_set}", document(True))
        assert await anext(changes) == ["checkout"]
        assert flags.bool("checkout", False) and not screen.bool("checkout", True)

        assert [flags.integer("checkout", 5) for _ in range(3)] == [5, 5, 5]
        assert "checkout" in await anext(problems)
        observer.set(f"/flags/{flag_set}", b"{")
        assert "can't be used" in await anext(problems)
        assert flags.bool("checkout", False), "the last good document counts"

        flags.set_context({"plan": "pro"})
        assert await anext(changes) == ["title"]
        found = flags.details("title", "")
        assert (found.value, found.variant, found.reason) == ("hello for pros", "pro", "TARGETING_MATCH")
        assert found.source == "live" and found.age.total_seconds() == 0
        assert flags.details("missing", 7).error_code == "FLAG_NOT_FOUND"


def test_an_app_starts_without_a_server(tmp_path):
    with Server() as server:
        with sync.connect(server.endpoints) as client:
            client.ensure_path("/flags")
            client.create("/flags/app", document(True))
            assert client.flags("app", cache=tmp_path).wait_until_live(PATIENCE)
            wait_until(lambda: list(tmp_path.glob("*.flags")))
        endpoints = server.endpoints
    with sync.connect(endpoints, sessionless=True, wait=False) as client:
        defaults = {"flags": {"new": {"state": "ENABLED", "variants": {"a": 1}, "defaultVariant": "a"}}}
        flags = client.flags("app", cache=tmp_path, defaults=defaults)
        assert flags.bool("checkout", False) and flags.integer("new", 0) == 1
        found = flags.details("checkout", False)
        assert found.source == "cache" and found.age.total_seconds() < PATIENCE
        [file] = tmp_path.iterdir()
        file.write_bytes(file.read_bytes()[:-1])
        flags = client.flags("app", cache=tmp_path)
        assert flags.bool("checkout", False) is False
        assert "damaged" in next(flags.problems)


def test_wrong_arguments_are_refused(observer):
    with pytest.raises(ValueError, match="no name of a flag set"):
        observer.flags("../app")
    with pytest.raises(ValueError, match="defaults"):
        observer.flags("app", defaults=b"{")


def test_openfeature(endpoints, observer, flag_set):
    with sync.connect(endpoints, sessionless=True, wait=False) as client:
        api.set_provider_and_wait(QuorateProvider(client.flags(flag_set), timeout=PATIENCE))
        try:
            app = api.get_client()
            found = app.get_string_details("title", "", EvaluationContext("ann", {"plan": "pro"}))
            assert (found.value, found.variant, found.reason) == ("hello for pros", "pro", Reason.TARGETING_MATCH)
            assert app.get_object_value("size", {}) == {"width": 3}
            wrong = app.get_integer_details("checkout", 5)
            assert (wrong.value, wrong.error_code) == (5, ErrorCode.TYPE_MISMATCH)
        finally:
            api.clear_providers()


def test_openfeature_uses_values_that_arrive_late(endpoints, observer, key):
    with sync.connect(endpoints, sessionless=True, wait=False) as client:
        ready = threading.Event()
        api.add_handler(ProviderEvent.PROVIDER_READY, lambda _: ready.set())
        try:
            with pytest.raises(ProviderNotReadyError, match="no flag set"):
                api.set_provider_and_wait(QuorateProvider(client.flags(key[-40:]), timeout=0.5))
            app = api.get_client()
            assert app.get_string_value("title", "Welcome") == "Welcome"
            ready.clear()
            observer.ensure_path("/flags")
            observer.create(f"/flags/{key[-40:]}", document(False))
            assert ready.wait(PATIENCE)
            assert app.get_string_value("title", "Welcome") == "hello"
        finally:
            api.clear_providers()


def test_openfeature_gets_ready_if_the_late_values_equal_the_defaults(observer, key):
    flags = observer.flags(key[-40:], defaults=document(False))
    try:
        with pytest.raises(ProviderNotReadyError):
            api.set_provider_and_wait(QuorateProvider(flags, timeout=0))

        observer.ensure_path("/flags")
        observer.create(f"/flags/{key[-40:]}", document(False))
        wait_until(lambda: api.get_client().get_provider_status() == ProviderStatus.READY)
    finally:
        api.clear_providers()


@pytest.mark.parametrize("source", ["cache", "live"])
def test_openfeature_is_stale_after_a_start_without_the_cluster(observer, flag_set, tmp_path, source):
    flags = observer.flags(flag_set, cache=tmp_path)
    wait_until(lambda: list(tmp_path.glob("*.flags")))
    observer.pause()
    wait_until(lambda: flags.status.age)
    if source == "cache":
        flags = observer.flags(flag_set, cache=tmp_path)
    assert flags.status.source == source

    api.set_provider_and_wait(QuorateProvider(flags))
    try:
        wait_until(lambda: api.get_client().get_provider_status() == ProviderStatus.STALE)
        observer.resume()
        wait_until(lambda: api.get_client().get_provider_status() == ProviderStatus.READY)
    finally:
        observer.resume()
        api.clear_providers()


def test_the_cache_may_be_in_the_home_folder(observer, flag_set, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))

    flags = observer.flags(flag_set, cache="~/.cache/app")
    assert flags.wait_until_live(PATIENCE)

    [file] = wait_until(lambda: list(tmp_path.rglob("*.flags")))
    assert file.parent == tmp_path / "home/.cache/app"


@pytest.mark.parametrize("reopen", [None, False])
def test_flags_and_their_provider_outlive_the_session(endpoints, observer, flag_set, reopen):
    with sync.connect(endpoints, reopen=reopen) as client:
        flags = client.flags(flag_set)
        api.set_provider_and_wait(QuorateProvider(flags, timeout=PATIENCE))
        try:
            app = api.get_client()
            client.pause()
            wait_until(lambda: app.get_provider_status() == ProviderStatus.STALE)

            observer.admin.close_session(client.session_id)
            client.resume()
            wait_until(lambda: app.get_provider_status() == ProviderStatus.READY)

            observer.set(f"/flags/{flag_set}", document(True))
            wait_until(lambda: flags.bool("checkout", False))
            assert flags.status.problem == ""
            assert client.state == ("Lost" if reopen is False else "Connected")
            assert client.flags(flag_set).wait_until_live(PATIENCE), "flags can be opened after the loss, too"
        finally:
            api.clear_providers()


async def test_a_pause_in_the_background(endpoints, observer, flag_set):
    async with quorate.connect(endpoints, sessionless=True, wait=False) as client:
        flags = await client.flags(flag_set)
        assert await flags.wait_until_live(PATIENCE)
        client.pause()
        while client.state == "Connected":
            await asyncio.sleep(0.005)
        changes = flags.changes
        observer.set(f"/flags/{flag_set}", document(True))
        client.resume()
        assert await anext(changes) == ["checkout"]


async def test_changes_end_when_the_client_is_closed(endpoints):
    async with quorate.connect(endpoints, sessionless=True, wait=False) as client:
        changes = (await client.flags("unpublished")).changes
    assert [names async for names in changes] == []


def test_a_cache_with_an_owner_outlives_the_token(endpoints, flag_set, tmp_path):
    with sync.connect(endpoints) as client:
        flags = client.flags(flag_set, cache=tmp_path, cache_owner="ann")
        wait_until(lambda: list(tmp_path.glob("*.flags")))

    with sync.connect(endpoints, token="qt_unknown", sessionless=True, wait=False) as client:
        for owner, title in [("ann", "hello"), ("bob", "default"), (None, "default")]:
            flags = client.flags(flag_set, cache=tmp_path, cache_owner=owner)
            assert flags.string("title", "default") == title


def test_a_refusal_is_logged_once_when_a_default_counts(endpoints, flag_set, caplog):
    with sync.connect(endpoints, token="qt_unknown", sessionless=True, wait=False) as client:
        flags = client.flags(flag_set)
        wait_until(lambda: flags.string("title", "default") and caplog.records)
        assert flags.string("title", "default") == "default"
        assert caplog.messages == [flags.status.problem]
        assert "the flags are not updated" in caplog.text
