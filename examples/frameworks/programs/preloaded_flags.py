"""A WSGI application for `gunicorn --preload` that opens its flags before the fork."""

from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIEnvironment

from openfeature import api

from quorate import sync
from quorate.openfeature import QuorateProvider

flags = sync.connect(sessionless=True).flags("app")
api.set_provider_and_wait(QuorateProvider(flags, timeout=120))


def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    start_response("200 OK", [])
    through_provider = api.get_client().get_string_value("title", "default")
    return [f"{flags.string('title', 'default')} {through_provider}".encode()]
