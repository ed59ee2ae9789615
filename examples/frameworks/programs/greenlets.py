"""Greenlets that want one lock. Those that wait must let the holder run."""

from gevent import monkey

monkey.patch_all()

import gevent  # noqa: E402

from quorate import sync  # noqa: E402


def work(client: sync.Client) -> None:
    with client.lock("shared", timeout=60):
        print("enter")
        gevent.sleep(0.05)
        print("leave")


with sync.connect() as client:
    gevent.joinall([gevent.spawn(work, client) for _ in range(3)], raise_error=True)
