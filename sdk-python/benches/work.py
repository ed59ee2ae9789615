"""Compares ``Queue.work`` with a hand-written loop of the same concurrency, in items per second.

Run it with quorate and pytest installed: ``python benches/work.py``. It starts the server that ``QUORATE_BIN`` names.
The jobs do nothing, so this measures only the loops. Rounds alternate, so that other load affects both alike.
"""

import argparse
import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable, Coroutine

import quorate
from quorate.testing import Server

CONCURRENCY = 8

Handler = Callable[[quorate.Job], Awaitable[None]]
Loop = Callable[[quorate.Queue, Handler], Coroutine[None, None, None]]


async def with_work(queue: quorate.Queue, handle: Handler) -> None:
    await queue.work(handle, concurrency=CONCURRENCY)


async def by_hand(queue: quorate.Queue, handle: Handler) -> None:
    async def worker() -> None:
        async for job in queue:
            async with job:
                await handle(job)

    async with asyncio.TaskGroup() as group:
        for _ in range(CONCURRENCY):
            group.create_task(worker())


async def measure(queue: quorate.Queue, loop: Loop, items: int) -> float:
    """Fills the queue, and returns how many items per second reach the loop's function."""
    await queue.put(*range(items))
    seen: set[int] = set()
    done = asyncio.Event()

    async def handle(job: quorate.Job) -> None:
        seen.add(job.data)
        if len(seen) == items:
            done.set()

    async with asyncio.TaskGroup() as group:
        began = time.perf_counter()
        running = group.create_task(loop(queue, handle))
        await done.wait()
        seconds = time.perf_counter() - began
        running.cancel()
    return items / seconds


async def compare(endpoints: str, rounds: int, items: int) -> None:
    rates: dict[Loop, list[float]] = {with_work: [], by_hand: []}
    async with quorate.connect(endpoints) as client:
        for loop in rates:
            await measure(client.queue(f"warm-up-{loop.__name__}"), loop, 100)

        for round in range(rounds):
            for loop in reversed(rates) if round % 2 else rates:
                rates[loop].append(await measure(client.queue(f"{loop.__name__}-{round}"), loop, items))
            print(f"round {round + 1}: work {rates[with_work][-1]:.0f}/s, by hand {rates[by_hand][-1]:.0f}/s")

    work = statistics.median(rates[with_work])
    hand = statistics.median(rates[by_hand])
    print(f"median: work {work:.0f}/s, by hand {hand:.0f}/s, ratio {work / hand:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--items", type=int, default=300, help="for each loop in each round")
    parser.add_argument("--nodes", type=int, default=3)
    args = parser.parse_args()

    with Server(args.nodes) as server:
        asyncio.run(compare(server.endpoints, args.rounds, args.items))


if __name__ == "__main__":
    main()
