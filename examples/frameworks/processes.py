"""Runs programs for the tests, and waits for what they do."""

import http.client
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar
from urllib.parse import urlsplit

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
PROGRAMS = HERE / "programs"
MODULES = HERE / "node_modules"

LIMIT = 120
"""Seconds for any wait, enough for an overloaded machine."""


def wait_until(condition: Callable[[], T | None]) -> T:
    """Returns the first result that is true."""
    deadline = time.monotonic() + LIMIT
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition didn't come true"
        time.sleep(0.05)
    return value


def request(method: str, url: str) -> tuple[int, str]:
    """Returns the status, and the body or the place of a redirect. 0 means no answer."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=LIMIT)
    try:
        connection.request(method, f"{parts.path}?{parts.query}".rstrip("?"))
        response = connection.getresponse()
        return response.status, response.getheader("location") or response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


class Process:
    """A program in a process group of its own, whose output goes to a file."""

    def __init__(self, command: tuple[str | Path, ...], log: Path) -> None:
        self._log = log
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                command, cwd=log.parent, stdout=output, stderr=output, start_new_session=True
            )

    def output(self) -> str:
        return self._log.read_text(errors="replace")

    def wait_for(self, pattern: str) -> str:
        """Waits until the output has a match, and returns the last one."""

        def matches() -> list[str]:
            has_ended = self._process.poll() is not None
            found = re.findall(pattern, self.output())
            assert found or not has_ended, f"the program has ended without printing {pattern}"
            return found

        return wait_until(matches)[-1]

    def wait(self) -> int:
        """Returns the exit status."""
        return self._process.wait(LIMIT)

    def terminate(self) -> int:
        """Sends SIGTERM, and returns the exit status."""
        self._process.terminate()
        return self.wait()

    def kill(self) -> None:
        """Kills the program with its children, unless it has ended."""
        if self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self.wait()


Start = Callable[..., Process]
"""The fixture `start`, which takes the words of a command."""
