"""Concurrent calls of ``once`` in one process, by threads."""

from __future__ import annotations

import inspect
import threading
from typing import Any, Callable

from tenure.once import Name, Options, Queue, refuse_generator


def act(fn: Callable[[], Any]) -> Any:
    """Runs an action. Raises TypeError if it is not one for threads."""
    value = fn()
    if inspect.iscoroutine(value):
        # The coroutine has not started. So nothing has happened, and the record can be released.
        value.close()
        raise TypeError("a coroutine function is for tenure.AsyncClient")
    refuse_generator(fn)
    return value


class Queues:
    """The queues of a client."""

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self._queues: dict[Name, Queue] = {}

    def join(self, name: Name, attempt: str) -> tuple[Queue, bool]:
        """Returns the queue of this name, and whether the caller leads it with its attempt."""
        with self._condition:
            queue = self._queues.get(name)
            if queue is not None:
                return queue, False
            queue = self._queues[name] = Queue(attempt)
            return queue, True

    def end(self, name: Name, queue: Queue) -> None:
        """Ends a queue and wakes the waiting calls."""
        with self._condition:
            if self._queues.get(name) is queue:
                del self._queues[name]
            self._condition.notify_all()

    def acquired(self, queue: Queue, token: int) -> None:
        """Stores the token, and wakes the calls that only wait for the acquire."""
        with self._condition:
            queue.token = token
            self._condition.notify_all()

    def follow(self, queue: Queue, options: Options) -> bool:
        """Waits for a queue. Returns whether it has ended before the wait was over."""
        with self._condition:
            while not queue.ended:
                patience = queue.patience(options)
                if patience <= 0:
                    return False
                self._condition.wait(patience)
        return True
