"""A logical call, without I/O. It has one deadline and is retried until then."""

import enum
import json
import math
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from tenure import clock
from tenure._internal.call import handshake, large_payload
from tenure._internal.call.home import LEASE_PART, PROBE
from tenure._internal.call.http1 import Response
from tenure._internal.call.liveness import Liveness
from tenure._internal.call.route import Address, Route
from tenure._internal.call.steps import Call, Event, Kind, NoAnswer, Pause, Returned, Send
from tenure._internal.call.trace import traceparent
from tenure._internal.call.turns import Turns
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
SEARCH_POLL = 0.002
"""Seconds between two looks at the first search for the home node."""
BULK_PART = 0.4
"""A batch of ``once_many`` waits for the home node for this part of its timeout. If the region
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
    """A request whose body is the same for each send. An operator's request has no
    ``prefers_home``, so it skips the home node."""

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
    turns: Turns | None = None
    """For a wait that keeps its position at the node. The caller of :func:`deliver` leaves it."""

    def __init__(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None,
        repeat: Repeat,
        *,
        prefers_home: bool = True,
    ) -> None:
        self.method = method
        self.path = path
        self.members = body
        self.repeat = repeat
        self.prefers_home = prefers_home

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
    if route.home.region or rest > 0 or whole <= 0 or budget <= 0:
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
    return (yield from _Delivery(request, route, limits, sent).run())


class _Next(enum.Enum):
    """What a call does after a try that has not settled it."""

    RETRY_NOW = enum.auto()
    PAUSE = enum.auto()
    GIVE_UP = enum.auto()


@dataclass
class _Try:
    """One try of a call. Times are in seconds."""

    address: Address
    rest: float
    """The pause that the node has asked for."""
    is_home: bool
    """Whether it was chosen for the home node."""
    began: float = 0.0
    wait_left: float = 0.0
    """How much longer the call may wait for the record."""
    wait: float = 0.0
    """The part of ``wait_left`` that this try waits at the node."""
    until: float = 0.0
    budget: float = 0.0
    is_hurried: bool = False
    """Whether it ends early, to leave time for a node in another region."""


class _Delivery:
    """The progress of one call."""

    def __init__(self, request: Request, route: Route, limits: Limits, sent: Send | None) -> None:
        self._request, self._route, self._limits, self._sent = request, route, limits, sent
        self._trace = traceparent()
        self._began = began = clock.monotonic() if sent is None else sent.queued_at
        self._waits_until = began + limits.wait
        self._deadline = self._waits_until + limits.timeout
        self._pause = self._poll = PAUSE_MIN

        # How the next send goes out.
        self._parks = request.op is None
        """Whether it may wait. A command first tries without, so that it can share a batch."""
        self._is_alone = self._is_crowded = False
        self._has_left = False
        """Whether the call has left a node, and no other has decided since."""

        # The home node.
        self._home: Address | None = None
        self._next_home: Address | None = None
        """The home node, if the next try goes there."""
        self._home_until = math.inf
        if request.lease is not None:
            self._home_until = began + min(limits.timeout / 2, request.lease / LEASE_PART)
        self._home_kind = request.kind
        self._may_look_up = False
        self._home_leader = ""
        """The leader that this node had named when the call began."""
        self._home_cost = 0.0
        """How long the call has waited for this node."""
        self._may_retry_home = True

        # What the error will say.
        self._unsettled = self._is_denied = False
        self._defects = 0
        self._throttled: str | None = None
        self._obstacles: dict[Address, str] = {}

    def run(self) -> Call[Reply]:
        yield from self._find_home()
        while True:
            longest = yield from self._take_turn()
            this = self._choose_node()
            step: Reply | _Next = _Next.PAUSE
            if not (yield from self._must_skip(this)):
                step = self._plan(this, longest) or (yield from self._make(this))
            if isinstance(step, Reply):
                return step
            if step is _Next.GIVE_UP or (step is _Next.PAUSE and not (yield from self._rest(this))):
                raise self._failure()

    def _find_home(self) -> Call[None]:
        request, home = self._request, self._route.home
        if not request.prefers_home:
            return
        if home.region and home.begin_search():
            _search(self._route)
        until = min(self._began + self._limits.timeout / 2, self._home_until)
        while home.region and home.is_awaited() and clock.monotonic() < until:
            yield Pause(SEARCH_POLL)
        self._home = self._next_home = home.node
        self._home_leader = home.leader
        # A duplicate must share no request or queue with a first attempt that crosses the WAN.
        self._may_look_up = self._home is not None and request.op == "acquire"
        if self._may_look_up and not request.is_bulk:
            self._home_kind = Kind.SINGLE

    def _take_turn(self) -> Call[float]:
        """Returns for how long the next send may wait at the node."""
        turns = self._request.turns
        if not self._is_crowded or turns is None:
            return REQUEST_WAIT_MAX
        return (yield from turns.wait(max(0.0, self._waits_until - clock.monotonic())))

    def _choose_node(self) -> _Try:
        home, self._next_home = self._next_home, None
        address, rest = self._route.pick() if home is None else (home, 0.0)
        if self._sent is not None:
            address, rest = self._sent.address, 0.0
        return _Try(address, rest, home is not None)

    def _must_skip(self, this: _Try) -> Call[bool]:
        """Whether the node has asked for a pause, or would keep a wait in silence."""
        address, liveness, until = this.address, self._request.liveness, self._waits_until
        if this.rest > 0:
            self._obstacles.setdefault(address, "it has refused an earlier call, with Retry-After")
            return True
        is_moved_wait = self._has_left and self._parks and until > clock.monotonic()
        if is_moved_wait and liveness and (yield from liveness.should_avoid(address, until)):
            self._obstacles.setdefault(address, "the node is silent")
            self._route.leave(address)
            return True
        return False

    def _plan(self, this: _Try, longest: float) -> _Next | None:
        """Sets the time limits of a try. Returns what to do instead, if no time is left."""
        this.began = now = clock.monotonic() if self._sent is None else self._began
        this.wait_left = max(0.0, self._waits_until - now)
        this.wait = min(this.wait_left, longest) if self._parks else 0.0
        this.is_hurried = this.is_home and self._home_until < self._deadline
        this.until = self._home_until if this.is_hurried else self._deadline
        this.budget = min(this.wait + self._limits.send_timeout, this.until - now)
        if this.budget <= 0 and this.is_hurried:
            self._home = None
            return _Next.RETRY_NOW
        if this.budget <= 0:
            return _Next.GIVE_UP
        if self._may_look_up and self._request.is_bulk:
            this.budget = min(this.budget, max(PROBE, self._limits.timeout * BULK_PART))
        return None

    def _make(self, this: _Try) -> Call[Reply | _Next]:
        """Sends once, and acts on the result."""
        event: Event
        if (send := self._sent) is not None:
            assert send.event is not None
            event, self._sent = send.event, None
        else:
            send = self._send_for(this)
            event = yield send
        if self._request.turns is not None:
            self._request.turns.leave()
            self._is_crowded = event is Returned.FULL and send.kind is Kind.LOCK_WAIT
            if self._is_crowded:
                return _Next.RETRY_NOW
        if this.is_home:
            self._home_cost = max(0.0, clock.monotonic() - this.began - this.wait)
        self._has_left |= not isinstance(event, Returned)
        self._deadline += send.deadline - this.until
        self._excuse_delay(send.ended_at)
        may_look_up, self._may_look_up = self._may_look_up, False
        if may_look_up and _needs_lookup(send.kind, event):
            step = yield from self._try_lookup(this, send, event)
            if step is not None:
                return step
        if isinstance(event, Response):
            return self._on_response(this, send, event)
        if isinstance(event, Returned):
            return (yield from self._on_return(this, event))
        assert isinstance(event, NoAnswer)
        return (yield from self._on_no_answer(this.address, event))

    def _send_for(self, this: _Try) -> Send:
        request = self._request
        body = request.encoded(this.wait)
        kind = self._home_kind if this.is_home else request.kind
        if this.wait > 0:
            kind = Kind.LOCK_TURN if self._is_crowded else request.wait_kind
        elif body is not None and len(body) > LARGE_BYTES and request.lease is None:
            kind = Kind.LARGE
        send = Send(kind, this.address, request.method, request.path, body, this.budget, this.until)
        if kind in _BATCHED and not self._is_alone:
            send.op = request.op
        send.trace, send.unwanted, send.is_home = self._trace, request.unwanted, this.is_home
        send.queues = self._limits.queues and not this.is_hurried
        send.is_repeatable = request.repeat is not Repeat.NAMELESS and not request.has_acquire
        return send

    def _excuse_delay(self, since: float) -> None:
        """Moves the deadline by the time that a busy client has taken since this moment."""
        if self._limits.queues:
            self._deadline += max(0.0, clock.monotonic() - since)

    def _try_lookup(self, this: _Try, send: Send, event: Event) -> Call[Reply | _Next | None]:
        """Asks the home node whether the acquire is a duplicate. None if ``event`` counts."""
        looked_at = clock.monotonic()
        known = yield from _look_up(self._request, this.address, self._trace, self._deadline)
        if known is not None:
            return Reply(known.status, known.document(), may_commit(event), send.sent_at)
        self._excuse_delay(looked_at)
        self._home_kind = Kind.ACQUIRE
        if event is not Returned.FULL:
            return None
        self._next_home = this.address
        return _Next.RETRY_NOW

    def _on_response(self, this: _Try, send: Send, response: Response) -> Reply | _Next:
        request, address, home = self._request, this.address, self._home
        self._route.heard(response.headers.get("x-tenure-leader"))
        if self._limits.wait and request.liveness is not None:
            request.liveness.heard(address, response)
        body = response.document()
        code = str(body.get("code") or "")
        is_answer = response.status == 200 or code in ANSWERS
        if is_answer and not request.goes_on(body, this.wait_left > this.wait):
            # A refusal alone is no reason: a region that is cut off answers duplicates.
            if home != address:
                self._leave_home()
            return Reply(response.status, body, self._unsettled, send.sent_at)
        self._obstacles[address] = f"it answered {response.status} {code or 'without a code'}"
        if not is_answer:
            return self._on_problem(this, send, response, code)
        self._pause, self._has_left = PAUSE_MIN, False
        self._next_home = home if home == address else None
        if self._parks or code == "too_late":
            return _Next.PAUSE
        self._parks = True
        return _Next.RETRY_NOW

    def _on_problem(self, this: _Try, send: Send, response: Response, code: str) -> _Next:
        """Raises the call's error if a retry would not change the problem."""
        problem, repeat = response.document(), self._request.repeat
        is_refused = problem.get("outcome") == "refused"
        if response.status == 413 and not is_refused:
            refusal = TooLargeForGateway(len(send.body or b""))
            raise OutcomeUnknown(str(refusal), seen=refusal) if self._unsettled else refusal
        if code in UNPROPOSED:
            self._route.leave(this.address, _retry_hint(response))
        elif code == "unauthenticated" and self._route.has_newer_credential(this.began):
            # A wait can outlast the overlap of a rotation.
            return _Next.RETRY_NOW
        elif code == "overloaded":
            # The cause may be another command of its batch.
            this.rest, self._is_alone = _retry_hint(response), True
            self._throttled = _throttle_in(problem) or self._throttled
            self._obstacles[this.address] += f" ({self._throttled})" if self._throttled else ""
        elif not is_refused and (code != "internal" or self._defects < DEFECTS):
            # An answer without an outcome does not come from a node, but from a gateway or proxy.
            self._is_denied |= response.status in (401, 403, 429)
            self._defects += code == "internal"
            self._unsettled |= repeat is not Repeat.READ
            if code == "outcome_unknown" and self._has_lost_leader(this, response):
                self._next_home, self._may_retry_home = this.address, False
            else:
                self._route.leave(this.address)
        else:
            raise conclude_refusal(problem, self._unsettled, repeat)
        return _Next.PAUSE

    def _has_lost_leader(self, this: _Try, response: Response) -> bool:
        """Whether the home node has given its leader up, and holds a retry for the next one.
        After its own timeout it names the same leader, or none if it is cut off, and a retry would
        take as long again."""
        named = response.headers.get("x-tenure-leader", "").lower()
        is_timeout = response.headers.get("x-tenure-timed-out") == "true"
        has_lost = named != self._home_leader if named else not is_timeout
        return this.is_home and self._may_retry_home and has_lost

    def _leave_home(self) -> None:
        """Avoids the home node, unless it follows a new leader: then the old one has failed."""
        home = self._route.home
        if self._home is not None and home.leader == self._home_leader:
            home.leave(self._home, self._home_cost)

    def _on_return(self, this: _Try, event: Returned) -> Call[_Next]:
        self._is_alone |= event is Returned.ALONE
        self._next_home = this.address if this.is_home and event is not Returned.AGAIN else None
        self._obstacles.setdefault(this.address, "no response")
        if event is Returned.FULL:
            self._home_kind = self._request.kind
            self._parks, self._poll = False, min(self._poll * 2, POLL_MAX)
            yield Pause(min(_jittered(self._poll), this.wait_left))
        return _Next.RETRY_NOW

    def _on_no_answer(self, address: Address, event: NoAnswer) -> Call[_Next]:
        self._unsettled |= event.sent and self._request.repeat is not Repeat.READ
        if not event.sent:
            self._route.home.leave(address, self._home_cost)
        found = yield from move_on(address, event, self._route, self._deadline)
        # The last send may have had no time. Then an earlier obstacle says more.
        if not self._obstacles or clock.monotonic() < self._deadline:
            self._obstacles[address] = found
        return _Next.PAUSE

    def _rest(self, this: _Try) -> Call[bool]:
        """Pauses before the next try. Returns False if there can be none."""
        # With so little time left, the leader may never get to show that it answers.
        is_late = self._deadline - clock.monotonic() < self._limits.timeout / 2
        if this.is_home and self._next_home is None and is_late:
            self._leave_home()
        if self._unsettled and self._request.repeat is Repeat.NAMELESS:
            return False
        rest = max(this.rest, _jittered(self._pause))
        due = clock.monotonic() + rest
        if due >= self._deadline:
            return False
        yield Pause(rest)
        self._excuse_delay(due)
        self._pause = min(self._pause * 2, PAUSE_MAX)
        return True

    def _failure(self) -> TenureError:
        causes = "; ".join(f"{node}: {why}" for node, why in self._obstacles.items())
        causes = causes or "the deadline had passed before the first send"
        refused = f"no node accepted the request in time: {causes}"
        error = OutcomeUnknown(causes) if self._unsettled else Unavailable(refused)
        error._throttled, error._is_denied = self._throttled, self._is_denied
        return error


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
    """Whether an acquire for the home node is held up by others: it finds no connection, or
    its batch has failed."""
    if kind is Kind.SINGLE:
        return event is Returned.FULL
    return event.status >= 500 if isinstance(event, Response) else event is not Returned.ALONE


def _look_up(
    acquire: Request, node: Address, trace: str | None, deadline: float
) -> Call[Response | None]:
    """The answer to an acquire, if the home node has it without the leader."""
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


def _search(route: Route) -> None:
    """Asks the endpoints for their regions, all at once and in the background."""
    if (start := route.home.start) is not None:
        endpoints, until = route.maybe_home(), clock.monotonic() + PROBE
        route.home.probes.update(dict.fromkeys(endpoints, until))
        for endpoint in endpoints:
            start(_ask_region(route, endpoint))


def _ask_region(route: Route, endpoint: Address) -> Call[None]:
    home = route.home
    try:
        # The second turn is for the HTTP port behind an RPC port.
        for _ in range(2):
            address, until = route.http_of(endpoint), clock.monotonic() + PROBE
            home.probes[endpoint] = until
            event = yield Send(Kind.OTHER, address, "GET", "/livez", None, PROBE)
            if not (isinstance(event, NoAnswer) and event.is_no_http):
                break
            yield from move_on(address, event, route, until)
        headers = event.headers if isinstance(event, Response) else {}
        region, leader = headers.get("x-tenure-region"), headers.get("x-tenure-leader", "").lower()
        # A node that is still cut off names no leader, and would hold completes.
        if region == home.region and (leader or not home.was_left):
            home.found(address, leader)
        elif region not in (None, home.region):
            home.elsewhere.add(endpoint)
    finally:
        home.probes.pop(endpoint, None)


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
except KeyError, TypeError:
    _chunks = _ENCODER.iterencode


def _to_json(body: dict[str, Any]) -> bytes:
    return "".join(_chunks(body, False)).encode()


def encode(body: dict[str, Any]) -> bytes:
    """The JSON of a request."""
    try:
        encoded = large_payload.dumps(body, _to_json)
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
