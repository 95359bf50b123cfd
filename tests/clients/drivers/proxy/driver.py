"""`tenure proxy` as a middleware. This process is its upstream and its authentication service."""

import gzip
import itertools
import json
import queue
import subprocess
import sys
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar

Line = dict[str, Any]
FLAGS = {
    "lease_ms": "--lease={}ms",
    "wait_ms": "--wait={}ms",
    "running_limit": "--max-running={}",
    "timeout_ms": "--deadline={}ms",
    "upstream_timeout_ms": "--timeout={}ms",
    "region": "--region={}",
}

clients: dict[str, Line] = {}
running: dict[str, list[subprocess.Popen[bytes]]] = {}
servers: dict[str, list[ThreadingHTTPServer]] = {}
gates: dict[int, queue.SimpleQueue[Line]] = {}
numbers = itertools.count(1)
printing = threading.Lock()
starting = threading.Lock()


def report(step: Line, **fields: object) -> None:
    with printing:
        sys.stdout.write(json.dumps({"id": step["id"], **fields}) + "\n")
        sys.stdout.flush()


class Service(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    step: ClassVar[Line]

    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:
        """Authenticates."""
        status, principal = 200, None
        try:
            principal = json.loads(self.headers.get("x-principal", "null"))
        except ValueError:
            status = 500
        self.answer(status, [["tenure-principal", principal]] if principal else [], [])

    def do_POST(self) -> None:
        seen = {
            "method": self.command,
            "target": self.path,
            "body": b64encode(self.body()).decode(),
        }
        how = self.wait_at_gate(may_have_run="tenure-took-over" in self.headers, **seen)
        if how.get("keep"):
            # So an upstream says "perhaps".
            self.answer(504, [], [])
        elif how["then"] == "return":
            headers, chunks = how["headers"], [b64decode(one) for one in how["chunks"]]
            if self.step.get("compress") and "gzip" in self.headers.get("accept-encoding", ""):
                headers, chunks = [*headers, ["content-encoding", "gzip"]], compressed(chunks)
            self.answer(how["status"], headers, chunks, pauses=how.get("send") == "stream")
        else:
            self.answer(500, [], [])

    def wait_at_gate(self, **seen: object) -> Line:
        gate = next(numbers)
        gates[gate] = queue.SimpleQueue()
        report(self.step, gate=gate, **seen)
        return gates[gate].get()

    def do_PATCH(self) -> None:
        self.do_POST()

    def body(self) -> bytes:
        if "transfer-encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            body += chunk
        return body

    def answer(
        self, status: int, headers: list[list[str]], chunks: list[bytes], *, pauses: bool = False
    ) -> None:
        self.send_response(status)
        for name, value in headers:
            self.send_header(name, value)
        is_sized = any(name == "content-length" for name, _ in headers)
        if len(chunks) > 1 and not is_sized:
            self.send_header("transfer-encoding", "chunked")
            chunks = [one and b"%x\r\n%s\r\n" % (len(one), one) for one in chunks] + [b"0\r\n\r\n"]
        elif status != 204 and not is_sized:
            self.send_header("content-length", str(len(b"".join(chunks))))
        with suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(b"".join(chunks[:1]))
            if pauses and self.wait_at_gate(**{"in": "stream"})["then"] == "throw":
                self.close_connection = True
            else:
                self.wfile.write(b"".join(chunks[1:]))


def compressed(chunks: list[bytes]) -> list[bytes]:
    """One gzip stream in as many chunks."""
    body = gzip.compress(b"".join(chunks))
    size = len(body) // len(chunks) + 1
    return [body[start : start + size] for start in range(0, len(body), size)]


def client(step: Line) -> None:
    clients[step["client"]] = step
    report(step, outcome="ok")


def serve(step: Line) -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), type("Served", (Service,), {"step": step}))
    servers.setdefault(step["client"], []).append(server)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    port = server.server_port
    if not step.get("bare"):
        settings = clients[step["client"]] | step
        command = [*sys.argv[1:], "--output=json", "--listen=127.0.0.1:0"]
        command += [f"--{flag}=http://127.0.0.1:{port}" for flag in ("upstream", "auth-url")]
        command += [f"--service={step['service']}", f"--endpoints={','.join(settings['rpc'])}"]
        command += [flag.format(settings[name]) for name, flag in FLAGS.items() if name in settings]
        with starting:
            proxy = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
            running.setdefault(step["client"], []).append(proxy)
        assert proxy.stdout is not None
        port = int(json.loads(proxy.stdout.readline())["listen"].rpartition(":")[2])
    report(step, outcome="ok", port=port)


def close(step: Line) -> None:
    for proxy in running.get(step["client"], []):
        proxy.terminate()
        proxy.communicate()
    report(step, outcome="ok")
    for server in servers.pop(step["client"], []):
        server.shutdown()
        server.server_close()


def main() -> None:
    steps: dict[str, Callable[[Line], None]] = {"client": client, "serve": serve, "close": close}
    for line in map(json.loads, sys.stdin):
        if line["do"] == "open":
            gates.get(line["gate"], queue.SimpleQueue()).put(line)
        elif line["do"] in steps:
            threading.Thread(target=steps[line["do"]], args=(line,), daemon=True).start()
        elif "id" in line:
            report(line, outcome="unsupported")


def kill_proxies() -> None:
    # It stays locked, so that no step that still runs starts another.
    starting.acquire()
    for proxy in itertools.chain(*running.values()):
        proxy.kill()


if __name__ == "__main__":
    try:
        main()
    finally:
        kill_proxies()
