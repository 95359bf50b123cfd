"""Takes turns on a few sockets when more locks wait than the client has sockets for. No I/O.

A node serves only a waiter whose request is there, but keeps its position for ten seconds between
two requests. So these waiters send short waits, in FIFO order.
"""

from collections.abc import Hashable

from tenure._internal.call.fifo import Turn
from tenure._internal.call.steps import Call

ROUND = 4.0
"""Every waiter gets a socket within about this many seconds."""
LONGEST, SHORTEST = 1.0, 0.02
"""The bounds of one turn, in seconds."""


class Turns:
    """The turns of one waiter. The waiters with the same ``name`` share so many ``sockets``."""

    def __init__(self, name: Hashable, sockets: int) -> None:
        self._name, self._sockets = name, sockets
        self._turn: Turn | None = None

    def wait(self, seconds: float) -> Call[float]:
        """Waits for a socket. Returns for how long the next request may wait, which is zero if no
        socket came in time."""
        turn = self._turn = self._turn or Turn(self._name, self._sockets)
        if not (yield from turn.wait(seconds)):
            return 0.0
        return max(SHORTEST, min(LONGEST, ROUND * self._sockets / turn.crowd()))

    def leave(self) -> None:
        """Passes the socket on. It is safe to call this again."""
        if self._turn is not None:
            self._turn.leave()
            self._turn = None
