"""The options of a middleware."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Callable

from tenure.commands import Duration
from tenure.defaults import LEASE, WAIT
from tenure.idempotency.stored import Reply
from tenure.operations import PAYLOAD_BYTES

TURNED_AWAY = (307, 308, 401, 407, 421, 425)
"""Statuses that ask for the request again, and say that nothing was done."""


def is_last_word(status: int) -> bool:
    """Whether a status is final for its request. The others ask the client to retry."""
    return 200 <= status < 500 and status not in (*TURNED_AWAY, 408, 419, 429, 499)


@dataclass(frozen=True)
class Fallback:
    """The limits for requests that run on their receipts alone, during an outage."""

    timeout: Duration = 1.0
    """How long a request waits for its lease, and again for the recording of its response."""
    limit: int = 32
    """The maximum number of fallbacks and receipt reads at a time. A further request waits for a
    place or for the cluster. It gets 503 once the outage is longer than the client's timeout."""
    cooldown: Duration = 5.0
    """How long requests skip the cluster after a failure, before one of them tries it again."""


@dataclass(frozen=True)
class Options:
    """The options of a middleware. Durations are seconds or timedeltas."""

    methods: Collection[str] = ("POST", "PATCH")
    """The methods that are covered. Other requests pass through, even if they have a key."""
    optional: bool = False
    """Lets requests without a key pass through. By default they are refused."""
    strict: bool = False
    """Takes only keys in double quotes, as the IETF draft has them."""
    stores: Callable[[int], bool] = is_last_word
    """Whether a response with this status is stored. After another one, a retry runs again. The
    default also leaves out a 4xx that asks for a retry in another way, as with ``Retry-After``."""
    lease: Duration = LEASE
    """How long a handler is protected without a heartbeat."""
    ttl: Duration | None = None
    """How long a response is kept: 24 hours by default. A later retry runs again."""
    wait: Duration = WAIT
    """How long a duplicate waits for the first response before it gets 409."""
    request_limit: int = PAYLOAD_BYTES
    """Most bytes of the body of a covered request. It is held in memory."""
    response_limit: int = PAYLOAD_BYTES
    """Most bytes of a body that is stored. A larger one is sent, and does not run again."""
    unstored_headers: Collection[str] = ("set-cookie",)
    """Header fields that are not stored. A replay could bring back a login that has ended."""
    store: Callable[[Reply], bool] | None = None
    """Whether a response is stored, in place of ``stores``. That decides beyond the limit."""
    strip: Callable[[Reply], Reply] | None = None
    """Makes the stored copy of a response. If this, ``store`` or ``stores`` raises, the response is
    sent and not kept, and the request does not run again."""
    fingerprint: Callable[[Any, bytes], str | bytes] | None = None
    """What makes two requests the same, in place of method, target and body. It gets the ASGI scope
    or the WSGI environ, and the body."""
    refusal: Callable[[dict[str, Any]], tuple[str, str | bytes]] | None = None
    """The content type and the body of the middleware's own answer, from its problem document."""
    header: str = "Idempotency-Key"
    """The name of the header field with the key."""
    retry_after: Duration = 1.0
    """The longest ``Retry-After`` of the middleware's own answers."""
    running_limit: int | None = None
    """Most requests that run, or wait for their record, at a time. Further ones get 503."""
    disconnect_timeout: Duration | None = None
    """For how long after a client has disconnected an ASGI application does not see that. By
    default, until the response is recorded or over the limit. WSGI has no such signal."""
    fallback: bool | Fallback | Mapping[str, Any] = False
    """Runs requests on their receipts alone while the cluster is unavailable. This option and
    the following four need whole-request receipts."""
    transaction_limit: int | None = None
    """The maximum number of open request transactions. Further requests queue. The default is one
    less than the size of the pool, if that is known."""
    queue_timeout: Duration = 30.0
    """How long a request queues for its transaction before it gets 503."""
    rollback_on_error: bool = False
    """Rolls back and responds with 500 if an exception handler turns an error into a success."""
    isolation: str | None = None
    """The isolation level of a request's transaction. The default is the connection's."""
    return_early: bool = False
    """Sends the response before it is recorded, as in :meth:`tenure.Client.once`. Without a
    receipt, a crash can then repeat a request whose client saw success."""
    allow_anonymous: bool = False
    """Lets a request without a principal pass through unprotected, with or without a key. By
    default it gets 403."""
    exclude: Collection[str] = ()
    """Paths that pass through. Each matches the whole path as the client sent it, without the
    query. ``*`` matches any characters, including ``/``."""
    warn_unused_receipt: bool = True
    """Warns, once per route, of a success whose handler has not used the request's transaction."""
