"""Mistakes that show when a recipe runs. Each error names the place or the limit."""

from collections.abc import Callable
from pathlib import Path

import pytest

from quorate_recipe.testing import Bench, RecipeError
from support import place


def mistake(bench: Bench, kind: str) -> RecipeError:
    session = bench.session()
    with pytest.raises(RecipeError) as failed:
        bench.call(session, "mistake", {"kind": kind})

    assert bench.call(session, "count") == {"counted": 1}, "the next call works"
    return failed.value


def test_an_exception_has_the_lines_of_the_source(bench: Bench, language: str) -> None:
    error = mistake(bench, "exception")
    message, thrown, caller, *_ = error.detail.splitlines()

    assert error.code == "internal"
    assert message.endswith("Error: on purpose")
    assert thrown == f"    at fail ({place(f'probe.{language}', 'thrown')}"
    assert caller.endswith(place(f"probe.{language}", "caller"))


@pytest.mark.parametrize(
    ("kind", "message"),
    [("tree", "TreeError: no-node: no/parent"), ("path", "expected a string, not a value of")],
)
def test_an_error_of_the_library_has_the_line_of_its_caller(
    bench: Bench, language: str, kind: str, message: str
) -> None:
    first, second, *_ = mistake(bench, kind).detail.splitlines()
    assert message in first
    assert second.endswith(place(f"probe.{language}", kind))


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        ("nan", "NaN and infinity are not JSON"),
        ("set", "is not JSON"),
        ("cycle", "contains itself, or is nested too deeply: limit 32"),
        ("wait", "can wait"),
        ("promise", "a recipe can't be async"),
    ],
)
def test_a_wrong_result_names_its_method(bench: Bench, kind: str, message: str) -> None:
    error = mistake(bench, kind)
    assert message in error.detail
    assert error.detail.endswith("in the method mistake")


def test_an_endless_loop_names_the_limit(bench: Bench) -> None:
    error = mistake(bench, "loop")
    assert error.code == "out-of-fuel"
    assert "2 million" in error.detail


def test_too_much_memory_ends_only_the_call(bench: Bench) -> None:
    error = mistake(bench, "memory")
    assert error.code == "trapped"
    assert "16 MiB" in error.detail


def test_deep_recursion_names_its_place(bench: Bench, language: str) -> None:
    assert bench.query("recurse", {"depth": 36}) == [36]

    with pytest.raises(
        RecipeError, match=r"(?i)maximum (call stack size|recursion depth)"
    ) as failed:
        bench.query("recurse", {"depth": 1_000_000})
    assert place(f"probe.{language}", "recursion") in failed.value.detail


def test_a_failing_hook_fails_the_test(bench: Bench, language: str) -> None:
    bench.call(bench.session(), "set-timer", {"name": "broken", "ms": 10})

    with pytest.raises(RecipeError, match=r"hook-failed: on-timer: .*on purpose") as failed:
        bench.advance(10)
    assert place(f"probe.{language}", "thrown") in failed.value.detail


def test_javascript_never_rounds_an_integer(component: Callable[[str], Path]) -> None:
    bench = Bench(component("probe.ts"))
    limit = r"the integer 9007199254740992 is beyond JavaScript's limit of 2\^53 - 1"

    with pytest.raises(RecipeError, match=f"bad-arguments: .*{limit}"):
        bench.call(bench.session(), "echo", {"value": 2**53})

    error = mistake(bench, "large")
    assert "limit of 2^53 - 1" in error.detail
    assert place("probe.ts", "large") in error.detail


def test_a_promise_that_is_not_returned_undoes_the_call(component: Callable[[str], Path]) -> None:
    bench = Bench(component("probe.ts"))
    error = mistake(bench, "unawaited")

    assert "some code waits for a promise" in error.detail
    assert error.detail.endswith("in the method mistake")
    assert bench.paths() == ["hooks"]


def test_python_keeps_large_integers(component: Callable[[str], Path]) -> None:
    bench = Bench(component("probe.py"))
    value = [2**46, 2**47, 2**53, 2**53 + 1, -(2**63), 2**64, 10**40]
    assert bench.call(bench.session(), "echo", {"value": value}) == {"value": value}


def test_the_bench_refuses_what_a_test_cannot_mean(bench: Bench) -> None:
    session = bench.session()
    with pytest.raises(RecipeError, match=r"wait waits; use bench\.wait"):
        bench.call(session, "wait", {"tag": "a"})
    with pytest.raises(RecipeError, match="count has answered at once"):
        bench.wait(session, "count")
    with pytest.raises(RecipeError, match="no waiting call has had the id 1"):
        bench.answer(1)
    with pytest.raises(RecipeError, match="the request: invalid value"):
        bench.advance(-1)

    bench.close(session)
    with pytest.raises(RecipeError, match=f"the session {session} is not open"):
        bench.call(session, "count")
    with pytest.raises(RecipeError, match=r"nothing\.wasm: No such file"):
        Bench("nothing.wasm")
