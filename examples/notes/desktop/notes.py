"""The notes in a window: python notes.py [USER]

The notes and the theme are the user's settings; the title and its colour are feature flags. The
program starts without a server, with what it has stored.
"""

import queue
import sys
import threading
import tkinter
from pathlib import Path

from quorate import sync

FLAGS = {
    "flags": {
        "title": {"state": "ENABLED", "variants": {"plain": "Welcome"}, "defaultVariant": "plain"},
        "accent": {"state": "ENABLED", "variants": {"grey": "grey"}, "defaultVariant": "grey"},
        "beta": {"state": "ENABLED", "variants": {"off": False}, "defaultVariant": "off"},
    }
}


class Notes:
    """Shows the settings and the flags, and shows them again when they change."""

    def __init__(self, window: tkinter.Tk, client: sync.Client, user: str) -> None:
        folder = Path.home() / ".local" / "share" / "notes"
        defaults = {"theme": "light", "notes": []}
        self.settings = client.settings("notes", user=user, store=folder, defaults=defaults)
        self.flags = client.flags("app", cache=folder, context={"targetingKey": user}, defaults=FLAGS)
        self.window = window

        self.title = tkinter.Label(window, font=("sans-serif", 18), fg="white", padx=40, pady=15)
        self.dark = tkinter.BooleanVar(window)
        self.theme = tkinter.Checkbutton(window, text="Dark theme", variable=self.dark)
        self.theme.configure(anchor="w", command=self.set_theme)
        self.entry = tkinter.Entry(window)
        self.entry.bind("<Return>", lambda _: self.add())
        self.notes = tkinter.Listbox(window, height=6)
        done = tkinter.Button(window, text="Done", command=self.discard)
        self.status = tkinter.Label(window, anchor="w", padx=10, pady=5)
        for widget in (self.title, self.theme, self.entry, self.notes, done, self.status):
            widget.pack(fill="x")

        # Tk has one thread: the others only report that something has changed.
        self.changed: queue.SimpleQueue[list[str]] = queue.SimpleQueue()
        for changes in (self.settings.changes, self.flags.changes):
            threading.Thread(target=self.follow, args=(changes,), daemon=True).start()
        self.show_notes()
        self.look()

    def add(self) -> None:
        if text := self.entry.get().strip():
            self.settings.add("notes", text)
        self.entry.delete(0, "end")

    def discard(self) -> None:
        self.settings.discard("notes", self.notes.get("active"))

    def set_theme(self) -> None:
        self.settings["theme"] = "dark" if self.dark.get() else "light"

    def follow(self, changes: sync.Observation[list[str]]) -> None:
        for names in changes:
            self.changed.put(names)

    def look(self) -> None:
        while not self.changed.empty():
            self.changed.get()
            self.show_notes()

        # The connection can come and go without a change of any value.
        self.show_status()
        self.window.after(50, self.look)

    def show_notes(self) -> None:
        values = self.settings.snapshot()
        is_dark = values["theme"] == "dark"
        self.dark.set(is_dark)
        self.notes.configure(bg="black" if is_dark else "white", fg="white" if is_dark else "black")
        self.notes.delete(0, "end")
        self.notes.insert("end", *values["notes"])

    def show_status(self) -> None:
        status = self.settings.status
        connection = "Online" if status.online else "Offline"
        self.status.configure(text=f"{connection}, {status.pending} to send")

        # Live values of flags begin to age when the connection is lost.
        status_of_flags = self.flags.status
        is_stale = status_of_flags.source == "live" and status_of_flags.age
        source = "offline" if is_stale else status_of_flags.source

        # One snapshot, so that all flags in the window belong together.
        flags = self.flags.snapshot()
        title = flags.string("title", "")
        color = flags.string("accent", "grey")
        edition = "beta" if flags.bool("beta", False) else "stable"
        self.title.configure(text=title, bg=color)
        self.window.title(f"{title} ({color}, {edition}, {source})")


def main() -> None:
    user = sys.argv[1] if len(sys.argv) > 1 else "ann"
    window = tkinter.Tk()
    with sync.connect(sessionless=True, wait=False) as client:
        Notes(window, client, user)
        window.mainloop()


if __name__ == "__main__":
    main()
