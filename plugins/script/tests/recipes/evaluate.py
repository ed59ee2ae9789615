"""Runs any Python source, so that tests can compare MicroPython with CPython."""

import bisect
import collections
import dataclasses
import enum
import functools
import heapq
import itertools
import json
import math
import struct
import typing
from typing import Any

from quorate_recipe import any_json, optional, query, recipe, text

recipe("evaluate", "1.0.0")

MODULES = [bisect, collections, dataclasses, enum, functools, heapq, itertools, json, math]
MODULES += [struct, typing]


@query(source=text(1000), data=optional(any_json))
def evaluate(source: str, data: Any) -> list[str]:
    """Returns `repr` of the last line's value, or the type and the message of an exception."""
    names: dict[str, Any] = {module.__name__: module for module in MODULES}
    names["data"] = data
    statements, _, expression = source.strip().rpartition("\n")
    try:
        exec(statements, names)
        return [repr(eval(expression, names))]
    except Exception as error:
        return [type(error).__name__, str(error)]
