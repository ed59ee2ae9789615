"""The example `web-service` under uvicorn, while nodes and workers fail."""

import json
import os
import signal
import sys
import time
from pathlib import Path

import pytest
import store
from processes import HERE, Start, request, wait_until

from quorate import sync
from quorate.testing import Server

SESSION_TIMEOUT = 4
"""Seconds, as in the example."""


class Service:
    """The example with two workers, as its callers see it."""

    def __init__(self, start: Start) -> None:
        options = ["--workers", "2", "--port", "0", "--timeout-worker-healthcheck", "120"]
        folder = ["--app-dir", HERE.parent / "web-service", "--no-access-log"]
        self.process = start(sys.executable, "-m", "uvicorn", "app:app", *options, *folder)
        self.url = self.process.wait_for(r"running on (\S+) ")
        self.accepted = 0

    def put(self) -> int:
        """Asks once for the next mail, and returns the status."""
        return request("PUT", f"{self.url}/mails/{self.accepted}?to=ann")[0]

    def put_mails(self) -> None:
        """Puts ten mails, each until it is accepted."""
        for _ in range(10):
            wait_until(lambda: self.put() == 202)
            self.accepted += 1

    def complete_report(self, after: int = 0) -> dict[str, int]:
        """Waits for a report that counts all accepted mails, with a token above `after`."""

        def report() -> dict[str, int] | None:
            status, body = request("GET", f"{self.url}/report")
            found = json.loads(body) if status == 200 else None
            is_complete = found and found["sent"] == self.accepted and found["token"] > after
            return found if is_complete else None

        return wait_until(report)


def test_every_mail_is_sent_despite_failures(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    with Server(nodes=3) as cluster:
        monkeypatch.setenv("QUORATE_ENDPOINTS", cluster.endpoints)
        service = Service(start)
        service.put_mails()
        service.complete_report()

        # One of the nodes leads when it is killed.
        for node in (1, 2, 3):
            cluster.kill(node)
            service.put_mails()
            cluster.restart(node)

        # uvicorn replaces a worker that has died.
        for _ in range(2):
            service.put_mails()
            leader = service.complete_report()
            os.kill(leader["pid"], signal.SIGKILL)
            service.put_mails()
            service.complete_report(after=leader["token"])

        before = service.complete_report()
        service.put_mails()
        for node in (1, 2, 3):
            cluster.pause(node)
        # This is the length of the outage, not a wait for something.
        time.sleep(2 * SESSION_TIMEOUT)
        assert service.put() == 503
        for node in (1, 2, 3):
            cluster.resume(node)

        service.put_mails()
        assert service.complete_report(after=before["token"])["sent"] == 100

        with sync.connect(connect_timeout=60) as client:
            queue = client.queue("mails")
            wait_until(
                lambda: (stats := queue.stats()).ready + stats.delayed + stats.in_flight == 0
            )
            assert service.process.terminate() == 0
            wait_until(lambda: client.election("report").leader() is None)
        assert "Application shutdown complete" in service.process.output()


def test_the_database_refuses_an_earlier_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DATABASE", str(tmp_path / "service.db"))
    store.write_report(token=7, pid=1)
    store.write_report(token=8, pid=2)

    with pytest.raises(store.StaleTokenError):
        store.write_report(token=7, pid=1)
    assert store.read_report() == {"token": 8, "pid": 2, "sent": 0}
