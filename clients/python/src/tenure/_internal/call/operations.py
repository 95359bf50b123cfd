"""The operations: what each one sends, and which answers settle it.

- After a send whose outcome is unknown, a call stays unknown until ``acquired``, ``replay``,
  ``completed``, ``already_complete``, ``extended``, ``released`` or ``abandoned`` settles it.
  Refusals do not settle it. ``too_late`` and ``in_progress`` are refusals, too.
- If a release or an abandon is sent again, ``absent`` and ``stolen`` both count as done, because
  the token does not hold the record any more.
"""

import base64
import contextlib
import copy
from collections.abc import Callable, Sequence
from dataclasses import fields, replace
from typing import Any
from urllib.parse import quote, urlencode

from tenure import clock
from tenure._internal.call.cut_off import refuse_if_cut_off
from tenure._internal.call.delivery import (
    ANSWERS,
    Limits,
    Repeat,
    Reply,
    Request,
    conclude_refusal,
    deliver,
    first_send,
)
from tenure._internal.call.http1 import Response
from tenure._internal.call.lanes import lock_wait_room
from tenure._internal.call.large_payload import text_unless_large
from tenure._internal.call.steps import Call, Kind, Send
from tenure._internal.call.turns import Turns
from tenure._internal.value.defaults import REQUEST_WAIT_MAX
from tenure.answers import (
    Abandoned,
    Absent,
    Acquired,
    AcquireOutcome,
    Answer,
    At,
    ClusterStatus,
    Completed,
    Erased,
    Extended,
    Holder,
    InProgress,
    LeaseExpired,
    Listed,
    Member,
    Payload,
    Purged,
    Record,
    RecordComplete,
    RecordInProgress,
    Released,
    Replay,
    SlotAcquired,
    TimedOut,
    TookOver,
    Waited,
)
from tenure.cluster import Cluster
from tenure.commands import (
    Abandon,
    Acquire,
    AcquireLock,
    Command,
    Complete,
    Extend,
    Key,
    Release,
    key_text,
    seconds,
)
from tenure.errors import (
    FingerprintMismatch,
    InvalidArgument,
    LeaseLost,
    OutcomeUnknown,
    PayloadTooLarge,
    TenureError,
    TooLargeForGateway,
    TooLate,
    Unavailable,
)

PAYLOAD_BYTES = 1024 * 1024
"""Most bytes of a payload's body."""
SLACK = 1.0
"""How many seconds the ``not_after_ms`` of an acquire is after the deadline of its call."""
_OPS: dict[type, tuple[str, Kind]] = {
    Acquire: ("acquire", Kind.ACQUIRE),
    AcquireLock: ("acquire", Kind.OTHER),
    Complete: ("complete", Kind.HOLDER),
    Release: ("release", Kind.HOLDER),
    Abandon: ("abandon", Kind.HOLDER),
    Extend: ("extend", Kind.HEARTBEAT),
}


class _Acquiring(Request):
    members: dict[str, Any]

    def __init__(
        self, cluster: Cluster, command: Acquire, body: dict[str, Any], limits: Limits
    ) -> None:
        path = "/v1/acquire_slot" if "limit" in body else "/v1/acquire"
        super().__init__("POST", path, body, Repeat.NAMED)
        self._clock = cluster.clock
        self._is_estimated = command.not_after_ms is None
        self._lifetime = lifetime(limits)
        self._last_ms: int | None = None
        """The end of a call that waits for longer than one send can, in cluster time."""
        if self._is_estimated and limits.wait > REQUEST_WAIT_MAX:
            self._last_ms = cluster.clock.after(limits.wait + limits.timeout + SLACK)
        self.liveness = cluster.liveness
        if type(command) is AcquireLock:
            self.wait_kind = Kind.LOCK_WAIT
            self.turns = Turns(id(cluster), lock_wait_room(Kind.LOCK_TURN))

    def body(self, wait: float) -> dict[str, Any]:
        # Each send of a long wait expires by itself, so that a withdrawal soon becomes final.
        if self._last_ms is not None and "not_after_ms" in self.members:
            own_ms = self._clock.after(self._lifetime)
            self.members["not_after_ms"] = min(self._last_ms, own_ms or self._last_ms)
        return {**self.members, "wait_ms": int(wait * 1000)} if wait > 0 else self.members

    def goes_on(self, answer: dict[str, Any], waits: bool) -> bool:
        code = answer.get("code")
        if code == "too_late" and self._is_estimated and self.members.pop("not_after_ms", None):
            self._clock.forget()
            return True
        return waits and code == "in_progress"


class _Waiting(Request):
    members: dict[str, Any]

    def body(self, wait: float) -> dict[str, Any]:
        return {**self.members, "timeout_ms": int(wait * 1000)}

    def goes_on(self, answer: dict[str, Any], waits: bool) -> bool:
        return waits and answer.get("outcome") == "timeout"


class _Watching(Request):
    members: dict[str, Any]
    wait_kind = Kind.LOCK_WAIT

    def body(self, wait: float) -> dict[str, Any]:
        return {**self.members, "wait_ms": int(wait * 1000)}

    def goes_on(self, answer: dict[str, Any], waits: bool) -> bool:
        return waits and answer.get("token") == self.members.get("token")


def lifetime(limits: Limits) -> float:
    """For how many seconds a send of an acquire can take the record."""
    return min(limits.wait, REQUEST_WAIT_MAX) + limits.timeout + SLACK


def grant_in(send: Send, cluster: Cluster, command: Acquire) -> Acquired | None:
    """The grant in the answer to an acquire, if it is one."""
    if isinstance(send.event, Response):
        reply = Reply(send.event.status, send.event.document(), False, send.sent_at)
        with contextlib.suppress(TenureError):
            answer = settle(cluster, command, reply)
            return answer if isinstance(answer, Acquired) else None
    return None


def acquire(
    cluster: Cluster,
    command: Acquire,
    limits: Limits,
    unwanted: Callable[[Send], None] | None = None,
    is_bulk: bool = False,
) -> Call[AcquireOutcome]:
    """Acquires a record. ``unwanted`` gets a send that is answered after its caller has left."""
    if type(command) is not AcquireLock:
        refuse_if_cut_off(cluster, limits)
    return _command(cluster, command, limits, unwanted, is_bulk)


def check_size(payload: Payload | None) -> None:
    """Refuses a payload over the limit, before anything is sent."""
    if payload is not None and len(payload.body) > PAYLOAD_BYTES:
        raise PayloadTooLarge(PAYLOAD_BYTES, len(payload.body))


def complete(cluster: Cluster, command: Complete, limits: Limits) -> Call[Completed]:
    """Completes a record."""
    check_size(command.payload)
    return _command(cluster, command, limits)


def release(cluster: Cluster, command: Release, limits: Limits) -> Call[Released]:
    """Releases a record without a result."""
    return _command(cluster, command, limits)


def abandon(cluster: Cluster, command: Abandon, limits: Limits) -> Call[Abandoned]:
    """Ends a lease, and leaves its record."""
    return _command(cluster, command, limits)


def extend(cluster: Cluster, command: Extend, limits: Limits) -> Call[Extended]:
    """Extends a lease. This is the holder's heartbeat."""
    return _command(cluster, command, limits)


def _command(
    cluster: Cluster,
    command: Command,
    limits: Limits,
    unwanted: Callable[[Send], None] | None = None,
    is_bulk: bool = False,
) -> Call[Any]:
    """Sends a command. :func:`settle` takes only an answer of its own kind."""
    (op, kind), route = _OPS[type(command)], cluster.route
    body = command._body(text_unless_large) if isinstance(command, Complete) else command.body()
    is_lock = type(command) is AcquireLock
    if isinstance(command, Acquire):
        if command.holder is None:
            body["holder"] = cluster.holder
        # A delayed send must not take the record after the call has ended.
        dies_ms = cluster.clock.after(lifetime(limits))
        if command.not_after_ms is None and dies_ms is not None:
            body["not_after_ms"] = dies_ms
    try:
        send = None if is_lock else first_send(op, kind, body, route, limits)
        if send is not None:
            send.unwanted = unwanted
            send.event = event = yield send
            if isinstance(event, Response) and event.status == 200:
                route.heard(event.headers.get("x-tenure-leader"))
                return settle(cluster, command, Reply(200, event.document(), False, send.sent_at))
        request = (
            _Acquiring(cluster, command, body, limits)
            if isinstance(command, Acquire)
            else Request("POST", f"/v1/{op}", body, Repeat.NAMED)
        )
        request.op, request.has_acquire = None if is_lock else op, isinstance(command, Acquire)
        request.kind, request.unwanted, request.is_bulk = kind, unwanted, is_bulk
        if isinstance(command, Extend):
            request.lease = seconds(command.lease, "lease")
        try:
            return settle(cluster, command, (yield from deliver(request, route, limits, send)))
        finally:
            if request.turns is not None:
                request.turns.leave()
    except OutcomeUnknown as unknown:
        if isinstance(command, Acquire):
            unknown.attempt = command.attempt
        raise


def _shortest_lease(commands: Sequence[Command]) -> float | None:
    leases = (seconds(one.lease, "lease") for one in commands if isinstance(one, Extend))
    return min(leases, default=None)


def batch(
    cluster: Cluster, commands: Sequence[Command], limits: Limits
) -> Call[list[Answer | TenureError]]:
    """Runs independent commands in one request. Returns an outcome for each, in order."""
    commands = [
        replace(command, holder=cluster.holder)
        if isinstance(command, Acquire) and command.holder is None
        else command
        for command in commands
    ]
    body = {"commands": [{type(one).__name__.lower(): one.body()} for one in commands]}
    request = Request("POST", "/v1/batch", body, Repeat.NAMED)
    request.lease = _shortest_lease(commands)
    request.has_acquire = any(isinstance(one, Acquire) for one in commands)
    deadline = clock.monotonic() + limits.timeout
    try:
        reply = yield from deliver(request, cluster.route, limits)
    except TooLargeForGateway as refusal:
        if len(commands) < 2:
            return [refusal for _ in commands]
        return (yield from _in_halves(cluster, commands, limits, deadline))
    results = reply.body.get("results")
    if not isinstance(results, list) or len(results) != len(commands):
        raise OutcomeUnknown("malformed response to this batch")
    return [_settle_part(cluster, one, reply, part) for one, part in zip(commands, results)]


def _in_halves(
    cluster: Cluster, commands: Sequence[Command], limits: Limits, deadline: float
) -> Call[list[Answer | TenureError]]:
    answers: list[Answer | TenureError] = []
    middle = len(commands) // 2
    for half in (commands[:middle], commands[middle:]):
        left = limits._replace(timeout=deadline - clock.monotonic())
        try:
            answers += yield from batch(cluster, half, left)
        except TenureError as error:
            answers += [_failure_of(command, error) for command in half]
    return answers


def _failure_of(command: Command, error: TenureError) -> TenureError:
    """The error for one command of a batch. An unknown acquire gets its own attempt ID."""
    if not (isinstance(error, OutcomeUnknown) and isinstance(command, Acquire)):
        return error
    # Several commands may share the error.
    own = copy.copy(error)
    own.attempt = command.attempt
    own.__cause__ = error.__cause__
    return own.with_traceback(error.__traceback__)


def _settle_part(
    cluster: Cluster, command: Command, reply: Reply, part: Any
) -> Answer | TenureError:
    try:
        status, body = part["status"], part["body"]
        code = body.get("code")
        if status != 200 and code not in ANSWERS:
            if code == "outcome_unknown":
                raise OutcomeUnknown("the node proposed it, and did not learn whether it committed")
            raise conclude_refusal(body, reply.unsettled)
        return settle(cluster, command, replace(reply, status=status, body=body))
    except KeyError, TypeError, AttributeError:
        return _failure_of(command, OutcomeUnknown("malformed response to this command"))
    except TenureError as error:
        return _failure_of(command, error)


def get(cluster: Cluster, scope: str, key: Key, stale: bool, limits: Limits) -> Call[Record]:
    """Reads a record."""
    request = Request("GET", _record_path(scope, key, stale), None, Repeat.READ)
    reply = yield from deliver(request, cluster.route, limits)
    return _read(reply, _record)


def wait(cluster: Cluster, scope: str, key: Key, limits: Limits) -> Call[Waited]:
    """Waits until a record is COMPLETE, absent, or its lease has expired."""
    request = _Waiting("POST", "/v1/wait", {"scope": scope, "key": key_text(key)}, Repeat.READ)
    request.liveness = cluster.liveness
    reply = yield from deliver(request, cluster.route, limits)
    return _read(reply, _waited)


def withdraw(cluster: Cluster, command: Acquire, limits: Limits) -> Call[None]:
    """Takes an attempt out of its queue, and ends its grant if it has one."""
    given = command.body()
    body = {name: it for name, it in given.items() if name in ("scope", "key", "attempt", "limit")}
    yield from deliver(Request("POST", "/v1/withdraw", body, Repeat.NAMED), cluster.route, limits)


def holder(
    cluster: Cluster, scope: str, key: str, token: int | None, limits: Limits
) -> Call[Holder | None]:
    """Waits until the valid lease has another token than this one. Returns its holder."""
    body = {"scope": scope, "key": key, **({} if token is None else {"token": token})}
    request = _Watching("POST", "/v1/holder", body, Repeat.READ)
    request.liveness = cluster.liveness
    return _read((yield from deliver(request, cluster.route, limits)), _holder)


def purge(cluster: Cluster, limit: int | None, limits: Limits) -> Call[Purged]:
    """Deletes purgeable records. After an unknown outcome it is not sent again, because it has
    neither attempt nor token."""
    body = {} if limit is None else {"limit": limit}
    request = Request("POST", "/v1/purge", body, Repeat.NAMELESS, prefers_home=False)
    reply = yield from deliver(request, cluster.route, limits)
    try:
        deleted, more = reply.body["deleted"], reply.body["more"]
        return Purged(deleted, more, _at(reply.body))
    except KeyError, TypeError:
        raise OutcomeUnknown("malformed response to a purge") from None


def page(
    cluster: Cluster, scope: str | None, query: dict[str, str | int | None], limits: Limits
) -> Call[tuple[list[Listed], str | None]]:
    """Lists one page of a scope, or of all scopes. Also returns the token of the next page."""
    path = "/v1/records" if scope is None else f"/v1/scopes/{_segment(scope, 'scope')}/keys"
    given = {name: value for name, value in query.items() if value is not None}
    # The node refuses what is not UTF-8, in its own words.
    path += "?" + urlencode(given, errors="surrogatepass", quote_via=quote)
    request = Request("GET", path, None, Repeat.READ, prefers_home=False)
    reply = yield from deliver(request, cluster.route, limits)
    return _read(reply, _page)


def status(cluster: Cluster, limits: Limits) -> Call[ClusterStatus]:
    """Asks one node what it knows of its cluster."""
    request = Request("GET", "/v1/cluster", None, Repeat.READ, prefers_home=False)
    reply = yield from deliver(request, cluster.route, limits)
    return _read(reply, _status)


def erase(cluster: Cluster, what: dict[str, Any], limits: Limits) -> Call[Erased]:
    """Deletes records, in as many requests as it takes.

    The first is not sent again after an unknown outcome, because it could then delete the result of
    a later run. The others may be, because their page token says when the erase began.
    """
    body = dict(what)
    request = Request("POST", "/v1/erase", body, Repeat.NAMELESS, prefers_home=False)
    deleted = kept = 0
    while True:
        try:
            answer = (yield from deliver(request, cluster.route, limits)).body
        except TenureError as error:
            if "page_token" not in body:
                raise
            detail = f"the erase was interrupted after {deleted} records"
            raise OutcomeUnknown(detail, seen=error) from error
        try:
            deleted, kept = deleted + answer["deleted"], kept + answer["kept"]
            body["page_token"] = answer["next_page_token"]
            if body["page_token"] is None:
                through, pending = answer["erased_through"]["index"], tuple(answer["pending"])
                return Erased(deleted, kept, through, pending, _at(answer))
        except KeyError, TypeError:
            raise OutcomeUnknown("malformed response to an erase") from None
        request.repeat = Repeat.NAMED


def settle(cluster: Cluster, command: Command, reply: Reply) -> Answer:
    """The outcome of a logical call after the answer to one send."""
    try:
        answer = _meaning(command, reply)
    except KeyError, TypeError, ValueError:
        raise OutcomeUnknown("malformed response to this command") from None
    if not isinstance(answer, TenureError):
        if answer.at.slot is not None:
            cluster.clock.heard(answer.at.now_ms)
        if isinstance(not_kept := reply.body.get("not_kept"), dict):
            cluster.not_kept(command.scope, not_kept.get("size"), not_kept.get("limit"))
        if not reply.unsettled:
            return answer
    if reply.unsettled and isinstance(command, (Release, Abandon)):
        ended_before = isinstance(answer, LeaseLost) and answer.reason in ("absent", "stolen")
        ended = Released if isinstance(command, Release) else Abandoned
        answer = ended(_at(reply.body)) if ended_before else answer
    if reply.unsettled and isinstance(answer, (TenureError, InProgress)):
        detail = "an earlier send got no response, and this retry does not reveal its outcome"
        raise OutcomeUnknown(f"{detail}: {reply.body.get('code')}", seen=answer)
    if isinstance(answer, TenureError):
        raise answer
    return answer


def _meaning(command: Command, reply: Reply) -> Answer | TenureError:
    """The answer, or the refusal by the record's rules. Raises KeyError if it belongs to another
    command."""
    body = reply.body
    code = body.get("code")
    if code is not None:
        if code == "too_late":
            return TooLate("the command's not_after_ms has passed")
        if code == "lease_lost" and not isinstance(command, Acquire):
            return LeaseLost(body["reason"], body["current_token"])
        if code == "fingerprint_mismatch" and isinstance(command, Acquire):
            return FingerprintMismatch(body["stored"], body["received"])
        if code == "in_progress" and isinstance(command, Acquire):
            rest = body["fingerprint_differs"], _at(body), body.get("expired", False)
            return InProgress(body["retry_after_ms"], body["holder"], body["token"], *rest)
    return _READERS[type(command)][body["outcome"]](command, reply, _at(body))


def _acquired(command: Any, reply: Reply, at: At) -> Acquired:
    body = reply.body
    before = body["took_over"]
    took_over = before and TookOver(before["token"], before["holder"], before["acquired_ms"])
    return Acquired(
        body["token"],
        body["lease_until_ms"],
        body["ttl_until_ms"],
        body["resumed"],
        took_over,
        at,
        command.attempt,
        reply.sent_at,
    )


def _lock_acquired(command: Any, reply: Reply, at: At) -> Acquired:
    grant = _acquired(command, reply, at)
    if command.limit == 1:
        return grant
    return SlotAcquired(**vars(grant), slot=reply.body["slot"], key=reply.body["key"])


def _holder(reply: Reply) -> Holder | None:
    token = reply.body["token"]
    return None if token is None else Holder(token, reply.body["holder"])


def _replay(_: object, reply: Reply, at: At) -> Replay:
    body = reply.body
    payload = _payload(body["payload"])
    return Replay(body["token"], payload, body["completed_ms"], body["expires_ms"], at)


def _completed(_: object, reply: Reply, at: At) -> Completed:
    body = reply.body
    before = body["outcome"] == "already_complete"
    return Completed(body["token"], body["completed_ms"], body["expires_ms"], before, at)


def _extended(_: object, reply: Reply, at: At) -> Extended:
    return Extended(reply.body["token"], reply.body["lease_until_ms"], at, reply.sent_at)


_READERS: dict[type, dict[str, Callable[[Any, Reply, At], Answer]]] = {
    Acquire: {"acquired": _acquired, "replay": _replay},
    AcquireLock: {"acquired": _lock_acquired, "replay": _replay},
    Complete: {"completed": _completed, "already_complete": _completed},
    Release: {"released": lambda command, reply, at: Released(at)},
    Abandon: {"abandoned": lambda command, reply, at: Abandoned(at)},
    Extend: {"extended": _extended},
}


def _record(reply: Reply) -> Record:
    at = _at(reply.body)
    return Absent(at) if reply.body.get("code") == "absent" else _present(reply.body, at)


def _present(body: dict[str, Any], at: At) -> RecordInProgress | RecordComplete:
    if body["state"] == "in_progress":
        return RecordInProgress(
            body["token"],
            body["holder"],
            body["acquired_ms"],
            body["lease_until_ms"],
            body["lease_left_ms"],
            body["ttl_until_ms"],
            body["fingerprint"],
            at,
        )
    return RecordComplete(
        body["token"],
        body["holder"],
        body["completed_ms"],
        body["expires_ms"],
        _payload(body["payload"]),
        body["fingerprint"],
        at,
    )


def _page(reply: Reply) -> tuple[list[Listed], str | None]:
    at = _at(reply.body)
    listed = [
        Listed(one["scope"], one["key"], _present({**one, "payload": None}, at))
        for one in reply.body["records"]
    ]
    return listed, reply.body["next_page_token"]


def _status(reply: Reply) -> ClusterStatus:
    # A newer node may tell more than these classes have.
    known = {field.name: reply.body[field.name] for field in fields(ClusterStatus)}
    known["leader"] = known["leader"] and known["leader"]["id"]
    known["members"] = tuple(
        Member(*(member[field.name] for field in fields(Member))) for member in known["members"]
    )
    return ClusterStatus(**known)


def _waited(reply: Reply) -> Waited:
    at, outcome = _at(reply.body), reply.body["outcome"]
    if outcome == "complete":
        return _replay(None, reply, at)
    if outcome == "timeout":
        return TimedOut(reply.body["retry_after_ms"], at)
    if outcome == "lease_expired":
        return LeaseExpired(at)
    if outcome != "absent":
        raise KeyError(outcome)
    return Absent(at)


def _read[T](reply: Reply, read: Callable[[Reply], T]) -> T:
    try:
        return read(reply)
    except KeyError, TypeError, ValueError:
        raise Unavailable("malformed response to this request") from None


def _at(body: dict[str, Any]) -> At:
    at = body["at"]
    return At(at["index"], at["slot"], at["term"], at["now_ms"], at.get("via"))


def _payload(payload: dict[str, Any] | None) -> Payload | None:
    if payload is None:
        return None
    body = base64.b64decode(payload["body"], validate=True)
    return Payload(body, payload["type"], payload["attributes"])


def _record_path(scope: str, key: Key, stale: bool) -> str:
    path = f"/v1/scopes/{_segment(scope, 'scope')}/keys/{_segment(key_text(key), 'key')}"
    return path + "?consistency=stale" if stale else path


def _segment(name: str, field: str) -> str:
    """A segment of a path. Gateways and proxies would read a segment of only dots as a folder, so
    it is encoded."""
    try:
        quoted = quote(name, safe="")
    except UnicodeEncodeError:
        raise InvalidArgument("it is not UTF-8", field) from None
    if not quoted:
        raise InvalidArgument("it is empty", field)
    return {".": "%2E", "..": "%2E%2E"}.get(quoted, quoted)
