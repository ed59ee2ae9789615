"""The commands of the manual as they are typed, and the simulator with bugs in the templates."""

import json
from pathlib import Path

import pytest

from support import PROGRAM, check_types, quorate, run


@pytest.fixture
def project(tmp_path: Path, language: str) -> Path:
    run(tmp_path, "quorate", "recipe", "new", "limiter", "--lang", language)
    return tmp_path / "limiter"


def plant(project: Path, language: str, right: str, wrong: str) -> None:
    source = project / f"src/limiter.{language}"
    assert source.read_text().count(right) == 1
    source.write_text(source.read_text().replace(right, wrong))


def test_a_new_recipe_passes_its_tests_and_the_simulator(project: Path, language: str) -> None:
    if language == "ts":
        assert "pass 3" in run(project, "npm", "test")
    else:
        assert "3 passed" in run(project, "pytest")
    check_types(project, language)

    run(project, "quorate", "recipe", "build")
    assert "30 seeds hold" in run(project, "quorate", "recipe", "sim", "--seeds", "30")
    assert quorate(project, "recipe", "check")["warnings"] == []


def test_one_command_tests_builds_and_simulates(project: Path) -> None:
    assert "100 seeds hold" in run(project.parent, PROGRAM, "recipe", "test", "limiter")


def test_the_simulator_and_the_tests_find_a_planted_bug(project: Path, language: str) -> None:
    right = "hits.length >= args.limit" if language == "ts" else "len(times) >= limit"
    plant(project, language, right, right.replace(">=", ">"))
    # A low limit is reached in a short run.
    plant(project, language, "(1, 1000, 10)", "(1, 1000, 1)")

    run(project, "quorate", "recipe", "build")
    found = run(project, "quorate", "recipe", "sim", "--seeds", "1000", code=1)
    assert "has 2 hits" in found
    assert "the recipe's own tests fail" in run(project, "quorate", "recipe", "test", code=1)


def test_help_comes_from_the_declared_arguments(project: Path) -> None:
    quorate(project, "recipe", "build")
    methods = quorate(project, "recipe", "inspect")["methods"]

    assert methods[0] == {
        "method": "hit",
        "kind": "call",
        "about": "key (a name of 1 to 200 bytes without `/`), "
        "limit? (an integer from 1 to 1000; default 10), "
        "window-ms? (an integer from 1 to 86400000; default 1000) "
        "-> allowed, and left or retry-ms",
    }


def test_a_bench_without_the_program_says_how_to_get_it(project: Path, language: str) -> None:
    command = ["npm", "test"] if language == "ts" else ["pytest"]
    printed = run(project, "sh", "-c", '"$@" >&2', "sh", *command, code=1, QUORATE_BIN="/none")
    assert "cannot start /none" in printed
    assert "install the package quorate-server" in printed


def test_the_bench_answers_a_wrong_request_and_continues(tmp_path: Path) -> None:
    requests = ["hello", '{"op":"run","bench":0,"step":{"op":"now"}}']
    (tmp_path / "requests.jsonl").write_text("\ufeff" + "\r\n".join(requests))

    lines = run(tmp_path, "sh", "-c", "quorate recipe bench < requests.jsonl").splitlines()
    first, second = (json.loads(line)["error"]["message"] for line in lines)
    assert first.startswith("the request: expected value")
    assert second == "no bench 0 was started"
