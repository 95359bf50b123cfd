"""The rules for connections that threads and asyncio share.

The first request on each connection asks the node for its cluster. So a token is never sent to a
node of another cluster. If a node accepts connections but does not answer, the client notices this
before it has sent anything, so the outcome stays known. If a gateway closes the connection after
that response, the request gets a second connection, which is used only once.
"""

import contextlib
import json
import socket
import ssl
import struct
from typing import Any, Protocol

from tenure import clock
from tenure._internal.call import unpatched
from tenure._internal.call.handshake import ADVICE, NEEDS_TLS, TLS_ONLY
from tenure._internal.call.http1 import Response, request
from tenure._internal.call.overdue import Overdue, Peer
from tenure._internal.call.route import Address
from tenure._internal.call.steps import Call, Kind, NoAnswer, Send
from tenure.cluster import Cluster, log

IDLE_SECONDS = 15.0
"""A connection that was idle for longer is not used again. A node closes it after 30 seconds."""
IDLE_CONNECTIONS = 48
"""Most idle connections that are kept. Further ones are closed."""
SILENCE_SECONDS = 10.0
"""If a node is silent for this long and fails a probe, the client leaves it. A wait leaves sooner
if another node can take its place: see :mod:`tenure._internal.call.liveness`."""
HELLO = "/v1/cluster"
"""The path of the first request on a connection."""
DIAL_TIMED_OUT = "unreachable: the connection attempt timed out"
ANOTHER_CLUSTER = (
    "the node belongs to another cluster than this client. A new `tenure dev` without --data-dir "
    "is a new cluster: restart this program, or make a new client. In a test, call "
    "tenure_cluster.attach(client). In production, first check the endpoints, and that the "
    "cluster has not lost its disks"
)


class Reads[Read](Protocol):
    """Reads an answer from the bytes of a connection, as they arrive."""

    def feed(self, data: bytes) -> Read | None:
        """Adds received bytes, or their end. Returns the answer when it is complete."""


def hello(address: Address, cluster: Cluster) -> bytes:
    """The first request on a connection."""
    return request("GET", address.authority, HELLO, None, cluster.current_credential())


def check(response: Response, cluster: Cluster) -> Response | NoAnswer | None:
    """None if the node may be used after this response to the first request, else the result of the
    send."""
    try:
        body = json.loads(response.body)
        if body.get("outcome") != "refused":
            is_right = cluster.route.belongs(str(body["cluster_id"]), body.get("incarnation"))
        elif body["code"] == "permission_denied":
            # The credential may not see the cluster's status. But the node knows it, and only the
            # cluster that made a credential does.
            is_right = True
        else:
            return response
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        if response.status in (502, 503, 504):
            return NoAnswer(
                False, f"a gateway responded with {response.status}: it cannot reach a node"
            )
        if response.status == 400 and TLS_ONLY.encode() in response.body:
            return NoAnswer(False, NEEDS_TLS)
        what = f"it answered {response.status}, and is not a Tenure node: {ADVICE}"
        return NoAnswer(False, what)
    return None if is_right else NoAnswer(False, ANOTHER_CLUSTER)


def probe(address: Address, cluster: Cluster) -> Call[bool]:
    """Whether a node is alive."""
    event = yield Send(Kind.PROBE, address, "GET", "/livez", None, cluster.dial_timeout)
    return not isinstance(event, NoAnswer)


def probe_leader(address: Address, cluster: Cluster) -> Call[None]:
    """Directs calls to the leader if its own address works from here."""
    route = cluster.route
    event = yield Send(Kind.PROBE, address, "GET", "/livez", None, cluster.send_timeout)
    if isinstance(event, Response) and event.status == 200:
        route.reached(address)
    else:
        why = event.why if isinstance(event, NoAnswer) else "it refuses requests"
        log.info("calls go through the endpoints, not to the leader at %s: %s", address, why)


def discard_unsent(raw: Any) -> None:
    """Makes closing a socket reset its connection. After an orderly close, the kernel would still
    deliver the request when the node is back."""
    with contextlib.suppress(OSError):
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def explain(error: Exception) -> str:
    """What an error of a connection means, in one line."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not accepted: {error.verify_message}"
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "HTTP_REQUEST"):
        return "it does not speak TLS: give http:// in the endpoint, and no ca or credential"
    if isinstance(error, ConnectionRefusedError):
        return "unreachable: connection refused"
    if isinstance(error, socket.gaierror):
        return f"its host name cannot be resolved: {error.strerror}"
    return str(error) or type(error).__name__


class Pooled(Protocol):
    """A connection in a pool."""

    address: Address
    peer: Peer
    rested_since: float
    is_checked: bool
    """Whether its own first request has checked the cluster."""

    def fileno(self) -> int:
        """The connection's file descriptor, or -1 if it is closed."""

    def close(self) -> None:
        """Closes the connection."""


class Pool[Connection: Pooled]:
    """Idle connections. Threads share it without a lock: whoever removes a connection has it."""

    def __init__(self) -> None:
        self._idle: list[Connection] = []
        self._is_closed = False

    def take(self, send: Send, overdue: Overdue) -> Connection | None:
        """An open connection for this send, if there is one."""
        for connection in self._idle[::-1]:
            if connection.address != send.address or not overdue.suits(send, connection.peer):
                continue
            try:
                self._idle.remove(connection)
            except ValueError:
                continue
            is_recent = clock.monotonic() - connection.rested_since < IDLE_SECONDS
            is_usable = is_recent and not overdue.is_outdated(connection.peer)
            if is_usable and not _is_stale(connection.fileno()):
                return connection
            connection.close()
        return None

    def give(self, connection: Connection, *, keeps: bool) -> None:
        """Takes back a connection after its request. It is closed unless it ``keeps``."""
        if not (keeps and connection.is_checked):
            connection.close()
            return
        connection.rested_since = clock.monotonic()
        self._idle.append(connection)
        if self._is_closed or len(self._idle) > IDLE_CONNECTIONS:
            self._trim(0 if self._is_closed else IDLE_CONNECTIONS)

    def close(self) -> None:
        """Closes the idle connections, and all that are given back later."""
        self._is_closed = True
        self._trim(0)

    def _trim(self, most: int) -> None:
        with contextlib.suppress(IndexError):
            while len(self._idle) > most:
                self._idle.pop(0).close()


def _is_stale(descriptor: int) -> bool:
    """Whether an idle connection has data to read. This can only be its end, because no request is
    in flight."""
    if descriptor < 0:
        return True
    if unpatched.poll is None:
        return bool(unpatched.select([descriptor], [], [], 0)[0])
    poll = unpatched.poll()
    poll.register(descriptor, unpatched.READABLE)
    return bool(poll.poll(0))
