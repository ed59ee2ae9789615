"""Tests of the real component. `Bench` builds the recipe in the folder that it gets."""

from pathlib import Path

import pytest

from quorate_recipe.testing import Bench, RecipeError


@pytest.fixture
def bench() -> Bench:
    return Bench(Path(__file__).parent.parent)


def test_the_limit_holds_in_every_window(bench: Bench) -> None:
    session = bench.session()
    args = {"key": "ann", "limit": 2, "window-ms": 1000}

    assert bench.call(session, "hit", args) == {"allowed": True, "left": 1}
    bench.advance(600)
    assert bench.call(session, "hit", args) == {"allowed": True, "left": 0}
    bench.advance(399)
    assert bench.call(session, "hit", args) == {"allowed": False, "retry-ms": 1}
    bench.query("invariant", {"limit": 2})

    bench.advance(1)
    assert bench.call(session, "hit", args)["allowed"]
    assert bench.cost().fuel < 500_000, "a call needs a small part of its 2,000,000 fuel"


def test_nothing_is_kept_of_a_quiet_key(bench: Bench) -> None:
    bench.call(bench.session(), "hit", {"key": "ann"})
    assert bench.paths() == ["ann"]

    bench.advance(2000)
    assert bench.paths() == []


def test_wrong_arguments_are_refused(bench: Bench) -> None:
    for args in [{"key": "ann", "limit": 0}, {"key": "status"}]:
        with pytest.raises(RecipeError) as refused:
            bench.call(bench.session(), "hit", args)
        assert refused.value.code == "bad-arguments"
