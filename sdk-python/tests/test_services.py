"""The loops ``work`` and ``run`` in Python's own ways: tasks, threads, signals, logs. And namespaces."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import warnings

import pytest

import quorate
from quorate import errors, sync, testing
from waiting import LIMIT, until, wait_until


async def test_a_failure_is_logged_and_the_item_is_tried_again(quorate_target, caplog):
    done = asyncio.Event()

    async def send(job):
        if job.attempts == 1:
            raise ConnectionError("no mail server")
        done.set()

    async with quorate.connect() as client:
        queue = client.queue("mails")
        await queue.configure(retry_delay=0)
        await queue.put("hello")
        working = asyncio.create_task(queue.work(send))
        await done.wait()

    await working  # Closing the client ends the loop.
    assert any(record.exc_info and record.exc_info[0] is ConnectionError for record in caplog.records)


async def test_a_cancellation_lets_jobs_finish_and_a_second_one_gives_them_back(quorate_target):
    started = asyncio.Queue()
    may_finish = asyncio.Event()

    async def send(job):
        started.put_nowait(job.data)
        await (may_finish if job.data == "short" else asyncio.Event()).wait()

    async with quorate.connect() as client:
        queue = client.queue("mails")
        await queue.put("short", "endless", "waiting")
        working = asyncio.create_task(queue.work(send, concurrency=2, grace=600))
        assert {await started.get(), await started.get()} == {"short", "endless"}

        working.cancel()
        await client.sync()
        may_finish.set()

        async def one_is_left():
            return (await queue.stats()).in_flight == 1

        await until(one_is_left)
        working.cancel()
        with pytest.raises(asyncio.CancelledError):
            await working
        assert [(job.data, job.attempts) for job in await queue.try_take(9)] == [("endless", 1), ("waiting", 1)]


async def test_all_loops_continue_after_an_outage_that_is_longer_than_the_session():
    running, sent = set(), []

    async def hold(name):
        running.add(name)
        try:
            await asyncio.Event().wait()
        finally:
            running.remove(name)

    async def send(job):
        sent.append(job.data)

    def plan(problem):
        return {("orders", each.partition): ["w1"] for each in problem.resources[0].partitions}

    with testing.Server() as server:
        async with quorate.connect(server.endpoints, timeout=4) as client, asyncio.TaskGroup() as loops:
            shop = client.assignment("shop")
            await shop.create("orders", partitions=1, strategy="external")
            await shop.configure_group(step_in=600)
            tasks = [
                loops.create_task(client.queue("mails").work(send)),
                loops.create_task(client.election("cron").run(lambda lease: hold("leader"))),
                loops.create_task(shop.member("w1").run(lambda owned: hold(owned.partition))),
                loops.create_task(shop.plan_with(plan)),
            ]
            await asyncio.to_thread(wait_until, lambda: running == {"leader", 0})

            first_session = client.session_id
            server.pause(1)
            async for state in client.states():
                if state == "Lost":
                    break
            await asyncio.to_thread(wait_until, lambda: not running)
            server.resume(1)

            await asyncio.to_thread(wait_until, lambda: running == {"leader", 0})
            assert client.session_id != first_session

            # Only the planner can assign the new partition.
            await shop.configure("orders", partitions=2)
            await client.queue("mails").put("hello")
            await asyncio.to_thread(wait_until, lambda: running == {"leader", 0, 1} and sent == ["hello"])

            for task in tasks:
                task.cancel()


async def test_a_loop_that_can_never_work_raises(quorate_target):
    async with quorate.connect() as client:
        with pytest.raises(errors.BadArgumentsError, match="1 to 1024"):
            await client.queue("mails").work(print, concurrency=0)
        with pytest.raises(errors.NotFoundError, match="create a resource"):
            await client.assignment("none").member("w1").run(print)
        with pytest.raises(TypeError, match="expected a function"):
            await client.election("cron").run(None)


def test_a_thread_learns_of_its_cancellation_and_leads_again(quorate_target):
    tokens = []

    def lead(lease):
        tokens.append(lease.token)
        assert lease.lost()
        lease.check()

    with sync.connect() as client:
        election = client.election("cron")
        running = threading.Thread(target=election.run, args=(lead,))
        running.start()
        wait_until(lambda: tokens)
        election.depose()
        wait_until(lambda: len(tokens) == 2)

    running.join(LIMIT)
    assert not running.is_alive()
    assert tokens[0] < tokens[1]


@pytest.mark.parametrize(("rest", "code"), [("", 0), ("time.sleep(600)", -signal.SIGTERM)])
def test_sigterm_stops_a_loop_in_order_and_ends_the_program(quorate_target, rest, code):
    program = f"""
import time
from quorate import sync
def lead(lease):
    print("leading", flush=True)
    print(lease.lost(), flush=True)
client = sync.connect(timeout=300)
client.election("cron").run(lead)
{rest}
"""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(folder for folder in sys.path if folder)}
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True, env=environment) as child:
        try:
            assert child.stdout.readline() == "leading\n"
            child.terminate()
            assert child.wait(60) == code
            assert child.stdout.read() == "the service is stopping\n"
        finally:
            child.kill()

    with sync.connect() as client:
        assert client.election("cron").leader() is None


@pytest.mark.parametrize("run", [1, 2])
def test_each_test_has_an_empty_state(quorate_target, run):
    with sync.connect(quorate_target) as client:
        assert client.children("/") == []
        assert client.queue("q").try_take() == []
        client.create("/left-behind")
        client.queue("q").put(run)


def test_a_plain_path_has_one_warning_with_the_remedy(endpoints, key):
    with sync.connect(f"{endpoints}/prod") as client, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        client.exists("/")
        assert not caught

        client.lock(key)
        client.queue(key)
        assert ["?namespace=prod" in str(warning.message) for warning in caught] == [True]
        assert caught[0].filename == __file__


async def test_part_why_names_the_plan_that_has_chosen_a_member(endpoints, key):
    def plan(problem):
        return {("orders", 0): ["w1"]}

    async with quorate.connect(endpoints) as client, asyncio.TaskGroup() as loops:
        shop = client.assignment(key)
        await shop.create("orders", strategy="external")
        await shop.configure_group(step_in=600)
        owned = asyncio.Queue()
        tasks = [
            loops.create_task(shop.member("w1").run(owned.put)),
            loops.create_task(shop.plan_with(plan, name="tenants")),
        ]
        await asyncio.wait_for(owned.get(), LIMIT)

        command = [testing.binary(), "part", "why", f"{key}/orders", "0", "--endpoints", endpoints]
        shown = await asyncio.to_thread(subprocess.check_output, command, text=True, timeout=LIMIT)
        assert "the plan `tenants` has chosen it" in shown

        for task in tasks:
            task.cancel()


async def test_a_member_with_a_grace_keeps_its_place_after_a_stop(quorate_target):
    async with quorate.connect() as client:
        shop = client.assignment("shop")
        await shop.create("orders")
        owned = asyncio.Queue()
        consuming = asyncio.create_task(shop.member("w1", grace=600).run(owned.put))
        await asyncio.wait_for(owned.get(), LIMIT)

        consuming.cancel()
        with pytest.raises(asyncio.CancelledError):
            await consuming

        assert [(member.id, member.present) for member in await shop.members()] == [("w1", False)]
