"""The whole contract, with the same results in both languages."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quorate_recipe.testing import Bench, RecipeError
from support import HERE, quorate


def hooks(bench: Bench) -> list[Any]:
    return [bench.get(path) for path in bench.paths() if path.startswith("hooks/")]


def test_arguments_get_their_defaults(bench: Bench) -> None:
    defaults = ["a", 3, 0.5, None, None, None, False]
    assert bench.query("arguments", {"key": "a"}) == defaults
    assert bench.query("arguments", {"key": "a", "count": None, "v": 1}) == defaults

    at_limits = {"key": "ä" * 100, "count": 10, "ratio": 1, "short-text": "😀😀😀"}
    given = at_limits | {"size": "large", "ids": [0, 1_000_000], "forced": True}
    assert bench.query("arguments", given) == list(given.values())


@pytest.mark.parametrize(
    ("args", "detail"),
    [
        ({"key": None}, "`key` is missing"),
        ({"key": "a/b"}, "`key` is a name of 1 to 200 bytes without `/`"),
        ({"key": "ä" * 100 + "a"}, "`key` is a name of 1 to 200 bytes without `/`"),
        ({"key": ".."}, "`key` is a name of 1 to 200 bytes without `/`"),
        ({"count": 11}, "`count` is an integer from 1 to 10"),
        ({"count": 1.5}, "`count` is an integer from 1 to 10"),
        ({"count": True}, "`count` is an integer from 1 to 10"),
        ({"ratio": "1"}, "`ratio` is a number from 0 to 1"),
        ({"short-text": "four"}, "`short-text` is text of at most 3 characters"),
        ({"size": "medium"}, "`size` is one of small, large"),
        ({"ids": [1, 2, 3]}, "`ids` is a list of at most 2 items, each an integer from 0 to"),
        ({"ids": [-1]}, "`ids` is a list of at most 2 items, each an integer from 0 to"),
        ({"forced": 1}, "`forced` is true or false"),
        ({"other": 1}, "unknown argument `other`"),
        ({"__proto__": {}}, "unknown argument `__proto__`"),
        ({"v": 2}, "unknown argument `v`"),
        (b"[]", "arguments are a JSON object"),
        (b"null", "arguments are a JSON object"),
        (b'{"key":', "not JSON, at byte 7"),
        (b'{"key":"\xff"}', "not JSON, at byte 8"),
        (b'{"key":"\\ud800"}', "not JSON"),
        (b"[" * 33 + b"]" * 33, "nested too deeply: limit 32"),
    ],
)
def test_wrong_arguments_are_named(bench: Bench, args: Any, detail: str) -> None:
    with pytest.raises(RecipeError) as refused:
        bench.query("arguments", args if isinstance(args, bytes) else {"key": "a"} | args)
    assert refused.value.code == "bad-arguments"
    assert detail in refused.value.detail


def test_a_method_has_one_kind(bench: Bench) -> None:
    session = bench.session()
    for method in ["arguments", "nothing", "constructor"]:
        with pytest.raises(RecipeError, match="unknown-method"):
            bench.call(session, method, {"key": "a"})
    with pytest.raises(RecipeError, match="unsupported"):
        bench.query("count")
    with pytest.raises(RecipeError, match="read-only: written"):
        bench.query("write-in-query")


def test_json_is_written_as_in_rust(bench: Bench) -> None:
    value = {"z": [None, True, -(2**53) + 1, 2**53 - 1, 0.1, -1.25], "ä": '"\\\n\x01😀', "a": {}}
    reply = bench.call(bench.session(), "echo", json.dumps({"value": value}).encode())

    expected = json.dumps(
        {"value": value}, sort_keys=True, separators=(",", ":"), ensure_ascii=False
    )
    assert reply == expected.encode()


def test_nothing_in_memory_outlives_a_call(bench: Bench) -> None:
    session = bench.session()
    assert [bench.call(session, "count") for _ in range(3)] == [{"counted": 1}] * 3

    numbers = bench.call(session, "random") + bench.call(session, "random")
    assert len(set(numbers)) == 4
    assert all(0 <= number < 1 for number in numbers)


def test_the_context_is_that_of_the_entry(bench: Bench) -> None:
    session = bench.session()
    first = bench.call(session, "context")

    # Beyond 2^31 and 2^47, where the interpreters change their representation of integers.
    bench.advance(2**50)
    assert bench.call(session, "context") == {
        "now": first["now"] + 2**50,
        "zxid": first["zxid"] + 2,
        "session": session,
        "cxid": 2,
        "alive": [True, False],
        "instance": "probe",
        "config": {"size": 3},
        "writes": 256,
    }


def test_znodes_are_created_listed_changed_and_deleted(bench: Bench) -> None:
    session = bench.session()
    for path in ["p", "p/c", "p/a", "p/b"]:
        bench.call(session, "create", {"path": path, "value": [path]})

    page = bench.query("list", {"path": "p", "after": "a", "limit": 1})
    assert page == {"names": ["b"], "values": [["p/b"]]}
    assert bench.query("list", {"path": "none", "limit": 1}) == {"names": [], "values": []}

    change = {"path": "p", "value": 12, "version": 0}
    assert bench.call(session, "set", change) == {"error": None}
    assert bench.call(session, "set", change) == {"error": "bad-version"}
    assert bench.call(session, "set", change | {"path": "none"}) == {"error": "no-node"}
    assert bench.call(session, "set", change | {"path": "../lock"}) == {"error": "bad-path"}
    assert bench.query("stat", {"path": "p"}) == [True, [1, 3, 2, None]]
    assert bench.query("stat", {"path": "none"}) == [False, None]

    assert bench.call(session, "delete", {"path": "p/a"}) == [True]
    assert bench.call(session, "delete", {"path": "p/a"}) == [False]
    assert bench.call(session, "delete", {"path": "p", "all": True}) == [3]
    assert bench.paths() == ["hooks"]


def test_a_znode_expires(bench: Bench) -> None:
    bench.call(bench.session(), "create", {"path": "brief", "value": 1, "ttl-ms": 500})
    bench.advance(499)
    assert bench.get("brief") == 1
    bench.advance(2)
    assert bench.get("brief") is None


def test_a_failure_undoes_the_call(bench: Bench) -> None:
    with pytest.raises(RecipeError) as refused:
        bench.call(bench.session(), "refuse")

    assert (refused.value.code, refused.value.detail) == ("conflict", "refused on purpose")
    assert (bench.paths(), bench.events()) == (["hooks"], [])


@pytest.mark.parametrize("data", [b"", b"12", bytes(range(256))], ids=["empty", "json", "all"])
def test_bytes_stay_as_they_are(bench: Bench, data: bytes) -> None:
    assert bench.call(bench.session(), "put-bytes", data) == data[::-1]
    assert bench.get("bytes", raw=True) == data
    assert bench.query("get-bytes", b"") == data


def test_waiting_calls_are_answered_later(bench: Bench) -> None:
    session = bench.session()
    first, second, other = (bench.wait(session, "wait", {"tag": tag}) for tag in "aab")
    assert bench.answer(first) is None

    assert bench.call(session, "wake", {"tag": "a"}) == [True, True]
    assert [bench.answer(call) for call in (first, second)] == [{"note": ["a"]}] * 2
    assert bench.answer(other) is None

    assert bench.call(session, "wake", {"tag": "b", "fail": True}) == [True]
    with pytest.raises(RecipeError, match="not-found: gone"):
        bench.answer(other)
    with pytest.raises(RecipeError, match="would-block"):
        bench.call(session, "wait", {"tag": "a", "wait-ms": 0})


def test_lost_calls_reach_their_hook(bench: Bench) -> None:
    session = bench.session()
    late = bench.wait(session, "wait", {"tag": "late", "wait-ms": 500})
    cancelled = bench.wait(session, "wait", {"tag": "other"})

    bench.cancel(cancelled)
    bench.advance(499)
    assert bench.answer(late) is None
    bench.advance(1)

    for call, code in [(late, "deadline-passed"), (cancelled, "cancelled")]:
        with pytest.raises(RecipeError, match=code):
            bench.answer(call)
    assert hooks(bench) == [
        ["lost", session, "cancelled", ["other"]],
        ["lost", session, "deadline", ["late"]],
    ]


@pytest.mark.parametrize(("end", "reason"), [(Bench.close, "closed"), (Bench.expire, "expired")])
def test_the_end_of_a_session_reaches_its_hook(
    bench: Bench, end: Callable[[Bench, int], None], reason: str
) -> None:
    session = bench.session()
    bench.call(session, "create", {"path": "mine", "value": [1], "ephemeral": True})
    call = bench.wait(session, "wait", {"tag": "a"})
    assert bench.query("stat", {"path": "mine"}) == [True, [0, 0, 3, session]]

    end(bench, session)
    assert hooks(bench) == [["closed", session, reason, [["mine", [1]]], [["a", "session-closed"]]]]
    assert bench.cost().run == "on-session-closed"
    with pytest.raises(RecipeError, match="session-expired"):
        bench.answer(call)


def test_a_full_portion_fits_into_one_run(bench: Bench) -> None:
    session = bench.session()
    for index in range(33):
        bench.call(session, "create", {"path": f"n{index:02}", "value": index, "ephemeral": True})

    bench.close(session)
    assert [len(hook[3]) for hook in hooks(bench)] == [32, 1]


def test_timers_fire_at_their_time(bench: Bench) -> None:
    session = bench.session()
    start = bench.now()
    for name, ms in [("late", 300), ("early", 100), ("never", 200)]:
        bench.call(session, "set-timer", {"name": name, "ms": ms})
    assert bench.call(session, "cancel-timer", {"name": "never"}) == [True]
    assert bench.call(session, "cancel-timer", {"name": "never"}) == [False]

    bench.advance(1000)
    assert hooks(bench) == [
        ["timer", "early", [100], start + 100],
        ["timer", "late", [300], start + 300],
    ]


def test_events_and_notices_are_sent(bench: Bench) -> None:
    session = bench.session()
    bench.call(session, "emit", {"value": {"n": 1}})

    assert bench.events() == [("topic", {"n": 1})]
    assert bench.notices() == [(session, {"n": 1})]
    assert (bench.events(), bench.notices()) == ([], [])


def test_a_plan_becomes_proposals(bench: Bench) -> None:
    session = bench.session()
    for path in ["planning", "planning/shop"]:
        bench.call(session, "create", {"path": path, "value": 0})
    assert hooks(bench) == [["proposed", "shop", 1], ["proposed", "shop", 2]]


@pytest.mark.parametrize("next_language", ["ts", "py"])
def test_a_migration_converts_the_state_in_steps(
    bench: Bench, component: Callable[[str], Path], language: str, next_language: str
) -> None:
    session = bench.session()
    bench.call(session, "create", {"path": "items", "value": 0})
    for index in range(45):
        bench.call(session, "create", {"path": f"items/{index}", "value": index})

    # A migration that fails in its last step changes nothing.
    bench.call(session, "create", {"path": "items/last", "value": "damaged"})
    with pytest.raises(RecipeError, match="last is damaged"):
        bench.upgrade(component(f"wrapped.{next_language}"))
    assert bench.get("items/0") == 0

    bench.call(session, "delete", {"path": "items/last"})
    bench.upgrade(component(f"wrapped.{next_language}"))
    items = [bench.query("item", {"key": str(index)}) for index in range(45)]
    assert items == [[1, index] for index in range(45)]

    # The old version can't read the new layout.
    with pytest.raises(RecipeError, match="layout"):
        bench.upgrade(component(f"probe.{language}"))
    assert bench.query("item", {"key": "7"}) == [1, 7]


def test_the_description_has_all_declarations(
    component: Callable[[str], Path], language: str
) -> None:
    described = quorate(HERE, "recipe", "inspect", component(f"wrapped.{language}"))
    versions = [described[name] for name in ["version", "state_version", "migrates_from"]]
    assert versions == ["2.0.0", 2, 1]
    assert described["wants"] == [
        {"wants": "@prices", "rights": "read write", "about": "the list of prices"}
    ]

    # With `sessions: all`, the hook also gets a session that has never called.
    bench = Bench(component(f"wrapped.{language}"))
    session = bench.session()
    bench.close(session)
    assert bench.get("closed") == session
