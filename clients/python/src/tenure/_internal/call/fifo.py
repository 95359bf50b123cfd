"""FIFO queues within a process, for threads and tasks alike."""

import itertools
import os
from collections.abc import Hashable

from tenure._internal.call import unpatched
from tenure._internal.call.steps import Call, Pause


class _Queues:
    def __init__(self) -> None:
        self.lock = unpatched.RLock()
        self.by_name: dict[Hashable, dict[Turn, None]] = {}


_BY_PROCESS: dict[int, _Queues] = {}


class Turn:
    """A place in the queue ``name``. It may proceed once it is among the first ``limit``."""

    def __init__(self, name: Hashable, limit: int) -> None:
        process = os.getpid()
        self._queues = _BY_PROCESS.get(process) or _BY_PROCESS.setdefault(process, _Queues())
        self._name, self._limit = name, limit
        self._has_come = False
        self._pause = Pause(0.0)

    def wait(self, seconds: float) -> Call[bool]:
        """Returns whether the turn has come. It keeps its place until :meth:`leave`."""
        self._pause = Pause(seconds)
        with self._queues.lock:
            queue = self._queues.by_name.setdefault(self._name, {})
            queue[self] = None
            self._has_come |= self in itertools.islice(queue, self._limit)
        if not self._has_come:
            yield self._pause
        return self._has_come

    def crowd(self) -> int:
        """How many are in the queue."""
        return max(1, len(self._queues.by_name.get(self._name, ())))

    def leave(self) -> None:
        """Gives up the place. It is safe to call this again."""
        admitted = []
        with self._queues.lock:
            queue = self._queues.by_name.get(self._name, {})
            queue.pop(self, None)
            if not queue:
                self._queues.by_name.pop(self._name, None)
            for place, turn in enumerate(list(itertools.islice(queue, self._limit))):
                if place < turn._limit:
                    turn._has_come = True
                    admitted.append(turn._pause)
        for pause in admitted:
            if not pause.is_over:
                pause.end()
