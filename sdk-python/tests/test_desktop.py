"""Runs examples/notes/desktop on a virtual display, which ``cargo xtask verify desktop`` installs."""

import contextlib
import ctypes
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.testing import Server, binary
from waiting import wait_until

EXAMPLE = Path(__file__).parents[2] / "examples" / "notes"
PATIENCE = 30


def unavailable(reason):
    """Skips the test, but never in CI."""
    (pytest.fail if os.environ.get("CI") in ("1", "true") else pytest.skip)(reason)


class Display:
    """A connection to a display that reads the titles of its windows, as a window manager does."""

    def __init__(self, name):
        self.name = name
        self.x = ctypes.CDLL("libX11.so.6")
        # Xlib ends the process if a window is gone, unless it has this function.
        self.ignore = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p)(lambda *_: 0)
        self.x.XSetErrorHandler(self.ignore)
        self.x.XOpenDisplay.restype = ctypes.c_void_p
        self.x.XDefaultRootWindow.restype = ctypes.c_ulong
        self.connection = ctypes.c_void_p(self.x.XOpenDisplay(name.encode()))
        assert self.connection

    def titles(self):
        root, windows, count = ctypes.c_ulong(), ctypes.POINTER(ctypes.c_ulong)(), ctypes.c_uint()
        window = ctypes.c_ulong(self.x.XDefaultRootWindow(self.connection))
        found = [ctypes.byref(one) for one in (root, root, windows, count)]
        assert self.x.XQueryTree(self.connection, window, *found)
        titles = []
        for number in windows[: count.value]:
            title = ctypes.c_char_p()
            if self.x.XFetchName(self.connection, ctypes.c_ulong(number), ctypes.byref(title)):
                titles.append(title.value.decode())
        return titles

    def wait_for(self, title):
        wait_until(lambda: title in self.titles())


@pytest.fixture
def display():
    script = os.environ.get("QUORATE_TEST_DISPLAY")
    if script is None:
        unavailable("there is no virtual display: that needs Debian's apt and root rights")
    try:
        import tkinter  # noqa: F401
    except ImportError:
        unavailable("this Python has no tkinter")
    with subprocess.Popen([script], stdout=subprocess.PIPE, text=True) as server:
        number = server.stdout.readline().strip()
        assert number, "the virtual display didn't start"
        yield Display(f":{number}")
        server.terminate()


def test_the_window_follows_its_flags(display, tmp_path):
    environment = {**os.environ, "HOME": str(tmp_path), "DISPLAY": display.name}
    environment["PYTHONPATH"] = str(Path(__file__).parents[1] / "python")

    @contextlib.contextmanager
    def window():
        with subprocess.Popen([sys.executable, EXAMPLE / "desktop/notes.py"], env=environment) as program:
            try:
                yield
            finally:
                program.kill()

    def publish(document, message):
        (tmp_path / "settings.json").write_text(json.dumps(document))
        command = [binary(), "flags", "set", "app", tmp_path / "settings.json", "--message", message]
        subprocess.run(command, env=environment, check=True, capture_output=True, timeout=PATIENCE)

    document = json.loads((EXAMPLE / "flags.json").read_text())
    cache = tmp_path / ".local" / "share" / "notes"
    with Server() as server:
        environment["QUORATE_ENDPOINTS"] = server.endpoints
        with window():
            display.wait_for("Welcome (grey, stable, default)")
            publish(document, "first version")
            display.wait_for("Hello from the cluster (blue, stable, live)")
            document["flags"]["accent"]["defaultVariant"] = "green"
            publish(document, "green")
            display.wait_for("Hello from the cluster (green, stable, live)")
            wait_until(lambda: any(b'"defaultVariant": "green"' in file.read_bytes() for file in cache.glob("*.flags")))
            server.kill(1)
            display.wait_for("Hello from the cluster (green, stable, offline)")

        with window():
            display.wait_for("Hello from the cluster (green, stable, cache)")
            server.restart(1)
            display.wait_for("Hello from the cluster (green, stable, live)")
