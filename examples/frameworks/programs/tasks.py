"""Tasks for Celery's prefork pool, which imports them before it forks. The broker is a folder."""

from functools import cache

from celery import Celery

from quorate import sync

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "broker", "data_folder_out": "broker"}

# This is the mistake: the pool's processes inherit a client that they can't use.
inherited = sync.connect()


@cache
def own() -> sync.Client:
    """Connects in the first task, which is after the fork."""
    return sync.connect()


@app.task
def count(is_inherited: bool) -> None:
    client = inherited if is_inherited else own()
    with client.lock("tasks"):
        client.counter("tasks").add()
