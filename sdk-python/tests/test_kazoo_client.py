"""Listeners, watches, paths and retries of ``quorate.kazoo_compat``.

A test with the fixture ``library`` also runs with the real kazoo, on the server's ZooKeeper port.
So it can't expect anything that kazoo doesn't do.
"""

import importlib
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import pytest

from quorate.kazoo_compat import exceptions
from quorate.kazoo_compat.client import quorate_endpoints
from quorate.kazoo_compat.security import make_acl, make_digest_acl
from waiting import LIMIT, wait_until


class Library:
    """kazoo or ``kazoo_compat``. Its clients have a chroot that no other test uses."""

    def __init__(self, package, hosts, observer, root):
        self.package = package
        self.hosts = hosts
        self.observer = observer
        self.root = root
        self.clients = []
        observer.ensure_path(root)

    def module(self, name):
        return importlib.import_module(f"{self.package}.{name}")

    def stopped_client(self, hosts=None, **options):
        client = self.module("client").KazooClient(hosts or self.hosts + self.root, **options)
        self.clients.append(client)
        return client

    def client(self, hosts=None, **options):
        client = self.stopped_client(hosts, **options)
        client.start()
        return client

    def end_session(self, client):
        """Lets the cluster end the client's session, and waits for the next one."""
        states = []
        client.add_listener(states.append)
        self.observer.admin.close_session(client.client_id[0])
        wait_until(lambda: states[-2:] == ["LOST", "CONNECTED"])

    def break_connection(self, client):
        """Closes the client's connection, and waits for the next one."""
        states = []
        client.add_listener(states.append)
        if self.package == "kazoo":
            client._connection._socket.shutdown(socket.SHUT_RDWR)
        else:
            client._session.connection.pause()
            wait_until(lambda: states)
            client._session.connection.resume()
        wait_until(lambda: states == ["SUSPENDED", "CONNECTED"])

    def close(self):
        for client in self.clients:
            client.stop()
            client.close()


@pytest.fixture
def ours(endpoints, observer, key):
    library = Library("quorate.kazoo_compat", endpoints, observer, f"/{key}")
    yield library
    library.close()


@pytest.fixture
def theirs(quorate_server, observer, key):
    library = Library("kazoo", quorate_server.zookeeper, observer, f"/{key}")
    yield library
    library.close()


@pytest.fixture(params=["ours", "theirs"])
def library(request):
    return request.getfixturevalue(request.param)


def wait_for_callbacks(client, path):
    """Changes a znode, and waits until the callbacks of its earlier changes have run."""
    done = threading.Event()
    client.get_children(path, watch=lambda _: done.set())
    client.delete(client.create(f"{path}/mark"))
    assert done.wait(LIMIT)


# Listeners


def test_a_listener_hears_of_the_loss_while_a_watch_function_runs(library):
    client = library.client()
    running = threading.Event()
    may_return = threading.Event()

    def slow(event):
        running.set()
        may_return.wait(3 * LIMIT)

    client.exists("/a", watch=slow)
    client.create("/a")
    assert running.wait(LIMIT)
    try:
        library.end_session(client)
    finally:
        may_return.set()


def test_each_listener_is_called_once_although_others_raise(library):
    client = library.stopped_client()
    states = []
    first_only = []
    client.add_listener(lambda state: 1 / 0)
    client.add_listener(states.append)
    client.add_listener(states.append)
    client.add_listener(lambda state: first_only.append(state) or True)

    client.start()
    wait_until(lambda: states)
    client.stop()
    assert states == ["CONNECTED", "LOST"]
    assert first_only == ["CONNECTED"]


def test_a_listener_may_restart_the_client(ours):
    client = ours.client()
    states = []
    restarts = []

    def restart_once(state):
        if state == "LOST" and not restarts:
            restarts.append(state)
            client.restart()

    client.add_listener(restart_once)
    client.add_listener(states.append)
    ours.end_session(client)
    assert states[-2:] == ["LOST", "CONNECTED"]
    assert client.exists("/")


# Watches


def test_a_function_that_is_set_five_times_is_called_once(library):
    client = library.client()
    events = []
    client.create("/a")
    for _ in range(5):
        client.get("/a", watch=events.append)
    client.exists("/a/", watch=events.append)

    client.set("/a", b"1")
    client.set("/a", b"2")
    wait_for_callbacks(client, "/a")
    assert events == [("CHANGED", "CONNECTED", "/a")]


def test_a_function_that_sets_itself_twice_is_called_once_for_each_change(library):
    client = library.client()
    values = []

    def again(event=None):
        client.exists("/a", watch=again)
        values.append(client.get("/a", watch=again)[0])

    client.create("/a", b"0")
    again()
    for value in (b"1", b"2", b"3", b"4"):
        client.set("/a", value)
        wait_until(lambda value=value: value in values)
    wait_for_callbacks(client, "/a")
    assert values == [b"0", b"1", b"2", b"3", b"4"]


def test_a_watch_reports_only_changes_after_its_read(library):
    client = library.client()
    events = []
    late = []
    client.create("/a")
    for _ in range(20):
        client.get("/a", watch=events.append)
        client.set("/a", b"")
    client.get("/a", watch=late.append)
    with pytest.raises(library.module("exceptions").NoNodeError):
        client.get("/b", watch=late.append)

    client.create("/b")
    client.delete("/a")
    wait_until(lambda: late)
    assert len(events) == 20
    assert late == [("DELETED", "CONNECTED", "/a")]


@pytest.mark.parametrize("loss", ["end_session", "break_connection"])
def test_watch_functions_hear_that_their_watch_is_lost(library, loss):
    client = library.client()
    events = []
    client.exists("/a", watch=events.append)
    client.get_children("/", watch=events.append)

    getattr(library, loss)(client)
    client.create("/a")
    wait_for_callbacks(client, "/a")
    assert [(event.type, event.path) for event in events] == [("NONE", None)] * 2


def test_watchers_begin_with_the_start_and_outlast_a_restart(library):
    client = library.stopped_client()
    writer = library.client()
    writer.create("/a", b"1")
    calls = []
    children = []
    client.DataWatch("/a", lambda *arguments: calls.append(arguments))
    client.ChildrenWatch("/a", children.append)

    client.start()
    wait_until(lambda: calls and children)
    client.stop()
    writer.set("/a", b"2")
    writer.create("/a/b")
    client.start()
    wait_until(lambda: len(calls) == len(children) == 2)

    writer.set("/a", b"3")
    wait_until(lambda: len(calls) == 3)
    assert [data for data, stat, event in calls] == [b"1", b"2", b"3"]
    assert children == [[], ["b"]]


def test_a_children_watch_ends_with_the_session_only_if_it_asks_for_that(library):
    client = library.client()
    lasting = []
    ending = []
    client.create("/a")
    client.ChildrenWatch("/a", ending.append, allow_session_lost=False)
    client.ChildrenWatch("/a", lambda names: lasting.append(names))

    library.end_session(client)
    client.create("/a/b")
    wait_until(lambda: ["b"] in lasting)
    assert lasting.count([]) == 1
    assert ending == [[]]


def test_a_patient_watch_returns_the_children_and_their_next_change(library):
    client = library.client()
    client.create("/a/b", makepath=True)
    watch = library.module("recipe.watchers").PatientChildrenWatch

    children, next_change = watch(client, "/a", 0.05).start().get(timeout=LIMIT)
    assert (children, next_change.ready()) == (["b"], False)
    client.delete("/a/b")
    assert next_change.wait(LIMIT)

    with pytest.raises(library.module("exceptions").NoNodeError):
        watch(client, "/none", 0.05).start().get(timeout=LIMIT)


# Paths, values and hosts


def test_paths_are_normalised(library):
    client = library.client()
    assert client.create("a//b", makepath=True) == "/a/b"
    assert client.get_children("/a/") == ["b"]
    assert client.exists("/a//b")
    assert client.create("/a/c/", sequence=True, makepath=True) == "/a/c/0000000000"
    assert (client.ensure_path("/d//e"), client.ensure_path("/d/e/")) == ("/d/e", True)
    with client.transaction() as transaction:
        transaction.delete("/a//b/")
    assert client.exists("/a/b") is None

    client.create("/locks")
    with client.Lock("/locks/x/", "one"):
        assert client.Lock("/locks/x").contenders() == ["one"]
    with pytest.raises(ValueError, match="relative paths"):
        client.get("/a/../b")


@pytest.mark.parametrize(
    "arguments",
    [("create", "/a", "text"), ("set_data", "/a", b"", "1"), ("delete", 1), ("check", "/a", "1")],
)
def test_a_step_with_a_wrong_type_is_refused_at_once(library, arguments):
    transaction = library.stopped_client().transaction()
    with pytest.raises(TypeError):
        getattr(transaction, arguments[0])(*arguments[1:])


def test_none_is_a_value(library, theirs):
    client = library.client()
    reader = theirs.client()

    def stored():
        reader.sync("/a/b")
        return client.get("/a/b")[0], reader.get("/a/b")[0]

    client.create("/a/b", None, makepath=True)
    assert stored() == (None, None)
    client.set("/a/b", b"")
    assert stored() == (b"", b"")
    assert client.set("/a/b", None, version=1).data_length == 0
    assert stored() == (None, None)
    with pytest.raises(library.module("exceptions").BadVersionError):
        client.set("/a/b", None, version=1)


def test_hosts_may_have_spaces_and_be_a_list(library):
    library.client().create("/a")
    as_text = f"{library.hosts}, {library.hosts}{library.root}/"
    as_list = [library.hosts, library.hosts, library.root]
    for hosts in (as_text, as_list):
        client = library.client(hosts)
        assert (client.chroot, client.get_children("/")) == (library.root, ["a"])

    assert client.unchroot(f"{library.root}/a") == "/a"
    with pytest.raises(library.module("exceptions").ConfigurationError):
        client.set_hosts(f"{library.hosts}/other")


@pytest.mark.parametrize("seconds", [0.8, 3600])
def test_a_timeout_outside_the_limits_is_adjusted(ours, seconds):
    assert ours.client(timeout=seconds).client_id


@pytest.mark.parametrize(
    "hosts",
    ["quorates://a,b/shop?ca=/tls/ca.crt", "unix:/run/admin.sock", "a:1/shop?ca=/tls//ca.crt"],
)
def test_connection_strings_of_quorate_stay_as_they_are(hosts):
    assert quorate_endpoints(hosts) == hosts


# Retries


def failing(error, attempts, times=1000):
    """Returns a function that raises so many times, and notes each call in ``attempts``."""

    def function():
        attempts.append(error)
        if len(attempts) <= times:
            raise error
        return "done"

    return function


def test_retries_count_the_first_attempt_and_limit_their_pauses(library):
    retries = library.module("retry")
    attempts = []
    pauses = []
    retry = retries.KazooRetry(4, delay=1, max_jitter=0, max_delay=3, sleep_func=pauses.append)

    with pytest.raises(retries.RetryFailedError):
        retry.copy()(failing(library.module("exceptions").ConnectionLoss, attempts))
    assert (len(attempts), pauses) == (4, [1, 2, 3])

    retry.interrupt = lambda: True
    with pytest.raises(retries.InterruptedError):
        retry(failing(retries.ForceRetryError, []))


def test_the_client_retries_until_it_succeeds_or_is_stopped(library):
    errors = library.module("exceptions")
    client = library.client()
    assert client.retry(failing(errors.ConnectionLoss, [], times=3)) == "done"

    client.stop()
    retry = library.module("retry").KazooRetry(max_tries=-1, deadline=LIMIT)
    with pytest.raises(errors.ConnectionClosedError):
        retry(client.get, "/")


def test_the_function_of_a_retry_has_two_names(ours):
    client = ours.stopped_client()
    assert client.retry(func=dict, a=1) == client.retry(function=dict, a=1) == {"a": 1}


# Recipes


def test_barriers_wait_on_after_a_lost_session(ours):
    client = ours.client()
    other = ours.client()
    other.Barrier("/barrier").create()

    with ThreadPoolExecutor(2) as pool:
        try:
            waiting = pool.submit(client.Barrier("/barrier").wait, 3 * LIMIT)
            entering = pool.submit(client.DoubleBarrier("/double", 2).enter)
            wait_until(lambda: other.exists("/double") and other.get_children("/double"))
            ours.end_session(client)

            wait_until(lambda: other.get_children("/double"))
            assert not waiting.done()
            assert not entering.done()
            other.Barrier("/barrier").remove()
            other.DoubleBarrier("/double", 2).enter()
            assert waiting.result(LIMIT)
            entering.result(LIMIT)
        finally:
            client.stop()


def test_a_double_barrier_that_fails_has_no_participant(library):
    client = library.client()
    client.create("/ephemeral", ephemeral=True)
    barrier = client.DoubleBarrier("/ephemeral/barrier", 1)
    barrier.enter()
    assert not barrier.participating


def test_a_semaphore_takes_its_place_in_line_again_after_a_lost_session(ours):
    client = ours.client()
    other = ours.client()
    held = other.Semaphore("/s")
    held.acquire()

    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(client.Semaphore("/s").acquire, timeout=3 * LIMIT)
        wait_until(lambda: other.get_children("/s-__lock__"))
        ours.end_session(client)

        wait_until(lambda: other.get_children("/s-__lock__"))
        held.release()
        assert waiting.result(LIMIT)


def test_leases_exclude_each_other_until_their_end(ours, theirs):
    clients = {"ours": ours.client(), "theirs": theirs.client()}

    def lease(name, minute):
        now = datetime(2030, 1, 1, 0, minute)
        return bool(clients[name].NonBlockingLease("/l", timedelta(minutes=5), name, lambda: now))

    assert [lease("ours", 0), lease("theirs", 1), lease("ours", 2)] == [True, False, True]
    assert [lease("theirs", 6), lease("theirs", 7), lease("ours", 8)] == [False, True, False]

    several = clients["ours"].MultiNonBlockingLease
    obtained = [bool(several(2, "/m", timedelta(hours=1), name)) for name in "abca"]
    assert obtained == [True, True, False, True]


# Credentials


def test_add_auth_gives_access_and_keeps_watches(library):
    errors = library.module("exceptions")
    client = library.client()
    client.create("/secret", b"x", acl=[make_digest_acl("ann", "pw", all=True)])
    with pytest.raises(errors.NoAuthError):
        client.get("/secret")
    states = []
    events = []
    client.add_listener(states.append)
    client.get("/", watch=events.append)

    assert client.add_auth("digest", "ann:pw") is True
    assert client.get("/secret")[0] == b"x"
    client.set("/", b"new")
    wait_until(lambda: events)
    assert (states, events) == ([], [("CHANGED", "CONNECTED", "/")])

    library.end_session(client)
    assert client.get("/secret")[0] == b"x"
    with pytest.raises(errors.AuthFailedError):
        client.add_auth("unknown", "ann:pw")


def test_a_path_that_may_not_be_read_counts_as_present(ours):
    client = ours.client()
    client.create("/a", acl=[make_acl("world", "anyone", create=True)])
    assert client.ensure_path("/a") is True
    assert client.ensure_path("/a/b/c", acl=[make_acl("world", "anyone", all=True)]) == "/a/b/c"


def test_add_auth_keeps_the_session_and_its_locks(library):
    client = library.client()
    client.create("/secret", b"x", acl=[make_digest_acl("ann", "p:w", all=True)])
    session = client.client_id[0]
    lock = client.Lock("/lock", "one")
    with lock:
        assert client.add_auth("digest", "ann:p:w")
        assert client.get("/secret")[0] == b"x"
        assert (lock.contenders(), client.client_id[0]) == (["one"], session)


def test_a_token_never_costs_a_lock(ours, observer):
    secret = observer.admin.create_token(f"kazoo-{time.time_ns()}", "read:/other").secret
    client = ours.client()
    session = client.client_id[0]
    with client.Lock("/lock", "one") as lock:
        with pytest.raises(exceptions.ConfigurationError, match="auth_data"):
            client.add_auth("token", secret)
        assert (lock.contenders(), client.client_id[0]) == (["one"], session)
    assert client.add_auth("token", secret)


def test_add_auth_keeps_the_credentials_of_the_environment(ours, monkeypatch):
    monkeypatch.setenv("QUORATE_AUTH", "digest:bob:pw")
    client = ours.client()
    client.create("/secret", b"x", acl=[make_digest_acl("bob", "pw", all=True)])
    client.add_auth("digest", "ann:pw")
    assert client.get("/secret")[0] == b"x"


# TreeCache


def started_cache(library, client):
    """Returns a cache of ``/t``, and a list that gets the names and paths of its events."""
    module = library.module("recipe.cache")
    kinds = vars(module.TreeEvent)
    names = {value: name for name, value in kinds.items() if name.isupper()}
    cache = module.TreeCache(client, "/t")
    events = []

    @cache.listen
    def note(event):
        events.append((names[event.event_type], event.event_data and event.event_data.path))

    cache.start()
    wait_until(lambda: ("INITIALIZED", None) in events)
    return cache, events


def test_a_tree_cache_follows_its_subtree(library):
    client = library.client()
    client.create("/t/a/b", b"1", makepath=True)
    cache, events = started_cache(library, client)
    assert events[:-1] == [("NODE_ADDED", path) for path in ("/t", "/t/a", "/t/a/b")]
    assert (cache.get_data("/t/a/b").data, cache.get_children("/t")) == (b"1", frozenset("a"))
    assert cache.get_data("/t/none", "default") == "default"
    with pytest.raises(ValueError, match="outside"):
        cache.get_data("/other")

    events.clear()
    client.set("/t/a/b", b"2")
    wait_until(lambda: events)
    client.delete("/t/a", recursive=True)
    wait_until(lambda: len(events) == 3)
    assert events == [
        ("NODE_UPDATED", "/t/a/b"),
        ("NODE_REMOVED", "/t/a/b"),
        ("NODE_REMOVED", "/t/a"),
    ]

    cache.close()
    assert not client.state_listeners


def test_a_tree_cache_catches_up_after_a_restart(library):
    client = library.client()
    writer = library.client()
    writer.create("/t/old/child", makepath=True)
    cache, events = started_cache(library, client)

    client.stop()
    writer.delete("/t/old", recursive=True)
    writer.create("/t/new")
    client.start()
    wait_until(lambda: events.count(("INITIALIZED", None)) == 2)
    assert {("CONNECTION_LOST", None), ("NODE_REMOVED", "/t/old/child")} < set(events)
    assert cache.get_children("/t") == {"new"}

    writer.set("/t/new", b"x")
    wait_until(lambda: cache.get_data("/t/new").data == b"x")
    cache.close()


def test_a_tree_cache_reports_faults_and_ends_up_equal_after_quick_changes(ours):
    client = ours.client()
    cache, _ = started_cache(ours, client)
    faults = []
    cache.listen(lambda event: 1 / 0)
    cache.listen_fault(faults.append)

    for turn in range(10):
        client.delete("/t", recursive=True)
        client.create(f"/t/a/{turn}", b"x", makepath=True)
    wait_until(lambda: cache.get_children("/t/a") == {"9"} and cache.get_data("/t/a/9"))
    assert {type(fault) for fault in wait_until(lambda: faults)} == {ZeroDivisionError}

    cache.close()
    assert cache.get_data("/t/a/9") is None
