"""The options of a middleware."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any

from tenure._internal.call.operations import PAYLOAD_BYTES
from tenure._internal.lease.ending import Ending
from tenure._internal.value.defaults import LEASE, WAIT
from tenure.commands import Duration
from tenure.idempotency.stored import Reply

TURNED_AWAY = (307, 308, 401, 407, 421, 425)
"""Statuses that ask for the request again, and say that nothing was done."""


def is_last_word(status: int) -> bool:
    """Returns whether a response with this HTTP status is final, so that the middleware stores and
    replays it by default. True for 200 to 499, except the statuses that ask for a retry: 307, 308,
    401, 407, 408, 419, 421, 425, 429 and 499. This function sees only the status: the middleware's
    default also skips a 4xx that has ``Retry-After``."""
    return 200 <= status < 500 and status not in (*TURNED_AWAY, 408, 419, 429, 499)


@dataclass(frozen=True)
class Fallback:
    """Settings for the middleware's ``fallback`` option. While the cluster is unavailable, that
    option runs requests without a lease, and deduplicates them only by their receipts in your SQL
    database. Durations are seconds or timedeltas.

    In a fallback, a concurrent duplicate in the same process gets 503 instead of 409, unless you
    set ``wait``. Once an outage has outlasted the client's ``timeout``, a ``once`` or an acquire
    inside a fallback fails at once as unavailable, unless it has its own ``timeout`` or ``wait``.
    The cluster's first response ends the outage. Heartbeats, completes, locks and calls outside a
    request are never cut short.
    """

    timeout: Duration = 1.0
    """How many seconds a request waits for the cluster to respond before it runs without a lease.
    The same limit applies to storing the response in the cluster."""
    limit: int = 32
    """The maximum number of concurrent requests that run without a lease, or look up a receipt.
    Further requests may wait for one to finish or the cluster to recover, until the outage has
    lasted about the client's ``timeout``. Otherwise they get 503."""
    cooldown: Duration = 5.0
    """For how many seconds after a failure requests skip the cluster, before one request tries it
    again."""


@dataclass(frozen=True)
class Options:
    """Settings for the ``Idempotency-Key`` middleware of ASGI, WSGI, Flask and Django. By default,
    POST and PATCH requests must have a key, and their responses are stored for 24 hours. Durations
    are seconds or timedeltas."""

    methods: Collection[str] = ("POST", "PATCH")
    """The HTTP methods that are deduplicated. Requests with other methods go straight to the
    application, even if they have a key."""
    optional: bool = False
    """Whether a request without a key goes to the application, without deduplication. By default it
    gets 400."""
    strict: bool = False
    """Whether the key must be in double quotes, as the IETF draft specifies. An unquoted key then
    gets 400. By default, both forms are accepted as the same key."""
    stores: Callable[[int], bool] = is_last_word
    """Decides from a response's status whether to store the response. If it is not stored, a retry
    can run the handler again. The default stores 2xx to 4xx, except responses that ask for a retry,
    such as 401, 429 or a 4xx with ``Retry-After``. If the middleware runs the handler in a SQL
    transaction, declining a success rolls its writes back and responds with 500."""
    lease: Duration = LEASE
    """How many seconds a request's lease lasts without a heartbeat, 30 by default. After a crash,
    retries get 409 for up to this long, or in a manual scope until an operator resolves the
    record."""
    ttl: Duration | None = None
    """How many seconds a response is stored, 24 hours by default. A later retry runs the handler
    again, unless the middleware still finds the response in your SQL table ``tenure_receipts``."""
    wait: Duration = WAIT
    """How many seconds a duplicate waits for the response of a request that is still running,
    before it gets 409. The default is 0."""
    request_limit: int = PAYLOAD_BYTES
    """The maximum body size of a deduplicated request in bytes, 1 MiB by default. A larger request
    gets 413. The body is held in memory."""
    response_limit: int = PAYLOAD_BYTES
    """The maximum size of a stored response body in bytes. The default, 1 MiB, is also the highest
    value. A larger response that would otherwise be stored is only sent, and its retry gets the
    error ``response_not_kept`` without running the handler. If the middleware runs the handler in a
    SQL transaction, a larger success is instead rolled back and replaced with 500."""
    unstored_headers: Collection[str] = ()
    """Further response headers that are not stored, and so are missing from a replay. ``Date``,
    hop-by-hop headers and ``Set-Cookie`` are never stored."""
    store: Callable[[Reply], bool] | None = None
    """Decides from the whole response whether to store it, instead of ``stores``. For a body over
    ``response_limit``, ``stores`` still decides. If the middleware runs the handler in a SQL
    transaction, declining a success rolls its writes back and responds with 500."""
    strip: Callable[[Reply], Reply] | None = None
    """Returns the version of a response to store, for example without secrets. The first client
    still gets the original. If ``strip``, ``store`` or ``stores`` raises, the response is sent but
    not stored, and its retry gets the error ``response_not_kept``. If the middleware runs the
    handler in a SQL transaction, a success is instead rolled back and replaced with 500."""
    fingerprint: Callable[[Any, bytes], str | bytes] | None = None
    """Returns the data that must be equal for a retry to count as the same request. A request gets
    422 if its key's response was stored for different data. The function receives the ASGI scope,
    WSGI environ or Django request, and the body. The default compares the method, path, query and
    body."""
    refusal: Callable[[dict[str, Any]], tuple[str, str | bytes]] | None = None
    """Customizes the middleware's own error responses, such as 409 and 422. The function receives
    the problem details (RFC 9457) as a dict, and returns a content type and a body."""
    header: str = "Idempotency-Key"
    """The name of the request header that has the idempotency key."""
    retry_after: Duration = 1.0
    """The maximum ``Retry-After`` in the middleware's own error responses, rounded up to whole
    seconds (at least 1)."""
    running_limit: int | None = None
    """The maximum number of deduplicated requests that run, or wait for their lease, at a time in
    one process. Further requests get 503, even if their response is stored. By default there is no
    limit."""
    disconnect_timeout: Duration | None = None
    """For how many seconds a client's disconnect is hidden from an ASGI application, so that the
    handler can finish. By default it is hidden until the response is sent or exceeds
    ``response_limit``. The option applies only to the ASGI middleware, and cannot be combined with
    ``receipt``."""
    fallback: bool | Fallback | Mapping[str, Any] = False
    """Whether requests run without a lease while the cluster is unavailable, deduplicated only by
    their receipts in your SQL database. Such requests cannot see a record that has no receipt, or a
    manual takeover policy. By default they get 503. Pass True, a :class:`Fallback` or a dict of its
    fields. Requires the Django middleware, or the ASGI middleware with ``receipt``."""
    transaction_limit: int | None = None
    """The maximum number of requests that have their SQL transaction open at a time in one process.
    Further requests queue, and get 503 after ``queue_timeout``. The default is the connection
    pool's maximum size minus 1 (at least 1), or no limit if that size is unknown, as in the Django
    middleware. Requires the Django middleware, or the ASGI middleware with ``receipt``."""
    queue_timeout: Duration = 30.0
    """How many seconds a request queues because of ``transaction_limit`` before it gets 503.
    Applies only to the Django middleware, or the ASGI middleware with ``receipt``."""
    rollback_on_error: bool | None = None
    """Whether to roll back and respond with 500 if the handler raises, and an exception handler
    turns that into a successful response. By default that happens unless the request has written
    nothing, so a redirect to a login page is still sent. True makes no such exception, and False
    stores the success and commits the writes. Requires the Django middleware, or the ASGI
    middleware with ``receipt`` around Starlette or FastAPI."""
    isolation: str | None = None
    """The isolation level of each request's SQL transaction: "read committed", "repeatable read" or
    "serializable". The default is the connection's level. Requires the Django middleware, or the
    ASGI middleware with ``receipt``."""
    return_early: bool = False
    """Whether the response may be sent before the cluster has stored it, which saves the latency of
    one commit. Without a receipt, a crash can then repeat a request whose client saw success. The
    option has no effect under the manual takeover policy, or in a worker process that skips
    Python's exit hooks."""
    allow_anonymous: bool = False
    """Whether a request without a principal (an authenticated user) goes to the application without
    deduplication, even if it has a key. By default it gets 403, or 400 if it has no key. A request
    with both a key and an ``Authorization`` header gets 401 instead, unless the principal function
    returns :data:`ANONYMOUS`."""
    exclude: Collection[str] = ()
    """Patterns of paths that go straight to the application, without deduplication. A pattern must
    match the whole path as the client sent it, without the query. ``*`` matches any characters,
    including ``/``."""
    warn_unused_receipt: bool = True
    """Whether to log a warning, once per route, if a handler succeeds without using the request's
    SQL transaction. The receipt protects none of that handler's writes. Applies only to the ASGI
    middleware with ``receipt``."""
    on_error: Ending | None = None
    """How the lease ends after an exception, a 429, or a 5xx other than 504: "release", "abandon"
    or "keep", as for ``once``. By default the record is deleted, unless the handler has read
    ``may_have_run``, an earlier attempt may have run, or the scope is manual. "release" lets a
    retry repeat a side effect even in a manual scope."""
    any_host: bool = False
    """Whether a retry gets the stored response under any host name. By default it gets 422 if its
    ``X-Forwarded-Host`` or ``Host`` names another host than the first request's. Set this option if
    one site has several names."""
    receipt_exclude: Collection[str] = ()
    """Patterns of paths, as in ``exclude``, that are deduplicated without a whole-request receipt.
    Their handlers run in no transaction of the middleware, and never on ``fallback``. Use this for
    a route that calls a slow service, and protect its writes with the lease's ``transaction``."""
