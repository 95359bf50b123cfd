"""The network between one client and its node. Unlike the test cluster's faults, it can refuse
connections and hold a withdrawal, and it needs no shared clock, so cases can run concurrently."""

import socket
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from generator import wire
from harness import waiting
from harness.cluster import Cluster
from harness.waiting import Failure

KINDS = {"acquire": "acquire", "extend": "heartbeat", "withdraw": "withdrawal"}
KINDS |= dict.fromkeys(("complete", "release", "abandon"), "ending")


@dataclass(eq=False)
class Connection:
    client: socket.socket
    node: socket.socket
    hello: bytes
    """The handshake of the native protocol. Empty for HTTP."""
    unanswered: dict[int, wire.Request] = field(default_factory=dict)


@dataclass(eq=False)
class Held:
    connection: Connection
    request: wire.Request
    response: bytes = b""


class Link:
    def __init__(
        self, cluster: Cluster, scope: str, reserved: socket.socket, log: Callable[[str], None]
    ) -> None:
        """``reserved`` is a new socket, which keeps the port while connections are refused."""
        self._cluster, self._scope, self._log = cluster, scope.encode(), log
        # Sockets are written and closed under it, so that no thread uses a recycled descriptor.
        self._changed = threading.Condition()
        self._reserved = reserved
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reserved.bind(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._reserved.getsockname()[1]}"
        self._listener: socket.socket | None = None
        self._clients: dict[socket.socket, Connection | None] = {}
        self.intercepted: set[str] = set()
        self.is_stalled = False
        self.held: dict[str, Held] = {}
        """The latest intercepted request of each kind."""
        self._queue: list[Held] = []
        self.sent = Counter[str]()
        self.answered = Counter[str]()
        self.others = 0
        """How many requests were no commands, such as probes."""
        self.peak_connections = 0

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        with self._changed:
            if not self._changed.wait_for(condition, waiting.PATIENCE):
                raise Failure(f"timed out waiting for {what}")

    def at_node(self) -> list[wire.Request]:
        with self._changed:
            return [r for one in self._clients.values() if one for r in one.unanswered.values()]

    def listen(self) -> None:
        if not self._listener:
            self._listener = socket.create_server(self._reserved.getsockname())
            _spawn(self._accept, self._listener)

    def refuse(self) -> None:
        with self._changed:
            if self._listener:
                _end(self._listener)
            self._listener = None
            self._drop(set(self._clients))

    def cut(self, kind: str) -> None:
        """Ends the connection of the held request of this kind, or else all connections."""
        with self._changed:
            held = self.held.get(kind)
            self._drop({held.connection.client} if held else set(self._clients))

    def _drop(self, clients: set[socket.socket]) -> None:
        for client in clients:
            _end(client)
            self._clients.pop(client, None)
        self.held = {k: h for k, h in self.held.items() if h.connection.client not in clients}
        self._queue = [held for held in self._queue if held.connection.client not in clients]

    def resume(self, kind: str) -> None:
        """Ends a stall and the interception of ``kind``. A request arrives even if its client has
        disconnected, and takes effect before any later one."""
        with self._changed:
            self.is_stalled = False
            self.intercepted.discard(kind)
            for held in self._queue.copy():
                if (name := KINDS[held.request.op]) in self.intercepted:
                    continue
                self._queue.remove(held)
                if self.held.get(name) is held:
                    del self.held[name]
                elif name == "acquire":
                    # It has timed out, and counts as lost.
                    continue
                response = held.response or self.deliver(held)
                self.answered[name] += 1
                with suppress(OSError):
                    held.connection.client.sendall(response)

    def forward(self, kind: str) -> None:
        """As ``resume``, for an acquire that must wait at the node."""
        with self._changed:
            if held := self.held.pop(kind, None):
                with suppress(OSError):
                    self._send(held.connection, held.request)
            self.resume(kind)

    def deliver(self, held: Held, *, hangs_up: bool = False) -> bytes:
        """Sends a request on a new connection, and returns the response unless it ``hangs_up``."""
        hello = held.connection.hello
        with self._connect(hello) as node, node.makefile("rb") as stream:
            node.settimeout(waiting.PATIENCE)
            responses = wire.responses(stream, is_native=bool(hello))
            if hello:
                next(responses)
            node.sendall(held.request.without_wait)
            return b"" if hangs_up else self._disguised(next(responses)[1])

    def _disguised(self, response: bytes) -> bytes:
        """A client that learned the node's address would bypass its link."""
        for address in (*self._cluster.http, *self._cluster.rpc):
            assert len(address) == len(self.address), "ephemeral ports must have five digits"
            response = response.replace(address.encode(), self.address.encode())
        return response

    def _connect(self, hello: bytes) -> socket.socket:
        host, _, port = (self._cluster.rpc if hello else self._cluster.http)[0].rpartition(":")
        node = socket.create_connection((host, int(port)))
        node.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        node.sendall(hello)
        return node

    def _accept(self, listener: socket.socket) -> None:
        with listener, suppress(OSError):
            while True:
                client = listener.accept()[0]
                with self._changed:
                    if listener is not self._listener:
                        return client.close()
                    self._clients[client] = None
                    self.peak_connections = max(self.peak_connections, len(self._clients))
                _spawn(self._carry_requests, client)

    def _carry_requests(self, client: socket.socket) -> None:
        with suppress(OSError), client.makefile("rb") as stream:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            hello = b""
            if stream.peek(1)[:1] == wire.MAGIC[:1]:
                hello = stream.read(len(wire.MAGIC)) + next(wire.frames(stream), b"")
            connection = Connection(client, self._connect(hello), hello)
            _spawn(self._carry_responses, connection)
            with suppress(OSError):
                for request in (wire.native_requests if hello else wire.http_requests)(stream):
                    self._take(connection, request)
            with self._changed:
                _end(connection.node)
        with self._changed:
            self._clients.pop(client, None)
            client.close()
            self._changed.notify_all()

    def _take(self, connection: Connection, request: wire.Request) -> None:
        with self._changed:
            if connection.client not in self._clients:
                return
            self._clients[connection.client] = connection
            # The client of another test may still send to this port.
            if request.op not in KINDS or self._scope not in request.data:
                self.others += request.op not in KINDS
                connection.node.sendall(request.data)
                return
            kind = KINDS[request.op]
            self.sent[kind] += 1
            self._log(request.op + " that waits" * request.waits)
            self._changed.notify_all()
            if self.is_stalled or kind in self.intercepted:
                self.held[kind] = Held(connection, request)
                self._queue.append(self.held[kind])
            else:
                self._send(connection, request)

    def _send(self, connection: Connection, request: wire.Request) -> None:
        connection.unanswered[request.id] = request
        connection.node.sendall(request.data)

    def _carry_responses(self, connection: Connection) -> None:
        with connection.node.makefile("rb") as stream, suppress(OSError):
            for number, data in wire.responses(stream, is_native=bool(connection.hello)):
                with self._changed:
                    if request := connection.unanswered.pop(number, None):
                        self.answered[KINDS[request.op]] += 1
                        self._changed.notify_all()
                    connection.client.sendall(self._disguised(data))
        with self._changed:
            _end(connection.client)
            connection.node.close()


def _spawn(function: Callable[..., None], argument: object) -> None:
    threading.Thread(target=function, args=[argument], daemon=True).start()


def _end(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
