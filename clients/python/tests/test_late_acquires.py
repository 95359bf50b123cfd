"""A late copy of a resent acquire must not take a record whose result has expired."""

import json
from collections.abc import Iterator
from itertools import chain, repeat
from typing import Any

import pytest

from cluster import wait_for
from scripted import ACQUIRED, AT, COMPLETED, IN_PROGRESS, LOST, Node, respond
from served import HttpPort, served
from tenure import Client, clock
from tenure._internal.call.steps import Event


@pytest.mark.parametrize(
    ("is_lost", "runs", "ttl", "attempt", "withdrawals"),
    [
        (True, 0, 0.5, None, 1),
        (True, 0, 60, None, 0),
        (True, 60, 0.5, None, 0),
        (True, 0, 0.5, "mine", 0),
        (False, 0, 0.5, None, 0),
    ],
)
def test_an_attempt_in_doubt_is_withdrawn_if_its_result_may_expire_first(
    monkeypatch: pytest.MonkeyPatch,
    is_lost: bool,
    runs: float,
    ttl: float,
    attempt: str | None,
    withdrawals: int,
) -> None:
    """The response tells when it expires, because an earlier complete may have had another TTL."""
    node, now = Node(), clock.now
    acquires: Iterator[Event] = chain([LOST] * is_lost, repeat(respond(200, ACQUIRED)))
    node.answers["/v1/acquire"] = lambda: next(acquires)
    stored = {**COMPLETED, "expires_ms": AT["now_ms"] + int(ttl * 1000)}
    node.answers["/v1/complete"] = lambda: respond(200, stored)
    with node.client() as client, client.lease("mail", "1", lease=3600, attempt=attempt) as lease:
        monkeypatch.setattr(clock, "now", lambda: now() + runs)
        lease.complete()
    assert node.count("/v1/withdraw") == withdrawals


def test_each_send_of_a_long_wait_expires_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    """A withdrawal is repeated when one send has expired, and not when the whole wait has."""
    node, skipped = Node(), [0.0]
    monotonic, now = clock.monotonic, clock.now
    monkeypatch.setattr(clock, "monotonic", lambda: monotonic() + skipped[0])
    monkeypatch.setattr(clock, "now", lambda: now() + skipped[0])
    held, granted = respond(409, IN_PROGRESS), respond(200, ACQUIRED)
    answers: Iterator[tuple[int, Event]] = iter([(0, granted), (0, held), (60, LOST), (0, granted)])

    def acquire() -> Event:
        seconds, answer = next(answers)
        skipped[0] += seconds
        return answer

    node.answers["/v1/acquire"] = acquire
    with node.client() as client:
        client.acquire("mail", "first")
        client.acquire("mail", "1", wait=3600)
    bodies = [json.loads(send.body or b"") for send in node.sends[1:4]]
    lives = [(body["not_after_ms"] - AT["now_ms"]) / 1000 for body in bodies]
    assert lives == pytest.approx([71, 71, 131], abs=5)


def test_close_leaves_no_connection_open_until_a_withdrawal_is_repeated() -> None:
    class Port(HttpPort):
        """Cuts the connection of the first acquire."""

        def finish_request(self, request: Any, client_address: Any) -> None:
            connections.add(request)
            try:
                super().finish_request(request, client_address)
            finally:
                connections.discard(request)

        def before_response(self, path: str, connection: object) -> None:
            if path == "/v1/acquire" and self.seen.count((path, None)) == 1:
                raise ConnectionError

    port, connections = Port(), set[object]()
    port.answers["/v1/withdraw"] = 200, {"outcome": "withdrawn", "at": AT}
    with served(port) as endpoint:
        with Client(endpoint, timeout=60) as client:
            client.once("mail", "1", bool, ttl=1)
        assert ("/v1/withdraw", None) in port.seen
        wait_for(lambda: not connections, "all connections are closed")
