"""What the tests share: the program, and folders with recipes."""

import json
import os
import subprocess
import sysconfig
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
PROGRAM = Path(os.environ["QUORATE_BIN"])
NODE_TOOLS = ROOT / "sdk-node/node_modules"

# As after an installation, the tests of the templates find the program by its name.
INSTALLED = {name: value for name, value in os.environ.items() if name != "QUORATE_BIN"}
TOOLS = sysconfig.get_path("scripts")
INSTALLED["PATH"] = os.pathsep.join([str(PROGRAM.parent), TOOLS, os.environ["PATH"]])
INSTALLED.pop("PYTHONPATH", None)


def run(folder: Path, *command: str | Path, code: int = 0, **variables: str) -> str:
    """Runs a command that must exit with this code. Returns its output, or its errors."""
    done = subprocess.run(
        command,
        cwd=folder,
        env=INSTALLED | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == code, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout if code == 0 else done.stderr


def quorate(folder: Path, *arguments: str | Path, **variables: str) -> Any:
    """Runs the program, and returns its result."""
    return json.loads(run(folder, PROGRAM, *arguments, "-o", "json", code=0, **variables))


def write_project(folder: Path, files: dict[str, str | bytes]) -> Path:
    """Writes a recipe whose main file is the first one, and returns its folder."""
    main = next(iter(files))
    if main.endswith(".py"):
        settings = {"pyproject.toml": f'[tool.quorate]\nrecipe = "{main}"\n'}
    else:
        settings = {"package.json": json.dumps({"quorate": {"recipe": main}})}

    for name, content in (settings | files).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return folder


def build(folder: Path) -> Path:
    """Builds the recipe in a folder, and returns its component."""
    return folder / str(quorate(folder, "recipe", "build")["component"])


def place(file: str, comment: str) -> str:
    """Returns the place of the line of a file in `recipes` that has this comment."""
    lines = (HERE / "recipes" / file).read_text().splitlines()
    [number] = [at for at, line in enumerate(lines, 1) if line.endswith(f"line: {comment}")]
    return f"{file}:{number})"


def check_types(project: Path, language: str) -> None:
    """Runs the language's type checker on a folder that `quorate recipe new` has created."""
    if language == "ts":
        run(project, NODE_TOOLS / ".bin/tsc")
    else:
        run(project, "mypy", "--strict", "--cache-dir", project.parent / "mypy", "src", "tests")
