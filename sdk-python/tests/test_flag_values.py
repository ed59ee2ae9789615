"""Contexts and numbers on their way between an app and its flags. No server is needed."""

import dataclasses
import enum
import ipaddress
import json
import uuid
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from types import MappingProxyType

import pytest
from openfeature import api
from openfeature.evaluation_context import EvaluationContext

from quorate import sync
from quorate.openfeature import QuorateProvider


class Plan(enum.Enum):
    PRO = "pro"


@dataclasses.dataclass
class User:
    plan: Plan


class Unprintable:
    def __str__(self):
        raise RuntimeError("no text")


def flag(variants, **more):
    return {"state": "ENABLED", "variants": variants, "defaultVariant": next(iter(variants)), **more}


def switch(test):
    return flag({"off": False, "on": True}, targeting={"if": [test, "on", "off"]})


def equals(value, name="x"):
    return {"===": [{"var": name}, value]}


@pytest.fixture
def open_flags(tmp_path):
    """Opens flags that have only their defaults."""
    with sync.connect(f"unix:{tmp_path}/none", sessionless=True, wait=False) as client:
        yield lambda flags, **options: client.flags("app", defaults={"flags": flags}, **options)


NOON = "2026-06-01T12:00:00.000Z"
CONVERTED = {
    "uuid": (uuid.UUID(int=1), equals("00000000-0000-0000-0000-000000000001")),
    "address": (ipaddress.ip_address("10.0.0.1"), equals("10.0.0.1")),
    "enum": (Plan.PRO, equals("pro")),
    "time": (datetime(2026, 6, 1, 12, tzinfo=UTC), equals(NOON)),
    "time in a zone": (datetime(2026, 6, 1, 14, tzinfo=timezone(timedelta(hours=2))), equals(NOON)),
    "time without a zone": (datetime(2026, 6, 1, 12), equals(NOON)),
    "later time": (datetime(2026, 6, 1, 12), {">": [{"var": "x"}, "2026-06-01T10:00:00Z"]}),
    "date": (date(2026, 6, 1), equals("2026-06-01")),
    "decimal": (Decimal("1.5"), equals(1.5)),
    "set": ({Plan.PRO, "beta"}, {"in": ["pro", {"var": "x"}]}),
    "bytes": (b"ann", equals("ann")),
    "nan": (float("nan"), equals(None)),
    "infinity": (Decimal("Infinity"), equals(None)),
    "huge number": (10**400, equals(None)),
    "half an emoji": ("ann\ud83d!", equals("ann\ufffd!")),
    "mapping": (MappingProxyType({Plan.PRO: 1}), equals(1, "x.pro")),
    "number as a name": ({7: True}, equals(True, "x.7")),
    "dataclass": (User(Plan.PRO), equals("pro", "x.plan")),
    "beside an object": ({"plan": "pro", "db": object()}, equals("pro", "x.plan")),
}


@pytest.mark.parametrize("case", CONVERTED)
def test_rules_see_the_usual_types_of_python(open_flags, case):
    value, test = CONVERTED[case]
    document = {"f": switch(test)}
    flags = open_flags(document, context={"x": "replaced"})

    assert flags.bool("f", False, context={"x": value})
    assert flags.details("f", False, context={"x": value}).value
    assert open_flags(document, context={"x": value}).bool("f", False)

    context = EvaluationContext("ann", {"x": value})
    assert QuorateProvider(flags).resolve_boolean_details("f", False, context).value

    flags.set_context({"x": value})
    assert flags.bool("f", False)


def test_an_attribute_that_has_no_json_is_left_out_and_logged_once(open_flags, caplog):
    cycle = []
    cycle += [cycle, cycle]
    strange = {"cycle": cycle, "connection": object(), "unprintable": Unprintable()}
    missing = [{"missing": [name]} for name in strange]
    flags = open_flags({"f": switch({"and": [equals("pro", "plan"), *missing]})})

    for _ in range(2):
        assert flags.bool("f", False, context={"plan": "pro", **strange})

    assert [record.args[0] for record in caplog.records] == list(strange)


@pytest.mark.parametrize("depth", [126, 127])
def test_only_what_is_nested_too_deep_is_left_out(open_flags, depth):
    flags = open_flags({"f": switch({"missing": ["x"]})})
    context = {"x": json.loads("[" * depth + "1" + "]" * depth)}

    assert flags.bool("f", False, context=context) == (depth > 126)


def test_a_number_has_the_type_that_was_asked_for(open_flags):
    flags = open_flags({"rate": flag({"all": 1, "half": 0.5}), "size": flag({"large": 1e3})})
    assert repr(flags.details("rate", 0.25).value) == "1.0"
    assert repr(flags.details("size", 5).value) == "1000"

    provider = QuorateProvider(flags)
    provider.initialize = lambda _: None  # There is no cluster to wait for.
    api.set_provider_and_wait(provider)
    try:
        assert repr(api.get_client().get_float_value("rate", 0.25)) == "1.0"
        assert repr(api.get_client().get_integer_value("size", 5)) == "1000"
    finally:
        api.clear_providers()


def test_the_default_may_be_none(open_flags):
    flags = open_flags({"size": flag({"large": 3})})

    for read in (flags.bool, flags.string, flags.integer, flags.number, flags.json):
        assert read("missing", None) is None
    assert (flags.integer("size", None), flags.number("size", None)) == (3, 3.0)
