"""Processes, threads and event loops that end in unusual ways."""

import asyncio
import gc
import os
import shutil
import signal
import subprocess
import sys
import threading

import pytest

import quorate
from quorate import errors, sync, testing
from waiting import LIMIT, until, wait_until


def run(code, *arguments):
    """Runs a program, and returns its exit code and its error output."""
    path = os.pathsep.join(folder for folder in sys.path if folder)
    done = subprocess.run(
        [sys.executable, "-X", "dev", "-c", code, *arguments],
        timeout=60,
        capture_output=True,
        text=True,
        env={**os.environ, "PYTHONPATH": path},
    )
    return done.returncode, done.stderr


def test_a_forked_child_connects_by_itself(endpoints, key):
    code = """
import asyncio, os, sys, quorate
from quorate import errors, sync
endpoints, key = sys.argv[1:]
with sync.connect(endpoints) as client:
    lease = client.lock(key).acquire()
    pid = os.fork()
    if pid == 0:
        try:
            client.get("/")
            os._exit(3)
        except errors.ForkedError:
            pass
        if client.state != "Forked" or lease.held:
            os._exit(4)
        del lease, client
        with sync.connect(endpoints) as own:
            own.get("/")
        async def main():
            async with quorate.connect(endpoints) as own:
                await own.get("/")
        asyncio.run(main())
        os._exit(0)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    client.get("/")
    assert lease.held
    lease.release()
sys.exit(code)
"""
    assert run(code, endpoints, key) == (0, "")


def test_a_pool_of_forked_processes_works(endpoints, key):
    code = """
import multiprocessing, sys
from quorate import sync
endpoints, key = sys.argv[1:]
def work(_):
    with sync.connect(endpoints) as client:
        return client.counter(key).add()
with sync.connect(endpoints) as client:
    with multiprocessing.get_context("fork").Pool(3) as pool:
        assert sorted(pool.map(work, range(12))) == list(range(1, 13))
    client.get("/")
"""
    assert run(code, endpoints, key) == (0, "")


@pytest.fixture
def interruptible():
    """Python handles Ctrl-C, even if a shell started the tests in the background, which ignores it."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("interruptible")
def test_ctrl_c_ends_a_blocking_call(observer, endpoints, key):
    with sync.connect(endpoints) as client, client.lock(key):

        def interrupt():
            wait_until(lambda: client.lock(key).waiters())
            os.kill(os.getpid(), signal.SIGINT)

        thread = threading.Thread(target=interrupt)
        thread.start()
        with pytest.raises(KeyboardInterrupt):
            observer.lock(key).acquire()
        thread.join()
        wait_until(lambda: not client.lock(key).waiters())


async def test_closing_ends_the_calls_in_flight(endpoints, key):
    client = await quorate.connect(endpoints)
    async with quorate.connect(endpoints) as other, other.lock(key):
        calls = [client.lock(key).acquire(), anext(client.watch(f"/{key}")), anext(client.states())]
        tasks = [asyncio.create_task(call) for call in calls]
        await until(other.lock(key).waiters)
        await client.close()
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert isinstance(results[0], quorate.QuorateError)
        assert isinstance(results[1], quorate.QuorateError | StopAsyncIteration)
        assert results[2] == "Connected"
        with pytest.raises(errors.ClientClosedError):
            await client.get("/")


def test_an_event_loop_that_closes_first_leaks_nothing(observer, endpoints, key):
    with sync.connect(endpoints) as holder:
        lease = holder.lock(key).acquire()
        tasks = []

        async def main():
            client = await quorate.connect(endpoints)
            for _ in range(5):
                tasks.append(asyncio.ensure_future(client.lock(key).acquire()))
            await asyncio.sleep(0)

        for _ in range(5):
            loop = asyncio.new_event_loop()
            loop.set_exception_handler(lambda loop, context: None)
            loop.run_until_complete(main())
            loop.close()  # asyncio.run() would cancel the tasks first
        wait_until(lambda: len(observer.lock(key).waiters()) > 0)
        tasks.clear()
        del loop
        gc.collect()
        wait_until(lambda: not observer.lock(key).waiters())
        lease.release()
        wait_until(lambda: not observer.lock(key).holders())


def test_a_garbage_collected_client_closes_its_session(observer, endpoints, key):
    client = sync.connect(endpoints, timeout=3 * LIMIT)
    assert client.session_timeout.total_seconds() > LIMIT, "the session can't expire while the test waits"
    client.create(f"/{key}", ephemeral=True)
    assert observer.exists(f"/{key}")
    del client
    gc.collect()
    wait_until(lambda: not observer.exists(f"/{key}"))


def test_a_program_ends_while_calls_are_pending(endpoints, key):
    code = """
import asyncio, sys, quorate
endpoints, key = sys.argv[1:]
async def main():
    client = await quorate.connect(endpoints)
    async with client.lock(key):
        tasks = [asyncio.create_task(client.lock(key).acquire()) for _ in range(20)]
        tasks.append(asyncio.create_task(anext(client.watch("/"))))
        while not await client.lock(key).waiters():
            await asyncio.sleep(0.01)
        raise SystemExit(7)
asyncio.run(main())
"""
    assert run(code, endpoints, key) == (7, "")


def test_several_event_loops_share_a_client(endpoints):
    results = []
    client = asyncio.run(connected(endpoints))

    def work():
        results.append(asyncio.run(client.get("/")))

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(results) == 4
    asyncio.run(client.close())


def test_another_thread_ends_a_watch(observer, key):
    seen = []
    watch = observer.watch(f"/{key}")

    def follow():
        seen.extend(change.kind for change in watch)

    thread = threading.Thread(target=follow)
    thread.start()
    observer.create(f"/{key}")
    wait_until(lambda: seen or watch._reader is not None)
    watch.stop()
    thread.join(20)
    assert not thread.is_alive()


async def connected(endpoints):
    return await quorate.connect(endpoints)


def test_a_panic_becomes_an_exception():
    from quorate import _native

    with pytest.raises(errors.InternalError, match="a test wants it") as caught:
        _native.panicking_call()
    assert caught.value.maybe_applied


def test_without_a_server_the_error_names_address_and_reason():
    async def connect():
        # A client that tried again until its timeout would miss this deadline.
        async with asyncio.timeout(LIMIT):
            await quorate.connect("127.0.0.1:1", operation_timeout=10 * LIMIT)

    # Nothing listens on port 1 of this machine.
    with pytest.raises(errors.ConnectionLossError, match=r"127\.0\.0\.1:1\b.*refused") as caught:
        asyncio.run(connect())
    assert isinstance(caught.value, ConnectionError)


def test_a_missing_native_part_is_explained(tmp_path):
    folder = tmp_path / "quorate"
    source = os.path.dirname(quorate.__file__)
    folder.mkdir()
    for name in ("__init__.py", "_load.py", "acl.py", "errors.py", "_failure.py"):
        shutil.copy(os.path.join(source, name), folder)
    done = subprocess.run(
        [sys.executable, "-c", "import quorate"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        env={**os.environ, "PYTHONPATH": ""},
    )
    assert done.returncode == 1
    assert "native part can't be loaded" in done.stderr
    assert "pip install" in done.stderr


def test_connect_can_be_awaited_again_and_by_several_tasks(endpoints):
    # In a process of its own, because the fault froze the interpreter.
    code = """
import asyncio, sys, quorate
from quorate._load import native
async def main():
    connecting = quorate.connect(sys.argv[1])
    first, second = await asyncio.gather(connecting, connecting)
    assert first is second is await connecting

    call = first._native.get("/", False)
    call.wait()
    try:
        call.deliver_to(native.Mailbox())
        sys.exit("a call was awaited twice")
    except RuntimeError:
        await first.close()
asyncio.run(main())
"""
    assert run(code, endpoints) == (0, "")


def test_a_thread_that_waits_while_the_interpreter_ends_does_not_panic(endpoints, key):
    code = """
import sys, threading, time
from quorate import sync

class SlowEnd:
    def __del__(self, sleep=time.sleep):
        sleep(0.5)

client = sync.connect(sys.argv[1])
queue = client.queue(sys.argv[2])
queue.configure()
threading.Thread(target=queue.take, daemon=True).start()
while not queue.stats().takers:
    time.sleep(0.01)
slow_end = SlowEnd()
"""
    assert run(code, endpoints, key) == (0, "")


FORKED_FLAGS = """
import json, os, sys, time
from openfeature import api
from openfeature.event import ProviderEvent
from quorate import sync
from quorate.openfeature import QuorateProvider
endpoints, name = sys.argv[1:]
def document(title):
    rule = {"if": [{"var": "beta"}, "beta", None]}
    flag = {"state": "ENABLED", "variants": {"beta": title}, "targeting": rule}
    return json.dumps({"flags": {"title": flag}}).encode()
def wait_until(condition):
    while not condition():
        time.sleep(0.01)
def in_child(function):
    pid = os.fork()
    if pid == 0:
        function()
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
def follow(old, new):
    assert flags.string("title", "default") == old
    assert api.get_client().get_string_value("title", "default") == old
    assert screen.string("title", "default") == "one"
    events = []
    provider.emit_provider_configuration_changed = events.append
    with sync.connect(endpoints) as own:
        own.set(f"/flags/{name}", document(new))
    wait_until(lambda: flags.string("title", "default") == new and events)
    assert flags.status.problem == ""
def child():
    follow("one", "two")
    in_child(lambda: follow("two", "three"))
with sync.connect(endpoints) as client:
    client.ensure_path("/flags")
    client.create(f"/flags/{name}", document("one"))
    flags = client.flags(name)
    flags.set_context({"beta": True})
    provider = QuorateProvider(flags, timeout=60)
    api.set_provider_and_wait(provider)
    screen = flags.snapshot()
    in_child(child)
    wait_until(lambda: flags.string("title", "default") == "three")
    api.shutdown()
"""


def test_flags_keep_their_values_and_follow_in_forked_children(endpoints, key):
    assert run(FORKED_FLAGS, endpoints, key[-40:]) == (0, "")


def test_a_child_that_cannot_connect_keeps_the_flags_of_its_parent(tmp_path):
    subprocess.run([testing.binary(), "cert", "ca", "--dir", tmp_path], check=True, capture_output=True)
    code = """
import os, sys, time
import quorate
from quorate import sync
folder = sys.argv[1]
client = sync.connect(f"unix:{folder}/none", wait=False, tls=quorate.Tls(ca=f"{folder}/client-ca.crt"))
flag = {"state": "ENABLED", "variants": {"a": 7}, "defaultVariant": "a"}
flags = client.flags("app", defaults={"flags": {"size": flag}})
os.remove(f"{folder}/client-ca.crt")
pid = os.fork()
if pid == 0:
    while "ca.crt" not in flags.status.problem:
        time.sleep(0.01)
    os._exit(flags.integer("size", 0))
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"""
    assert run(code, str(tmp_path)) == (7, "")


@pytest.mark.parametrize(
    ("first", "threads"), [("pass", ["main", "quorate"]), ("os.closerange(3, 1024)", ["main"])], ids=["idle", "daemon"]
)
def test_a_child_connects_its_flags_by_itself_unless_it_closes_its_descriptors(tmp_path, first, threads):
    code = f"""
import os, pathlib, signal, sys, time
from quorate import sync
def threads():
    try:
        return sorted(path.read_text().strip() for path in pathlib.Path("/proc/self/task").glob("*/comm"))
    except OSError:
        return None
flags = sync.connect(f"unix:{{sys.argv[1]}}/none", wait=False).flags("app")
pathlib.Path("/proc/self/comm").write_text("main")
pid = os.fork()
if pid == 0:
    {first}
    signal.alarm({LIMIT:.0f})
    while threads() != {threads}:
        time.sleep(0.01)
    os._exit(7)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"""
    assert run(code, str(tmp_path)) == (7, "")
