"""Calls every public method with only its required arguments, against a real server.

It uses ``quorate.sync``, which is generated from the modules for asyncio. What the methods do is
checked by the other tests.
"""

import functools
import inspect
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quorate import Proposed, QuotaLimits, compare, errors, step, sync
from quorate.testing import Server
from waiting import wait_until

COMPONENT = Path(__file__).parents[2] / "examples/rate-limiter/rate-limiter.wasm"
PATIENCE = 30


def public_methods():
    """Yields the class and the name of each public method."""
    exported = [getattr(sync, name) for name in sync.__all__]
    classes = {base for one in exported if inspect.isclass(one) for base in one.__mro__}
    for owner in classes:
        if owner.__module__.startswith("quorate.sync."):
            functions = [name for name, member in vars(owner).items() if inspect.isfunction(member)]
            yield from ((owner, name) for name in functions if not name.startswith("_"))


def noting(method, uncalled):
    """Returns the method, which leaves ``uncalled`` when it gets no optional argument."""
    signature = inspect.signature(method)

    @functools.wraps(method)
    def call(*args, **keywords):
        given = signature.bind(*args, **keywords).arguments
        if all(signature.parameters[name].default is inspect.Parameter.empty for name in given):
            uncalled.discard(method.__qualname__)
        return method(*args, **keywords)

    return call


def znodes(client):
    client.create("/a")
    client.ensure_path("/a/b")
    with client.watch("/a") as watch:
        client.set("/a", b"1")
        next(watch)

    for read in (client.get, client.exists, client.children, client.children_with_data, client.count):
        read("/a")
    client.set_acl("/a", client.get_acl("/a")[0])
    client.set_quota("/a", QuotaLimits(count=9))
    client.quota("/a")
    client.set_quota("/a", QuotaLimits())

    steps = [step.create("/b"), step.set("/b", b""), step.check("/b"), step.delete("/b")]
    assert client.txn(steps).succeeded
    assert client.txn([], when=[compare.exists("/a")]).succeeded
    client.delete("/a/b")


def settings(client):
    notes = client.settings("notes")
    notes.add("tags", "a")
    notes.discard("tags", "a")
    notes.increment("starts")
    notes.apply([])
    notes.flush()
    assert notes.snapshot() == {"tags": [], "starts": 1}
    notes.clear()
    notes.close()


def session(client):
    client.pause()
    client.resume()
    client.reopen()
    client.sync()
    client.ephemerals()
    client.identities()
    client.notices().stop()
    next(client.states())
    client.traced(f"00-{'1' * 32}-{'1' * 16}-01").sync()


def flags(client):
    client.ensure_path("/flags")
    client.create("/flags/app", b'{"flags": {}}')
    flags = client.flags("app")
    assert flags.wait_until_live(PATIENCE)

    flags.set_context({})
    assert flags.snapshot().names() == []
    for read in (flags.bool, flags.string, flags.integer, flags.number, flags.json, flags.details):
        read("none", None)


def locks(client):
    lock = client.lock("l")
    lease = lock.acquire()
    lease.check()
    lease.downgrade()
    assert lock.holders() and not lock.waiters() and next(lock.observe())
    assert lock.force_release() and lease.lost()
    lock.try_acquire().release()
    lock.acquire().keep()

    semaphore = client.semaphore("s")
    semaphore.resize(2)
    with semaphore.try_acquire(), semaphore.try_acquire(lease=PATIENCE) as permits:
        permits.renew(PATIENCE)
        assert semaphore.holders() and not semaphore.waiters() and next(semaphore.observe())
    semaphore.state()
    semaphore.delete()


def elections(client):
    election = client.election("e")
    lease = election.try_acquire()
    lease.proclaim("a")
    assert election.leader() and next(election.observe())

    with ThreadPoolExecutor() as threads:
        successor = threads.submit(client.election("e", id="b", timeout=PATIENCE).acquire)
        wait_until(lambda: "b" in [candidate.id for candidate in election.candidates()])
        lease.hand_over("b")
        successor.result()
    election.depose()

    group = client.group("g")
    group.member("a").acquire().update()
    assert group.members() and next(group.observe())
    group.expel("a")


def barriers(client):
    client.barrier("b").wait(1)
    client.barrier("b").state()
    client.double_barrier("d", 1).acquire().release()

    gate = client.gate("gate")
    gate.close()
    gate.open()
    gate.wait()

    latch = client.latch("latch")
    latch.set(1)
    latch.count_down()
    latch.wait()


def queues(client):
    queue = client.queue("q")
    queue.configure()
    queue.configure(attempts=1)
    queue.put(1, 2)
    queue.try_put(3, 4)

    job = queue.take()
    job.check()
    job.extend()
    job.ack()
    assert job.lost() is None
    assert queue.take_batch(1)[0].nack() and queue.try_take()[0].nack()

    first, second = queue.dead_letters()
    queue.revive(first.id)
    queue.discard(second.id)
    queue.ack(*queue.take_batch(2))

    queue.put(5)
    assert queue.take().nack() and queue.revive_all() == 1
    assert [item.data for item in queue.peek()] == [5]
    assert queue.purge() == 1
    queue.stats()
    queue.delete()


def values(client):
    counter = client.counter("c")
    counter.set(1)
    counter.add()
    assert counter.compare_and_set(counter.get(), 3)
    counter.delete()

    value = client.value("v")
    value.set(1)
    value.get()
    value.delete()

    assert client.bucket("bucket", capacity=1, refill=1).take()
    client.ids("ids").reserve()

    # The request reaches the recipe, whose methods need arguments.
    with pytest.raises(errors.BadArgumentsError, match="key"):
        client.call("counter", "add")
    with pytest.raises(errors.BadArgumentsError, match="key"):
        client.query("counter", "get")


def partitions(client):
    group = client.assignment("shop")
    group.create("r")
    group.configure("r")
    group.configure_group()
    group.weigh("r", [1])
    assert group.groups() and group.info() and group.resource("r")

    with group.member("a") as member:
        order = next(member)
        member.confirm(order)
        group.wait_until_settled("r")
        member.fence(member.owned("r")[0])

        group.commit("r", [(0, 2, order.epoch)])
        group.rewind("r", [(0, 1, order.epoch)])
        group.ends("r", {0: 3})
        assert group.offsets("r") and group.members() and group.problem()
        group.propose([Proposed("r", 0, order.epoch, ["a"])])
        member.report_load("r", {0: 5})

        table = group.table()
        table.refresh()
        assert table.owner("r", "key") and table.owner_of("r", 0) and table.members()
        assert table.partitions("r") and next(table.changes("r"))

        group.pin("r", 0, "a")
        group.drain("a")
        group.undrain("a")
        group.freeze()
        group.maintenance()
        assert not member.drain()

    group.set_offsets("r", {0: 7})
    assert group.offsets("r")[0].offset == 7
    group.delete("r")
    group.delete_group()


def run_until_called(loop, function):
    """Runs a loop with a client of its own, which is closed when the function has returned once."""
    called = threading.Event()

    def call(argument):
        result = function(argument)
        called.set()
        return result

    with ThreadPoolExecutor() as threads:
        with sync.connect() as client:
            running = threads.submit(loop(client), call)
            wait_until(lambda: called.is_set() or running.done())
        running.result()
    assert called.is_set()


def loops(client):
    client.queue("work").put(1)
    run_until_called(lambda own: own.queue("work").work, lambda job: None)
    run_until_called(lambda own: own.election("run").run, lambda lease: None)

    def consume(partition):
        partition.check()
        partition.commit(1)
        partition.report_load(1)
        partition.fence()

    client.assignment("run").create("r")
    run_until_called(lambda own: own.assignment("run").member("a").run, consume)

    group = client.assignment("planned")
    group.create("r", strategy="external")
    with group.member("a"):
        run_until_called(lambda own: own.assignment("planned").plan_with, lambda problem: {("r", 0): ["a"]})


def namespaces(admin):
    admin.create_namespace("n")
    assert admin.namespaces() == ["n"]
    admin.remove_namespace("n")


def components(admin):
    admin.wait_for_standard_recipes()
    admin.recipes()
    admin.create_instance("copy", like="lock")
    admin.wait_for_migration("copy")
    admin.suspend("copy")
    admin.resume("copy")
    with pytest.raises(errors.QuorateError, match="no other component"):
        admin.rollback("copy")

    component = admin.install(COMPONENT)
    admin.activate("limiter", component.component)
    admin.deactivate("limiter")
    admin.remove_instance("limiter")
    admin.uninstall(component.component)


def cluster(admin):
    assert admin.status() and admin.join_token()
    with sync.connect(reopen=False) as other:
        assert admin.sessions()
        admin.close_session(other.session_id)

    # One node can do none of this, so the right refusal shows that the request was understood.
    with socket.socket() as no_node:
        no_node.bind(("127.0.0.1", 0))
        for request, refusal in (
            (admin.init, "belongs to cluster"),
            (admin.transfer_leader, "no other voter"),
            (lambda: admin.add_member(f"127.0.0.1:{no_node.getsockname()[1]}"), "cannot be reached"),
            (lambda: admin.promote_member(9), "no member"),
            (lambda: admin.remove_member(9), "no member"),
            (lambda: admin.replace_member(8, 9), "no member"),
        ):
            with pytest.raises(errors.QuorateError, match=refusal):
                request()


def access(admin):
    admin.create_token("t")
    admin.create_role("r", "read:/")
    admin.give_role("r", "token:t")
    admin.take_role("r", "token:t")
    admin.remove_role("r")
    admin.grant("token:t", "read:/")
    admin.revoke("token:t", "read:/")
    admin.revoke_token("t")

    assert admin.who_am_i() and admin.access() and admin.test_access("read:/") and admin.audit()
    admin.require_grants()


def test_every_method_works_with_only_its_required_arguments(monkeypatch):
    uncalled = set()
    for owner, name in list(public_methods()):
        uncalled.add(f"{owner.__name__}.{name}")
        monkeypatch.setattr(owner, name, noting(vars(owner)[name], uncalled))
    assert "Lock.force_release" in uncalled

    # A server of its own, because it requires grants at the end.
    with Server() as server:
        monkeypatch.setenv("QUORATE_ENDPOINTS", server.endpoints)
        with sync.connect() as client:
            for use in (znodes, session, flags, locks, elections, barriers, queues, values, partitions, loops):
                use(client)
            settings(client)

        admin = sync.admin()
        namespaces(admin)
        components(admin)
        cluster(admin)
        access(admin)

    assert not uncalled
