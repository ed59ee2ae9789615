"""Fixtures that start programs in a temporary folder, and install the Node SDK there."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import HERE, PROGRAMS, Process, Start


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Start]:
    """Starts programs. They end with the test, and a failed test shows their output."""
    monkeypatch.setenv("PYTHONPATH", str(PROGRAMS), prepend=os.pathsep)
    # gunicorn puts its control socket there.
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    started: list[Process] = []

    def start(*command: str | Path) -> Process:
        started.append(Process(command, tmp_path / f"output-{len(started)}.txt"))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        print(process.output())


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """The programs' folder, with the package `quorate` as npm installs it."""
    sdk = HERE.parents[1] / "sdk-node"
    installed = tmp_path / "node_modules/quorate"
    shutil.copytree(sdk / "lib", installed / "lib")
    for file in [sdk / "package.json", *sdk.glob("index.*"), *sdk.glob("testing.*")]:
        shutil.copy(file, installed)
    (installed / "quorate.node").symlink_to(sdk / "quorate.node")

    (tmp_path / "package.json").write_text("{}")
    return tmp_path
