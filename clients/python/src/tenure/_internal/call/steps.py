"""The steps of calls.

A call is a generator without I/O. It yields its next step, and receives the result of this step.
Threads and asyncio run the same generators. If a caller is interrupted, its generator is closed.
"""

import enum
import itertools
import math
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from tenure import clock
from tenure._internal.call.http1 import Response
from tenure._internal.call.route import Address
from tenure.errors import TenureError


class Kind(enum.IntEnum):
    """The kinds of sends. Each has its own connections, so that none holds up another."""

    ACQUIRE = enum.auto()
    HOLDER = enum.auto()
    """A command with a token. A node refuses these last."""
    LARGE = enum.auto()
    WAIT = enum.auto()
    LOCK_WAIT = enum.auto()
    """A wait for a lock or its holder. A lock that polled would starve behind those that queue."""
    LOCK_TURN = enum.auto()
    """A short wait for a lock that has found no room among the long ones."""
    PROBE = enum.auto()
    """A question for a node's health."""
    HANDSHAKE = enum.auto()
    """The handshake of an RPC port. Its answer is bytes."""
    OTHER = enum.auto()
    HEARTBEAT = enum.auto()
    SINGLE = enum.auto()
    """An acquire for the home node. It shares no request, because it may be a duplicate."""
    LOOKUP = enum.auto()
    """An acquire that the home node answers only if it needs no leader. It changes nothing."""
    QUESTION = enum.auto()
    """A request for ``/livez`` while a response is overdue. Its response names the leader."""


WAITS = frozenset([Kind.WAIT, Kind.LOCK_WAIT, Kind.LOCK_TURN])


@dataclass(frozen=True)
class NoAnswer:
    """A send without an answer. ``sent`` is true if a byte of it was written to a socket, or may
    have been."""

    sent: bool
    why: str
    is_no_http: bool = False
    """Whether something accepted the connection and then did not speak HTTP."""
    keeps_address: bool = False
    """Whether its address is still the best one for the next send."""


class Returned(enum.Enum):
    """A send that had no effect, through no fault of its node."""

    AGAIN = enum.auto()
    """A request before it has failed, or a lookup has found nothing. Choose a node again."""
    ALONE = enum.auto()
    """The send needs a request of its own."""
    FULL = enum.auto()
    """There is no room for it, and its kind does not queue."""


Event = Response | bytes | NoAnswer | Returned
"""The result of a send."""


class Send:
    """Send this to ``address``, and wait for the answer for at most ``budget`` seconds."""

    is_over = False
    is_repeatable = False
    """Whether its call sends it again if it is given up while its response is overdue."""
    must_dial = False
    """Whether it runs beside a slow dial, and so must not take an idle connection."""
    socket_address: object = None
    """The only IP address and port that it may go to, if its host has several."""
    hang_up: Callable[[], object] | None = None
    """Closes the connection of a wait that is in flight. Any thread may call it."""

    def __init__(
        self,
        kind: Kind,
        address: Address,
        method: str,
        path: str,
        body: bytes | None,
        budget: float,
        deadline: float | None = None,
    ) -> None:
        self.kind = kind
        self.address = address
        self.method = method
        self.path = path
        self.body = body
        self.budget = budget
        self.queued_at = clock.monotonic()
        self.until = self.queued_at + budget
        """How long it may stay in a queue. The budget begins anew when it leaves the queue."""
        self.deadline = self.until if deadline is None else deadline
        """The end of its call."""
        self.op: str | None = None
        """The name of the command in a batch, if it may be part of one."""
        self.trace: str | None = None
        self.is_home = False
        """Whether it goes to the node of the client's region."""
        self.queues = False
        """Whether ``deadline`` moves while the client itself holds this send up."""
        self.sent_at = 0.0
        """:func:`tenure.clock.now` before the first byte was written."""
        self.unwanted: Callable[[Send], None] | None = None
        """Called with the answered send if its caller has left."""
        self.event: Event | None = None
        self.ended_at = math.inf
        self.wake: Callable[[], object] | None = None
        """Called when ``event`` is set."""

    def end(self) -> None:
        """Keeps it from being written, and ends a wait that is in flight."""
        self.is_over = True
        if (hang_up := self.hang_up) is not None:
            hang_up()

    def on_end(self, hang_up: Callable[[], object]) -> None:
        """Says how :meth:`end` ends this wait, also if it was called already."""
        self.hang_up = hang_up
        if self.is_over:
            hang_up()


class Pause:
    """Do nothing for this time, or until :meth:`end` is called."""

    is_over = False
    wake: Callable[[], object] | None = None

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    def end(self) -> None:
        """Ends the pause early."""
        self.is_over = True
        if (wake := self.wake) is not None:
            wake()


Step = Send | Iterator[Send] | Pause
"""An iterator makes its sends as they are taken, so the first may leave before the last exists."""
type Call[T] = Generator[Step, Any, T]


def as_long_as[T](is_wanted: Callable[[], bool], call: Call[T]) -> Call[T | None]:
    """Runs a call, but takes no further step once it is not wanted."""
    event = None
    try:
        while True:
            step = call.send(event)
            if not is_wanted():
                return None
            event = yield step
    except StopIteration as done:
        value: T = done.value
        return value


def together[T](calls: Iterable[Call[T]]) -> Call[list[T | TenureError]]:
    """Runs calls side by side, so that their sends share batches. Returns the result or the error
    of each."""
    running = dict(enumerate(calls))
    results: list[Any] = [None] * len(running)
    ready: dict[int, Event | None] = dict.fromkeys(running)
    paused: dict[int, float] = {}
    sends: dict[int, Send] = {}

    def advance() -> Iterator[Send]:
        for place, event in ready.items():
            try:
                step = running[place].send(event)
            except (StopIteration, TenureError) as end:
                results[place] = end.value if isinstance(end, StopIteration) else end
                del running[place]
                continue
            if isinstance(step, Pause):
                paused[place] = clock.monotonic() + step.seconds
            else:
                assert isinstance(step, Send)
                sends[place] = step
                yield step

    try:
        while True:
            sends.clear()
            rest = advance()
            first = next(rest, None)
            if not running:
                return results
            if first is not None:
                yield itertools.chain([first], rest)
                now = clock.monotonic()
            else:
                now = min(paused.values(), default=math.inf)
                yield Pause(max(0.0, now - clock.monotonic()))
                # Those that are almost due go along, so that retries share batches, too.
                now += 0.005
            ready = {place: send.event for place, send in sends.items()}
            for place in [place for place, until in paused.items() if until <= now]:
                ready[place] = None
                del paused[place]
    finally:
        for call in running.values():
            call.close()
