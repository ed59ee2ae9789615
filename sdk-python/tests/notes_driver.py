"""Uses the window of examples/notes/desktop for server/console-tests/notes.test.mjs.

It takes the commands of the phone's face on standard input, and prints what the window shows as that
face does. It exits at the end of its input.
"""

import queue
import runpy
import sys
import threading
import tkinter
from pathlib import Path

from quorate import sync

EXAMPLE = Path(__file__).parents[2] / "examples/notes/desktop/notes.py"


def drive(window, face, commands, printed=""):
    while not commands.empty():
        match commands.get().rstrip().split(" ", 1):
            case ["add", text]:
                face.entry.insert(0, text)
                face.add()
            case ["theme", name]:
                if face.dark.get() != (name == "dark"):
                    face.theme.invoke()
            case _:
                window.quit()

    shown = f"{'dark' if face.dark.get() else 'light'}: {', '.join(face.notes.get(0, 'end'))}"
    if shown != printed:
        print(shown, flush=True)
    window.after(20, drive, window, face, commands, shown)


def read(commands):
    for line in sys.stdin:
        commands.put(line)
    commands.put("quit")


def main():
    commands = queue.SimpleQueue()
    threading.Thread(target=read, args=(commands,), daemon=True).start()

    window = tkinter.Tk()
    with sync.connect(sys.argv[1], sessionless=True, wait=False) as client:
        drive(window, runpy.run_path(str(EXAMPLE))["Notes"](window, client, "ann"), commands)
        window.mainloop()


if __name__ == "__main__":
    main()
