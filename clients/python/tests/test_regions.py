"""Tests of a client with a region."""

import time

import pytest

from scripted import AT, EXTENDED, LOST, RELEASED, Node, respond
from tenure import Client, Extend, InvalidArgument, Release
from tenure._internal.call.steps import Event, Send
from tenure._internal.value.defaults import SEND_TIMEOUT


class Regions(Node):
    """Nodes that are named like their regions. The one in eu leads."""

    def __init__(self) -> None:
        super().__init__()
        self.down: set[str] = set()
        self.of_us = self.client("eu:1,us:1,ap:1", region="us")

    def answer(self, send: Send) -> Event:
        self.answers["/livez"] = lambda: respond(200, {}, x_tenure_region=send.address.host)
        answer = super().answer(send)
        return LOST if send.address.host in self.down else answer

    def hosts(self, path: str) -> list[str]:
        return [send.address.host for send in self.sends if send.path == path]


def test_a_region_that_is_down_is_searched_once() -> None:
    nodes = Regions()
    nodes.down.add("us")
    for _ in range(3):
        nodes.of_us.acquire("s", "k")
    assert nodes.hosts("/livez") == ["eu", "us", "ap"]
    assert nodes.hosts("/v1/acquire") == ["eu"] * 3


class Slow(Regions):
    """A node that is down takes all the time that it is given."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.now = time.monotonic()
        monkeypatch.setattr(time, "monotonic", lambda: self.now)

    def answer(self, send: Send) -> Event:
        self.now += send.budget if send.address.host in self.down else 0
        return super().answer(send)


@pytest.mark.parametrize(
    ("lease", "timeout", "waited"), [(1, None, 0.2), (60, None, SEND_TIMEOUT), (60, 3, 1.5)]
)
def test_an_extend_leaves_time_for_the_leader(
    monkeypatch: pytest.MonkeyPatch, lease: float, timeout: float | None, waited: float
) -> None:
    nodes = Slow(monkeypatch)
    nodes.of_us.acquire("s", "k")
    nodes.down.add("us")
    began = nodes.now
    nodes.of_us.extend("s", "k", 7, lease, timeout=timeout)
    assert nodes.hosts("/v1/extend") == ["us", "eu"]
    assert nodes.now - began == pytest.approx(waited)


def test_the_shortest_lease_counts_for_a_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = Slow(monkeypatch)
    results = [
        {"status": 200, "body": {**body, "at": AT}} for body in (EXTENDED, EXTENDED, RELEASED)
    ]
    nodes.answers["/v1/batch"] = lambda: respond(200, {"results": results})
    nodes.of_us.acquire("s", "k")
    nodes.down.add("us")
    began = nodes.now
    nodes.of_us.batch([Extend("s", "a", 7, 10), Extend("s", "b", 7, 1), Release("s", "c", 7)])
    assert nodes.hosts("/v1/batch") == ["us", "eu"]
    assert nodes.now - began == pytest.approx(0.2)


def test_a_wrong_name_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="a-z"):
        Client("a:1", region="EU")
