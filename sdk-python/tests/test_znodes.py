"""Operations on znodes: values, names, watches, transactions, wrong arguments."""

import asyncio
import pickle

import pytest

import quorate
from quorate import acl, compare, errors, step
from quorate.testing import Server


@pytest.mark.parametrize("data", [b"", bytes(range(256)), b"\xff" * 2**20, bytearray(b"ab"), memoryview(b"ab")])
async def test_any_bytes_come_back(endpoints, key, data):
    async with quorate.connect(endpoints) as client:
        created = await client.create(f"/{key}", data)
        assert created.data == (await client.get(created.path)).data == bytes(data)
        assert (await client.set(created.path, data)).version == 1


@pytest.mark.parametrize("name", ["é", "名前", "a b", "%2F", "a:b", "...", "x" * 200])
async def test_unusual_names_work(endpoints, key, name):
    async with quorate.connect(endpoints) as client:
        await client.create(f"/{key}")
        await client.create(f"/{key}/{name}", name.encode())
        assert await client.children(f"/{key}") == [name]
        [child] = await client.children_with_data(f"/{key}")
        assert (child.path, child.data, child.stat.version) == (name, name.encode(), 0)


@pytest.fixture
def own_server():
    with Server() as server:
        yield server


async def test_wrong_arguments_are_refused_before_anything_is_sent(own_server):
    async with quorate.connect(own_server.endpoints) as client:
        # A call that needed the server for its error would wait in vain.
        own_server.pause(1)
        for call in (
            lambda: client.get(5),
            lambda: client.create("/a", "text"),
            lambda: client.create("/a", [1, 2]),
            lambda: client.create("/a", acl="world:anyone:r"),
            lambda: client.set("/a", None),
            lambda: client.set("/a", b"", version="1"),
            lambda: client.queue("a").put({1, 2}),
            lambda: client.queue("a").put(object()),
            lambda: client.lock("a", timeout="1").acquire(),
            lambda: client.lock().acquire(),
            lambda: client.call("a", "b", {1}),
        ):
            with pytest.raises(TypeError):
                await call()

        for call in (
            lambda: client.get("no/slash"),
            lambda: client.get("/a/../b"),
            lambda: client.get("/🙂"),
            lambda: client.create("/a", ephemeral=True, ttl=5),
            lambda: client.create("/a", acl=["nonsense"]),
            lambda: client.lock("a", timeout=-1).acquire(),
            lambda: client.lock("a", timeout=float("nan")).acquire(),
            lambda: client.lock("").acquire(),
            lambda: client.queue("a").put(float("nan")),
            lambda: client.counter("a").add(2**64),
            lambda: client.delete("/a", version=1, recursive=True),
        ):
            with pytest.raises(ValueError):
                await call()

        own_server.resume(1)
        assert await client.exists("/a") is None


async def test_errors_say_what_happened(endpoints, key):
    async with quorate.connect(endpoints) as client:
        with pytest.raises(errors.NoNodeError) as caught:
            await client.get(f"/{key}")
        error = caught.value
        assert (error.code, error.path, error.retry, error.maybe_applied) == ("NoNode", f"/{key}", "never", False)
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), copy.path) == (type(error), str(error), error.path)
        with pytest.raises(errors.BadVersionError):
            await client.set((await client.create(f"/{key}")).path, b"", version=7)


async def test_modes_and_paths(endpoints, key):
    async with quorate.connect(endpoints) as client:
        await client.ensure_path(f"/{key}/a/b")
        assert await client.count(f"/{key}") == 2
        first, second = [await client.create(f"/{key}/n-", sequential=True, ephemeral=True) for _ in range(2)]
        assert first.path < second.path
        assert first.stat.ephemeral_owner == client.session_id
        assert await client.ephemerals(f"/{key}") == [first.path, second.path]
        await client.create(f"/{key}/ttl", ttl=60)
        await client.create(f"/{key}/container", container=True)
        assert await client.children(f"/{key}", prefix="n-", limit=1) == [first.path.rpartition("/")[2]]
        assert await client.children(f"/{key}", after="container", prefix="t") == ["ttl"]
        assert await client.exists(f"/{key}/no") is None
        await client.delete(f"/{key}", recursive=True)
        assert await client.exists(f"/{key}", local=True) is None


async def test_pages_of_children_are_joined(endpoints, key):
    async with quorate.connect(endpoints) as client:
        await client.create(f"/{key}")
        names = [f"{number:05}" for number in range(3000)]
        for start in range(0, 3000, 500):
            await client.txn([step.create(f"/{key}/{name}") for name in names[start : start + 500]])
        assert await client.children(f"/{key}") == names
        assert await client.children(f"/{key}", limit=2500) == names[:2500]


async def test_acls_and_quotas(endpoints, key):
    owner = ("ann", "secret")
    async with quorate.connect(endpoints, digest=owner) as ann, quorate.connect(endpoints) as other:
        node = await ann.create(f"/{key}", b"x", acl=[acl.digest(*owner), acl.anyone("r")])
        assert (await other.get(node.path)).data == b"x"
        with pytest.raises(errors.NoAuthError):
            await other.set(node.path, b"y")
        entries, stat = await ann.get_acl(node.path)
        assert entries == [acl.digest(*owner), "world:anyone:r"]
        await ann.set_acl(node.path, [acl.anyone()], version=stat.aversion)
        await other.set(node.path, b"y")
        assert any("ann" in identity for identity in await ann.identities())
        limits = quorate.QuotaLimits(count_hard=2)
        await ann.set_quota(node.path, limits)
        assert (await ann.quota(node.path)).limits == limits
        await ann.create(f"{node.path}/1")
        with pytest.raises(errors.QuotaExceededError):
            await ann.create(f"{node.path}/2")


async def test_transactions_have_two_branches(endpoints, key):
    async with quorate.connect(endpoints) as client:
        path = f"/{key}"
        then = [step.create(path, b"1"), step.check(path), step.set(path, b"2", version=0)]
        created = await client.txn(then, when=[compare.absent(path)])
        assert created.succeeded
        assert [one.kind for one in created.steps] == ["created", "checked", "set"]
        stat = (await client.get(path)).stat
        holds = [
            compare.exists(path),
            compare.version(path, 1),
            compare.data(path, b"2"),
            compare.mzxid(path, stat.mzxid),
            compare.czxid(path, stat.czxid),
            compare.num_children(path, 0),
        ]
        assert (await client.txn([step.create(path, if_absent=True)], when=holds)).steps[0].kind == "existed"
        other = await client.txn([step.delete(path)], when=[compare.absent(path)], or_else=[step.set(path, b"3")])
        assert not other.succeeded
        assert (await client.get(path)).data == b"3"
        with pytest.raises(errors.NodeExistsError) as caught:
            await client.txn([step.delete(path), step.check_absent("/quorate")])
        assert caught.value.step == 1


async def test_a_watch_reports_each_change_once_and_resumes(endpoints, key):
    async with quorate.connect(endpoints) as client:
        await client.create(f"/{key}")
        async with client.watch(f"/{key}", recursive=True, with_values=True) as watch:
            for number in range(500):
                await client.create(f"/{key}/{number:03}", str(number).encode())
            seen = []
            while len(seen) < 500:
                # Timeouts at any moment lose nothing.
                try:
                    async with asyncio.timeout(0.0005):
                        seen.append(await anext(watch))
                except TimeoutError:
                    pass
        assert [int(change.data) for change in seen] == list(range(500))
        assert [change async for change in watch] == []
        again = client.watch(f"/{key}", recursive=True, since=(seen[9].zxid, seen[9].index))
        assert (await anext(again)).path == seen[10].path
        once = client.watch(f"/{key}", once_children=True)
        await client.create(f"/{key}/last")
        assert [change.kind async for change in once] == ["ChildrenChanged"]


async def test_a_namespace_is_the_prefix_of_all_paths(endpoints, key):
    async with quorate.connect(endpoints.split(","), namespace=key) as client, quorate.connect(endpoints) as whole:
        await whole.ensure_path(f"/{key}")
        await client.create("/a")
        assert await whole.exists(f"/{key}/a")
    with pytest.raises(ValueError, match="namespace"):
        quorate.connect(f"{endpoints}/a", namespace="b")


def test_a_digest_that_is_no_pair_is_refused():
    with pytest.raises(TypeError, match="user and password"):
        quorate.connect("127.0.0.1", digest="user:password")


async def test_a_hundred_thousand_operations_need_no_more_memory(endpoints, key):
    def resident():
        with open("/proc/self/statm") as file:
            return int(file.read().split()[1]) * 4096

    async with quorate.connect(endpoints) as client:
        path = (await client.create(f"/{key}", b"x" * 1000)).path

        async def many(count):
            for _ in range(count):
                await client.get(path, local=True)

        async def round_of(count):
            await asyncio.gather(*(many(count // 50) for _ in range(50)))

        await round_of(50_000)
        growth = []
        # Memory is taken in steps. With a leak of 40 bytes for each operation no round would be below the limit.
        while not growth or growth[-1] >= 2_000_000:
            assert len(growth) < 10, growth
            before = resident()
            await round_of(50_000)
            growth.append(resident() - before)


TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"


async def test_a_traced_client_shares_the_session(endpoints, key):
    async with quorate.connect(endpoints) as client:
        traced = client.traced(TRACEPARENT)
        await traced.create(f"/{key}", b"x")
        assert (await client.get(f"/{key}")).data == b"x"
        assert traced.session_id == client.session_id
        with pytest.raises(ValueError, match="expected a traceparent"):
            client.traced("4bf92f")
