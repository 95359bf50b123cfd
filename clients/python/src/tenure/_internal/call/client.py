"""A logical call, without I/O. It has one deadline and is retried until then."""

from __future__ import annotations

import enum
import json
import math
import random
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Callable, NamedTuple

from tenure import clock
from tenure._internal.call import handshake
from tenure._internal.call.http1 import Response
from tenure._internal.call.liveness import Liveness
from tenure._internal.call.near import LEASE_PART, PROBE
from tenure._internal.call.rotation import Rotation
from tenure._internal.call.route import Address, Route
from tenure._internal.call.steps import Call, Event, Kind, NoAnswer, Pause, Returned, Send
from tenure._internal.call.trace import traceparent
from tenure._internal.value.defaults import PAUSE_MAX, PAUSE_MIN, REQUEST_WAIT_MAX
from tenure.errors import (
    Forbidden,
    InvalidArgument,
    OutcomeUnknown,
    PayloadTooLarge,
    PermissionDenied,
    Refused,
    StorageFull,
    TenureError,
    TooLargeForGateway,
    Unauthenticated,
    Unavailable,
)

BODY_BYTES = 8 * 1024 * 1024
"""Most bytes of a request's body. A node does not read more, and closes the connection."""
LARGE_BYTES = 64 * 1024
"""A larger request shares neither a batch nor a connection with small ones."""
DEFECTS = 2
"""How often a call goes on after ``internal``. A node says that when its disk has failed."""
POLL_MAX = 1.0
"""Longest pause of a waiting call that has found no room among the waits, in seconds."""
BULK_PART = 0.4
"""A batch of ``once_many`` waits for the region's node for this part of its timeout. If the region
is cut off, the rest is for the duplicates in it."""
_BATCHED = frozenset([Kind.ACQUIRE, Kind.HOLDER, Kind.HEARTBEAT])


class Repeat(enum.Enum):
    """Whether a request may be sent again."""

    READ = enum.auto()
    """Always, because it changes nothing."""
    NAMED = enum.auto()
    """Always, because it carries attempts or tokens. After an unknown outcome, the call is
    unsettled."""
    NAMELESS = enum.auto()
    """Not after an unknown outcome, because it carries neither."""


class Limits(NamedTuple):
    """How long a call may take, in seconds. ``timeout`` comes on top of ``wait``."""

    timeout: float
    send_timeout: float
    wait: float = 0.0
    queues: bool = False
    """Whether time in a queue of this client comes on top, unless the node fails."""


class Request:
    """A request whose body is the same for each send. An operator's is not ``near``: it is not for
    the node of the client's region."""

    op: str | None = None
    """The name of the command in a batch, if it may share one."""
    kind = Kind.OTHER
    """The kind of its sends, unless they are large or wait."""
    wait_kind = Kind.WAIT
    is_bulk = False
    """Whether it is one of many acquires whose caller needs all answers."""
    has_acquire = False
    """Its sends are not given up early, unless an ``Attempt`` will withdraw it. A resend would turn
    *in progress* into an unknown outcome, and the first send could take the record much later."""
    lease: float | None = None
    """The shortest lease that it extends, in seconds."""
    unwanted: Callable[[Send], None] | None = None
    liveness: Liveness | None = None
    """Keeps a wait that has left one node from choosing a frozen one."""
    rotation: Rotation | None = None
    """For a wait that keeps its position at the node. The caller of :func:`deliver` leaves it."""

    def __init__(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None,
        repeat: Repeat,
        *,
        near: bool = True,
    ) -> None:
        self.method = method
        self.path = path
        self.members = body
        self.repeat = repeat
        self.near = near

    def body(self, wait: float) -> dict[str, Any] | None:
        """The body of a send that may wait for this many seconds."""
        return self.members

    def encoded(self, wait: float) -> bytes | None:
        """The body of a send, encoded as JSON."""
        body = self.body(wait)
        return None if body is None else encode(body)

    def goes_on(self, answer: dict[str, Any], waits: bool) -> bool:
        """Whether the call must go on after this answer. ``waits`` tells whether it may still wait
        after this send."""
        return False


@dataclass
class Reply:
    """Internal: the response that ends a call's retries. It is a success, or a definite answer
    about the record, such as ``in_progress`` or ``lease_lost``."""

    status: int
    body: dict[str, Any]
    unsettled: bool
    """An earlier send may have committed, or still may."""
    sent_at: float
    """:func:`tenure.clock.now` before the send that was answered."""


ANSWERS = {"in_progress", "too_late", "lease_lost", "fingerprint_mismatch", "absent"}
"""Codes that the rules of a record decide. They are answers, not errors."""
UNPROPOSED = {"no_leader", "shutting_down", "not_leader"}
"""Codes of a node that has proposed nothing. Another node may accept the request."""


def first_send(
    op: str, kind: Kind, members: dict[str, Any], route: Route, limits: Limits
) -> Send | None:
    """The send with which :func:`deliver` would begin a command, unless that takes a choice or a
    pause. Most commands need no other one, and so none of the state of their retries."""
    address, rest = route.pick()
    timeout, budget, wait, queues = limits
    whole = wait + timeout
    if route.near.region or rest > 0 or whole <= 0 or budget <= 0:
        return None
    body = encode(members)
    send = Send(kind, address, "POST", f"/v1/{op}", body, budget if budget < whole else whole)
    if len(body) > LARGE_BYTES:
        send.kind = Kind.LARGE
    else:
        send.op = op
    send.deadline, send.queues, send.trace = send.queued_at + whole, queues, traceparent()
    send.is_repeatable = op != "acquire"
    return send


def deliver(
    request: Request, route: Route, limits: Limits, sent: Send | None = None
) -> Call[Reply]:
    """Sends a request, with retries, until an answer settles the call or the deadline passes.
    ``sent`` is its :func:`first_send`, if that has ended already."""
    began = clock.monotonic() if sent is None else sent.queued_at
    waits_until = began + limits.wait
    deadline = waits_until + limits.timeout
    unsettled = is_alone = is_crowded = has_left = False
    # A command first tries without a wait, so that it can share a batch. Most find no other holder.
    parks = request.op is None
    pause = poll = PAUSE_MIN
    defects = 0
    throttled: str | None = None
    is_denied = False
    obstacles: dict[Address, str] = {}
    trace = traceparent()
    half = began + limits.timeout / 2
    near_until = (
        math.inf if request.lease is None else min(half, began + request.lease / LEASE_PART)
    )
    if route.near.region and request.near and route.near.begin_search():
        yield from _search(route, min(half, near_until))
    near = first = route.near.node if request.near else None
    # A duplicate must not share a request, or a queue, with a first attempt that crosses the WAN.
    may_look_up = near is not None and request.op == "acquire"
    near_kind = Kind.SINGLE if may_look_up and not request.is_bulk else request.kind
    while True:
        longest = REQUEST_WAIT_MAX
        if is_crowded and request.rotation is not None:
            longest = yield from request.rotation.wait(max(0.0, waits_until - clock.monotonic()))
        address, rest = route.pick() if first is None else (first, 0.0)
        if sent is not None:
            address, rest = sent.address, 0.0
        was_near, first = first is not None, None
        if rest > 0:
            obstacles.setdefault(address, "it has refused an earlier call, with Retry-After")
        elif has_left and parks and (yield from _should_avoid(request, address, waits_until)):
            obstacles.setdefault(address, "the node is silent")
            route.leave(address)
        else:
            now = clock.monotonic() if sent is None else began
            whole_wait = waits_until - now if waits_until > now else 0.0
            wait = min(whole_wait, longest) if parks else 0.0
            is_hurried = was_near and near_until < deadline
            until = near_until if is_hurried else deadline
            budget = min(wait + limits.send_timeout, until - now)
            if budget <= 0 and is_hurried:
                near = None
                continue
            if budget <= 0:
                break
            if may_look_up and request.is_bulk:
                budget = min(budget, max(PROBE, limits.timeout * BULK_PART))
            event: Event
            if sent is not None:
                assert sent.event is not None
                send, event, sent = sent, sent.event, None
            else:
                body = request.encoded(wait)
                kind = near_kind if was_near else request.kind
                if wait > 0:
                    kind = Kind.LOCK_TURN if is_crowded else request.wait_kind
                elif body is not None and len(body) > LARGE_BYTES and request.lease is None:
                    kind = Kind.LARGE
                send = Send(kind, address, request.method, request.path, body, budget, until)
                if kind in _BATCHED and not is_alone:
                    send.op = request.op
                send.trace, send.unwanted, send.is_near = trace, request.unwanted, was_near
                send.queues = limits.queues and not is_hurried
                is_named = request.repeat is not Repeat.NAMELESS
                send.is_repeatable = is_named and not request.has_acquire
                event = yield send
            if request.rotation is not None:
                request.rotation.leave()
                is_crowded = event is Returned.FULL and send.kind is Kind.LOCK_WAIT
                if is_crowded:
                    continue
            has_left = has_left or not isinstance(event, Returned)
            # A busy client may get to an answer late.
            lag = max(0.0, clock.monotonic() - send.ended_at) if limits.queues else 0.0
            deadline += send.deadline - until + lag
            if may_look_up and _needs_lookup(send.kind, event):
                may_look_up, looked_at = False, clock.monotonic()
                known = yield from _look_up(request, address, trace, deadline)
                if known is not None:
                    return Reply(known.status, known.document(), may_commit(event), send.sent_at)
                deadline += clock.monotonic() - looked_at if limits.queues else 0.0
                near_kind = Kind.ACQUIRE
                if event is Returned.FULL:
                    first = address
                    continue
            may_look_up = False
            if isinstance(event, Response):
                route.heard(event.headers.get("x-tenure-leader"))
                if limits.wait and request.liveness is not None:
                    request.liveness.heard(address, event)
                reply = event.document()
                code = str(reply.get("code") or "")
                is_answer = event.status == 200 or code in ANSWERS
                if is_answer and not request.goes_on(reply, whole_wait > wait):
                    # A refusal alone is no reason: a region that is cut off answers duplicates.
                    if near is not None and near != address:
                        route.near.leave(near)
                    return Reply(event.status, reply, unsettled, send.sent_at)
                obstacles[address] = f"it answered {event.status} {code or 'without a code'}"
                asked_pause = _retry_hint(event)
                if is_answer:
                    pause, first = PAUSE_MIN, near if near == address else None
                    has_left = False
                    if not parks and code != "too_late":
                        parks = True
                        continue
                elif event.status == 413 and reply.get("outcome") != "refused":
                    refusal = TooLargeForGateway(len(send.body or b""))
                    raise OutcomeUnknown(str(refusal), seen=refusal) if unsettled else refusal
                elif code in UNPROPOSED:
                    route.leave(address, asked_pause)
                elif code == "unauthenticated" and route.has_newer_credential(now):
                    # A wait can outlast the overlap of a rotation.
                    continue
                elif code == "overloaded":
                    # The cause may be another command of its batch.
                    rest, is_alone = asked_pause, True
                    throttled = _throttle_in(reply) or throttled
                    obstacles[address] += f" ({throttled})" if throttled else ""
                elif reply.get("outcome") != "refused" and (
                    code != "internal" or defects < DEFECTS
                ):
                    # An answer without an outcome does not come from a node, but from a gateway or
                    # proxy.
                    is_denied |= event.status in (401, 403, 429)
                    defects += code == "internal"
                    unsettled |= request.repeat is not Repeat.READ
                    route.leave(address)
                else:
                    raise conclude_refusal(reply, unsettled, request.repeat)
            elif isinstance(event, Returned):
                is_alone |= event is Returned.ALONE
                first = address if was_near and event is not Returned.AGAIN else None
                obstacles.setdefault(address, "no response")
                if event is Returned.FULL:
                    near_kind = request.kind
                    parks, poll = False, min(poll * 2, POLL_MAX)
                    yield Pause(min(_jittered(poll), whole_wait))
                continue
            else:
                assert isinstance(event, NoAnswer)
                unsettled |= event.sent and request.repeat is not Repeat.READ
                if not event.sent:
                    route.near.leave(address)
                found = yield from move_on(address, event, route, deadline)
                # The last send may have had no time. Then an earlier obstacle says more.
                if not obstacles or clock.monotonic() < deadline:
                    obstacles[address] = found
        # With so little time left, the leader may never get to show that it answers.
        if was_near and first is None and deadline - clock.monotonic() < limits.timeout / 2:
            route.near.leave(address)
        if unsettled and request.repeat is Repeat.NAMELESS:
            break
        rest = max(rest, _jittered(pause))
        due = clock.monotonic() + rest
        if due >= deadline:
            break
        yield Pause(rest)
        deadline += max(0.0, clock.monotonic() - due) if limits.queues else 0.0
        pause = min(pause * 2, PAUSE_MAX)
    causes = "; ".join(f"{node}: {why}" for node, why in obstacles.items())
    causes = causes or "the deadline had passed before the first send"
    refused = f"no node accepted the request in time: {causes}"
    error = OutcomeUnknown(causes) if unsettled else Unavailable(refused)
    error._throttled, error._is_denied = throttled, is_denied
    raise error


def _should_avoid(request: Request, address: Address, waits_until: float) -> Call[bool]:
    if request.liveness is None or waits_until <= clock.monotonic():
        return False
    return (yield from request.liveness.should_avoid(address, waits_until))


def _throttle_in(overloaded: dict[str, Any]) -> str | None:
    """Why a refusal is aimed at this caller, unless the node itself is overloaded."""
    if "without a valid credential" in str(overloaded.get("detail")):
        return "unauthenticated"
    return "rate_limit" if overloaded.get("cause") == "rate_limit" else None


def root_of(error: TenureError) -> object:
    """The last answer or error behind an unknown outcome."""
    found: object = error
    while isinstance(found, OutcomeUnknown) and found.seen is not None:
        found = found.seen
    return found


def is_outage(error: TenureError) -> bool:
    """Whether the cluster cannot serve anyone now, as opposed to refusing this caller."""
    root = root_of(error)
    if isinstance(root, Refused):
        return root.code in ("restoring", "internal")
    return isinstance(root, (Unavailable, OutcomeUnknown, StorageFull)) and not root._throttled


def _needs_lookup(kind: Kind, event: Event) -> bool:
    """Whether an acquire for the region's node is held up by others: it finds no connection, or
    its batch has failed."""
    if kind is Kind.SINGLE:
        return event is Returned.FULL
    return event.status >= 500 if isinstance(event, Response) else event is not Returned.ALONE


def _look_up(
    acquire: Request, node: Address, trace: str | None, deadline: float
) -> Call[Response | None]:
    """The answer to an acquire, if the region's node has it without the leader."""
    budget = min(2 * PROBE, (deadline - clock.monotonic()) / 2)
    send = Send(Kind.LOOKUP, node, "POST", "/v1/replays", acquire.encoded(0.0), budget)
    send.op, send.trace = acquire.op, trace
    event = yield send
    if not isinstance(event, Response):
        return None
    answer = event.document()
    is_known = answer.get("outcome") == "replay" or answer.get("code") == "fingerprint_mismatch"
    return event if is_known else None


def may_commit(failure: Event | None) -> bool:
    """Whether a send that has failed in this way can still take effect."""
    if isinstance(failure, Response):
        return failure.document().get("outcome") != "refused"
    return isinstance(failure, NoAnswer) and failure.sent


def _jittered(pause: float) -> float:
    return pause * random.uniform(0.5, 1.0)  # noqa: S311 - it spreads load


def _search(route: Route, deadline: float) -> Call[None]:
    """Asks the endpoints for their regions, and takes the fastest one of the client's."""
    found: dict[Address, float] = {}
    for endpoint in route.maybe_near():
        # The second turn is for the HTTP port behind an RPC port.
        for _ in range(2):
            address, began = route.http_of(endpoint), clock.monotonic()
            until = min(began + PROBE, deadline)
            if until <= began:
                break
            route.near.asked[endpoint] = began
            event = yield Send(Kind.OTHER, address, "GET", "/livez", None, until - began)
            if isinstance(event, NoAnswer) and event.is_no_http:
                yield from move_on(address, event, route, until)
                continue
            region = event.headers.get("x-tenure-region") if isinstance(event, Response) else None
            if region == route.near.region:
                found[address] = clock.monotonic() - began
            elif region is not None:
                route.near.elsewhere.add(endpoint)
            break
    route.near.node = min(found, key=found.__getitem__, default=None)


def move_on(address: Address, failed: NoAnswer, route: Route, deadline: float) -> Call[str]:
    """Finds the HTTP port of the node if ``address`` is its RPC port. Otherwise goes on with
    another endpoint. Returns the obstacle."""
    why = failed.why
    if failed.is_no_http and route.may_be_rpc(address):
        answer = yield Send(Kind.HANDSHAKE, address, "", "", None, deadline - clock.monotonic())
        if isinstance(answer, bytes):
            try:
                route.introduce(address, handshake.http_address(answer))
            except (handshake.NoNode, InvalidArgument) as error:
                why = str(error)
            else:
                return "it is an RPC port"
    if not failed.keeps_address:
        route.leave(address)
    return why


def _refusal(problem: dict[str, Any]) -> TenureError:
    code = str(problem.get("code"))
    detail = str(problem.get("detail") or problem.get("title") or code)
    if code == "invalid_argument":
        named = problem.get("field")
        return InvalidArgument(detail, named if isinstance(named, str) else None)
    if code == "payload_too_large":
        limit, size = problem.get("limit"), problem.get("size")
        if isinstance(limit, int) and isinstance(size, int):
            return PayloadTooLarge(limit, size)
    if code == "unauthenticated":
        return Unauthenticated(detail)
    if code == "permission_denied":
        verb = problem.get("verb")
        return PermissionDenied(detail, verb if isinstance(verb, str) else None)
    if code == "forbidden":
        return Forbidden(detail)
    if code == "storage_full":
        return StorageFull(detail)
    return Refused(detail, code)


def conclude_refusal(
    problem: dict[str, Any], unsettled: bool, repeat: Repeat = Repeat.NAMED
) -> TenureError:
    """The error of a call after a problem that a retry would not change."""
    error = _refusal(problem)
    if repeat is not Repeat.READ and (unsettled or problem.get("outcome") != "refused"):
        return OutcomeUnknown(str(error), seen=error)
    return error


_ENCODER = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":"))
_chunks: Callable[[Any, bool], Iterable[str]]
try:
    # JSONEncoder makes this anew for each value, which costs as much as encoding a command.
    _chunks = vars(json.encoder)["c_make_encoder"](
        None, _ENCODER.default, json.encoder.encode_basestring, None, ":", ",", False, False, True
    )
except (KeyError, TypeError):
    _chunks = _ENCODER.iterencode


def encode(body: dict[str, Any]) -> bytes:
    """The JSON of a request."""
    try:
        encoded = "".join(_chunks(body, False)).encode()
    except (TypeError, ValueError) as error:
        raise InvalidArgument(f"it cannot be encoded as JSON in UTF-8: {error}") from error
    if len(encoded) > BODY_BYTES:
        raise PayloadTooLarge(BODY_BYTES, len(encoded))
    return encoded


def _retry_hint(refusal: Response) -> float:
    """The pause that a node asks for, in seconds. A command in a batch has no header of its own."""
    exact, header = refusal.document().get("retry_after_ms"), refusal.headers.get("retry-after", "")
    if type(exact) is int and exact >= 0:
        return min(exact, 10**12) / 1000
    return float(header[:9]) if header.isascii() and header.isdigit() else 0.0
