"""Runs a recipe's real component in a test, with sessions and a clock.

The child process ``quorate recipe bench`` builds the recipe and has the state machine. All benches
of a process share it. This module runs in CPython. Not here: faults (``quorate recipe sim``).
"""

import atexit
import json
import os
import shutil
import subprocess
import sysconfig
import threading
from typing import Any, NamedTuple

__all__ = ["Bench", "Cost", "RecipeError"]


class RecipeError(Exception):
    """A call, a hook or the build has failed.

    ``code`` is a code of the recipe, such as ``conflict``; ``internal`` for an exception;
    ``out-of-fuel``, ``deadline-passed`` or another code of the cluster; ``hook-failed``; or
    ``bench`` for an error of the build or the test. The ``detail`` of an exception has its lines.
    """

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{code}: {detail}")
        self.code = code
        self.detail = detail


class Cost(NamedTuple):
    """What one run, such as ``call hit`` or ``on-timer``, has used. It may use 2,000,000 fuel."""

    run: str
    fuel: int
    host_calls: int


class _Connection:
    """The child process. It starts with the first request, and exits with this process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._child: subprocess.Popen[bytes] | None = None
        atexit.register(self._stop)

    def request(self, **fields: Any) -> Any:
        line = json.dumps(fields).encode() + b"\n"
        with self._lock:
            child = self._child = self._child or _start()
            assert child.stdin and child.stdout
            try:
                child.stdin.write(line)
                child.stdin.flush()
                answer = json.loads(child.stdout.readline())
            except (OSError, ValueError):
                raise RecipeError("bench", "`quorate recipe bench` has exited") from None
            except BaseException:
                # After an interruption, the next request would read the answer to this one.
                child.kill()
                raise

        if "error" in answer:
            raise RecipeError(answer["error"]["code"], answer["error"]["message"])
        return answer["result"]

    def _stop(self) -> None:
        if self._child:
            self._child.kill()
            self._child.communicate()


def _start() -> "subprocess.Popen[bytes]":
    # pip installs the program beside Python, whose environment need not be activated.
    beside_python = shutil.which("quorate", path=sysconfig.get_path("scripts"))
    program = os.environ.get("QUORATE_BIN") or beside_python or "quorate"
    try:
        pipe = subprocess.PIPE
        return subprocess.Popen([program, "recipe", "bench"], stdin=pipe, stdout=pipe)
    except OSError as error:
        advice = "install the package quorate-server, or set QUORATE_BIN to the program"
        raise RecipeError("bench", f"cannot start {program}: {error.strerror}; {advice}") from None


_connection = _Connection()


def _encode(value: Any) -> str:
    if value is None:
        return ""
    return (value if isinstance(value, bytes) else json.dumps(value).encode()).hex()


def _decode(digits: str, *, raw: bool = False) -> Any:
    """Returns JSON as its value, and other data as bytes."""
    data = bytes.fromhex(digits)
    try:
        return data if raw else json.loads(data.decode())
    except ValueError:
        return data


class Bench:
    """One instance of the recipe in a folder, or of a ``.wasm``, in the real state machine.

    Hooks and timers run as soon as they are due, and if one fails, so does the operation that has
    caused it. Arguments are JSON values or bytes. A reply is a JSON value, or bytes if the
    arguments were bytes or it isn't JSON.
    """

    def __init__(self, recipe: str | os.PathLike[str] = ".", *, config: Any = None) -> None:
        path = os.path.abspath(recipe)
        self._id = _connection.request(op="start", recipe=path, config=_encode(config))
        self._raw_calls: set[int] = set()

    def _run(self, op: str, **fields: Any) -> Any:
        return _connection.request(op="run", bench=self._id, step={"op": op, **fields})

    def session(self) -> int:
        """Opens a session. It never expires by itself."""
        return int(self._run("session"))

    def call(self, session: int, method: str, args: Any = None) -> Any:
        """Makes a call that is answered at once, and returns its reply."""
        result = self._run("call", session=session, method=method, args=_encode(args))
        if "reply" not in result:
            raise RecipeError("bench", f"{method} waits; use bench.wait()")
        return _decode(result["reply"], raw=isinstance(args, bytes))

    def wait(self, session: int, method: str, args: Any = None) -> int:
        """Makes a call that has to wait, and returns its id."""
        result = self._run("call", session=session, method=method, args=_encode(args))
        if "reply" in result:
            raise RecipeError("bench", f"{method} has answered at once: {_decode(result['reply'])}")

        if isinstance(args, bytes):
            self._raw_calls.add(result["call"])
        return int(result["call"])

    def answer(self, call: int) -> Any:
        """Returns the reply of a call from ``wait``, or None while it waits. Raises its error."""
        reply = self._run("answer", call=call)
        return None if reply is None else _decode(reply, raw=call in self._raw_calls)

    def query(self, method: str, args: Any = None) -> Any:
        reply = self._run("query", method=method, args=_encode(args))
        return _decode(reply, raw=isinstance(args, bytes))

    def cancel(self, call: int) -> None:
        """Cancels a call, unless it has its answer."""
        self._run("cancel", call=call)

    def close(self, session: int) -> None:
        """Ends a session as its client does."""
        self._run("close", session=session)

    def expire(self, session: int) -> None:
        """Ends a session as its timeout does."""
        self._run("expire", session=session)

    def advance(self, ms: int) -> None:
        """Lets time pass. Timers fire, deadlines pass, and znodes expire."""
        self._run("advance", ms=ms)

    def upgrade(self, recipe: str | os.PathLike[str]) -> None:
        """Switches to the recipe in another folder or ``.wasm``, and runs its migration."""
        _connection.request(op="upgrade", bench=self._id, recipe=os.path.abspath(recipe))

    def now(self) -> int:
        """Returns the time that the recipe sees."""
        return int(self._run("now"))

    def get(self, path: str, *, raw: bool = False) -> Any:
        """Returns the value of a znode, or its bytes with ``raw``; None if it doesn't exist."""
        data = self._run("get", path=path)
        return None if data is None else _decode(data, raw=raw)

    def paths(self) -> list[str]:
        """Returns the sorted paths of the recipe's znodes."""
        return list(self._run("paths"))

    def events(self) -> list[tuple[str, Any]]:
        """Returns the topic and the payload of each event since this was last called."""
        return [(topic, _decode(payload)) for topic, payload in self._run("events")]

    def notices(self) -> list[tuple[int, Any]]:
        """Returns the session and the payload of each notice since this was last called."""
        return [(session, _decode(payload)) for session, payload in self._run("notices")]

    def cost(self) -> Cost:
        """Returns the most expensive run of the last operation in which the recipe has run."""
        cost = self._run("cost")
        return Cost(cost["export"], cost["fuel"], cost["host_calls"])
