"""The threads of a client: one waits for events, one calls listeners, one calls watch functions.

Listeners have their own thread, so that a slow watch function doesn't delay the news of a lost
session. A callback may use the client. As in kazoo, it must not wait for another callback.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Coroutine
from queue import SimpleQueue
from typing import Any

log = logging.getLogger(__name__)


class Worker:
    """A thread that runs callbacks one after another, and logs their exceptions."""

    def __init__(self, name: str) -> None:
        self._queue: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while (callback := self._queue.get()) is not None:
            try:
                callback()
            except Exception:
                log.exception("a callback has failed")

    def call(self, callback: Callable[[], object]) -> None:
        """Runs a callback after those that wait already."""
        self._queue.put(callback)

    def stop(self) -> None:
        """Lets the thread exit after the callbacks that wait already."""
        self._queue.put(None)

    def join(self) -> None:
        """Waits until the thread has exited, unless one of its callbacks asks for that."""
        if threading.current_thread() is not self._thread:
            self._thread.join()


class EventLoop:
    """A thread that runs coroutines."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(
            target=self._loop.run_forever,
            name="quorate-events",
            daemon=True,
        )
        self._thread.start()

    def start(self, coroutine: Coroutine[Any, Any, object]) -> None:
        """Runs a coroutine, until it ends or until ``stop``."""
        asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    async def _cancel_all(self) -> None:
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def stop(self) -> None:
        """Cancels the coroutines, and waits until the thread has exited."""
        asyncio.run_coroutine_threadsafe(self._cancel_all(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
