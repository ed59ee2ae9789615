"""The Python SDK with servers and pools that fork, and with other event loops."""

import sys
from pathlib import Path

from processes import PROGRAMS, Start, request, wait_until

from quorate import sync

FORKED = r"ForkedError: .*connect"


def test_gunicorn_with_preload_names_the_remedy_which_works(
    quorate_target: str, start: Start
) -> None:
    options = ["--preload", "--workers", "2", "--timeout", "120", "--bind", "127.0.0.1:0"]
    gunicorn = start(sys.executable, "-m", "gunicorn", *options, "preloaded:app")
    url = gunicorn.wait_for(r"Listening at: (\S+) ")

    assert request("GET", f"{url}/inherited")[0] == 500
    gunicorn.wait_for(FORKED)

    for count in range(1, 9):
        assert request("GET", f"{url}/own") == (200, str(count))
    assert gunicorn.terminate() == 0


def test_celery_with_prefork_names_the_remedy_which_works(
    quorate_target: str, start: Start, tmp_path: Path
) -> None:
    (tmp_path / "broker").mkdir()
    send = "from tasks import count; [count.delay(number == 0) for number in range(4)]"
    assert start(sys.executable, "-c", send).wait() == 0

    options = ["--pool", "prefork", "--concurrency", "2", "--without-mingle", "--without-gossip"]
    celery = start(sys.executable, "-m", "celery", "--app", "tasks", "worker", *options)
    celery.wait_for(FORKED)

    with sync.connect() as client:
        wait_until(lambda: client.counter("tasks").get() == 3)
    assert celery.terminate() == 0


def test_greenlets_take_turns_with_a_lock(quorate_target: str, start: Start) -> None:
    program = start(sys.executable, PROGRAMS / "greenlets.py")

    assert program.wait() == 0
    assert program.output().split() == ["enter", "leave"] * 3


def test_a_worker_on_uvloop_works_and_stops_in_order(quorate_target: str, start: Start) -> None:
    program = start(sys.executable, PROGRAMS / "with_uvloop.py")
    with sync.connect() as client:
        queue = client.queue("jobs")
        queue.put("one", "two")
        program.wait_for("got one")
        program.wait_for("got two")

        assert program.terminate() == 0
        assert "stopped in order" in program.output()
        assert (queue.stats().ready, queue.stats().in_flight) == (0, 0)
