"""`quorate recipe build`: imports, files as editors save them, and mistakes that it finds."""

from pathlib import Path

import pytest

from quorate_recipe.testing import Bench, RecipeError
from support import build, quorate, run, write_project

IMPORTS = {
    "ts": "import { call, int, query, recipe, tree } from 'quorate/recipe'\n",
    "py": "from quorate_recipe import call, integer, query, recipe, tree\n",
}
DECLARATION = {
    "ts": "export default recipe({ name: 'a', version: '1', methods: { m: call({}, () => 1) } })\n",
    "py": 'recipe("a", "1")\n@call()\ndef m():\n    return 1\n',
}


def refusal(folder: Path, files: dict[str, str | bytes], code: int = 1) -> str:
    message = run(write_project(folder, files), "quorate", "recipe", "build", code=code)
    assert not list(folder.glob("*.wasm"))
    return message


# Each mistake begins in line 2.
MISTAKES = [
    ("ts", "const a = (1", ["SyntaxError", "a.ts:3"]),
    ("ts", "let a = 1; let a = 2", ["SyntaxError", "a.ts:2"]),
    ("ts", "await Promise.resolve()", ["SyntaxError", "a.ts:2"]),
    ("ts", "import fs from 'node:fs'; fs.read()", ["cannot import 'node:fs'", "a.ts:2"]),
    ("ts", "import b from './b'; b()", ["cannot import './b'", "a.ts:2"]),
    ("ts", "call({}, async () => 1)", ["can't be async", "a.ts:2"]),
    ("ts", "const f = () => import('./b')", ["import() is async", "a.ts:2"]),
    ("ts", "Promise.resolve().then(() => 1)", ["waits for a promise", "in a.ts"]),
    ("ts", "call({ n: 5 }, () => 1)", ["`n` needs a type", "a.ts:2"]),
    ("ts", "int(1, 2 ** 53)", ["within 2^53 - 1", "a.ts:2"]),
    ("ts", "int(1, 5, 6)", ["the default 6 is not an integer from 1 to 5", "a.ts:2"]),
    ("ts", "tree.get('a')", ["without a cluster", "a.ts:2"]),
    ("ts", "setTimeout(() => {})", ["setTimeout is not defined", "a.ts:2"]),
    ("ts", "const f = (): number => 1 + f(); f()", ["Maximum call stack size", "a.ts:2"]),
    ("ts", "for (;;) {}", ["doesn't end within its limit of", "endless loop"]),
    ("ts", "export const a = new Uint8Array(4e6).fill(1)", ["too large", "limit 4194304"]),
    ("ts", "recipe({ onTimr() {} })", ["a recipe has no `onTimr`", "a.ts:2"]),
    ("ts", "namespace N { export const n = 1 }", ["namespace", "a.ts:2"]),
    ("py", "a = 1 +", ["SyntaxError", "a.py:2"]),
    ("py", "a = [*[1], 2]", ["SyntaxError", "a.py:2"]),
    ("py", "import requests", ["no module named 'requests'", "a.py:2", "from pip don't run"]),
    ("py", "import time", ["no module named 'time'", "a.py:2"]),
    ("py", "def f():\n    import json", ["can't import in a function", "a.py:3"]),
    ("py", "def f():\n    from json import loads", ["can't import in a function", "a.py:3"]),
    ("py", "@call()\nasync def f():\n    pass", ["`f` can't be async", "a.py:"]),
    ("py", "@call\ndef f():\n    pass", ["write @call() with parentheses", "a.py:"]),
    ("py", "call(n=5)", ["`n` needs a type", "a.py:2"]),
    ("py", "integer(5, 1)", ["needs two integers in order", "a.py:2"]),
    ("py", "integer(1, 5, 6)", ["the default 6 is not an integer from 1 to 5", "a.py:2"]),
    ("py", "tree.get('a')", ["without a cluster", "a.py:2"]),
    ("py", "open('a')", ["a recipe has no files", "a.py:2"]),
    ("py", "f = lambda: f()\nf()", ["maximum recursion depth exceeded: limit 40", "a.py:2"]),
    ("py", "while True:\n    pass", ["doesn't end within its limit of", "endless loop"]),
    ("py", "a = b'1' * 4_000_000", ["too large", "limit 4194304"]),
]


@pytest.mark.parametrize(("kind", "mistake", "parts"), MISTAKES)
def test_a_mistake_is_named_with_its_place_or_limit(
    tmp_path: Path, kind: str, mistake: str, parts: list[str]
) -> None:
    message = refusal(tmp_path, {f"a.{kind}": f"{IMPORTS[kind]}{mistake}\n{DECLARATION[kind]}"})
    assert [part for part in parts if part not in message] == [], message


def test_a_component_that_only_a_node_would_find_too_large_is_refused(tmp_path: Path) -> None:
    def source(blocks: int) -> dict[str, str | bytes]:
        data = f"data = [b'1' * 20_000 for _ in range({blocks})]\n"
        return {"a.py": IMPORTS["py"] + data + DECLARATION["py"]}

    # Each block takes 20 KiB, and a node adds more than that.
    small = build(write_project(tmp_path / "small", source(1))).stat().st_size
    message = refusal(tmp_path / "large", source(1 + (4 * 1024 * 1024 - small) // 20_480))
    assert "once call depth is counted, limit 4194304" in message


def test_a_file_without_a_recipe_is_refused(tmp_path: Path, language: str) -> None:
    file = f"a.{language}"
    assert "recipe(" in refusal(tmp_path, {file: ""})
    assert "not UTF-8" in refusal(tmp_path, {file: "ä".encode("utf-16")})

    source = IMPORTS[language] + DECLARATION[language]
    wrong_name = source.replace("'a'", "'A b'").replace('"a"', '"A b"')
    assert "a recipe's name is 1 to 64 lower-case" in refusal(tmp_path, {file: wrong_name})

    (tmp_path / file).unlink()
    assert f"{file}: No such file" in run(tmp_path, "quorate", "recipe", "build", code=1)


def test_a_folder_without_a_recipe_says_how_to_name_one(tmp_path: Path) -> None:
    (tmp_path / "package.json").write_text("{}")
    assert "names no recipe: add" in run(tmp_path, "quorate", "recipe", "build", code=2)

    (tmp_path / "package.json").write_text("{")
    assert "package.json: EOF" in run(tmp_path, "quorate", "recipe", "build", code=2)


def test_a_program_without_interpreters_says_how_to_get_them(tmp_path: Path, language: str) -> None:
    write_project(tmp_path, {f"a.{language}": IMPORTS[language] + DECLARATION[language]})
    message = run(tmp_path, "quorate", "recipe", "build", code=1, QUORATE_INTERPRETERS="/none")
    assert "the interpreter is missing" in message
    assert "`quorate-server` for pip and npm" in message


def test_the_same_source_gives_the_same_bytes(tmp_path: Path, language: str) -> None:
    source = IMPORTS[language] + DECLARATION[language]
    as_on_windows = "\ufeff" + source.rstrip().replace("\n", "\r\n")

    clean = write_project(tmp_path / "clean", {f"a.{language}": source})
    other = write_project(tmp_path / "another folder", {f"a.{language}": as_on_windows})
    first, second = (quorate(folder, "recipe", "build")["sha256"] for folder in (clean, other))
    assert first == second


def test_javascript_imports_files_and_packages(tmp_path: Path) -> None:
    main = """\
import { query, recipe } from 'quorate/recipe'
import twice from 'old'
import { half } from '@new/one'
import sizes from './sizes.json'
import { fail, Level } from './lib/more.js'
const loaded = Date.now()
const all = query({}, () => [twice(sizes.small), half(8), Level.High, loaded, Date.now()])
export default recipe({ name: 'a', version: '1', methods: { all, fail: query({}, fail) } })
"""
    more = "export enum Level { Low, High }\nexport function fail(): never {\n  throw Error('x')\n}"
    files: dict[str, str | bytes] = {
        "src/a.js": main,
        "src/sizes.json": '{"small": 3}',
        "src/lib/more.ts": more,
        "node_modules/old/index.js": "module.exports = (n) => 2 * n",
        "node_modules/@new/one/package.json": '{"exports": {".": {"import": "./one.mjs"}}}',
        "node_modules/@new/one/one.mjs": "export const half = (n) => n / 2",
    }

    bench = Bench(write_project(tmp_path, files))
    assert bench.query("all") == [6, 4, 1, 0, bench.now()]
    with pytest.raises(RecipeError, match=r"at fail \(src/lib/more\.ts:3\)"):
        bench.query("fail")


def test_python_imports_modules_and_packages(tmp_path: Path) -> None:
    main = "from parts.more import fail\nimport sizes\n" + IMPORTS["py"] + DECLARATION["py"]
    files: dict[str, str | bytes] = {
        "src/a.py": main + "query()(fail)\n@query()\ndef small():\n    return sizes.SMALL\n",
        "src/sizes.py": "SMALL = 3",
        "src/unused.py": "import requests",
        "src/parts/__init__.py": "",
        "src/parts/text.py": "MESSAGE = 'x'",
        "src/parts/more.py": "from .text import MESSAGE\ndef fail():\n    raise KeyError(MESSAGE)",
    }

    bench = Bench(write_project(tmp_path, files))
    assert bench.query("small") == 3
    with pytest.raises(RecipeError, match=r"at fail \(parts/more\.py:3\)"):
        bench.query("fail")
