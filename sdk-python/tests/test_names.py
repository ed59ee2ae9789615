"""Whether the public API reaches all that the native part offers, and whether the generated modules are current."""

import inspect
import json
import sys
from pathlib import Path

import pytest

import quorate
from quorate import _native, assignment, client, errors, leases, recipes, sync
from quorate.kazoo_compat import client as kazoo_client

sys.path.insert(0, str(Path(__file__).parent.parent))
import generate


class Asked(Exception):  # noqa: N818
    """Instead of an answer."""


class Recorder:
    """In the place of the native client: it notes the names of requests, and answers none."""

    def __init__(self):
        self.names = {"request": set(), "acquire": set(), "lease_request": set(), "observe": set()}

    def request(self, name, args):
        self.names["request"].add(name)
        assert isinstance(json.loads(args), dict)
        raise Asked

    def acquire(self, name, args):
        self.names["acquire"].add(name)
        raise Asked

    def lease_request(self, lease, name, args):
        self.names["lease_request"].add(name)
        raise Asked

    def take_namespace_warning(self):
        return None

    def observe(self, name, args):
        self.names["observe"].add(name)
        raise Asked


def example(parameter):
    kind = str(parameter.annotation).split("|")[0].strip().split("[")[0]
    order = quorate.Order("release", "a", 0, 1, "", None)
    by_name = {"int": 1, "Seconds": 1.0, "str": "a", "Any": 1, "bool": True, "QuotaLimits": quorate.QuotaLimits()}
    return {**by_name, "Order": order, "Iterable": [], "Mapping": {}, "Function": print, "Planner": print}.get(
        kind, "a"
    )


def call_all(thing):
    """Calls every public method with the arguments that it needs, and returns what the methods return."""
    returned = []
    for name, method in inspect.getmembers(type(thing), inspect.isfunction):
        if name.startswith("_") and name != "__enter__":
            continue
        parameters = list(inspect.signature(method).parameters.values())[1:]
        needed = [one for one in parameters if one.default is one.empty and one.kind is not one.VAR_KEYWORD]
        positional = [example(one) for one in needed if one.kind is not one.KEYWORD_ONLY]
        keywords = {one.name: example(one) for one in needed if one.kind is one.KEYWORD_ONLY}
        try:
            returned.append(method(thing, *positional, **keywords))
        except (Asked, AttributeError):  # The recorder has no operations on znodes.
            pass
    return returned


def test_every_request_is_reachable():
    recorder = Recorder()
    root = sync.Client(recorder)
    things = [root, root.admin, *call_all(root)]
    with pytest.raises(Asked):
        root.delete("/a", recursive=True)
    for kind in (sync.LockLease, sync.PermitLease, sync.LeaderLease, sync.Membership, sync.PartitionMembership):
        things.append(kind(recorder, None, {}))
    modules = {f"quorate.sync.{name}" for name in ("admin", "assignment", "leases", "recipes")}
    for thing in things:
        if type(thing).__module__ in modules:
            things += [one for one in call_all(thing) if type(one).__module__ in modules]
    assert recorder.names == {way: set(names) for way, names in _native.request_names().items()}


def test_every_native_method_is_used():
    modules = (assignment, client, kazoo_client, leases, recipes)
    source = "".join(inspect.getsource(module) for module in modules)
    for name in vars(_native.Client):
        assert name.startswith("_") or f".{name}" in source, name


def test_every_error_code_has_its_exception():
    for code, number, _retry, text in _native.error_codes():
        kind = getattr(errors, code if code.endswith("Error") else f"{code}Error")
        assert (kind.code, kind.number) == (code, number)
        assert issubclass(kind, quorate.QuorateError)
        assert text[1:20] in kind.__doc__
    assert issubclass(errors.OperationTimeoutError, TimeoutError)
    assert issubclass(errors.DeadlinePassedError, TimeoutError)
    assert issubclass(errors.ConnectionLossError, ConnectionError)
    assert issubclass(errors.BadArgumentsError, ValueError)


def test_the_generated_modules_are_current():
    for path, text in generate.modules().items():
        assert path.read_text() == text, f"{path.name} is outdated: run python generate.py"


def test_both_packages_have_the_same_names():
    assert set(sync.__all__) == set(quorate.__all__)
