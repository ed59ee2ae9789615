"""What a client does after its session is lost."""

import pytest

import quorate
from quorate import errors


async def lose_session(client, other):
    states = client.states()
    await other.admin.close_session(client.session_id)
    async for state in states:
        if state == "Lost":
            return


async def test_a_new_session_follows_and_the_old_leases_stay_lost(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints) as other:
        lease = await client.lock(key).acquire()
        await lose_session(client, other)

        async with client.lock(key) as again:
            assert again.session != lease.session
            assert not lease.held


async def test_a_client_with_ephemeral_znodes_stays_lost_unless_it_asks(endpoints, key):
    async with quorate.connect(endpoints) as client, quorate.connect(endpoints, reopen=True) as asking:
        await client.create(f"/{key}", ephemeral=True)
        await lose_session(client, asking)
        with pytest.raises(errors.SessionExpiredError, match="reopen"):
            await client.exists("/")

        await client.reopen()
        await asking.create(f"/{key}", ephemeral=True)
        await lose_session(asking, client)
        assert await asking.exists(f"/{key}") is None


@pytest.mark.parametrize("reopen", [None, False])
async def test_watches_observers_and_tables_continue(endpoints, key, reopen):
    async with quorate.connect(endpoints, reopen=reopen) as client, quorate.connect(endpoints) as other:
        await other.assignment(key).create("orders", partitions=1)
        table = await client.assignment(key).table()
        holders = client.lock(key).observe()
        assert await anext(holders) == []

        async with client.watch(f"/{key}") as changes:
            await lose_session(client, other)
            await other.create(f"/{key}")
            assert (await anext(changes)).kind == "Created"

        async with other.lock(key) as lease:
            assert [holder.token for holder in await anext(holders)] == [lease.token]

        async with other.assignment(key).member("w1"):
            await table.refresh()
            assert [member.id for member in table.members()] == ["w1"]
