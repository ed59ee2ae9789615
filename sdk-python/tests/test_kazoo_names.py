"""Compares the public names and parameters of ``quorate.kazoo_compat`` with those of kazoo.

Every difference must be in one of the tables here, and every entry of a table must be a difference.
No client is started.
"""

import ast
import functools
import importlib
import inspect
import pkgutil
from pathlib import Path

import kazoo
import pytest

import quorate.kazoo_compat

ABSENT_MODULES = {
    "handlers.eventlet",
    "handlers.gevent",
    "testing",
    # The parts of kazoo's own implementation.
    "handlers.utils",
    "hosts",
    "interfaces",
    "loggingsupport",
    "protocol.connection",
    "protocol.paths",
    "protocol.serialization",
    "version",
}

ABSENT_FEATURES = {"client.KazooClient": "command reconfig server_version"}
"""Besides these, all methods whose names end with ``_async`` are absent."""

ABSENT_INTERNALS = {
    "client": "CLOSED_STATES ENVI_VERSION ENVI_VERSION_KEY",
    "handlers.threading.SequentialThreadingHandler": """
        callback_queue completion_queue create_connection create_socket_pair dispatch_callback
        running select socket start stop
    """,
    "protocol.states": "Callback EVENT_TYPE_MAP",
    "recipe.barrier.DoubleBarrier": "assured_path",
    "recipe.cache": "TreeNode handle_exception",
    "recipe.lock.Lock": "assured_path create_tried",
    "recipe.lock.ReadLock": "assured_path create_tried",
    "recipe.lock.Semaphore": "assured_path",
    "recipe.lock.WriteLock": "assured_path create_tried",
    "recipe.party": "BaseParty",
    "recipe.party.Party": "ensured_path",
    "recipe.party.ShallowParty": "ensured_path",
    "recipe.queue": "BaseQueue",
    "recipe.queue.LockingQueue": "ensured_path entries entry lock structure_paths",
    "recipe.queue.Queue": "ensured_path prefix structure_paths",
    "recipe.watchers.PatientChildrenWatch": "asy",
}
"""Names without an underscore that serve kazoo's own implementation."""

OTHER_PARAMETERS = {
    # Without hosts the environment names the nodes, and sasl_options is a keyword only.
    "client.KazooClient.__init__": {"default of hosts", "order"},
    # The function is another one, and returns the same time.
    "recipe.lease.MultiNonBlockingLease.__init__": {"default of utcnow"},
    "recipe.lease.NonBlockingLease.__init__": {"default of utcnow"},
}


def module_names():
    found = pkgutil.walk_packages(kazoo.__path__, "kazoo.", onerror=lambda _: None)
    names = {module.name.removeprefix("kazoo.") for module in found}
    return {name for name in names if not name.startswith(("tests", "testing."))}


def modules():
    """Yields each module that both have: its name, kazoo's and ours."""
    for name in sorted(module_names() - ABSENT_MODULES):
        ours = importlib.import_module(f"quorate.kazoo_compat.{name}")
        yield name, importlib.import_module(f"kazoo.{name}"), ours


def defined_names(module):
    """Returns the public names of a module, without those that it only imports."""
    names = set()
    for statement in ast.parse(Path(module.__file__).read_text()).body:
        if isinstance(statement, ast.ClassDef | ast.FunctionDef):
            names.add(statement.name)
        elif isinstance(statement, ast.Assign):
            names.update(target.id for target in statement.targets)
    return {name for name in names if not name.startswith("_")} - {"log", "logger"}


@functools.cache
def members(kind):
    """Returns the public names of a class, with the attributes that its methods assign."""
    names = set(dir(kind))
    for base in kind.__mro__:
        if "kazoo" not in base.__module__ or issubclass(base, tuple):
            continue
        for node in ast.walk(ast.parse(inspect.getsource(base))):
            is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
            if is_assigned and ast.unparse(node.value) == "self":
                names.add(node.attr)

    protocols = {"__add__", "__bool__", "__call__", "__enter__", "__iter__", "__len__", "__sub__"}
    return {name for name in names if not name.startswith("_") or name in protocols}


def shared_objects():
    """Yields each class, function and constant that both have: its name, kazoo's and ours."""
    for name, theirs, ours in modules():
        for item in sorted(defined_names(theirs) & set(dir(ours))):
            yield f"{name}.{item}", getattr(theirs, item), getattr(ours, item)


def differences(theirs, ours):
    """Returns why some call of kazoo's function would mean something else with ours."""
    wanted = inspect.signature(theirs).parameters
    offered = inspect.signature(ours).parameters
    named = [one for one in wanted.values() if one.kind is one.POSITIONAL_OR_KEYWORD]
    named = [one for one in named if one.name != "self"]

    found = {f"no {one.name}" for one in named if one.name not in offered}
    for one in named:
        has_default = one.default is not one.empty and one.name in offered
        if has_default and offered[one.name].default != one.default:
            found.add(f"default of {one.name}")

    positional = [one.name for one in offered.values() if one.kind is one.POSITIONAL_OR_KEYWORD]
    if [name for name in positional if name != "self"] != [one.name for one in named]:
        found.add("order")

    kinds = {one.kind for one in wanted.values()} - {one.kind for one in offered.values()}
    return found | {kind.name for kind in kinds if kind.name.startswith("VAR_")}


@pytest.mark.parametrize("name", sorted(ABSENT_MODULES))
def test_the_modules_that_are_listed_as_absent_are_absent(name):
    assert name in module_names()
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module(f"quorate.kazoo_compat.{name}")


def test_only_the_listed_names_are_absent():
    absent = {name: defined_names(theirs) - set(dir(ours)) for name, theirs, ours in modules()}
    for name, theirs, ours in shared_objects():
        if inspect.isclass(theirs):
            missing = members(theirs) - members(ours)
            absent[name] = {member for member in missing if not member.endswith("_async")}

    tables = ABSENT_FEATURES | ABSENT_INTERNALS
    listed = {name: set(text.split()) for name, text in tables.items()}
    assert {name: missing for name, missing in absent.items() if missing} == listed


def test_the_package_names_the_absent_features():
    for name in ("_async", "gevent", "eventlet", *" ".join(ABSENT_FEATURES.values()).split()):
        assert name in quorate.kazoo_compat.__doc__


def test_parameters_have_the_names_order_and_defaults_of_kazoo():
    found = {}
    for name, theirs, ours in shared_objects():
        if inspect.isfunction(theirs):
            found[name] = differences(theirs, ours)
        elif inspect.isclass(theirs):
            # Operators are never called with keywords.
            for member in (members(theirs) & members(ours) | {"__init__"}) - {"__add__", "__sub__"}:
                method = getattr(theirs, member, None)
                if inspect.isfunction(method) or inspect.ismethod(method):
                    found[f"{name}.{member}"] = differences(method, getattr(ours, member))

    assert len(found) > 100
    assert {name: reasons for name, reasons in found.items() if reasons} == OTHER_PARAMETERS


def test_exceptions_and_constants_mean_the_same():
    for name, theirs, ours in shared_objects():
        if not inspect.isclass(theirs):
            continue
        if issubclass(theirs, Exception):
            ancestors = [[base.__name__ for base in kind.__mro__] for kind in (theirs, ours)]
            assert ancestors[0] == ancestors[1], name

        for member in members(theirs) & members(ours):
            value = getattr(theirs, member, None)
            if isinstance(value, int | str):
                assert getattr(ours, member) == value, f"{name}.{member}"
