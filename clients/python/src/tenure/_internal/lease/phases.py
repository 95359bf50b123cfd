"""The state of a lease, and the one pure function that changes it.

The names are those of docs/use/lease-endings.md. :class:`.hold.Holding` applies the events
and does the I/O. Other modules use its methods, and assign none of its fields.
"""

import enum
import math
from typing import NamedTuple

from tenure._internal.lease.ending import Cause, Ending, decide
from tenure.answers import Acquired
from tenure.commands import Abandon, Complete, Release

Last = Complete | Release | Abandon
"""The command that ends a lease."""


class Phase(enum.Enum):
    """How a lease ends, as far as that is decided."""

    HELD = enum.auto()
    """No ending is chosen. Without heartbeats, the lease expires."""
    KEPT = enum.auto()
    """The action has or may have had its effect. Unless a result comes, the lease expires."""
    COMPLETED = enum.auto()
    """The cluster has stored the result. No event leaves this phase."""
    RELEASED = enum.auto()
    """The record is deleted, or the release is outstanding."""
    ABANDONED = enum.auto()
    """The lease has ended and the record stays, or the abandon is outstanding."""
    LOST = enum.auto()
    """The cluster has said that the token no longer holds the record."""


class Sender(enum.Enum):
    """Who is to send the command that is outstanding."""

    CALLER = enum.auto()
    TRANSACTION = enum.auto()
    """Nobody, until the caller's transaction has committed."""
    QUEUE = enum.auto()
    """The manager, when the command is due."""
    MANAGER = enum.auto()
    """The manager, which has begun."""
    CALLER_AGAIN = enum.auto()
    """The caller, although the manager may have ended the lease already."""


class State(NamedTuple):
    """Everything that decides what a lease still sends."""

    phase: Phase = Phase.HELD
    outstanding: Last | None = None
    """The last command, until it is settled."""
    sender: Sender = Sender.CALLER
    due: float = math.inf
    """When the manager begins to send ``outstanding``, on :func:`tenure.clock.now`."""
    cause: Cause | None = None
    """Why the block is ending. The first cause counts."""
    has_ended: bool = False
    """Whether the block is over, and its ending is under way."""
    is_pending: bool = False
    """Whether the call has returned early, and the manager is still recording the result."""

    @property
    def is_concluded(self) -> bool:
        """Whether there is nothing left to release."""
        return self.phase is not Phase.HELD and self.phase is not Phase.KEPT


class Step(enum.Enum):
    """The events that carry no data."""

    BEGIN = enum.auto()
    """A block begins."""
    KEEP = enum.auto()
    """The action has returned, or has called ``keep()``."""
    END = enum.auto()
    """The ending of the block is under way."""
    RECORDED = enum.auto()
    """The cluster has confirmed the complete."""
    LOSE = enum.auto()
    """The cluster has refused the token."""
    SETTLE = enum.auto()
    """What is outstanding is done or given up."""
    DEFER = enum.auto()
    """The result must wait for the commit of the caller's transaction."""
    RESUME = enum.auto()
    """The result need not wait for a transaction any more."""
    TAKE_BACK = enum.auto()
    """The caller sends what is outstanding after all, unless the manager has begun."""
    MANAGER_BEGINS = enum.auto()
    MANAGER_ENDS = enum.auto()
    RETURN_EARLY = enum.auto()
    PENDING_ENDS = enum.auto()


class HandOver(NamedTuple):
    """The caller leaves what is outstanding to the manager, which begins at the time ``due``."""

    due: float


class Hurry(NamedTuple):
    """What the manager has to send is due by this time."""

    due: float


class Stop(NamedTuple):
    """The action has stopped. The other fields are the facts on which its ending depends."""

    cause: Cause
    scope: str
    key: str
    grant: Acquired
    on_error: Ending | None = None
    is_lock: bool = False
    has_receipt: bool = False
    """Whether a receipt may have committed."""
    is_lost: bool = False
    """Whether the lease may have expired. A late heartbeat may still have extended it."""
    is_past_max_hold: bool = False
    """Whether ``max_hold`` is over."""
    has_asked: bool = False
    """Whether the action has read ``may_have_run`` or ``took_over``."""


Event = Step | Last | Cause | HandOver | Hurry | Stop
"""A command means that it is outstanding from now on. A cause means that the block begins to
end."""

_CALLERS = Sender.CALLER, Sender.CALLER_AGAIN
_MANAGERS = Sender.QUEUE, Sender.MANAGER


def transition(state: State, event: Event) -> State:
    """The state after an event. An event that does not apply changes nothing."""
    phase, outstanding, sender, due, cause, has_ended, is_pending = state
    if isinstance(event, Stop):
        if outstanding is not None:
            return state
        sender = Sender.CALLER if sender is Sender.TRANSACTION else sender
        ending = "keep" if phase is not Phase.HELD else _ending(event)
        if ending != "keep":
            kind = Release if ending == "release" else Abandon
            event = kind(event.scope, event.key, event.grant.token)

    if event is Step.KEEP:
        phase = Phase.KEPT if phase is Phase.HELD else phase
    elif event is Step.RECORDED:
        phase, outstanding = Phase.COMPLETED, None
    elif isinstance(event, Complete):
        phase, outstanding = Phase.KEPT if phase is Phase.HELD else phase, event
    elif event is Step.BEGIN:
        cause, has_ended = None, False
    elif isinstance(event, (Release, Abandon)):
        chosen = Phase.RELEASED if isinstance(event, Release) else Phase.ABANDONED
        phase, outstanding = phase if state.is_concluded else chosen, event
    elif isinstance(event, Cause):
        cause = cause or event
    elif event is Step.END:
        has_ended = True
    elif event is Step.LOSE:
        phase = phase if state.is_concluded else Phase.LOST
    elif event is Step.SETTLE:
        outstanding = None
    elif event is Step.DEFER and sender in _CALLERS:
        sender = Sender.TRANSACTION
    elif event is Step.RESUME and sender is Sender.TRANSACTION:
        sender = Sender.CALLER
    elif isinstance(event, HandOver) and sender in _CALLERS and outstanding is not None:
        sender, due = Sender.QUEUE, event.due
    elif isinstance(event, Hurry) and sender in _MANAGERS:
        due = min(due, event.due)
    elif event is Step.TAKE_BACK and sender is Sender.QUEUE:
        sender, due = Sender.CALLER_AGAIN, math.inf
    elif event is Step.MANAGER_BEGINS and sender is Sender.QUEUE:
        sender = Sender.MANAGER
    elif event is Step.MANAGER_ENDS and sender is Sender.MANAGER:
        outstanding, sender, due = None, Sender.CALLER_AGAIN, math.inf
    elif event is Step.RETURN_EARLY or event is Step.PENDING_ENDS:
        is_pending = event is Step.RETURN_EARLY
    # This skips the Python function that State(...) would call.
    return tuple.__new__(State, (phase, outstanding, sender, due, cause, has_ended, is_pending))


def _ending(stop: Stop) -> Ending:
    if stop.is_lost or (stop.is_past_max_hold and stop.on_error == "keep"):
        return "keep"
    may_have_effect = stop.has_receipt or stop.is_past_max_hold
    # An action that checks first needs the trace of its failed run.
    on_error = stop.on_error or ("abandon" if stop.has_asked else None)
    return decide(
        stop.cause, stop.grant, on_error, may_have_effect=may_have_effect, is_lock=stop.is_lock
    )
