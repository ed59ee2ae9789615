"""Jobs of a queue: extending them, losing them, and what counts as an attempt."""

import asyncio
import gc

import pytest

import quorate
from quorate import LeaseLostError, errors, sync
from waiting import until

VISIBILITY = 2


async def test_a_job_that_outlasts_its_visibility_timeout_runs_once(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        queue = client.queue(key)
        await queue.configure(visibility=VISIBILITY)
        await queue.put("slow")

        async with await queue.take() as job:
            with pytest.raises(errors.OperationTimeoutError):
                await other.queue(key, timeout=2 * VISIBILITY).take()
            assert job.held

        stats = await queue.stats()
        assert (stats.ready, stats.delayed, stats.in_flight, stats.dead) == (0, 0, 0, 0)


def test_a_thread_has_its_job_extended_too(endpoints, observer, key):
    with sync.connect(endpoints) as client:
        queue = client.queue(key, visibility=VISIBILITY)
        queue.put("slow")
        with queue.take() as job:
            with pytest.raises(errors.OperationTimeoutError):
                observer.queue(key, timeout=2 * VISIBILITY).take()
            job.check()


async def test_a_lost_job_cancels_its_block_and_the_loop_goes_on(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        queue = client.queue(key)
        await queue.put("item")

        with pytest.raises(LeaseLostError, match="session") as caught:
            async with await anext(queue):
                await other.admin.close_session(client.session_id)
                await asyncio.Event().wait()
        assert isinstance(caught.value, errors.StaleFenceError)
        assert asyncio.current_task().cancelling() == 0

        async with await anext(queue) as job:
            assert job.attempts == 2


async def test_the_loop_waits_on_in_the_next_session(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        queue = other.queue(key)
        await queue.configure()
        waiting = asyncio.ensure_future(anext(client.queue(key)))

        async def has_taker():
            return (await queue.stats()).takers

        await until(has_taker)
        await other.admin.close_session(client.session_id)
        await queue.put("item")
        assert (await waiting).data == "item"


def test_a_thread_sees_the_time_limit_at_the_end_of_the_block(observer, key):
    queue = observer.queue(key, time_limit=0.05)
    queue.configure(attempts=1)
    queue.put("hangs")

    with pytest.raises(LeaseLostError, match="time limit"), queue.take() as job:
        assert "time limit" in job.lost()
        with pytest.raises(LeaseLostError):
            job.check()

    assert "time limit" in queue.dead_letters()[0].reason


async def test_a_cancellation_is_no_attempt(endpoints, key):
    async with quorate.connect(endpoints) as client:
        queue = client.queue(key)
        await queue.configure(attempts=1)
        await queue.put("item")

        with pytest.raises(TimeoutError):
            async with asyncio.timeout(None) as timeout, await queue.take():
                timeout.reschedule(0)
                await asyncio.Event().wait()
        with pytest.raises(SystemExit):
            async with (await queue.try_take())[0]:
                raise SystemExit

        assert [job.attempts for job in await queue.try_take()] == [1]


async def test_a_failure_waits_for_the_retry_delay_unless_it_names_its_own(endpoints, key):
    async with quorate.connect(endpoints) as client:
        queue = client.queue(key)
        settings = await queue.configure(retry_delay=600, retry_delay_max=900)
        assert (settings.retry_delay, settings.retry_delay_max) == (600, 900)
        await queue.put("item")

        await (await queue.take()).nack("at once", delay=0)
        with pytest.raises(KeyError):
            async with (await queue.try_take())[0]:
                raise KeyError("a reason that is too long to be stored " * 1000)

        stats = await queue.stats()
        assert (stats.ready, stats.delayed, stats.dead_dropped, stats.settings) == (0, 1, 0, settings)


async def test_a_job_stays_in_flight_without_a_variable(endpoints, key):
    async with quorate.connect(endpoints) as client:
        queue = client.queue(key)
        await queue.put("item")
        assert (await queue.take()).data == "item"
        gc.collect()
        # The item would have been given back while this write is under way.
        await client.counter(key).add()
        assert (await queue.stats()).in_flight == 1


async def test_long_lists_are_put_and_acknowledged_in_pieces(endpoints, key):
    async with quorate.connect(endpoints) as client:
        queue = client.queue(key, visibility=600)
        items = [*range(60), *["x" * 20_000] * 3]
        assert len(set((await queue.put(*items)).ids)) == len(items)

        jobs = []
        while len(jobs) < len(items):
            jobs += await queue.take_batch(24)
        assert [job.data for job in jobs] == items

        assert await queue.ack(*jobs) == []
        assert (await queue.stats()).in_flight == 0
