"""Runs the scenarios of ``core/binding/conformance``, which say how clients of all languages behave."""

import asyncio
import base64
import dataclasses
import hashlib
import json
from pathlib import Path

import pytest

import quorate
from quorate import Compare, QuorateError, SettingsEdit, Step, assignment, leases, recipes
from quorate._options import create_options
from quorate.testing import Server

SCENARIOS = sorted((Path(__file__).parents[2] / "core/binding/conformance").glob("*.json"))
LIMIT = 60
ACQUIRABLE = {
    "lock": leases.Lock,
    "semaphore": leases.Semaphore,
    "election": leases.Election,
    "barrier": leases.DoubleBarrier,
    "group": leases.Member,
    "assignment": assignment.JoiningMember,
}


def data(value):
    if isinstance(value, str):
        return value.encode()
    return base64.b64decode(value["base64"]) if "base64" in value else (value["repeat"] * value["count"]).encode()


def shown(value):
    if value is None:
        return None
    if len(value) > 1000:
        return {"sha256": hashlib.sha256(value).hexdigest()}
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


def stat(value):
    ephemeral = value.ephemeral_owner != 0
    changes = {"version": value.version, "mzxid": str(value.mzxid)}
    return {**changes, "num_children": value.num_children, "ephemeral": ephemeral}


def create_arguments(step):
    mode = step.get("mode")
    ttl = step["ttl_ms"] / 1000 if mode == "ttl" else None
    modes = {"ephemeral": mode == "ephemeral", "container": mode == "container", "ttl": ttl}
    return {**modes, "sequential": step.get("sequential", False), "acl": step.get("acl", ())}


def txn_record(step):
    create = create_options(**create_arguments(step["create"])) if "create" in step else None
    number = int(step["number"]) if "number" in step else None
    return step["kind"], step["path"], data(step["data"]) if "data" in step else None, number, create


def matches(expected, actual):
    if isinstance(expected, dict):
        if "greater_than" in expected:
            return actual is not None and int(actual) > int(expected["greater_than"])
        return isinstance(actual, dict) and all(matches(value, actual.get(name)) for name, value in expected.items())
    if isinstance(expected, list):
        same_length = isinstance(actual, list) and len(expected) == len(actual)
        return same_length and all(map(matches, expected, actual))
    return expected == actual and isinstance(expected, bool) == isinstance(actual, bool)


def replaced(value, replace):
    """The value with ``replace`` applied to every text and object in it."""
    new = replace(value)
    if new is not value:
        return new
    if isinstance(value, dict):
        return {name: replaced(inner, replace) for name, inner in value.items()}
    return [replaced(inner, replace) for inner in value] if isinstance(value, list) else value


def loop(client, kind, args, notes):
    """Returns a loop with the function that the README of the scenarios describes."""

    async def work(job):
        notes.put_nowait({"data": job.data, "attempts": job.attempts})

    async def lead(lease):
        notes.put_nowait({"token": str(lease.token)})
        await asyncio.Event().wait()

    async def consume(owned):
        await owned.commit(7)
        offset = None if owned.offset is None else str(owned.offset)
        notes.put_nowait({"partition": owned.partition, "epoch": str(owned.epoch), "offset": offset})
        await asyncio.Event().wait()

    async def plan(problem):
        notes.put_nowait({"members": len(problem.members)})
        return {(problem.resources[0].resource, 0): [problem.members[0].id]}

    match kind:
        case "queue.work":
            return client.queue(args["key"]).work(work)
        case "election.run":
            return client.election(args["key"]).run(lead)
        case "assignment.run":
            return client.assignment(args["group"]).member(args["id"]).run(consume)
    return client.assignment(args["group"]).plan_with(plan)


class Scenario:
    def __init__(self, server):
        self.server = server
        self.clients, self.watches, self.leases, self.jobs, self.tasks, self.saved = {}, {}, {}, {}, {}, {}
        self.services = {}
        self.settings = {}

    async def run(self, step):
        operation = step["do"]
        if operation in ("kill", "restart", "pause", "resume"):
            getattr(self.server, operation)(step["node"])
            return None
        name = step.get("client", "a")
        if operation == "connect":
            address = self.server.addresses[step.get("node", 1) - 1]
            timeout = step["timeout_ms"] / 1000 if "timeout_ms" in step else None
            options = {"timeout": timeout, "sessionless": step.get("sessionless", False), "connect_timeout": LIMIT}
            self.clients[name] = await quorate.connect(address, **options)
            return {"state": self.clients[name].state}
        return await getattr(self, f"do_{operation}")(self.clients[name], step)

    async def do_close(self, client, step):
        await client.close()

    async def do_create(self, client, step):
        made = await client.create(step["path"], data(step.get("data", "")), **create_arguments(step))
        return {"path": made.path}

    async def do_get(self, client, step):
        node = await client.get(step["path"], local=step.get("local", False))
        return {**stat(node.stat), "data": shown(node.data)}

    async def do_exists(self, client, step):
        found = await client.exists(step["path"], local=step.get("local", False))
        return found and stat(found)

    async def do_set(self, client, step):
        return stat(await client.set(step["path"], data(step["data"]), version=step.get("version")))

    async def do_delete(self, client, step):
        await client.delete(step["path"], version=step.get("version"))

    async def do_children(self, client, step):
        return await client.children(step["path"], prefix=step.get("prefix"))

    async def do_get_acl(self, client, step):
        return (await client.get_acl(step["path"]))[0]

    async def do_set_acl(self, client, step):
        await client.set_acl(step["path"], step["acl"], version=step.get("version"))

    async def do_txn(self, client, step):
        then, or_else = ([Step(txn_record(one)) for one in step.get(name, ())] for name in ("then", "or_else"))
        when = [Compare(txn_record(one)) for one in step.get("when", ())]
        result = await client.txn(then, when=when, or_else=or_else)
        return {"succeeded": result.succeeded, "steps": [{"kind": one.kind, "path": one.path} for one in result.steps]}

    async def do_watch(self, client, step):
        since = int(step["since"]) if "since" in step else None
        options = {name: step.get(name, False) for name in ("recursive", "with_values")}
        self.watches[step["watch"]] = await client.watch(step["path"], since=since, **options).__aenter__()

    async def do_next(self, client, step):
        change = await anext(self.watches[step["watch"]])
        return {"kind": change.kind, "path": change.path, "zxid": str(change.zxid), "data": shown(change.data)}

    async def do_stop(self, client, step):
        self.watches[step["watch"]].stop()

    async def do_acquire(self, client, step):
        lease = await ACQUIRABLE[step["kind"]](client._native, step["args"])._acquire()
        if lease is None:
            return None
        self.leases[step["lease"]] = lease
        return {"token": str(lease.token), "path": lease.path}

    async def do_release(self, client, step):
        await self.leases[step["lease"]].release()

    async def do_lost(self, client, step):
        assert await self.leases[step["lease"]].lost() is not None, "it was lost, not released"

    async def do_take(self, client, step):
        jobs = await recipes.Queue(client._native, step["args"])._take()
        if not jobs:
            return None
        self.jobs[step["job"]] = jobs[0]
        return {"data": jobs[0].data, "attempts": jobs[0].attempts}

    async def do_ack(self, client, step):
        await self.jobs[step["job"]].ack()

    async def do_nack(self, client, step):
        delay = step["delay_ms"] / 1000 if "delay_ms" in step else None
        return await self.jobs[step["job"]].nack(step.get("reason"), delay=delay)

    async def do_serve(self, client, step):
        notes = asyncio.Queue()
        self.services[step["service"]] = asyncio.create_task(loop(client, step["kind"], step["args"], notes)), notes

    async def do_called(self, client, step):
        return await self.services[step["service"]][1].get()

    async def do_end(self, client, step):
        task, _ = self.services[step["service"]]
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    async def do_request(self, client, step):
        return await client._request(step["name"], **step["args"])

    async def do_offline(self, client, step):
        client.pause()

    async def do_online(self, client, step):
        client.resume()

    async def do_settings(self, client, step):
        options = {"defaults": step.get("defaults"), "local": step.get("local", ())}
        self.settings[client] = await client.settings(step["app"], **options)

    async def do_edit(self, client, step):
        self.settings[client].apply(SettingsEdit(**edit) for edit in step["edits"])

    async def do_values(self, client, step):
        return self.settings[client].snapshot()

    async def do_flush(self, client, step):
        await self.settings[client].flush(LIMIT)

    async def do_conflict(self, client, step):
        return dataclasses.asdict(await anext(self.settings[client].conflicts))

    async def do_problem(self, client, step):
        return dataclasses.asdict(await anext(self.settings[client].problems))

    async def repeat(self, step):
        if "repeat" not in step:
            return await self.run(step)
        for number in range(step["repeat"]):

            def replace(value, number=number):
                return value.replace("$i", str(number)) if isinstance(value, str) else value

            result = await self.run(replaced(step, replace))
            if step["do"] == "next" and "expect" in step:
                assert matches(step["expect"], result), f"repetition {number}: {result}"
        return result

    async def perform(self, step):
        match step["do"]:
            case "start":
                self.tasks[step["task"]] = asyncio.create_task(self.repeat(step["step"]))
                await asyncio.sleep(0)
            case "cancel":
                self.tasks[step["task"]].cancel()
            case "finish":
                return await self.tasks.pop(step["task"])
            case _:
                return await self.repeat(step)
        return None

    async def check(self, step):
        def resolve(value):
            return self.saved[value["saved"]] if isinstance(value, dict) and "saved" in value else value

        step = replaced(step, resolve)
        if "fails" in step:
            try:
                result = await self.perform(step)
            except asyncio.CancelledError:
                failure = {"code": "Cancelled"}
            except QuorateError as error:
                failure = {"code": error.code, "retry": error.retry, "subject": error.path}
            else:
                pytest.fail(f"it must fail, and returned {result}")
            assert matches(step["fails"], failure), failure
            return
        result = await self.perform(step)
        if "expect" in step:
            assert matches(step["expect"], result), result
        for name, field in step.get("save", {}).items():
            self.saved[name] = result[field]


@pytest.mark.parametrize("file", SCENARIOS, ids=lambda file: file.stem)
async def test_scenario(file, quorate_server):
    content = json.loads(file.read_text())
    own = Server(content["nodes"]) if content["nodes"] > 1 else None
    try:
        scenario = Scenario(own or quorate_server)
        for number, step in enumerate(content["steps"]):
            print(f"step {number}: {step}")
            await scenario.check(step)
    finally:
        if own:
            own.stop()


def test_the_scenarios_are_there():
    assert len(SCENARIOS) >= 9
