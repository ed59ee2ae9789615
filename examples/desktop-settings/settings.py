"""A window whose text and colour follow the cluster: python settings.py [USER]

It starts without a server, with the values of its cache or those that it brings along.
"""

import queue
import sys
import threading
import tkinter
from pathlib import Path

from quorate import sync

DEFAULTS = {
    "flags": {
        "title": {"state": "ENABLED", "variants": {"plain": "Welcome"}, "defaultVariant": "plain"},
        "accent": {"state": "ENABLED", "variants": {"grey": "grey"}, "defaultVariant": "grey"},
        "beta": {"state": "ENABLED", "variants": {"off": False}, "defaultVariant": "off"},
    }
}


class Settings:
    """Shows the flags, and shows them again when they or their source change."""

    def __init__(self, window: tkinter.Tk, flags: sync.Flags) -> None:
        self.window = window
        self.flags = flags
        self.title = tkinter.Label(window, font=("sans-serif", 24), fg="white", padx=40, pady=30)
        self.title.pack(fill="both", expand=True)
        self.status = tkinter.Label(window, anchor="w", padx=10, pady=5)
        self.status.pack(fill="x")
        # Tk has one thread: the other one only reports that something has changed.
        self.changed: queue.SimpleQueue[list[str]] = queue.SimpleQueue()
        threading.Thread(target=self.follow, args=(flags.changes,), daemon=True).start()
        self.shown_source = ""
        self.look()

    def follow(self, changes: sync.Observation[list[str]]) -> None:
        for names in changes:
            self.changed.put(names)

    def look(self) -> None:
        while not self.changed.empty():
            self.changed.get()
            self.show()

        # The connection can come and go without a change of any value.
        if self.source() != self.shown_source:
            self.show()
        self.window.after(50, self.look)

    def source(self) -> str:
        """Says where the values come from. Live values begin to age when the connection is lost."""
        status = self.flags.status
        return "offline" if status.source == "live" and status.age else status.source

    def show(self) -> None:
        source = self.source()
        self.shown_source = source

        # One snapshot, so that all values in the window belong together.
        values = self.flags.snapshot()
        color = values.string("accent", "grey")
        self.title.configure(text=values.string("title", ""), bg=color)
        edition = "beta" if values.bool("beta", False) else "stable"
        self.status.configure(text=f"edition: {edition}, values: {source}")
        self.window.title(f"{values.string('title', '')} ({color}, {edition}, {source})")


def main() -> None:
    user = sys.argv[1] if len(sys.argv) > 1 else "ann"
    cache = Path.home() / ".cache" / "desktop-settings"
    window = tkinter.Tk()
    with sync.connect(sessionless=True, wait=False) as client:
        Settings(window, client.flags("app", cache=cache, context={"targetingKey": user}, defaults=DEFAULTS))
        window.mainloop()


if __name__ == "__main__":
    main()
