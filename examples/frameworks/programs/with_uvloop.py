"""A worker on uvloop. It prints its jobs until SIGTERM."""

import uvloop

import quorate


async def show(job: quorate.Job) -> None:
    print(f"got {job.data}", flush=True)


async def main() -> None:
    async with quorate.connect() as client:
        await client.queue("jobs").work(show, concurrency=2)
    print("stopped in order")


uvloop.run(main())
