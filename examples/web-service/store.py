"""The service's SQLite database: the mails that were sent, and the leader's report.

It knows nothing of Quorate. A fencing token is only a number that grows with each new leader.
"""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

SCHEMA = """
CREATE TABLE IF NOT EXISTS mails (id TEXT PRIMARY KEY, recipient TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS report (id INTEGER PRIMARY KEY, token INT, pid INT, sent INT);
"""

# One statement compares the token and writes, so no other leader can come between the two.
FENCED_WRITE = """
INSERT INTO report VALUES (1, :token, :pid, (SELECT count(*) FROM mails))
ON CONFLICT (id) DO UPDATE SET token = excluded.token, pid = excluded.pid, sent = excluded.sent
WHERE excluded.token >= report.token
"""


class StaleTokenError(Exception):
    """A later leader has written already."""


@contextmanager
def _transaction() -> Iterator[sqlite3.Connection]:
    path = os.environ.get("DATABASE", "service.db")
    with closing(sqlite3.connect(path, timeout=30)) as database, database:
        database.executescript(SCHEMA)
        yield database


def send_mail(id: str, recipient: str) -> None:
    """Stands in for a mail server. A job can run twice after a crash, so a known id is ignored."""
    with _transaction() as database:
        database.execute("INSERT OR IGNORE INTO mails VALUES (?, ?)", (id, recipient))


def write_report(token: int, pid: int) -> None:
    """Counts the mails. Raises StaleTokenError if the report was written with a greater token."""
    with _transaction() as database:
        if database.execute(FENCED_WRITE, {"token": token, "pid": pid}).rowcount == 0:
            raise StaleTokenError(f"the report has a greater token than {token}")


def read_report() -> dict[str, int]:
    """Returns the latest report, with the token and the process id of its writer."""
    with _transaction() as database:
        row = database.execute("SELECT token, pid, sent FROM report").fetchone()
    return dict(zip(("token", "pid", "sent"), row or (0, 0, 0), strict=True))
