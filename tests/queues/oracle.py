"""Hears of each delivery and each run, and tells a run what to do.

A worker sends ``GET /EVENT/ID``. The events are ``delivered``, ``began`` (before its
database write), ``written`` (after it) and ``dead``.
"""

import threading
import time
from collections import defaultdict
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DEFAULTS = {"began": "write", "written": "ok"}


class Oracle(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.times = defaultdict(list)
        """When each event has happened, by event and order."""
        self.words = {}
        """The responses that differ from the defaults, by event and order."""
        self.gates = {}
        """What must be set before a response is sent, by event and order."""
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def respond(self, event, order):
        word = self.words.get((event, order), DEFAULTS.get(event, ""))
        self.times[event, order].append(time.monotonic())
        if gate := self.gates.get((event, order)):
            gate.wait()
        return word

    def stop(self):
        for gate in self.gates.values():
            gate.set()
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.server.respond(*self.path.split("/")[1:]).encode()
        # The worker may have been killed meanwhile.
        with suppress(ConnectionError):
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_):
        pass
