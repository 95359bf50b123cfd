"""The model of one call: what has happened to it, and what the contract then allows.

The contract is docs/use/lease-endings.md. ``can`` looks up a subject's exceptions in subjects.yaml.
"""

from collections.abc import Callable
from dataclasses import dataclass

from runner.judge import Fields

PHASES = {
    "unreachable": "acquire",
    "acquiring": "acquire",
    "waiting": "acquire",
    "action": "heartbeat",
    "streaming": "",
    "ending": "ending",
    "withdrawing": "withdrawal",
}
"""Each phase, and the kind of request that its faults hit."""
EVENTS = (
    *("cancel", "close", "lost request", "lost response", "late copy"),
    *("stall", "outage", "expiry", "max_hold"),
)
Option = tuple[str, object]
"""An option of the call, and its value."""
RECORD_AFTER = {"release": "absent", "abandon": "trace", "keep": "held"}


@dataclass(frozen=True)
class Case:
    kind: str
    events: tuple[tuple[str, str], ...] = ()
    then: str = "return"
    """The action will ``return``, ``throw``, or ``stop`` at the signal of its loss, or its stream
    will ``break``."""
    grant: str = "fresh"
    response: str = "plain"
    return_early: bool = False
    options: tuple[Option, ...] = ()

    def during(self, phase: str) -> list[str]:
        return [event for when, event in self.events if when == phase]

    def __str__(self) -> str:
        events = [f"{phase}: {event}" for phase, event in self.events]
        response = [self.response] if self.kind == "middleware" else []
        early = ["early"] if self.return_early else []
        options = [f"{name}={value}".lower() for name, value in self.options]
        return ", ".join([*events, *response, self.then, self.grant, *early, *options])


class Model:
    def __init__(self, case: Case, can: Callable[[str], bool]) -> None:
        self.case, self.can = case, can
        self.is_lock, self.is_http = case.kind == "lock", case.kind == "middleware"
        self.is_process = not can("close")  # It closes its client when the call ends.
        self.on_error = str(dict(case.options).get("on_error", ""))
        self.may_have_run = {case.grant == "took over"}
        self.gave_up: set[str] = set()  # The outcomes of a call that ends before its action.
        self.also: set[str] = set()  # Outcomes that race with the usual one.
        self.cause = case.then  # Why the action ends: also "cancel".
        self.lost = ""  # Why the client counts its lease as lost: "outage" or "max_hold".
        self.rival = ""  # Another holder came "before" the call, or "after" its lease expired.
        self.left = ""  # The phase in which the HTTP caller has left.
        self.is_sent = False  # An acquire has left the client.
        self.may_stay_held = False  # The client has closed before it could end its lease.
        self.has_returned = False  # The call has returned without waiting for its complete.

    @property
    def is_stopped(self) -> bool:
        """Whether the client has stopped the action because its lease was lost."""
        return bool(self.lost) and not self.can("outlive-lease")

    @property
    def sees_loss(self) -> bool:
        """Whether the action waits for the signal of its loss. Drivers offer that in two steps."""
        return bool(self.lost) and self.case.kind in ("once", "lock")

    @property
    def has_confirmed_ending(self) -> bool:
        """Whether the client sends a release or an abandon, and is still there for its response."""
        has_run = not (self.left and PHASES[self.left] == "acquire")
        # Only the block of a lock keeps a closing client open.
        is_closed = not self.is_lock and any(event == "close" for _, event in self.case.events)
        records = {record for ran in self.may_have_run for record in self.records(ran)}
        return has_run and not is_closed and records <= {"absent", "trace"}

    @property
    def is_withdrawn(self) -> bool:
        """Whether the client must withdraw an attempt that has a send in doubt."""
        if not self.gave_up:
            return self.has_confirmed_ending
        is_cancelled = self.gave_up == {"cancelled"}
        return self.is_lock or self.is_http or (is_cancelled and self.can("hide-attempt"))

    @property
    def has_result(self) -> bool:
        return self.cause == "return" and not (self.is_lock or self.is_stopped)

    @property
    def may_return_early(self) -> bool:
        is_allowed = self.case.return_early and self.case.grant != "manual"
        return is_allowed and self.has_result and not (self.lost or self.left)

    def outcomes(self) -> set[str]:
        """Of a call whose action has run."""
        if self.left:
            return {"cancelled"}
        if self.is_stopped:
            return {"lost"}
        if self.cause == "stop":
            return {"lost", "cancelled", "failed"}
        if self.cause != "return":
            return {"cancelled" if self.cause == "cancel" else "failed"}
        if self.is_lock:
            return {"lost" if self.lost or (self.rival and self.can("library")) else "ok"}
        return {"lost", "not_recorded"} if self.rival else {"ran"}

    def records(self, may_have_run: bool) -> set[str]:
        """How the lease of an action ends."""
        is_manual = self.case.grant == "manual"
        if self.rival:
            return {"taken"}
        if self.has_result:
            return {"complete"}
        if self.lost == "max_hold":
            return {"held" if self.on_error == "keep" else "trace"}
        if self.lost and (self.sees_loss or self.can("stay-lost")):
            return {"held"}
        if self.lost:
            return {"held", "trace"} | (set() if may_have_run or is_manual else {"absent"})
        if self.is_lock and self.is_process:
            return {"trace" if self.cause == "cancel" else "absent"}
        if self.is_lock:
            return {"trace" if is_manual and self.cause != "return" else "absent"}
        if self.cause == "break":
            return {"trace" if self.can("see-throw") else "held"}
        if self.cause == "throw" and self.on_error:
            return {RECORD_AFTER[self.on_error]}
        if self.cause == "cancel" and self.on_error == "keep" and not self.can("keep-only-errors"):
            return {"held"}
        had_no_effect = self.cause == "throw" and self.can("see-throw") and not may_have_run
        return {"absent" if had_no_effect and not is_manual else "trace"}

    def unused_records(self) -> set[str]:
        """How the lease ends if the action never began."""
        if self.rival:
            return {"taken"}
        if self.case.grant == "took over":
            return {"trace"}
        return {"absent", "trace"} if True in self.may_have_run else {"absent"}

    def predictions(self, *, after_copy: bool = False) -> list[Fields]:
        """Each allowed combination. ``runs`` has the ``may_have_run`` of each run."""
        allowed: list[Fields] = []

        def allow(outcomes: set[str], runs: list[bool], records: set[str], **more: bool) -> None:
            # Only a withdrawal keeps a late acquire from taking a free record.
            is_retaken = after_copy and not self.is_withdrawn
            if (self.may_stay_held or is_retaken) and records & {"absent", "trace"}:
                records = records | {"held"}
            outcome, record = {"any": sorted(outcomes)}, {"any": sorted(records)}
            allowed.append({"outcome": outcome, "runs": runs, "record": record, **more})

        if self.gave_up:
            allow(self.gave_up, [], self.unused_records())
            if self.is_sent and not self.is_withdrawn:
                allow(self.gave_up, [], {"held"}, resumable=True)
            return allowed
        outcomes = {"ran"} if self.has_returned else self.outcomes() | self.also
        for may_have_run in sorted(self.may_have_run):
            allow(outcomes, [may_have_run], self.records(may_have_run))
        if self.left and PHASES[self.left] == "acquire":
            allow({"cancelled"}, [], self.unused_records())
        if self.is_http and "close" in self.case.during("unreachable"):
            # Nothing shows that the request has reached the middleware, so close may come first.
            allow({"refused"}, [], self.unused_records())
        return allowed
