"""Leases: cancelling, losing and releasing them."""

import asyncio
import gc

import pytest

import quorate
from quorate import LeaseLostError, errors, step
from waiting import until


async def nobody_has(client, key):
    lock = client.lock(key)

    async def free():
        return not await lock.holders() and not await lock.waiters()

    await until(free)


async def test_cancelling_an_acquisition_at_any_moment_leaks_no_lock(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as observer:
        lock = client.lock(key)
        times = []
        for _ in range(20):
            start = asyncio.get_running_loop().time()
            async with lock:
                times.append(asyncio.get_running_loop().time() - start)
        usual = sorted(times)[10]
        granted = cancelled = 0
        for moment in range(300):
            task = asyncio.create_task(lock.acquire())
            await asyncio.sleep(usual * 2 * (moment % 100) / 100)
            task.cancel()
            try:
                await (await task).release()
                granted += 1
            except asyncio.CancelledError:
                cancelled += 1
        assert granted, "some were granted before they were cancelled"
        assert cancelled, "some were cancelled before they were granted"
        await nobody_has(observer, key)


async def test_cancelling_a_wait_leaves_the_line(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other, client.lock(key) as lease:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), other.lock(key):
                pass
        await until(lambda: no_waiters(client, key))
        assert lease.held


async def no_waiters(client, key):
    return not await client.lock(key).waiters()


async def test_a_session_that_ends_cancels_the_block(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        with pytest.raises(LeaseLostError, match="session") as caught:
            async with client.lock(key) as lease:
                assert lease.held
                assert lease.token
                await other.admin.close_session(client.session_id)
                await asyncio.Event().wait()
        assert not lease.held
        assert caught.value.code == "LeaseLost"
        assert asyncio.current_task().cancelling() == 0
        with pytest.raises(LeaseLostError):
            lease.check()


async def test_a_forced_release_cancels_the_block_with_the_reason(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        with pytest.raises(LeaseLostError, match="maintenance"):
            async with client.lock(key):
                await other.lock(key).force_release("maintenance")
                await asyncio.Event().wait()


async def test_a_cancelled_task_stays_cancelled_when_its_lease_is_lost_too(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        inside = asyncio.Event()

        async def work():
            async with client.lock(key):
                inside.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(work())
        await inside.wait()
        task.cancel()
        await other.lock(key).force_release("maintenance")
        with pytest.raises(asyncio.CancelledError):
            await task
        await nobody_has(other, key)


async def test_an_error_of_the_block_is_not_replaced(endpoints, key):
    async with quorate.connect(endpoints) as client:
        with pytest.raises(KeyError):
            async with client.lock(key) as lease:
                await client.lock(key).force_release("maintenance")
                raise KeyError("the block's own")
        assert not lease.held


async def test_one_lock_object_serves_several_tasks(endpoints, key):
    async with quorate.connect(endpoints) as client:
        lock, inside, most = client.lock(key), 0, 0

        async def work():
            nonlocal inside, most
            async with lock:
                inside += 1
                most = max(most, inside)
                await asyncio.sleep(0)
                inside -= 1

        await asyncio.gather(*(work() for _ in range(20)))
        assert most == 1


async def test_a_transaction_with_a_lost_lease_changes_nothing(endpoints, key):
    async with quorate.connect(endpoints) as client:
        node = await client.create(f"/{key}", b"old")
        async with client.lock(key, f"{key}-2") as lease:
            result = await client.txn([step.set(node.path, b"new")], guard=lease)
            assert [one.kind for one in result.steps] == ["set"]
        with pytest.raises(errors.GuardFailedError):
            await client.txn([step.set(node.path, b"late")], guard=lease)
        assert (await client.get(node.path)).data == b"new"


async def test_leases_are_held_without_a_variable_until_the_session_ends(endpoints, key):
    async with quorate.connect(endpoints) as other:
        async with quorate.connect(endpoints) as client:
            assert await client.lock(key).try_acquire()
            assert await client.election(key).try_acquire()
            assert await client.semaphore(key, limit=1).try_acquire()
            await client.group(key).member("a").acquire()
            gc.collect()
            # A release would have been sent before this write.
            await client.counter(key).add()

            assert await other.lock(key).try_acquire() is None
            assert await other.election(key).try_acquire() is None
            assert await other.semaphore(key, limit=1).try_acquire() is None
            assert [member.id for member in await other.group(key).members()] == ["a"]
        await nobody_has(other, key)


def test_a_thread_sees_the_loss_at_the_end_of_the_block(observer, endpoints, key):
    from quorate import sync

    with sync.connect(endpoints) as client:
        with pytest.raises(LeaseLostError, match="maintenance"), client.lock(key) as lease:
            observer.lock(key).force_release("maintenance")
            assert lease.lost() == "taken away: maintenance"
            with pytest.raises(LeaseLostError):
                lease.check()
        with client.lock(key) as lease:
            assert lease.held


async def test_grants_are_revoked_without_a_reason(endpoints, key):
    async with quorate.connect(endpoints) as client:
        lock, election, group = client.lock(key), client.election(key), client.group(key)
        leases = [await lock.acquire(), await election.acquire(), await group.member("a").acquire()]
        losses = [asyncio.ensure_future(lease.lost()) for lease in leases]

        await lock.force_release()
        await election.depose()
        await group.expel("a")

        assert await asyncio.gather(*losses) == ["taken away: no reason was given"] * 3
