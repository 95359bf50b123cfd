"""A small server for handlers that choose their own responses. It does not import Tenure."""

import json
import os
import sys
import traceback
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import psycopg


@dataclass
class Reply:
    status: int
    body: Any = None
    headers: dict[str, str] = field(default_factory=dict)


Handler = Callable[[str, Message], Reply]
handlers: dict[str, Handler] = {}
pages: dict[str, Callable[[str], str]] = {}


def handler(function: Handler) -> Handler:
    """The command line names the handler that gets each order, with the request's headers."""
    handlers[function.__name__] = function
    return function


def connect(*, autocommit: bool = True) -> psycopg.Connection[Any]:
    import psycopg

    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=autocommit)


def post(path: str, body: object, headers: dict[str, str] | None = None) -> None:
    """Writes to the provider."""
    url, data = os.environ["STRIPE_URL"] + path, json.dumps(body).encode()
    urllib.request.urlopen(urllib.request.Request(url, data, headers or {})).close()


class Server(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        page, _, query = self.path.partition("?")
        self.respond(Reply(200), pages[page](query))

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["order"]
        try:
            reply = handlers[sys.argv[1]](order, self.headers)
        except Exception:  # noqa: BLE001 - as a framework does
            traceback.print_exc()
            reply = Reply(500)
        self.respond(reply, json.dumps(reply.body))

    def respond(self, reply: Reply, body: str) -> None:
        self.send_response(reply.status)
        for name, value in {**reply.headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body.encode())


class PublishedPort(ThreadingHTTPServer):
    """Closes its first connections, as a container engine does until its container listens."""

    connections = count()

    def verify_request(self, *_: object) -> bool:
        return next(self.connections) > 20


def serve() -> None:
    kind = PublishedPort if "published" in sys.argv else ThreadingHTTPServer
    kind(("127.0.0.1", int(os.environ["PORT"])), Server).serve_forever()
