"""The answers of calls: one class for each outcome, with all its fields.

Fields that end in ``_ms`` are in milliseconds: a point in cluster time, or a length of time.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Union

_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


@dataclass(frozen=True)
class At:
    """Where in the log and when a command or a read was decided. ``slot`` is None for a read."""

    index: int
    slot: int | None
    term: int
    now_ms: int
    via: str | None = None
    """Which node knew the answer: ``leader``, ``forwarded`` or ``local``."""


@dataclass(frozen=True)
class Payload:
    """A stored result. *No payload* (None) differs from an empty one."""

    body: bytes = b""
    type: str | None = None
    attributes: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of_text(cls, text: str) -> Payload:
        """A payload of text, in UTF-8."""
        return cls(text.encode(), "text/plain; charset=utf-8")

    @classmethod
    def of_json(cls, value: object) -> Payload:
        """A payload of JSON. Raises TypeError or ValueError if ``value`` is not JSON. NaN and
        infinities are not."""
        return cls(_ENCODER.encode(value).encode(), "application/json")


@dataclass(frozen=True)
class TookOver:
    """The previous holder, whose expired lease was stolen."""

    token: int
    holder: str
    acquired_ms: int


@dataclass(frozen=True)
class Acquired:
    """The caller holds the record and must run the action."""

    token: int
    lease_until_ms: int
    ttl_until_ms: int
    resumed: bool
    """Whether this attempt already held the record."""
    took_over: TookOver | None
    at: At
    attempt: str
    sent_at: float = field(default=0.0, compare=False)
    """:func:`tenure.clock.now` before the send that was answered. The lease began after that."""


@dataclass(frozen=True)
class SlotAcquired(Acquired):
    """The caller holds one slot of a semaphore. ``key`` names the record of that slot."""

    slot: int = 0
    key: str = ""


@dataclass(frozen=True)
class Holder:
    """The current holder of a lock. ``holder`` is the name that it gave, such as its address."""

    token: int
    holder: str | None


@dataclass(frozen=True)
class Replay:
    """The action ran before. This is its result."""

    token: int
    payload: Payload | None
    completed_ms: int
    expires_ms: int
    at: At


@dataclass(frozen=True)
class InProgress:
    """Another attempt holds the record."""

    retry_after_ms: int
    """What is left of the holder's lease."""
    holder: str
    token: int
    fingerprint_differs: bool
    """Whether both requests have fingerprints, and these differ."""
    at: At
    expired: bool = False
    """Whether the lease has run out in a manual scope. Then only an operator can free it."""


@dataclass(frozen=True)
class Completed:
    """The record is COMPLETE."""

    token: int
    completed_ms: int
    expires_ms: int
    already_complete: bool
    """Whether the same token had completed the record before. The first payload and times stay."""
    at: At


@dataclass(frozen=True)
class Released:
    """The record was released and is deleted."""

    at: At


@dataclass(frozen=True)
class Abandoned:
    """The lease has ended. The record stays, as if its holder had died."""

    at: At


@dataclass(frozen=True)
class Extended:
    """The lease is extended. It is never shortened."""

    token: int
    lease_until_ms: int
    at: At
    sent_at: float = field(default=0.0, compare=False)
    """:func:`tenure.clock.now` before the heartbeat was sent. The extension began after that."""


@dataclass(frozen=True)
class Purged:
    """A purge has run. ``more`` is true if there are further purgeable records."""

    deleted: int
    more: bool
    at: At


@dataclass(frozen=True)
class Absent:
    """There is no such record."""

    at: At


@dataclass(frozen=True)
class LeaseExpired:
    """The record is IN_PROGRESS, and its holder's lease has run out."""

    at: At


@dataclass(frozen=True)
class TimedOut:
    """The record is still IN_PROGRESS at the end of the wait."""

    retry_after_ms: int
    at: At


@dataclass(frozen=True)
class RecordInProgress:
    """A record that is held."""

    token: int
    holder: str
    acquired_ms: int
    lease_until_ms: int
    lease_left_ms: int
    ttl_until_ms: int
    fingerprint: str | None
    at: At


@dataclass(frozen=True)
class RecordComplete:
    """A record with its result."""

    token: int
    holder: str
    completed_ms: int
    expires_ms: int
    payload: Payload | None
    fingerprint: str | None
    at: At


@dataclass(frozen=True)
class Listed:
    """A record of a listing. A listing has no payloads, so ``payload`` is always None."""

    scope: str
    key: str
    record: RecordInProgress | RecordComplete


@dataclass(frozen=True)
class Erased:
    """An erase has come to its end."""

    deleted: int
    """How many records it deleted. If an answer was lost on the way, there may have been more."""
    kept: int
    """How many records it left because they are IN_PROGRESS."""
    through_index: int
    """A member that has applied this log index has erased them all."""
    pending: tuple[int, ...]
    """The members that have not applied it yet."""
    at: At


@dataclass(frozen=True)
class Member:
    """A member of the cluster. ``role`` is "leader", "voter" or "learner"."""

    id: int
    http: str
    rpc: str
    role: str
    matched_index: int | None
    silent_ms: int | None
    """How long the answering node has heard nothing of it. None if it cannot know."""


@dataclass(frozen=True)
class ClusterStatus:
    """The cluster, as the node ``id`` sees it. ``leader`` is the id of a member."""

    cluster_id: str
    incarnation: str | None
    id: int
    role: str
    leader: int | None
    term: int
    members: tuple[Member, ...]
    last_index: int
    committed_index: int
    applied_index: int
    snapshot_index: int | None
    clock_ms: int


AcquireOutcome = Union[Acquired, Replay, InProgress]
Acquisition = AcquireOutcome
"""Deprecated: use ``AcquireOutcome``."""
Record = Union[RecordInProgress, RecordComplete, Absent]
Waited = Union[Replay, Absent, LeaseExpired, TimedOut]
Answer = Union[Acquired, Replay, InProgress, Completed, Released, Abandoned, Extended]
