"""Fixtures. A component takes seconds to compile, so each one is built once for all tests."""

import functools
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from quorate.testing import Server

from quorate_recipe.testing import Bench
from support import HERE, build, write_project


@pytest.fixture(scope="session", params=["ts", "py"])
def language(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="session")
def component(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """Returns the component of a file in `recipes`."""

    @functools.cache
    def of(file: str) -> Path:
        source = (HERE / "recipes" / file).read_text()
        return build(write_project(tmp_path_factory.mktemp("recipe"), {file: source}))

    return of


@pytest.fixture
def bench(language: str, component: Callable[[str], Path]) -> Bench:
    return Bench(component(f"probe.{language}"), config={"size": 3})


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    """Three nodes, so that they could differ."""
    with Server(nodes=3) as started:
        yield started
