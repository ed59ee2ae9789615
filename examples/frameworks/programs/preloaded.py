"""A WSGI application for `gunicorn --preload`, which imports it before it forks the workers."""

from collections.abc import Iterable
from functools import cache
from wsgiref.types import StartResponse, WSGIEnvironment

from quorate import sync

# This is the mistake: the workers inherit a client that they can't use.
inherited = sync.connect()


@cache
def own() -> sync.Client:
    """Connects at the first request, which is after the fork."""
    return sync.connect()


def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    client = inherited if environ["PATH_INFO"] == "/inherited" else own()
    with client.lock("requests"):
        count = client.counter("requests").add()

    start_response("200 OK", [])
    return [str(count).encode()]
