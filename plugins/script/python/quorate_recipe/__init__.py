"""The library with which a recipe is written in Python.

``quorate recipe build`` puts its own copy of this module into the component, where MicroPython runs
it. In CPython it only declares, for editors and type checkers; ``quorate_recipe.testing`` tests the
real component. Values are stored and sent as JSON, and ``bytes`` as they are. Times are in ms.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, TypeVar

    Function = TypeVar("Function", bound=Callable[..., Any])

_host: Any
if sys.implementation.name == "micropython":
    _host = __import__("_quorate")
else:

    class _NoHost:
        def __getattr__(self, name: str) -> Any:
            raise RuntimeError("this works only inside a component; test the recipe with its Bench")

    _host = _NoHost()

# These lists have the order of the contract.
_CODES = (
    "unknown-method",
    "bad-arguments",
    "not-found",
    "not-owner",
    "stale-fence",
    "conflict",
    "would-block",
    "limit",
    "unsupported",
    "internal",
)
_TREE_ERRORS = (
    "no-node",
    "node-exists",
    "bad-version",
    "not-empty",
    "no-children-for-ephemerals",
    "no-session",
    "bad-path",
    "out-of-scope",
    "read-only",
    "too-large",
    "quota",
)
_TIMER_ERRORS = ("too-many", "too-soon", "too-large")
_CLOSE_REASONS = ("expired", "closed", "moved")
_LOST_REASONS = ("session-closed", "deadline", "cancelled")

_NO_NODE = -1


class Failure(Exception):  # noqa: N818 - the contract's name
    """Undoes the run, and gives the caller an error with this code, such as ``conflict``."""

    def __init__(self, code: str, detail: str) -> None:
        if code not in _CODES:
            raise ValueError(f"no failure `{code}`: " + ", ".join(_CODES))
        super().__init__(code + ": " + detail)
        self.code = code
        self.detail = detail


class TreeError(Exception):
    """An operation on a znode was refused. ``code`` is the reason, such as ``node-exists``."""

    def __init__(self, code: str, path: str) -> None:
        super().__init__(code + ": " + path)
        self.code = code


class Wait:
    """Returned by a ``@waits`` method to answer later. ``calls.waiting(tag)`` finds the call.

    It waits for ``ms``, or until its session ends. With 0 it fails at once, with ``would-block``.
    """

    def __init__(self, tag: str, *, ms: int | None = None, note: Any = b"") -> None:
        if ms == 0:
            raise Failure("would-block", "the call would have to wait for " + tag)
        self.tag = tag
        self.deadline_ms = None if ms is None else _host.now() + ms
        self.note = note


# ---- data from the host


class Data:
    """Bytes from the host. They are converted each time that they are used."""

    def __init__(self, handle: int) -> None:
        self._handle = handle

    @property
    def value(self) -> Any:
        """The bytes as JSON; None if there are none."""
        return _host.json(self._handle)

    @property
    def raw(self) -> bytes:
        return _host.bytes(self._handle)  # type: ignore[no-any-return]


class Stat:
    """The metadata of a znode. ``czxid`` is its fencing token, and ``session`` its owner."""

    def __init__(self, handle: int) -> None:
        row = _host.stat(handle)
        self.czxid: int = row[0]
        self.mzxid: int = row[1]
        self.pzxid: int = row[2]
        self.version: int = row[3]
        self.cversion: int = row[4]
        self.children: int = row[5]
        self.length: int = row[6]
        self.session: int | None = row[7]


class Znode(Data):
    """A znode with its data. ``name`` is its name in a scan, and its path otherwise."""

    def __init__(self, name: str, handle: int) -> None:
        self.name = name
        self._handle = handle

    @property
    def stat(self) -> Stat:
        return Stat(self._handle)


class WaitingCall:
    """A call that has returned ``Wait``."""

    def __init__(self, row: list[Any]) -> None:
        self.id: int = row[0]
        self.session: int = row[1]
        self.tag: str = row[2]
        self.note = Data(row[3])
        self.deadline_ms: int | None = row[4]


class LostCall:
    """A call that has ended without an answer: ``session-closed``, ``deadline``, ``cancelled``."""

    def __init__(self, row: list[Any]) -> None:
        self.id: int = row[0]
        self.session: int = row[1]
        self.tag: str = row[2]
        self.note = Data(row[3])
        self.reason: str = _LOST_REASONS[row[4]]


class ClosedSession:
    """An ended session, with up to 32 of its znodes and calls, which are removed already."""

    def __init__(self, session: int, reason: int, removed: list[Any], lost: list[Any]) -> None:
        self.session = session
        self.reason: str = _CLOSE_REASONS[reason]
        self.removed = [Znode(name, handle) for name, handle in removed]
        self.lost = [LostCall(row) for row in lost]


class Caller:
    """The client of a call."""

    def __init__(self, row: list[Any]) -> None:
        self.session: int = row[0]
        self.principal: str | None = row[1]
        self.cxid: int = row[2]


class Budget:
    """What this run may still do."""

    def __init__(self, row: list[int]) -> None:
        self.fuel = row[0]
        self.writes = row[1]
        self.events = row[2]
        self.completions = row[3]


# ---- the host


def _checked(result: Any, path: str) -> Any:
    if type(result) is int and result < 0:
        raise TreeError(_TREE_ERRORS[-1 - result], path)
    return result


class _Tree:
    """The znodes of this instance. Paths are relative to its root: ``a/b``."""

    def get(self, path: str, default: Any = None) -> Any:
        """Returns the value of a znode, or ``default`` if the znode doesn't exist."""
        handle = _host.get(path)
        return default if handle == _NO_NODE else _host.json(_checked(handle, path))

    def node(self, path: str) -> Znode | None:
        handle = _host.get(path)
        return None if handle == _NO_NODE else Znode(path, _checked(handle, path))

    def stat(self, path: str) -> Stat | None:
        handle = _host.exists(path)
        return None if handle == _NO_NODE else Stat(_checked(handle, path))

    def exists(self, path: str) -> bool:
        handle = _host.exists(path)
        return bool(handle != _NO_NODE and _checked(handle, path))

    def create(
        self, path: str, value: Any = b"", *, session: int | None = None, ttl_ms: int | None = None
    ) -> None:
        """Creates a znode. It ends with ``session``, or ``ttl_ms`` after its last write."""
        _checked(_host.create(path, value, session, ttl_ms), path)

    def create_sequential(
        self, path: str, value: Any = b"", *, session: int | None = None, ttl_ms: int | None = None
    ) -> str:
        """Appends the parent's counter to the path, and returns the new name."""
        return str(_checked(_host.append(path, value, session, ttl_ms), path))

    def set(self, path: str, value: Any, *, version: int | None = None) -> None:
        _checked(_host.set(path, value, version), path)

    def put(self, path: str, value: Any) -> None:
        """Sets a znode, or creates a persistent one."""
        result = _host.set(path, value)
        _checked(_host.create(path, value) if result == _NO_NODE else result, path)

    def delete(self, path: str, *, version: int | None = None) -> bool:
        """Deletes a znode without children. Returns whether it existed."""
        result = _host.delete(path, version)
        return result != _NO_NODE and not _checked(result, path)

    def delete_tree(self, path: str) -> int:
        """Deletes a znode and all below it, and returns their number."""
        count = _host.delete_tree(path)
        return 0 if count == _NO_NODE else _checked(count, path)

    def children(self, path: str, *, after: str | None = None, limit: int = 1000) -> list[str]:
        """Returns sorted names. A znode that doesn't exist has no children."""
        names = _host.children(path, after, limit)
        return [] if names == _NO_NODE else _checked(names, path)

    def scan(self, path: str, *, after: str | None = None, limit: int = 1000) -> list[Znode]:
        """As ``children``, with their data."""
        rows = _host.scan(path, after, limit)
        return [] if rows == _NO_NODE else [Znode(row[0], row[1]) for row in _checked(rows, path)]


class _Context:
    """What the log entry says about this run. It is the same on every node."""

    def now(self) -> int:
        """Returns the replicated time, which never goes back and isn't the time of day."""
        return _host.now()  # type: ignore[no-any-return]

    def zxid(self) -> int:
        """Returns the zxid of this entry: the fencing token of everything that it grants."""
        return _host.zxid()  # type: ignore[no-any-return]

    def caller(self) -> Caller | None:
        row = _host.caller()
        return Caller(row) if row else None

    def session(self) -> int:
        """Returns the caller's session. Hooks have none."""
        row = _host.caller()
        if not row:
            raise Failure("unsupported", "this needs a caller with a session")
        return row[0]  # type: ignore[no-any-return]

    def instance(self) -> str:
        return str(_host.instance())

    def config(self) -> Data:
        return Data(_host.config())

    def is_alive(self, session: int) -> bool:
        return bool(_host.is_alive(session))

    def random(self) -> float:
        """Returns a number from 0 up to 1."""
        return float(_host.random())

    def budget(self) -> Budget:
        return Budget(_host.budget())


class _Calls:
    """The calls that wait for their answers."""

    def waiting(
        self, tag: str | None = None, *, after: int | None = None, limit: int = 1000
    ) -> list[WaitingCall]:
        """Returns those with this tag, or all, the oldest first."""
        return [WaitingCall(row) for row in _host.waiting(tag, after, limit)]

    def complete(self, call: int, reply: Any = None) -> bool:
        """Answers a call. Returns False if it no longer waits."""
        return bool(_host.complete(call, {} if reply is None else reply))

    def fail(self, call: int, failure: Failure) -> bool:
        return bool(_host.refuse(call, _CODES.index(failure.code), failure.detail))


class _Timers:
    """One timer for each name. ``@on_timer`` gets those that fire."""

    def set(self, name: str, at_ms: int, payload: Any = b"") -> None:
        result = _host.set_timer(name, at_ms, payload)
        if result < 0:
            raise ValueError(_TIMER_ERRORS[-1 - result] + ": the timer " + name)

    def cancel(self, name: str) -> bool:
        return bool(_host.cancel_timer(name))


class _Events:
    """Messages that are sent after the commit."""

    def emit(self, topic: str, payload: Any) -> None:
        """Sends an event to all clients that follow the topic."""
        _host.emit(topic, payload)

    def notify(self, session: int, payload: Any) -> None:
        _host.notify(session, payload)


tree = _Tree()
context = _Context()
calls = _Calls()
timers = _Timers()
events = _Events()


def encode(value: Any) -> bytes:
    """Returns the JSON that would be stored for a value."""
    return bytes(_host.encode(value))


def decode(data: bytes) -> Any:
    return _host.decode(data)


def proposals(values: list[Any]) -> bytes:
    """Returns the reply of the query ``plan``: each value is the arguments of one ``propose``."""
    pieces = [encode(value) for value in values]
    return b"".join([len(piece).to_bytes(4, "little") + piece for piece in pieces])


# ---- arguments


class Field:
    """The type of an argument. ``expected`` completes the sentence "`name` is ..."."""

    def __init__(self, kind: Any, expected: str, accepts: Callable[[Any], bool]) -> None:
        self.kind = kind
        self.expected = expected
        self.accepts = accepts
        self.required = True
        self.default: Any = None


def optional(field: Field, default: Any = None) -> Field:
    """An argument that callers may omit."""
    if default is not None and not field.accepts(default):
        raise ValueError("the default " + repr(default) + " is not " + field.expected)

    copy = Field(field.kind, field.expected, field.accepts)
    copy.required = False
    copy.default = default
    return copy


def _with_default(field: Field, default: Any) -> Field:
    return field if default is None else optional(field, default)


def integer(least: int, most: int, default: int | None = None) -> Field:
    if type(least) is not int or type(most) is not int or least > most:
        raise ValueError(f"integer({least}, {most}) needs two integers in order")

    def accepts(value: Any) -> bool:
        return type(value) is int and least <= value <= most

    return _with_default(Field("integer", f"an integer from {least} to {most}", accepts), default)


def number(least: float, most: float, default: float | None = None) -> Field:
    def accepts(value: Any) -> bool:
        return type(value) in (int, float) and least <= value <= most

    return _with_default(Field("number", f"a number from {least} to {most}", accepts), default)


def text(max_length: int, default: str | None = None) -> Field:
    def accepts(value: Any) -> bool:
        return type(value) is str and len(value) <= max_length

    expected = f"text of at most {max_length} characters"
    return _with_default(Field("text", expected, accepts), default)


def one_of(*choices: str) -> Field:
    return Field("text", "one of " + ", ".join(choices), lambda value: value in choices)


def list_of(item: Field, max_length: int) -> Field:
    def accepts(value: Any) -> bool:
        return type(value) is list and len(value) <= max_length and all(map(item.accepts, value))

    expected = f"a list of at most {max_length} items, each {item.expected}"
    return Field({"list": item.kind}, expected, accepts)


def _is_key(value: Any) -> bool:
    return type(value) is str and _host.is_key(value)


key = Field("text", "a name of 1 to 200 bytes without `/`", _is_key)
"""Text that can be one segment of a path."""

flag = optional(Field("boolean", "true or false", lambda value: type(value) is bool), False)
any_json = Field("json", "any JSON", lambda value: True)

wait_ms = optional(integer(0, 30 * 24 * 3600 * 1000))
"""How long the caller is willing to wait, for ``Wait(tag, ms=...)``."""

raw = Field("bytes", "bytes", lambda value: True)
"""As the only argument of a method: the caller's bytes, which need not be JSON."""


# ---- declarations

_declared: dict[str, Any] = {}
_methods: dict[str, Any] = {}
_hooks: dict[str, Any] = {}


def recipe(
    name: str,
    version: str,
    *,
    state_version: int = 1,
    min_state_version: int | None = None,
    wants: dict[str, tuple[list[str], str]] | None = None,
    sessions: str = "touched",
) -> None:
    """Names the recipe.

    ``state_version`` is the layout of its znodes, and ``min_state_version`` the oldest one that
    ``@migrate`` accepts. ``wants`` has the rights and the reason for each ``@name`` outside of the
    instance. With ``sessions="all"``, ``@on_session_closed`` also gets sessions without anything
    in the instance.
    """
    _declared["name"] = name
    _declared["version"] = version
    _declared["state_version"] = state_version
    _declared["min_state_version"] = min_state_version
    _declared["sessions"] = sessions
    _declared["wants"] = [
        {"name": wanted, "rights": rights, "doc": doc}
        for wanted, (rights, doc) in (wants or {}).items()
    ]


def _register(registry: dict[str, Any], name: str, function: Any, entry: Any) -> None:
    if type(function).__name__ == "generator":
        raise TypeError(f"`{name}` can't be async or a generator; to answer later, return Wait")
    if name in registry and sys.implementation.name == "micropython":
        raise ValueError(f"`{name}` is declared twice")
    registry[name] = entry


def _public(name: str) -> str:
    """Callers write `wait-ms` for `wait_ms`, and `from` for `from_`."""
    return name.rstrip("_").replace("_", "-")


def _method(kind: str, doc: Any, fields: dict[str, Field]) -> Callable[[Function], Function]:
    if doc and type(doc[0]) is not str:
        raise TypeError(f"write @{kind}() with parentheses")
    for name, field in fields.items():
        if not isinstance(field, Field):
            raise TypeError(f"`{name}` needs a type, such as integer(1, 10)")
        if field is raw and len(fields) > 1:
            raise TypeError(f"`{name}` is raw, so it must be the only argument")

    named = [(name, _public(name), field) for name, field in fields.items()]
    is_raw = raw in fields.values()

    def declare(function: Function) -> Function:
        entry = (kind, function, None if is_raw else named, " ".join(doc))
        _register(_methods, _public(function.__name__), function, entry)
        return function

    return declare


def call(*doc: str, **fields: Field) -> Callable[[Function], Function]:
    """Declares a method that may write, with a line of help and the types of its arguments."""
    return _method("call", doc, fields)


def waits(*doc: str, **fields: Field) -> Callable[[Function], Function]:
    """As ``call``, for a method that may return ``Wait``."""
    return _method("waits", doc, fields)


def query(*doc: str, **fields: Field) -> Callable[[Function], Function]:
    """As ``call``, for a method that only reads. It runs on one node, outside of the log."""
    return _method("query", doc, fields)


def on_init(function: Callable[[], None]) -> None:
    """Runs when an instance is created."""
    _register(_hooks, "init", function, function)


def on_session_closed(function: Callable[[ClosedSession], None]) -> None:
    _register(_hooks, "closed", function, function)


def on_call_lost(function: Callable[[LostCall], None]) -> None:
    """Runs when a waiting call has reached its deadline, or was cancelled."""
    _register(_hooks, "lost", function, function)


def on_timer(function: Callable[[str, Data], None]) -> None:
    """Gets the name and the payload of a timer."""
    _register(_hooks, "timer", function, function)


def migrate(function: Callable[[int, Data | None], Any]) -> None:
    """Gets the old state version and its last cursor. Returns a cursor, or None at the end."""
    _register(_hooks, "migrate", function, function)


# ---- called by the interpreter


def _manifest() -> bytes:
    if not _declared:
        raise ValueError('the file must call recipe("name", "version")')

    def describe(name: str, field: Field) -> dict[str, Any]:
        return {
            "name": name,
            "type": field.kind,
            "expected": field.expected,
            "required": field.required,
            "default": field.default,
        }

    manifest: dict[str, Any] = dict(_declared, methods=[])
    for name, (kind, _, fields, doc) in _methods.items():
        described = fields and [describe(public, field) for _, public, field in fields]
        manifest["methods"].append({"name": name, "kind": kind, "doc": doc, "fields": described})

    if manifest["min_state_version"] is None:
        manifest["min_state_version"] = 1 if "migrate" in _hooks else manifest["state_version"]
    if "closed" not in _hooks:
        manifest["sessions"] = None
    return encode(manifest)


def _read_arguments(fields: list[tuple[str, str, Field]], handle: int) -> dict[str, Any]:
    try:
        given = _host.json(handle)
    except ValueError as error:
        raise Failure("bad-arguments", f"the arguments: {error}")  # noqa: B904 - no chains here
    if given is None and not _host.bytes(handle):
        given = {}
    if type(given) is not dict:
        raise Failure("bad-arguments", 'arguments are a JSON object, such as {"key":"a"}')

    arguments = {}
    for name, public, field in fields:
        value = given.pop(public, None)
        if value is None:
            if field.required:
                raise Failure("bad-arguments", f"`{public}` is missing")
            value = field.default
        elif not field.accepts(value):
            raise Failure("bad-arguments", f"`{public}` is {field.expected}")
        arguments[name] = value

    # As in Rust, every method accepts `v: 1`, the version of its arguments.
    for name in given:
        if name != "v" or given[name] != 1:
            raise Failure("bad-arguments", f"unknown argument `{name}`")
    return arguments


def _run_method(is_query: bool, name: str, handle: int) -> None:
    method = _methods.get(name)
    if method is None or (method[0] == "query") != is_query:
        raise Failure("unknown-method", f"no method `{name}` of this kind")

    kind, run, fields, _ = method
    reply = run(_host.bytes(handle)) if fields is None else run(**_read_arguments(fields, handle))
    if type(reply) is Wait:
        if kind != "waits":
            raise TypeError(
                f"only a method declared with @waits can wait\n    in the method {name}"
            )
        _host.park(reply.tag, reply.deadline_ms, reply.note)
        return

    try:
        _host.reply({} if reply is None else reply)
    except ValueError as error:
        is_async = type(reply).__name__ == "generator"
        problem = "a recipe can't be async or a generator; return Wait" if is_async else str(error)
        raise ValueError(f"{problem}\n    in the method {name}")  # noqa: B904 - no chains here


def _run_hook(kind: str, first: Any, second: Any, third: Any, fourth: Any) -> None:
    hook = _hooks.get(kind)
    if hook is None:
        if kind == "migrate":
            raise Failure("unsupported", f"this recipe cannot take over state of layout {first}")
    elif kind == "init":
        hook()
    elif kind == "closed":
        hook(ClosedSession(first, second, third, fourth))
    elif kind == "lost":
        hook(LostCall(first))
    elif kind == "timer":
        hook(first, Data(second))
    else:
        cursor = hook(first, second and Data(second))
        if cursor is not None:
            _host.more(cursor)


def _dispatch(kind: str, first: Any, second: Any, third: Any, fourth: Any) -> None:
    try:
        if kind == "call":
            _run_method(False, first, second)
        elif kind == "query":
            _run_method(True, first, second)
        else:
            _run_hook(kind, first, second, third, fourth)
    except Failure as failure:
        _host.fail(_CODES.index(failure.code), failure.detail)
