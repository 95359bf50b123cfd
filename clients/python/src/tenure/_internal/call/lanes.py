"""Decides which sends share a request, and how many requests are in flight. No I/O.

A *lane* holds the sends of one kind to one node. It has room for a few requests. Sends that find
no room queue, and leave together as one *bundle* as soon as there is room. Nothing waits for a
timer.
"""

import logging
import os

from tenure import clock
from tenure._internal.call import handshake, http1, trace
from tenure._internal.call.http1 import Response
from tenure._internal.call.route import Address
from tenure._internal.call.steps import WAITS, Event, Kind, NoAnswer, Returned, Send
from tenure.cluster import Cluster

log = logging.getLogger("tenure")

ROOM = {
    Kind.ACQUIRE: 4,
    Kind.HOLDER: 4,
    Kind.LARGE: 4,
    Kind.WAIT: 32,
    Kind.LOCK_WAIT: 768,
    Kind.LOCK_TURN: 256,
    Kind.PROBE: 1,
    Kind.HANDSHAKE: 1,
    Kind.OTHER: 16,
    Kind.HEARTBEAT: 8,
    Kind.SINGLE: 24,
    Kind.LOOKUP: 4,
    Kind.QUESTION: 16,
}
"""Most requests in flight: for each node, and waits for all nodes together."""
HOME_ROOM = {**ROOM, Kind.ACQUIRE: 8, Kind.HOLDER: 24}
"""Maximum requests in flight to the node of the client's region, whose writes take a round trip
over the WAN."""
_UNQUEUED = WAITS | {Kind.SINGLE, Kind.QUESTION}
BATCH_COMMANDS = 128
BATCH_BYTES = 512 * 1024
"""Most bytes of a batch. A node takes 1 MiB of payloads."""
ALIKE = 1.25
"""A bundle ends with its most urgent send. So the maximum waits of its sends differ by at most this
factor from that of the first."""
LATE = 1.0
"""Seconds after its time limit at which a request no longer takes up room."""
ANY_COMMAND = ("no_leader", "not_leader", "shutting_down", "overloaded")
"""Refusals of a batch that each of its commands would get alone, too."""
GIVEN_UP = NoAnswer(False, "its caller has left")


class Bundle:
    """The sends of one request. All wait for the answer until ``until``."""

    def __init__(self, lane: Lane, sends: list[Send], until: float) -> None:
        self.lane = lane
        self.sends = sends
        self.began = clock.monotonic()
        self.until = until
        self.address = sends[0].address
        self._is_lookup = lane.kind is Kind.LOOKUP
        self._is_batch = self._is_lookup or (len(sends) > 1 and sends[0].op is not None)

    def strictest(self) -> Send:
        """The send that decides whether the request may be given up early."""
        return next((send for send in self.sends if not send.is_repeatable), self.sends[0])

    def request(self, credential: str | None) -> bytes:
        """The bytes to write, or none if all sends were given up. A lease counts from now."""
        sent_at = clock.now()
        for send in self.sends:
            send.sent_at = sent_at
        # A caller that gives up sets is_over before it reads sent_at, so one side sees the other.
        if dropped := [send for send in self.sends if send.is_over]:
            if len(dropped) == len(self.sends):
                return b""
            for send in dropped:
                send.event = GIVEN_UP
                self.sends.remove(send)
        first, host = self.sends[0], self.address.authority
        if first.kind is Kind.HANDSHAKE:
            return handshake.hello(credential)
        if not self._is_batch:
            return http1.request(
                first.method, host, first.path, first.body, credential, first.trace
            )
        parts = [b'{"%s":%s}' % (str(send.op).encode(), send.body) for send in self.sends]
        body = b'{"commands":[%s]}' % b",".join(parts)
        if trace.on_batch is not None:
            trace.on_batch(send.trace for send in self.sends)
        sampled = (send.trace for send in self.sends if send.trace and send.trace.endswith("1"))
        path = first.path if self._is_lookup else "/v1/batch"
        return http1.request("POST", host, path, body, credential, next(sampled, None))

    def has_only_acquires(self) -> bool:
        """Whether the request should be lost once it is given up. A late acquire blocks its key,
        but a late complete keeps an action from running again."""
        return all(send.path in ("/v1/acquire", "/v1/acquire_slot") for send in self.sends)

    def split(self, event: Event) -> list[Event]:
        """The result of each send."""
        count = len(self.sends)
        if not self._is_batch or not isinstance(event, Response):
            return [event] * count
        document = event.document()
        if event.status != 200:
            is_refused = document.get("outcome") == "refused" or event.status == 413
            is_for_all = not is_refused or document.get("code") in ANY_COMMAND
            return [event if is_for_all else Returned.ALONE] * count
        try:
            parts = [
                Returned.AGAIN
                if one is None and self._is_lookup
                else _part(event, one["status"], one["body"])
                for one in document["results"]
            ]
        except KeyError, TypeError, AttributeError:
            parts = []
        if len(parts) != count:
            return [NoAnswer(True, "malformed response to a batch")] * count
        return parts


def _part(whole: Response, status: int, body: dict[str, object]) -> Event:
    # Alone, a replay has room in its answer, and a refusal names the field as the caller knows it.
    if body.get("outcome") == "refused" and status in (400, 413):
        return Returned.ALONE
    return Response(status, whole.headers, b"", True, body)


def lock_wait_room(kind: Kind = Kind.LOCK_WAIT) -> int:
    """Long and short waits for locks together use at most a quarter of the files that the process
    may open."""
    files = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else -1
    share = ROOM[kind] * (files // 4) // (ROOM[Kind.LOCK_WAIT] + ROOM[Kind.LOCK_TURN])
    return ROOM[kind] if files < 0 else max(1, min(ROOM[kind], share))


class Lane:
    """The sends of one kind to one node."""

    def __init__(self, kind: Kind, is_home: bool = False) -> None:
        self.kind = kind
        self.flying: set[Bundle] = set()
        self._most = (HOME_ROOM if is_home else ROOM)[kind]
        if kind in (Kind.LOCK_WAIT, Kind.LOCK_TURN):
            self._most = lock_wait_room(kind)
        self.queue: dict[Send, None] = {}
        self.answered_at = 0.0
        self.moved_at = 0.0
        """Until this moment, the queue has not waited for a node that fails."""

    @property
    def room(self) -> int:
        """How many more requests may be in flight."""
        return self._most - len(self.flying)

    def take(self, first: Send) -> Bundle:
        """Takes a send from the queue, and all that can go with it. There must be room."""
        now = clock.monotonic()
        max_wait = least = min(first.budget, _credit(first, now) - now)
        del self.queue[first]
        sends = [first]
        if self.queue and (first.op is not None or self.kind in (Kind.PROBE, Kind.HANDSHAKE)):
            size, passed = len(first.body or b""), 0
            shortest, longest = max_wait / ALIKE, max_wait * ALIKE
            for send in self.queue:
                left = send.deadline - (send.queued_at if send.queues else now)
                own = left if left < send.budget else send.budget
                if shortest <= own <= longest and (send.op is None) == (first.op is None):
                    sends.append(send)
                    least = own if own < least else least
                    size += len(send.body or b"")
                else:
                    passed += 1
                if BATCH_COMMANDS in (len(sends), passed) or size > BATCH_BYTES:
                    break
            for send in sends[1:]:
                del self.queue[send]
        for send in sends:
            send.deadline = _credit(send, now)
        bundle = Bundle(self, sends, now + least)
        self.flying.add(bundle)
        return bundle

    def forget_late(self) -> None:
        """An interrupt at the wrong moment may have kept a thread from ending its request."""
        now = clock.monotonic()
        self.flying = {one for one in self.flying if one.until + LATE > now}

    def expire(self, send: Send) -> None:
        """Ends a send that has queued for all its budget, unless it may go on: because its node
        answers others, or because it shares the fate of the requests before it."""
        now = clock.monotonic()
        self.forget_late()
        is_busy = self.moved_at > send.until - send.budget
        if send.queues or (is_busy and send.deadline > now):
            send.until = now + send.budget if send.queues else min(now + send.budget, send.deadline)
            return
        del self.queue[send]
        why = "it is busy with other calls of this client" if is_busy else "it does not respond"
        send.event = NoAnswer(False, why)


def _credit(send: Send, until: float) -> float:
    """The deadline of a send whose time in the queue does not count up to this moment."""
    has_queued = send.queues and until > send.queued_at
    return send.deadline + (until - send.queued_at) if has_queued else send.deadline


class Lanes:
    """The lanes of a client."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.all: dict[tuple[Kind, Address | None, bool], Lane] = {}

    def of(self, send: Send) -> Lane:
        """The lane of a send."""
        kind = send.kind
        name = (kind, None, False) if kind in WAITS else (kind, send.address, send.is_home)
        return self.all.get(name) or self.all.setdefault(name, Lane(kind, send.is_home))

    def enter(self, send: Send) -> Lane:
        """Queues a send. Some kinds do not queue, because those before them may take long."""
        lane = self.of(send)
        if lane.kind in _UNQUEUED and len(lane.queue) >= lane.room:
            send.event = Returned.FULL
            lane.forget_late()
        else:
            lane.queue[send] = None
        return lane

    def land(self, bundle: Bundle, events: list[Event]) -> list[Send]:
        """Ends a request. Returns the sends that have ended with it."""
        lane, first, now = bundle.lane, events[0], clock.monotonic()
        lane.flying.discard(bundle)
        for send, event in zip(bundle.sends, events):
            send.event, send.ended_at = event, now
        if not isinstance(first, NoAnswer):
            lane.answered_at = lane.moved_at = now
        if first is GIVEN_UP or not isinstance(first, NoAnswer) or lane.answered_at > bundle.began:
            return bundle.sends
        # The queue would meet the same fate, one bundle after the other.
        queued = [send for send in lane.queue if send.address == bundle.address]
        if queued and first.sent and not first.keeps_address:
            self._cluster.route.leave(bundle.address)
        for send in queued:
            del lane.queue[send]
            send.deadline, send.ended_at = _credit(send, lane.moved_at), now
            send.event = Returned.AGAIN if first.sent else first
        return bundle.sends + queued

    def leave(self, send: Send) -> None:
        """Forgets a send whose caller has left. If it is in flight, its answer is unwanted."""
        self.of(send).queue.pop(send, None)
        send.wake = None if send.unwanted is None else lambda: _report_unwanted(send)


def _report_unwanted(send: Send) -> None:
    try:
        if send.unwanted is not None:
            send.unwanted(send)
    except Exception:
        # The other callers of its batch still wait for their results.
        log.exception("a grant whose caller has left was not given back")


def wake(sends: list[Send]) -> None:
    """Tells the callers of these sends to look."""
    for send in sends:
        # Another thread may take it away.
        call = send.wake
        if call is not None:
            call()
