"""A middleware as a wrapper: a call is an HTTP request, and its action is the handler."""

import gzip
import hashlib
import http.client
import json
import socket
import threading
import zlib
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any

from harness import waiting
from runner.inbox import Report
from runner.judge import Fields
from runner.wrappers import KEY, LEASE_MS, VALUE, Caller, Client

PRINCIPAL = "ada"
PROBLEMS = {
    "in_progress": "in_progress",
    "key_reused": "mismatch",
    "response_not_kept": "not_kept",
    "record_unreadable": "unreadable",
    "lease_lost": "lost",
    "store_unreachable": "unavailable",
}


class Middleware(Caller):
    def __init__(self, client: Client, framework: str, settings: Fields) -> None:
        super().__init__(client.cluster, client.inbox, client.scope)
        self.client = client
        serve = {"do": "serve", "framework": framework, "service": self.scope, "lease_ms": LEASE_MS}
        self.port: int = client.perform(serve | settings)["port"]
        self._sockets: dict[str, socket.socket] = {}
        self._cancelled: set[str] = set()

    def name(self, key: str, principal: str = PRINCIPAL) -> Fields:
        digest = hashlib.sha256(principal.encode()).hexdigest()
        return {"scope": f"{self.scope}.{digest}", "key": key}

    def policy(self) -> Fields:
        return {"scope_prefix": f"{self.scope}."}

    def start(self, call: str, options: Fields) -> None:
        self.inbox.story.append((f"> {call}", options))
        patience = options.get("patience", waiting.PATIENCE * 2)
        connection = socket.create_connection(("127.0.0.1", self.port), patience)
        self._sockets[call] = connection
        threading.Thread(target=self._ask, args=(call, connection, options), daemon=True).start()

    def _ask(self, call: str, connection: socket.socket, options: Fields) -> None:
        with connection:
            try:
                connection.sendall(_request(options))
                with http.client.HTTPResponse(connection) as response:
                    response.begin()
                    seen = _answer(response)
            except (OSError, http.client.HTTPException) as error:
                # Some servers end the connection of a handler that has crashed.
                outcome = "cancelled" if call in self._cancelled else "failed"
                seen = {"outcome": outcome, "message": repr(error)}
        self.inbox.put(Report(call, seen))

    def cancel(self, call: str) -> None:
        self._cancelled.add(call)
        # It is closed if the whole response has arrived.
        with suppress(OSError):
            self._sockets[call].shutdown(socket.SHUT_RDWR)
        # A request without a key: when it is refused, the server has had the time to see the end.
        self.start("after", {"key": None})
        self.inbox.outcome("after")

    def close(self) -> None:
        self.client.close()

    def open(self, gate: Report, how: Fields) -> None:
        assert gate.open
        how = {"then": "return", "status": 201, **how}
        chunks = how.pop("chunks", [how.pop("value", VALUE)])
        headers = {"content-type": "application/json", **how.pop("headers", {})}
        how["chunks"] = [b64encode(_bytes(chunk)).decode() for chunk in chunks]
        how["headers"] = [[name, value] for name, value in headers.items() if value is not None]
        gate.open(how)


def _bytes(body: Any) -> bytes:
    return b64decode(body["base64"]) if isinstance(body, dict) else str(body).encode()


def _request(options: Fields) -> bytes:
    """The request as it is on the wire. With ``chunks``, its body is chunked."""
    headers = {
        "host": "localhost",
        "content-type": "text/plain",
        "idempotency-key": options.get("key", KEY),
        "x-principal": json.dumps(PRINCIPAL),
        **options.get("headers", {}),
    }
    if "chunks" in options:
        headers["transfer-encoding"] = "chunked"
        chunks = [*map(_bytes, options["chunks"]), b""]
        body = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in chunks)
    else:
        body = _bytes(options.get("body", "500"))
        headers.setdefault("content-length", len(body))
    lines = [f"{options.get('method', 'POST')} {options.get('target', '/orders')} HTTP/1.1"]
    lines += [f"{name}: {value}" for name, value in headers.items() if value is not None]
    return "\r\n".join([*lines, "", ""]).encode("latin-1") + body


def _answer(response: http.client.HTTPResponse) -> Fields:
    body = response.read()
    headers = {name.lower(): response.getheader(name) for name in response.headers}
    seen: Fields = {"status": response.status, "headers": headers}
    seen |= {"value": body.decode(errors="replace"), "base64": b64encode(body).decode()}
    with suppress(OSError, EOFError, zlib.error):
        is_compressed = headers.get("content-encoding") == "gzip"
        seen["text"] = (gzip.decompress(body) if is_compressed else body).decode(errors="replace")
    problem: Fields = {}
    if headers.get("content-type") == "application/problem+json":
        with suppress(ValueError):
            problem = json.loads(seen.get("text", ""))
    if "code" in problem:
        seen |= {"problem": problem, "message": problem.get("detail")}
        seen["expired"] = problem.get("expired", False)
        outcome = PROBLEMS.get(problem["code"], "failed" if response.status == 500 else "refused")
    elif headers.get("idempotent-replayed") == "true":
        outcome = "replayed"
    elif headers.get("idempotency-recorded") == "false":
        outcome = "not_recorded"
    else:
        outcome = "failed" if response.status >= 500 else "ran"
    return {"outcome": outcome, **seen}
