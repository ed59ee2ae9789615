"""The server of all tests, and tests that are coroutines."""

import asyncio
import inspect
import time

import pytest

from quorate import sync
from quorate.testing import quorate_server, quorate_target  # noqa: F401 - fixtures

LIMIT = 60


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Runs a test that is a coroutine, with a time limit."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in pyfuncitem._fixtureinfo.argnames}

    async def limited():
        async with asyncio.timeout(LIMIT):
            await pyfuncitem.obj(**arguments)

    asyncio.run(limited())
    return True


@pytest.fixture
def endpoints(quorate_server):  # noqa: F811
    return quorate_server.endpoints


@pytest.fixture
def key(request):
    """A key, queue or path that no other test uses."""
    return f"{request.node.name[:60]}-{time.time_ns()}".replace("[", "-").replace("]", "")


@pytest.fixture
def observer(endpoints):
    """A second client, for threads."""
    with sync.connect(endpoints) as client:
        yield client
