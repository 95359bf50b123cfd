"""The responses of the cluster: one class for each outcome.

Fields that end in ``_ms`` are in milliseconds. Timestamps are in cluster time, the leader's clock,
which stops while the whole cluster is down. Do not compare them with your own clock.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field

from tenure._internal.value.frozen import quick_init

_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


@quick_init
@dataclass(frozen=True)
class At:
    """The position in the Raft log, and the cluster time, at which a request was processed."""

    index: int
    """The index of the log entry that has the command, or that a read has seen."""
    slot: int | None
    """The position of the command within its log entry. None if the request wrote nothing to the
    log, as with a read or most replays."""
    term: int
    """The Raft term."""
    now_ms: int
    """The cluster time that the request saw, in milliseconds. For a read, it may lag behind."""
    via: str | None = None
    """How the request was served: "leader" (directly), "forwarded" (to the leader) or "local" (by a
    follower, from its own state). None if the response does not say."""


@quick_init
@dataclass(frozen=True)
class Payload:
    """The stored form of an action's result: bytes, a media type and string attributes. A record
    that was completed without a payload has None instead, which differs from an empty payload."""

    body: bytes = b""
    """The bytes of the result, at most 1 MiB."""
    type: str | None = None
    """The media type of ``body``, such as "application/json"."""
    attributes: Mapping[str, str] = field(default_factory=dict)
    """Metadata that is stored and replayed with ``body``."""

    @classmethod
    def of_text(cls, text: str) -> Payload:
        """Returns a ``text/plain`` payload with ``text`` encoded as UTF-8."""
        return cls(text.encode(), "text/plain; charset=utf-8")

    @classmethod
    def of_json(cls, value: object) -> Payload:
        """Returns an ``application/json`` payload with ``value`` serialized as by the ``json``
        module: tuples become arrays, and dict keys become strings. Raises TypeError for a value
        that the module does not support, such as a datetime or a Decimal, and ValueError for NaN or
        an infinity."""
        return cls(_ENCODER.encode(value).encode(), "application/json")


@dataclass(frozen=True)
class TookOver:
    """The previous holder of a record, whose lease expired or was abandoned before it stored a
    result. Its action may have had its side effect."""

    token: int
    """The record's previous fencing token: its holder's, or a newer one from an operator's
    hand-over."""
    holder: str
    """The previous holder's display name."""
    acquired_ms: int
    """When the previous holder acquired the record, in milliseconds of cluster time."""


@quick_init
@dataclass(frozen=True)
class Acquired:
    """A successful acquire: the caller holds the lease on the record. Run the action, and then
    complete or release the record with ``token``. If ``resumed`` or ``took_over`` is set, the
    action may have run before."""

    token: int
    """The fencing token, which is larger than that of every earlier holder."""
    lease_until_ms: int
    """When the lease expires unless it is extended, in milliseconds of cluster time."""
    ttl_until_ms: int
    """When the record expires if it is not completed, in milliseconds of cluster time. A lease that
    lasts longer keeps the record, and a heartbeat or a complete restarts the TTL. Under the manual
    takeover policy, this time never comes."""
    resumed: bool
    """Whether an earlier request with the same attempt ID had already acquired this lease. If so,
    the action may have started before."""
    took_over: TookOver | None
    """The previous holder, if this acquire took over its expired or abandoned lease. Always None if
    ``resumed`` is true, so check both to learn whether the action may have run."""
    at: At
    attempt: str
    """The attempt ID. Acquiring again with this ID returns the same lease, while this attempt still
    holds the record."""
    sent_at: float = field(default=0.0, compare=False)
    """When the request was sent, in seconds on the local clock :func:`tenure.clock.now`. The lease
    was granted or renewed no earlier than that."""


@dataclass(frozen=True)
class SlotAcquired(Acquired):
    """A successful acquire of a semaphore: the caller holds the lease on one of its slots."""

    slot: int = 0
    """The number of the slot, from 0 to the semaphore's limit minus 1."""
    key: str = ""
    """The key of the slot's own record. Use this key to extend or release the slot."""


@dataclass(frozen=True)
class Holder:
    """The current holder of a lock: its fencing ``token``, and its display name ``holder``, which
    in this client defaults to ``hostname:pid``. ``holder`` is None if the cluster reports no
    name."""

    token: int
    holder: str | None


@quick_init
@dataclass(frozen=True)
class Replay:
    """The stored result of an action that has already completed. The caller has no lease, and must
    not run the action again."""

    token: int
    """The fencing token of the holder that completed the record."""
    payload: Payload | None
    """The stored result, or None if the record was completed without one. A result that was too
    large or could not be encoded is replaced by a placeholder: see :func:`tenure.codec.is_mark`."""
    completed_ms: int
    """When the record was completed, in milliseconds of cluster time."""
    expires_ms: int
    """When the record expires, in milliseconds of cluster time. The action can run again after
    that."""
    at: At


@dataclass(frozen=True)
class InProgress:
    """The response to an acquire if another caller holds the record and has not stored a result
    yet. The caller has no lease: retry later. If ``expired`` is true, that holder's lease has
    expired in a manual scope, and retries fail until that holder finishes or an operator resolves
    the record."""

    retry_after_ms: int
    """The milliseconds left on the holder's lease, or 0 if it has expired. The holder may still
    extend the lease."""
    holder: str
    """The holder's display name."""
    token: int
    """The holder's fencing token. Do not use it to complete or release the record."""
    fingerprint_differs: bool
    """Whether the holder's request and this request both have a fingerprint, and the two differ. If
    so, the key is being reused for a different request."""
    at: At
    expired: bool = False
    """Whether the holder's lease has expired or was abandoned in a scope whose takeover policy is
    manual. Retries then fail until that holder finishes or an operator resolves the record."""


@quick_init
@dataclass(frozen=True)
class Completed:
    """The response to a successful complete: the record is durably complete. A result over the
    scope's ``--max-result-size`` is not kept."""

    token: int
    """The caller's own fencing token, echoed from the request. If another holder has completed the
    record, the complete fails with :class:`LeaseLost` instead."""
    completed_ms: int
    """When the record was completed, in milliseconds of cluster time."""
    expires_ms: int
    """When the record and its result expire, in milliseconds of cluster time."""
    already_complete: bool
    """Whether this token had already completed the record. If so, the first payload and timestamps
    are unchanged."""
    at: At


@dataclass(frozen=True)
class Released:
    """The response to a successful release: the record is deleted, so the next caller runs the
    action as if it were the first."""

    at: At


@dataclass(frozen=True)
class Abandoned:
    """The response to a successful abandon: the lease has ended, but the record remains, as if its
    holder had crashed. The next holder sees ``may_have_run``."""

    at: At


@dataclass(frozen=True)
class Extended:
    """The response to a successful extend (a heartbeat): the caller still holds the lease."""

    token: int
    """The caller's own fencing token, echoed from the request."""
    lease_until_ms: int
    """When the lease now expires, in milliseconds of cluster time. An extend never shortens a
    lease."""
    at: At
    sent_at: float = field(default=0.0, compare=False)
    """When the request was sent, in seconds on the local clock :func:`tenure.clock.now`. The
    extension began no earlier than that."""


@dataclass(frozen=True)
class Purged:
    """The response to a purge: ``deleted`` is the number of records that it deleted because their
    retention period (TTL) had ended, and ``more`` is true if such records remain."""

    deleted: int
    more: bool
    at: At


@dataclass(frozen=True)
class Absent:
    """The response to ``get`` or ``wait`` if the scope and key have no record: it was never
    acquired, or it was released, was erased or has outlived its retention period (TTL). An expired
    lease alone does not make a record absent."""

    at: At


@dataclass(frozen=True)
class LeaseExpired:
    """The response to ``wait`` if the holder's lease has expired or was abandoned without a result.
    The next acquire takes the record over, except in a manual scope, where an operator must resolve
    it."""

    at: At


@dataclass(frozen=True)
class TimedOut:
    """The response to ``wait`` if the time is up and the record is still in progress.
    ``retry_after_ms`` is the number of milliseconds left on the holder's lease."""

    retry_after_ms: int
    at: At


@dataclass(frozen=True)
class RecordInProgress:
    """A record that was acquired and has no result yet, as ``get`` or ``list`` returns it. Its
    lease may have expired. The timestamps are in milliseconds of cluster time."""

    token: int
    """The holder's fencing token."""
    holder: str
    """The holder's display name."""
    acquired_ms: int
    lease_until_ms: int
    lease_left_ms: int
    """The milliseconds left on the lease, or 0 if it has expired or was abandoned."""
    ttl_until_ms: int
    """When the record expires if it is not completed, in milliseconds of cluster time. A lease that
    lasts longer keeps the record, and a heartbeat or a complete restarts the TTL. Under the manual
    takeover policy, this time never comes."""
    fingerprint: str | None
    """The hash of the request that the holder gave, if any."""
    at: At


@dataclass(frozen=True)
class RecordComplete:
    """A record whose action has completed, as ``get`` or ``list`` returns it. The timestamps are in
    milliseconds of cluster time. ``payload`` is None from ``list``, and if the record was completed
    without a payload."""

    token: int
    """The fencing token of the holder that completed the record."""
    holder: str
    """The display name of the holder that completed the record."""
    completed_ms: int
    expires_ms: int
    payload: Payload | None
    """The stored result. None if the record was completed without one, and always None from
    ``list``. A result that was too large or could not be encoded is replaced by a placeholder: see
    :func:`tenure.codec.is_mark`."""
    fingerprint: str | None
    """The hash of the request that the holder gave, if any."""
    at: At


@dataclass(frozen=True)
class Listed:
    """One record from ``Client.list``, with its scope and key. A listing omits results, so the
    ``payload`` of a complete record is None: read it with ``get``."""

    scope: str
    key: str
    record: RecordInProgress | RecordComplete


@dataclass(frozen=True)
class Erased:
    """The response to a finished erase, which deletes records before their TTL expires."""

    deleted: int
    """The number of records deleted. It may be too low if a response was lost and the request was
    retried."""
    kept: int
    """The number of matching records that were not deleted because they are in progress."""
    through_index: int
    """The Raft log index of the erase. A node that has applied this index has deleted all the
    records."""
    pending: tuple[int, ...]
    """The IDs of the nodes that have not applied the erase yet, or are unreachable."""
    at: At


@dataclass(frozen=True)
class Member:
    """A node of the cluster, as :class:`ClusterStatus` lists it."""

    id: int
    http: str
    """The node's HTTP address, as ``host:port``."""
    rpc: str
    """The node's RPC address, as ``host:port``."""
    role: str
    """One of "leader", "voter" and "learner". A learner replicates the log, but does not vote."""
    matched_index: int | None
    """The last Raft log index that this member is known to have. None unless the status comes from
    the leader."""
    silent_ms: int | None
    """The milliseconds since the responding node last heard from this member, if known."""


@dataclass(frozen=True)
class ClusterStatus:
    """The members, the leader and the Raft log positions of the cluster, as one node sees them.
    That node's view may be out of date."""

    cluster_id: str
    incarnation: str | None
    """An ID that distinguishes clusters with the same ``cluster_id``, such as a cluster and its
    restored backup. None until the node knows it."""
    id: int
    """The ID of the responding node."""
    role: str
    """The Raft role of the responding node: "leader", "follower", "candidate" or "learner"."""
    leader: int | None
    """The node ID of the leader, or None if the responding node knows of no leader."""
    term: int
    members: tuple[Member, ...]
    last_index: int
    committed_index: int
    applied_index: int
    snapshot_index: int | None
    clock_ms: int
    """The cluster time of the last log entry that the responding node has applied, in milliseconds.
    It advances only with a new entry, which an idle leader writes about every 2 seconds by
    default."""


AcquireOutcome = Acquired | Replay | InProgress
"""What ``acquire`` returns: a lease, the stored result of an earlier run, or the caller that holds
the lease."""
Record = RecordInProgress | RecordComplete | Absent
"""What ``get`` returns: a record that is in progress or complete, or ``Absent``."""
Waited = Replay | Absent | LeaseExpired | TimedOut
"""What ``wait`` returns: the stored result, or the reason why the wait ended without one."""
Answer = Acquired | Replay | InProgress | Completed | Released | Abandoned | Extended
"""The response to one command of a ``batch``."""
