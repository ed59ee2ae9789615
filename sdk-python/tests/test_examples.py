"""Runs the programs in ``examples`` and the code in README.md and docs/flags.md."""

import ast
import asyncio
import contextlib
import inspect
import os
import re
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from openfeature import api

import quorate
from waiting import wait_until

FOLDER = Path(__file__).parent.parent
PROGRAMS = sorted((FOLDER / "examples").glob("*.py"))
README = (FOLDER / "README.md").read_text()
FLAGS_PAGE = (FOLDER.parent / "docs/flags.md").read_text()


def blocks(page, language="python"):
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.stem)
def test_a_program_prints_what_it_promises(program, endpoints):
    environment = {**os.environ, "QUORATE_ENDPOINTS": endpoints, "PYTHONPATH": str(FOLDER / "python")}
    done = subprocess.run([sys.executable, program], env=environment, capture_output=True, text=True, timeout=60)
    promised = ast.get_docstring(ast.parse(program.read_text())).partition("Prints:\n")[2]
    assert promised
    assert (done.stdout, done.stderr) == (promised + "\n", "")


@pytest.fixture
def app(endpoints, observer, monkeypatch, tmp_path):
    """An empty folder, an environment that names the server, and the flags of docs/flags.md."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORATE_ENDPOINTS", endpoints)
    monkeypatch.setenv("PYTHONPATH", str(FOLDER / "python"))
    observer.ensure_path("/flags/app")
    observer.set("/flags/app", blocks(FLAGS_PAGE, "json")[0].encode())


def block_with(page, text):
    [block] = [block for block in blocks(page) if text in block]
    return block


def run(block):
    """Runs a block as a program, or inside ``async with quorate.connect() as client``."""
    code = compile(block, "the manual", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    if not code.co_flags & inspect.CO_COROUTINE:
        exec(code, {})
        return

    async def connected():
        async with quorate.connect() as client, asyncio.timeout(30):
            await eval(code, {"quorate": quorate, "asyncio": asyncio, "client": client})

    asyncio.run(connected())


@pytest.mark.parametrize("number", range(len(blocks(README))))
def test_code_in_the_readme_runs_twice(number, app):
    for _ in range(2):
        run(blocks(README)[number])


def test_the_first_flags_of_the_readme_are_those_of_the_cluster(app, capsys):
    run(block_with(README, "client.flags("))
    assert "Hello live" in capsys.readouterr().out


def test_the_provider_of_the_page_on_flags_starts_with_the_flags_of_the_cluster(app, capsys):
    try:
        run(block_with(FLAGS_PAGE, "QuorateProvider") + "print(api.get_client().get_string_value('title', ''))")
        assert capsys.readouterr().out == "Hello\n"
    finally:
        api.clear_providers()


@contextlib.contextmanager
def running(code):
    """Runs a program, and kills it at the end of the block or after the time limit."""
    with subprocess.Popen([sys.executable, "-u", "-c", code], stdout=subprocess.PIPE, text=True) as process:
        deadline = threading.Timer(60, process.kill)
        deadline.start()
        try:
            yield process
        finally:
            deadline.cancel()
            process.kill()


def test_the_app_of_the_page_on_flags_follows_a_change(app, observer):
    with running(block_with(FLAGS_PAGE, "flags.changes")) as process:
        assert process.stdout.readline().startswith("Hello ")

        observer.set("/flags/app", observer.get("/flags/app").data.replace(b"Hello", b"Hi"))
        assert any(line.startswith("['title'] Hi ") for line in process.stdout)


def test_the_service_of_the_readme_leads_works_and_stops(app, observer):
    start = """
async def report(*_):
    print("running")
    await asyncio.Event().wait()

asyncio.run(serve(report, report, report))
"""
    queue = observer.queue("mails")
    queue.put("for the service")

    with running(block_with(README, "def serve(") + start) as process:
        assert [process.stdout.readline() for _ in range(3)] == ["running\n"] * 3
        process.terminate()
        # The leader ends at once, and the job at a second signal, which ends its grace period.
        wait_until(lambda: observer.election("scheduler").leader() is None)
        process.terminate()
        assert process.wait() == 0

    assert observer.assignment("service").members() == []
    with queue.take() as job:
        assert job.attempts == 1


def test_the_test_of_the_readme_passes_with_plain_pytest(app):
    Path("test_app.py").write_text(block_with(README, "def test_"))

    # An installed package registers its fixture by an entry point.
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "quorate.testing"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300)
    assert "1 passed" in done.stdout, done.stdout


def test_the_readme_has_the_headings_of_all_sdks():
    headings = re.findall(r"^## (.*)", README, re.MULTILINE)
    wanted = ["Install", "Connect", "Locks", "Elections", "Queues", "Partitions", "Watches", "Errors", "Cancellation"]
    assert headings[: len(wanted)] == wanted


def test_the_page_on_settings_leads_to_two_devices_in_step(app, observer):
    first, second = blocks((FOLDER.parent / "docs/settings.md").read_text())[:2]
    settings = observer.settings("notes")
    del settings["theme"]
    settings.flush()

    with running(first) as laptop:
        assert "'theme': 'light'" in laptop.stdout.readline()
        subprocess.run([sys.executable, "-c", second], check=True, timeout=60)
        assert any("'theme': 'dark'" in line for line in laptop.stdout)
    settings.close()
