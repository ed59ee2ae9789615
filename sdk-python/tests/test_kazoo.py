"""``quorate.kazoo_compat``, also together with the real kazoo on the server's ZooKeeper port."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import kazoo.client
import kazoo.exceptions
import pytest

from quorate.kazoo_compat import KazooState, exceptions
from quorate.kazoo_compat.client import KazooClient, quorate_endpoints
from quorate.kazoo_compat.handlers.threading import KazooTimeoutError
from quorate.kazoo_compat.security import make_acl, make_digest_acl
from waiting import wait_until


@pytest.fixture
def compat(endpoints):
    client = KazooClient(endpoints)
    client.start()
    yield client
    client.stop()


@pytest.fixture
def real(quorate_server):
    client = kazoo.client.KazooClient(quorate_server.zookeeper)
    client.start()
    yield client
    client.stop()
    client.close()


@pytest.fixture(params=["compat", "compat and real", "real and compat"])
def pair(request, compat, real, endpoints):
    """Two clients; at least one of them is ours."""
    if request.param != "compat":
        yield (compat, real) if request.param == "compat and real" else (real, compat)
        return
    other = KazooClient(endpoints)
    other.start()
    yield compat, other
    other.stop()


def test_locks_exclude_each_other(pair, key):
    first, second = pair
    path, inside, most, turns = f"/{key}", [], [], []

    def work(client):
        lock = client.Lock(path, "worker")
        for _ in range(15):
            with lock:
                inside.append(client)
                most.append(len(inside))
                turns.append(client)
                inside.remove(client)

    with ThreadPoolExecutor(4) as pool:
        for future in [pool.submit(work, client) for client in (first, second, first, second)]:
            future.result(timeout=60)
    assert max(most) == 1
    assert len(turns) == 60
    assert first.get_children(path) == []


def test_a_lock_waits_times_out_and_is_cancelled(pair, key):
    first, second = pair
    path = f"/{key}"
    held, waiting = first.Lock(path, "one"), second.Lock(path, "two")
    timeouts = exceptions.LockTimeout, kazoo.exceptions.LockTimeout
    cancelled = exceptions.CancelledError, kazoo.exceptions.CancelledError
    with held:
        assert waiting.acquire(blocking=False) is False
        with pytest.raises(timeouts):
            waiting.acquire(timeout=0.2)
        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(waiting.acquire)
            wait_until(lambda: first.Lock(path).contenders() == ["one", "two"])
            assert second.Lock(path).contenders() == ["one", "two"]
            waiting.cancel()
            with pytest.raises(cancelled):
                future.result(timeout=20)
        wait_until(lambda: len(first.get_children(path)) == 1)
    waiting = second.Lock(path)
    assert waiting.acquire(timeout=10)
    waiting.release()


def test_readers_exclude_writers_only(pair, key):
    first, second = pair
    path = f"/{key}"
    with first.ReadLock(path):
        reader = second.ReadLock(path)
        assert reader.acquire(timeout=10)
        assert not second.WriteLock(path).acquire(blocking=False)
        reader.release()
    with second.WriteLock(path):
        assert not first.ReadLock(path).acquire(blocking=False)
        assert not first.WriteLock(path).acquire(blocking=False)


def test_a_semaphore_has_one_limit(pair, key):
    first, second = pair
    path = f"/{key}"
    one, two = first.Semaphore(path, "one", max_leases=2), second.Semaphore(path, "two", max_leases=2)
    assert one.acquire()
    assert two.acquire()
    assert sorted(first.Semaphore(path).lease_holders()) == ["one", "two"]
    assert sorted(second.Semaphore(path).lease_holders()) == ["one", "two"]
    third = first.Semaphore(path, "three", max_leases=2)
    assert not third.acquire(blocking=False)
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(third.acquire)
        wait_until(lambda: first.get_children(f"{path}-__lock__"))
        two.release()
        assert future.result(timeout=20)
    one.release()
    third.release()
    with pytest.raises(ValueError, match="Inconsistent"):
        second.Semaphore(path, max_leases=3).acquire()


def test_election_party_and_counter(pair, key):
    first, second = pair
    leaders = []
    election = second.Election(f"/{key}/election", "second")
    election.run(lambda: leaders.extend(first.Election(f"/{key}/election").contenders()))
    assert leaders == ["second"]

    parties = [client.Party(f"/{key}/party", name) for client, name in zip(pair, "ab", strict=True)]
    for party in parties:
        party.join()
    assert [sorted(party) for party in parties] == [["a", "b"]] * 2
    parties[0].leave()
    assert (len(parties[1]), list(parties[1])) == (1, ["b"])

    counters = [client.Counter(f"/{key}/counter") for client in pair]
    counters[0] += 5
    counters[1] -= 2
    assert [counter.value for counter in counters] == [3, 3]
    assert (counters[1].pre_value, counters[1].post_value) == (5, 3)


def test_barriers(pair, key):
    first, second = pair
    barrier = first.Barrier(f"/{key}/barrier")
    barrier.create()
    other = second.Barrier(f"/{key}/barrier")
    assert other.wait(0.1) is False
    with ThreadPoolExecutor(2) as pool:
        future = pool.submit(other.wait, 20)
        assert barrier.remove()
        assert future.result(timeout=20)

        parties = [client.DoubleBarrier(f"/{key}/double", 2) for client in pair]
        for step in ("enter", "leave"):
            for future in [pool.submit(getattr(party, step)) for party in parties]:
                future.result(timeout=20)


def test_queues(pair, key):
    first, second = pair
    queue, other = first.Queue(f"/{key}/queue"), second.Queue(f"/{key}/queue")
    queue.put(b"later")
    other.put(b"sooner", priority=5)
    assert len(queue) == len(other) == 2
    assert [other.get(), queue.get(), queue.get()] == [b"sooner", b"later", None]

    queue, other = first.LockingQueue(f"/{key}/locking"), second.LockingQueue(f"/{key}/locking")
    queue.put_all([b"1", b"2"])
    assert queue.get() == b"1"
    assert other.get() == b"2"
    assert other.get() == b"2"
    assert other.release()
    assert queue.consume()
    assert queue.get(timeout=5) == b"2"
    assert other.get(timeout=0.1) is None
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(other.get, 20)
        queue.release()
        assert future.result(timeout=20) == b"2"
    assert other.consume()


def test_watches_and_listeners(compat, real, key):
    path, seen, children = f"/{key}", [], []

    @compat.DataWatch(path)
    def data_changed(data, stat, event):
        seen.append((data, stat and stat.version, event and event.type))

    assert seen == [(None, None, None)]
    real.create(path, b"1")
    wait_until(lambda: len(seen) == 2)
    compat.ChildrenWatch(path, lambda names: children.append(sorted(names)))
    real.set(path, b"2")
    wait_until(lambda: len(seen) == 3)
    real.create(f"{path}/a")
    wait_until(lambda: children == [[], ["a"]])
    assert seen[1:] == [(b"1", 0, "CREATED"), (b"2", 1, "CHANGED")]

    events, fired = [], threading.Event()

    def once(event):
        events.append(event)
        fired.set()

    assert compat.exists(f"{path}/b", watch=once) is None
    real.create(f"{path}/b")
    assert fired.wait(20)
    real.set(f"{path}/b", b"x")
    assert [(event.type, event.path) for event in events] == [("CREATED", f"{path}/b")]


def test_listeners_hear_of_a_lost_session_and_the_client_goes_on(endpoints, observer, key):
    client, states = KazooClient(hosts=endpoints), []
    client.add_listener(states.append)
    client.start()
    lock = client.Lock(f"/{key}")
    assert lock.acquire()
    observer.admin.close_session(client.client_id[0])
    wait_until(lambda: KazooState.LOST in states)
    wait_until(lambda: states[-1] == KazooState.CONNECTED and client.connected)
    assert client.get_children(f"/{key}") == []
    client.stop()
    assert states[-1] == KazooState.LOST
    with pytest.raises(exceptions.ConnectionClosedError):
        client.get("/")
    client.start()
    client.get("/")
    client.stop()


def test_operations_behave_as_in_kazoo(compat, real, key):
    path = f"/{key}"
    for client in (compat, real):
        errors = exceptions if client is compat else kazoo.exceptions
        with pytest.raises(errors.NoNodeError):
            client.get(path)
        assert client.create(f"{path}/a/b", b"x", makepath=True) == f"{path}/a/b"
        with pytest.raises(errors.NodeExistsError):
            client.create(path)

        data, stat = client.get(f"{path}/a/b")
        assert (data, stat.version, stat.data_length, stat.owner_session_id) == (b"x", 0, 1, None)
        with pytest.raises(errors.BadVersionError):
            client.set(f"{path}/a/b", b"", version=5)
        name, stat = client.create(f"{path}/n-", sequence=True, ephemeral=True, include_data=True)
        assert stat.owner_session_id == client.client_id[0]
        assert name.startswith(f"{path}/n-00")

        transaction = client.transaction()
        transaction.create(f"{path}/t")
        transaction.set_data(f"{path}/a", b"y")
        transaction.check(path, 0)
        results = transaction.commit()
        assert (results[0], results[1].version, results[2]) == (f"{path}/t", 1, True)

        transaction = client.transaction()
        transaction.delete(f"{path}/t")
        transaction.delete(f"{path}/none")
        transaction.delete(path)
        kinds = [errors.RolledBackError, errors.NoNodeError, errors.RuntimeInconsistency]
        assert [type(result) for result in transaction.commit()] == kinds

        acls = [make_digest_acl("ann", "secret", all=True), make_acl("world", "anyone", read=True, admin=True)]
        client.set_acls(f"{path}/t", acls)
        assert [tuple(entry) for entry in client.get_acls(f"{path}/t")[0]] == [tuple(acl) for acl in acls]
        client.delete(path, recursive=True)
        client.delete(path, recursive=True)


def test_addresses_and_failures_of_the_connection():
    assert quorate_endpoints("a:2181,b:2999,c/shop") == "a:2281,b:2999,c:2281/shop"
    assert quorate_endpoints("a:2181, b:2181 /shop/") == "a:2281,b:2281/shop"

    # A port that is bound and doesn't listen refuses connections.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        client = KazooClient(f"127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(KazooTimeoutError, match="refused"):
            client.start(timeout=0.2)
    assert not client.connected


def test_a_set_is_divided_among_the_members(pair, key):
    first, second = pair
    items = [f"item-{number}" for number in range(5)]
    options = {"time_boundary": 0.2, "max_reaction_time": 0.2}

    def divided(*partitioners):
        """Plays the part of the program, until all items belong to these members."""
        for partitioner in partitioners:
            assert not partitioner.failed
            if partitioner.release:
                partitioner.release_set()
        if not all(partitioner.acquired for partitioner in partitioners):
            return False
        return sorted(item for partitioner in partitioners for item in partitioner) == items

    one = first.SetPartitioner(f"/{key}", items, identifier="one", **options)
    one.wait_for_acquire(20)
    assert (one.acquired, one.allocating, sorted(one)) == (True, False, items)
    two = second.SetPartitioner(f"/{key}", items, identifier="two", **options)
    wait_until(lambda: one.release)
    wait_until(lambda: divided(one, two))
    assert (list(one), list(two)) == (items[::2], items[1::2])
    assert sorted(first.get_children(f"/{key}/locks")) == items
    two.finish()
    assert two.failed
    wait_until(lambda: divided(one))
    one.finish()
    assert not first.get_children(f"/{key}/party")
    assert not any(first.get_children(f"/{key}/locks/{item}") for item in items)


def test_a_partitioner_fails_with_its_session(endpoints, observer, compat, key):
    client = KazooClient(endpoints)
    client.start()
    changed = threading.Event()
    options = {"time_boundary": 0.1, "state_change_event": changed}
    partitioner = client.SetPartitioner(f"/{key}", [1, 2], lambda identifier, members, items: items[:1], **options)
    partitioner.wait_for_acquire(20)
    assert list(partitioner) == [1]
    assert changed.is_set()
    observer.admin.close_session(client.client_id[0])
    wait_until(lambda: partitioner.failed)
    other = compat.SetPartitioner(f"/{key}", [1, 2], time_boundary=0.1)
    other.wait_for_acquire(20)
    assert list(other) == [1, 2]
    other.finish()
    client.stop()

    def broken(identifier, members, items):
        raise KeyError(identifier)

    failing = compat.SetPartitioner(f"/{key}", [1], broken, time_boundary=0)
    wait_until(lambda: failing.failed)
