"""Runs the code of docs/recipes/tutorial.md. The first line of a block names its file."""

import re
import shutil
from pathlib import Path

import pytest
from quorate.testing import Server

from support import NODE_TOOLS, ROOT, check_types, quorate, run

TUTORIAL = (ROOT / "docs/recipes/tutorial.md").read_text()
FILES = {
    "ts": ["src/seats.ts", "test/seats.test.mjs", "sim.toml"],
    "py": ["src/seats.py", "tests/test_seats.py", "sim.toml"],
}
TESTS = {"ts": ["npm", "test"], "py": ["pytest"]}


def source_of(file: str) -> str:
    block = rf"^```\w+\n((?://|#) {re.escape(file)}(?:, continued)?\n.*?)^```"
    parts = re.findall(block, TUTORIAL, re.MULTILINE | re.DOTALL)
    assert parts, file
    return "\n".join(parts)


@pytest.fixture
def project(tmp_path: Path, language: str) -> Path:
    run(tmp_path, "quorate", "recipe", "new", "seats", "--lang", language)
    for file in FILES[language]:
        assert (tmp_path / "seats" / file).exists()
        (tmp_path / "seats" / file).write_text(source_of(file))
    return tmp_path / "seats"


def test_the_recipe_passes_its_tests_and_the_simulator(project: Path, language: str) -> None:
    run(project, *TESTS[language])
    check_types(project, language)

    run(project, "quorate", "recipe", "build")
    assert "60 seeds hold" in run(project, "quorate", "recipe", "sim", "--seeds", "60")


def test_only_the_simulator_finds_the_bug(project: Path, language: str) -> None:
    right, wrong = {
        "ts": ("sold`)\n    passOn(seat)", "sold`)\n    tree.delete(`seats/${seat}`)"),
        "py": ('sold")\n    pass_on(seat)', 'sold")\n    tree.delete(f"seats/{seat}")'),
    }[language]
    source = project / FILES[language][0]
    assert source.read_text().count(right) == 1
    source.write_text(source.read_text().replace(right, wrong))

    run(project, *TESTS[language])
    run(project, "quorate", "recipe", "build")
    found = run(project, "quorate", "recipe", "sim", "--seeds", "1000", code=1)
    assert re.search("a customer waits for 7., which is not on hold.*; again: quorate", found)


@pytest.mark.parametrize("language", ["ts"])
def test_the_recipe_is_installed_and_called_with_its_types(project: Path, server: Server) -> None:
    [commands] = re.findall(r"```\n(quorate recipe install .*?)```", TUTORIAL, re.DOTALL)
    run(project, "quorate", "recipe", "build")
    run(project, "quorate", "recipe", "check")  # Compiles it for the nodes, without a time limit.
    printed = run(project, "sh", "-ec", commands, QUORATE_ENDPOINTS=server.endpoints)
    assert printed.endswith('{"customer":"ann"}\n')

    described = quorate(project, "recipe", "describe", "seats", QUORATE_ENDPOINTS=server.endpoints)
    assert "hold-ms? (an integer from 1 to 3600000; default 300000)" in str(described["methods"])

    # As after `npm install quorate @types/node`.
    (project / "node_modules").mkdir()
    (project / "node_modules/quorate").symlink_to(ROOT / "sdk-node")
    (project / "node_modules/@types").symlink_to(NODE_TOOLS / "@types")
    shop = project / "src/shop.ts"
    shop.write_text(source_of("src/shop.ts"))

    tsc = NODE_TOOLS / ".bin/tsc"
    run(project, tsc, "--noEmit", "false", "--rootDir", "src", "--outDir", "out")
    printed = run(project, "node", "out/shop.js", QUORATE_ENDPOINTS=server.endpoints)
    assert printed == "{ customer: 'bob' }\n"

    shutil.rmtree(project / "out")
    shop.write_text(shop.read_text().replace("customer: 'bob'", "customer: 7"))
    refused = run(project, "sh", "-c", f"! {tsc}")
    assert "Type 'number' is not assignable to type 'string'" in refused
