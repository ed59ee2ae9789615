"""Compares MicroPython in a component with the CPython that runs these tests.

Each case is a program whose last line is its result. docs/recipes/python.md lists the differences.
"""

import random
import runpy
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quorate_recipe.testing import Bench
from support import HERE

Evaluate = Callable[[str, Any], list[str]]
in_cpython: Evaluate = runpy.run_path(str(HERE / "recipes/evaluate.py"))["evaluate"]

CHANGE_A_DICTIONARY = """
d = {}
for value, (step, key) in enumerate(data):
    if step == "set": d[key] = value
    elif step == "pop": d.pop(key, 0)
    elif step == "copy": d = d.copy()
    elif d: d.popitem()
d, len(d)
"""


@pytest.fixture(scope="module")
def in_recipe(component: Callable[[str], Path]) -> Evaluate:
    bench = Bench(component("evaluate.py"))
    return lambda source, data: list(bench.query("evaluate", {"source": source, "data": data}))


def cases(group: str) -> list[str]:
    """Returns the programs of a file. Blank lines separate them."""
    return (HERE / f"cases/{group}.txt").read_text().strip().split("\n\n")[1:]


def assert_same(in_recipe: Evaluate, source: str, data: Any = None) -> None:
    # Of an exception, only the type is compared.
    assert in_recipe(source, data)[0] == in_cpython(source, data)[0], (source, data)


@pytest.mark.parametrize("source", cases("same"))
def test_the_result_is_the_same(in_recipe: Evaluate, source: str) -> None:
    assert_same(in_recipe, source)


@pytest.mark.parametrize("source", cases("missing"))
def test_what_is_missing_raises_an_exception(in_recipe: Evaluate, source: str) -> None:
    assert len(in_cpython(source, None)) == 1
    assert len(in_recipe(source, None)) == 2


@pytest.mark.parametrize("source", cases("different"))
def test_the_manual_lists_no_difference_that_is_gone(in_recipe: Evaluate, source: str) -> None:
    [result] = in_recipe(source, None)
    assert result != in_cpython(source, None)[0]


@pytest.mark.parametrize("seed", range(20))
def test_dictionaries_keep_the_order_of_insertion(in_recipe: Evaluate, seed: int) -> None:
    generator = random.Random(seed)
    keys = [*range(-3, 12), *"abcdefgh", "long" * 9, 2**70, 0.5, 2.0, None]
    operations = ["set"] * 8 + ["pop"] * 3 + ["popitem", "copy"]
    steps = [(generator.choice(operations), generator.choice(keys)) for _ in range(70)]

    for count in range(10, 71, 10):
        assert_same(in_recipe, CHANGE_A_DICTIONARY, steps[:count])


@pytest.mark.parametrize("seed", range(20))
def test_sorting_is_stable(in_recipe: Evaluate, seed: int) -> None:
    generator = random.Random(seed)
    pairs = [[generator.randrange(4), index] for index in range(seed * 3)]

    for reverse in [False, True]:
        arguments = f"key=lambda pair: pair[0], reverse={reverse}"
        assert_same(in_recipe, f"sorted(data, {arguments})", pairs)
        assert_same(in_recipe, f"pairs = data[:]\npairs.sort({arguments})\npairs", pairs)


@pytest.mark.parametrize("seed", range(20))
def test_floats_are_read_rounded_and_printed_exactly(in_recipe: Evaluate, seed: int) -> None:
    generator = random.Random(seed)
    for _ in range(20):
        [anything] = struct.unpack("d", generator.randbytes(8))
        usual = round(generator.uniform(-1000, 1000), generator.randrange(8))
        digits = generator.randrange(-2, 6)

        assert_same(in_recipe, f"x = float('{anything}')\nx, str(x), f'{{x}}', json.dumps(x)")
        assert_same(in_recipe, f"x = {usual}\nx / 3, x + 0.1, round(x, {digits}), '%.2f' % x")


@pytest.mark.parametrize(
    "source",
    [
        "f = lambda: list(map(lambda _: f(), [1]))\nf()",
        "f = lambda _: sorted([1], key=f)\nf(0)",
        "def g():\n yield from g()\nlist(g())",
        "class A:\n def __repr__(self): return repr(self)\nrepr(A())",
        "class A:\n def __getattr__(self, name): return self.x\nA().y",
        "class A:\n def __init__(self): A()\nA()",
    ],
)
def test_recursion_through_a_built_in_names_the_limit(in_recipe: Evaluate, source: str) -> None:
    assert in_recipe(source, None) == ["RuntimeError", "maximum recursion depth exceeded: limit 40"]
