"""A web service whose processes share a queue of mails, and elect one of them to write a report.

All coordination is in this file. The database is in ``store.py``.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import store
from fastapi import FastAPI, HTTPException, Request

import quorate


async def send(job: quorate.Job) -> None:
    await asyncio.to_thread(store.send_mail, job.data["id"], job.data["to"])


async def report(lease: quorate.LeaderLease) -> None:
    await asyncio.to_thread(store.write_report, lease.token, os.getpid())


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, quorate.Queue]]:
    """Runs the loops in each process. Cancelling them lets running jobs finish, and resigns."""
    connecting = quorate.connect(timeout=4, operation_timeout=3, connect_timeout=60)
    async with connecting as client, asyncio.TaskGroup() as group:
        mails = client.queue("mails", visibility=10)
        working = group.create_task(mails.work(send, concurrency=8))
        leading = group.create_task(client.election("report").run(report, every=1))
        yield {"mails": mails}
        working.cancel()
        leading.cancel()


app = FastAPI(lifespan=lifespan)


@app.put("/mails/{id}", status_code=202)
async def put_mail(id: str, to: str, request: Request) -> None:
    """Accepts a mail. The caller chooses its id, so repeating the request does no harm."""
    try:
        # `put` would wait for as long as the queue is full or the cluster is down.
        if await request.state.mails.try_put({"id": id, "to": to}, dedup=id) is None:
            raise HTTPException(503, "try again: the queue is full")
    except quorate.QuorateError as error:
        raise HTTPException(503, f"try again: {error}") from error


app.get("/report")(store.read_report)
