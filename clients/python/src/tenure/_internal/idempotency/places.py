"""The bound on a middleware's work in the database without a lease. No I/O."""

from tenure._internal.call import unpatched
from tenure._internal.call.steps import Pause

Name = tuple[str, str]


class Waiter:
    """A request in the queue for a place."""

    def __init__(self, name: Name) -> None:
        self.name = name
        self.has_place = False
        self.pause = Pause(0.0)


class Places:
    """At most ``limit`` places, and one per key. A freed place goes to the longest waiter."""

    def __init__(self, limit: int) -> None:
        self._limit, self._lock = limit, unpatched.RLock()
        self._taken: set[Name] = set()
        self._queue: dict[Waiter, None] = {}

    def __contains__(self, name: Name) -> bool:
        return name in self._taken

    def take(self, name: Name) -> bool:
        with self._lock:
            is_free = name not in self._taken and len(self._taken) < self._limit
            if is_free:
                self._taken.add(name)
            return is_free

    def free(self, name: Name) -> None:
        with self._lock:
            self._taken.discard(name)
            waiter = next((it for it in self._queue if it.name not in self._taken), None)
            if waiter is None or not self.take(waiter.name):
                return
            del self._queue[waiter]
            waiter.has_place = True
        waiter.pause.end()

    def enqueue(self, waiter: Waiter) -> None:
        """Gives the waiter a place, now or when one is freed."""
        with self._lock:
            waiter.has_place = self.take(waiter.name)
            if not waiter.has_place:
                self._queue[waiter] = None

    def dequeue(self, waiter: Waiter) -> None:
        """From here on, ``has_place`` does not change."""
        with self._lock:
            self._queue.pop(waiter, None)
