"""Partition assignment: members, hand-over, routing, offsets, and planners of the user's own."""

import asyncio
import gc

import pytest

import quorate
from quorate import LeaseLostError, Proposed, errors, step, sync
from waiting import until


async def work(member, owned):
    """Does what a member is asked to. ``owned`` has what it owns, with epochs."""
    async for order in member:
        place = order.resource, order.partition
        if order.kind == "acquire" and order.state == "leader":
            owned[place] = order.epoch
        else:
            owned.pop(place, None)
        await member.confirm(order)


async def test_members_share_partitions_and_hand_them_over(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        group = client.assignment(key)
        await group.create("orders", partitions=8, config={"a_b": 1.5})
        with pytest.raises(errors.ConflictError):
            await group.create("orders")

        first, second = {}, {}
        async with asyncio.TaskGroup() as tasks, group.member("w1", zone="a", meta={"port": 80}) as one:
            tasks.create_task(work(one, first))
            await group.wait_until_settled("orders")
            await until(lambda: has(first, 8))
            async with other.assignment(key).member("w2", limits={"disk_gb": 5}) as two:
                tasks.create_task(work(two, second))
                await until(lambda: has(second, 4))
                await group.wait_until_settled("orders")
                assert sorted([*first, *second]) == [("orders", partition) for partition in range(8)]
                assert {("orders", own.partition): own.epoch for own in await two.owned("orders")} == second
                members = await group.members()
                assert [(one.id, one.zone, one.meta, one.limits) for one in members] == [
                    ("w1", "a", {"port": 80}, {}),
                    ("w2", None, None, {"disk_gb": 5}),
                ]
            await until(lambda: has(first, 8))
        assert one.token and not one.held and not one.rejoined

        info = await group.resource("orders")
        assert (info.partitions, info.replicas, info.strategy, info.config) == (8, 1, "sticky", {"a_b": 1.5})
        assert info.states == {"leader": 1, "follower": 0} or "leader" in info.states
        assert "w2 joined" in [plan.cause for plan in (await group.info()).plans]

        await group.delete("orders")
        await group.delete_group()
        assert key not in await group.groups()


async def has(owned, count):
    return len(owned) == count


async def test_a_former_owner_is_refused(endpoints, key):
    async with quorate.connect(endpoints) as client:
        group = client.assignment(key)
        await group.create("orders", partitions=1)
        await client.create(f"/{key}")
        async with group.member("w1") as one, group.member("w2") as two:
            await group.pin("orders", 0, "w1")
            acquired = await anext(one)
            fence = await one.fence(acquired)
            await client.txn([step.set(f"/{key}", b"done")], guard=fence)
            await group.commit("orders", [(0, 10, acquired.epoch)])
            await group.ends("orders", {0: 15})

            await group.pin("orders", 0, "w2")
            # The next order is waited for while the last one is confirmed.
            waiting = asyncio.create_task(anext(two))
            release = await anext(one)
            assert (release.kind, release.epoch) == ("release", acquired.epoch)
            assert await one.confirm(release)
            taken = await waiting
            assert (taken.kind, taken.state) == ("acquire", "leader")
            assert taken.epoch > acquired.epoch
            assert not await one.confirm(release)

            with pytest.raises(errors.GuardFailedError):
                await client.txn([step.set(f"/{key}", b"late")], guard=fence)
            for late in (one.fence(acquired), group.commit("orders", [(0, 11, acquired.epoch)])):
                with pytest.raises(errors.StaleFenceError):
                    await late

            with pytest.raises(errors.ConflictError):
                await group.commit("orders", [(0, 9, taken.epoch)])
            await group.rewind("orders", [(0, 9, taken.epoch)])
            (offset,) = await group.offsets("orders")
            assert (offset.offset, offset.end, offset.lag) == (9, 15, 6)

            # A release that was confirmed isn't reported as a loss.
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.2):
                    await anext(one)


async def test_the_routing_table_answers_locally_and_reports_changes(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        group = client.assignment(key)
        with pytest.raises(errors.NotFoundError):
            await group.table()
        await group.create("orders", partitions=4)
        table = await group.table()
        assert table.owner("orders", "customer-42") is None

        changes = table.changes("orders")
        assert [one.leader for one in await anext(changes)] == [None] * 4

        async with other.assignment(key).member("w1", meta="host:80") as member:
            leaders = {}
            while len(leaders) < 4:
                leaders |= {one.partition: one.leader for one in await anext(changes)}
            assert set(leaders.values()) == {"w1"}
            owner = table.owner("orders", "customer-42")
            assert (owner.member.id, owner.member.meta) == ("w1", "host:80")
            assert owner == table.owner("orders", b"customer-42") == table.owner_of("orders", owner.partition)
            assert owner.epoch == table.partitions("orders")[owner.partition].epoch > 0
            assert [one.id for one in table.members()] == ["w1"]
            await table.refresh()
            await member.release()

        with pytest.raises(errors.NotFoundError, match="none"):
            table.owner("none", "a")
        with pytest.raises(errors.BadArgumentsError, match="0 to 3"):
            table.owner_of("orders", 4)
        changes.stop()


async def test_a_lost_session_ends_the_iteration(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        await client.assignment(key).create("orders", partitions=1)
        member = await client.assignment(key).member("w1").acquire()
        assert (await anext(member)).kind == "acquire"
        waiting = asyncio.create_task(anext(member))
        await asyncio.sleep(0)
        await other.admin.close_session(client.session_id)
        with pytest.raises(LeaseLostError, match="session") as caught:
            await waiting
        assert caught.value.path == member.path
        with pytest.raises(StopAsyncIteration):
            await anext(member)
        await client.reopen()
        with pytest.raises(LeaseLostError, match="session"):
            async with client.assignment(key).member("w1") as member:
                async for _ in member:
                    await other.admin.close_session(client.session_id)


async def test_a_lost_member_gets_no_unread_orders(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        await client.assignment(key).create("orders", partitions=8)
        member = await client.assignment(key).member("w1").acquire()
        assert (await anext(member)).kind == "acquire"
        await other.admin.close_session(client.session_id)
        await member.lost()
        with pytest.raises(LeaseLostError, match="session"):
            await anext(member)


async def test_a_loss_that_nobody_waits_for_is_reported_to_the_next_reader(endpoints, key):
    problems = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
    async with quorate.connect(endpoints) as client:
        await client.assignment(key).create("orders", partitions=1)
        members = [await client.assignment(key).member(id).acquire() for id in ("w1", "w2")]
        for member in members:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.3):
                    while True:
                        await anext(member)
    await members[0].lost()
    with pytest.raises(LeaseLostError):
        await anext(members[0])
    await asyncio.sleep(0.05)
    del member, members
    gc.collect()
    assert not problems


async def test_a_planner_of_the_users_own_moves_partitions(endpoints, key):
    async with quorate.connect(endpoints) as client:
        group = client.assignment(key)
        await group.create("orders", partitions=2, replicas=2, states={"writer": 1, "reader": 1})
        await group.weigh("orders", [5, 7])
        async with group.member("w1") as one, group.member("w2") as two:
            tasks = [asyncio.create_task(work(member, {})) for member in (one, two)]
            await group.wait_until_settled("orders")
            await group.freeze()
            problem = await group.problem()
            (resource,) = problem.resources
            assert (resource.replicas, dict(resource.weights)) == (2, {"load": [5, 7]})
            assert [member.id for member in problem.members] == ["w1", "w2"]
            changes = [
                Proposed("orders", one.partition, one.epoch, list(reversed(one.members))) for one in resource.partitions
            ]
            done = await group.propose(changes, inputs=problem.inputs, cause="a test")
            assert (done["applied"], done["outdated"]) == (2, 0)
            with pytest.raises(errors.BadArgumentsError, match="w3"):
                await group.propose([Proposed("orders", 0, 1, ["w3"])])
            await group.wait_until_settled("orders")
            leaders = [one.leader for one in (await group.table()).partitions("orders")]
            assert leaders == [one.members[1] for one in resource.partitions]
            assert (await group.info()).plans[0].cause == "a test"
        await asyncio.gather(*tasks)


async def test_settings_and_operations_of_a_group(endpoints, key):
    async with quorate.connect(endpoints) as client:
        group = client.assignment(key)
        await group.create("orders", partitions=2, tags=["ssd"], spread="zone", spread_soft=True, apart=[])
        await group.configure("orders", partitions=4, tolerance=10, member_max=9)
        info = await group.resource("orders")
        assert (info.partitions, info.tolerance, info.member_max) == (4, 10, 9)
        assert (info.tags, info.spread, info.spread_soft) == (["ssd"], "zone", True)

        await group.configure_group(handover=2.5, moves_max=3, lost_max=1)
        await group.maintenance()
        about = await group.info()
        assert (about.handover, about.moves_max, about.lost_max, about.maintenance) == (2.5, 3, 1, "manual")
        await group.maintenance(False)

        await group.freeze("orders")
        assert (await group.resource("orders")).frozen
        await group.freeze("orders", frozen=False)

        async with group.member("w1", tags=["ssd"]), group.member("w2", tags=["ssd"]) as two:
            task = asyncio.create_task(work(two, {}))
            await group.drain("w1")
            assert [member.drained for member in await group.members()] == [True, False]
            await group.undrain("w1")
            with pytest.raises(errors.ConflictError):
                await group.delete_group()
        await task

        with pytest.raises(errors.NotFoundError):
            await group.drain("w9")
        with pytest.raises(errors.QuorateError):
            await group.create("other", strategy="none")


def test_threads_share_partitions_too(endpoints, key):
    with sync.connect(endpoints) as client:
        group = client.assignment(key)
        group.create("orders", partitions=2)
        with group.member("w1") as member:
            orders = [next(member), next(member)]
            assert [(order.kind, order.partition) for order in orders] == [("acquire", 0), ("acquire", 1)]
            assert all(member.confirm(order) for order in orders)
            table = group.table()
            assert table.owner("orders", "a").member.id == "w1"
        with pytest.raises(StopIteration):
            next(member)
