"""Concurrent calls of ``once`` in one process, by tasks."""

from __future__ import annotations

import asyncio
import inspect
from typing import Any, Callable
from weakref import WeakKeyDictionary

from tenure.once import Name, Options, Queue, refuse_generator


async def act(fn: Callable[[], Any]) -> Any:
    """Runs an action. Raises TypeError for a generator function."""
    value = fn()
    if inspect.isawaitable(value):
        return await value
    # A plain function has already run, and must not run again.
    refuse_generator(fn)
    return value


class Queues:
    """The queues of a client. Each event loop has its own."""

    def __init__(self) -> None:
        self._loops: WeakKeyDictionary[asyncio.AbstractEventLoop, dict[Name, Queue]]
        self._loops = WeakKeyDictionary()
        self._moved: WeakKeyDictionary[Queue, asyncio.Event] = WeakKeyDictionary()

    def join(self, name: Name, attempt: str) -> tuple[Queue, bool]:
        """Returns the queue of this name, and whether the caller leads it with its attempt."""
        queues = self._loops.setdefault(asyncio.get_running_loop(), {})
        queue = queues.get(name)
        if queue is not None:
            return queue, False
        queue = queues[name] = Queue(attempt)
        return queue, True

    def end(self, name: Name, queue: Queue) -> None:
        """Ends a queue and wakes the waiting calls."""
        # The event loop may be closed already, and then no loop is running.
        for queues in list(self._loops.values()):
            if queues.get(name) is queue:
                del queues[name]
        self._wake(queue)

    def acquired(self, queue: Queue, token: int) -> None:
        """Stores the token, and wakes the calls that only wait for the acquire."""
        queue.token = token
        self._wake(queue)

    async def follow(self, queue: Queue, options: Options) -> bool:
        """Waits for a queue. Returns whether it has ended before the wait was over."""
        while not queue.ended:
            patience = queue.patience(options)
            if patience <= 0:
                return False
            moved = self._moved.setdefault(queue, asyncio.Event())
            step = asyncio.ensure_future(moved.wait())
            try:
                await asyncio.wait({step}, timeout=patience)
            finally:
                step.cancel()
        return True

    def _wake(self, queue: Queue) -> None:
        moved = self._moved.pop(queue, None)
        if moved is not None:
            moved.set()
