"""A node on real ports of loopback. It grants every request, unless a test decides otherwise."""

import contextlib
import json
import socket
import socketserver
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any

from scripted import ACQUIRED, AT, COMPLETED, EXTENDED, RELEASED

if TYPE_CHECKING:
    from collections.abc import Iterator

ANSWERS: dict[str, tuple[int, dict[str, Any]]] = {
    "/v1/cluster": (200, {"cluster_id": "c"}),
    "/v1/acquire": (200, {**ACQUIRED, "at": AT}),
    "/v1/extend": (200, {**EXTENDED, "at": AT}),
    "/v1/complete": (200, {**COMPLETED, "at": AT}),
    "/v1/release": (200, {**RELEASED, "at": AT}),
}


class HttpPort(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.answers = dict(ANSWERS)
        self.closes = False
        """Whether each response has ``Connection: close``."""
        self.seen: list[tuple[str, str | None]] = []
        """The path and the Authorization of each request."""
        self.headers: dict[str, str] = {}
        """Further headers of each response."""

    def before_response(self, path: str, connection: object) -> None:
        """A subclass may hold a request here."""

    def handle_error(self, *_: object) -> None:
        """Clients may leave."""


class _Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: HttpPort

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.seen.append((self.path, self.headers.get("Authorization")))
        self.server.before_response(self.path, self.connection)
        status, body = self.server.answers.get(self.path, (404, {}))
        encoded = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(encoded)))
        for name, value in self.server.headers.items():
            self.send_header(name, value)
        if self.server.closes:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(encoded)

    do_POST = do_GET  # noqa: N815 - http.server looks for this name

    def log_message(self, *_: object) -> None:
        """Nothing is logged."""


class RpcPort(socketserver.ThreadingTCPServer):
    """Answers handshakes, and closes every other connection as a node does."""

    daemon_threads = True

    def __init__(self, welcome: dict[str, Any]) -> None:
        super().__init__(("127.0.0.1", 0), _Handshake)
        self.welcome = welcome
        self.hellos: list[dict[str, Any]] = []


class _Handshake(socketserver.StreamRequestHandler):
    server: RpcPort

    def handle(self) -> None:
        if self.rfile.read(8) != b"tenure\r\n":
            return
        length = int.from_bytes(self.rfile.read(4), "little")
        self.server.hellos.append(json.loads(self.rfile.read(length)))
        frame = json.dumps(self.server.welcome).encode()
        self.wfile.write(len(frame).to_bytes(4, "little") + frame)
        # The node goes on to wait for frames.
        self.rfile.read(1)


class Talker(socketserver.ThreadingTCPServer):
    """Another program, which sends ``banner`` on each connection and closes it."""

    daemon_threads = True

    def __init__(self, banner: bytes) -> None:
        super().__init__(("127.0.0.1", 0), _Banner)
        self.banner = banner


class _Banner(socketserver.BaseRequestHandler):
    server: Talker

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            self.request.sendall(self.server.banner)
            self.request.shutdown(socket.SHUT_WR)
            self.request.recv(1000)


@contextlib.contextmanager
def served(port: socketserver.TCPServer) -> Iterator[str]:
    """Serves a port in the background. Yields its address."""
    thread = threading.Thread(target=port.serve_forever, args=(0.01,), daemon=True)
    thread.start()
    try:
        yield f"127.0.0.1:{port.server_address[1]}"
    finally:
        port.shutdown()
        port.server_close()
        thread.join()
