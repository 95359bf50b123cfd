"""Writes a request to the file that its path names, and refuses it."""

import json
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Recorder(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        name, _, query = self.path[1:].partition("?")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode("latin-1")
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = {"method": self.command, "query": query, "body": body}
        Path(name).write_text(json.dumps(headers | request))
        self.send_error(400)

    def do_PUT(self) -> None:
        self.do_POST()


HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Recorder).serve_forever()
