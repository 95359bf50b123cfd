"""A payment provider that honours ``Idempotency-Key``, and whose calls a test can hold or fail."""

import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread
from typing import Any

from flask import Flask, abort, request
from werkzeug.serving import make_server

DECLINED_CENTS = 402
Reply = tuple[Any, int]


class Provider:
    """A *moment* names a call, as in "before POST /charges" or "after GET /charges"."""

    url: str

    def __init__(self) -> None:
        self.charges: list[dict[str, Any]] = []
        self.refunds: list[str] = []
        self.replies: dict[str, Reply] = {}
        """By idempotency key."""
        self._hooks: dict[str, Callable[[], object]] = {}

    def reset(self) -> None:
        for kept in (self.charges, self.refunds, self.replies, self._hooks):
            kept.clear()

    @contextmanager
    def serving(self) -> Iterator[Provider]:
        app = Flask("provider")
        app.add_url_rule("/<_>", "all", self._serve, methods=["GET", "POST"])
        server = make_server("127.0.0.1", 0, app, threaded=True)
        Thread(target=server.serve_forever).start()
        self.url = f"http://127.0.0.1:{server.port}"
        try:
            yield self
        finally:
            server.shutdown()

    def fail(self, moment: str) -> None:
        """The next call that reaches this moment gets 500."""
        self._hooks[moment] = lambda: abort(500)

    def is_armed(self) -> bool:
        """Whether a hold or a failure still waits for its call."""
        return bool(self._hooks)

    @contextmanager
    def holding(self, moment: str, *, then_fails: bool = False) -> Iterator[Event]:
        """Holds the next call at this moment until the block ends. Its arrival sets the event."""
        reached, opened = Event(), Event()

        def hold() -> None:
            reached.set()
            opened.wait()
            if then_fails:
                abort(500)

        self._hooks[moment] = hold
        try:
            yield reached
        finally:
            opened.set()

    def _serve(self, _: str) -> Reply:
        call, key = f"{request.method} {request.path}", request.headers.get("Idempotency-Key")
        request.get_data()
        self._hooks.pop(f"before {call}", bool)()
        work = {
            "POST /charges": self._charge,
            "POST /refunds": self._refund,
            "GET /charges": self._find,
        }[call]
        reply = work() if key is None else self.replies.get(key) or work()
        if key is not None:
            self.replies[key] = reply
        self._hooks.pop(f"after {call}", bool)()
        return reply

    def _charge(self) -> Reply:
        charge = {"id": f"ch_{uuid.uuid4().hex}", **request.get_json()}
        charge.setdefault("cents", charge.get("amount"))
        if charge["cents"] == DECLINED_CENTS:
            return {"error": "card_declined"}, 402
        self.charges.append(charge)
        return charge, 200

    def _refund(self) -> Reply:
        self.refunds.append(request.get_json()["charge"])
        return {"id": f"re_{uuid.uuid4().hex}"}, 200

    def _find(self) -> Reply:
        return [it for it in self.charges if it["reference"] == request.args["reference"]], 200
