"""The rules for overdue requests and slow dials that the shared table does not cover."""

import contextlib
import socket
from typing import Any

import pytest

from scripted import Node, respond
from tenure import Client, Unavailable, clock
from tenure._internal.call.overdue import SILENT, SLOW_DIAL, Peer
from tenure._internal.call.route import Route, parse
from tenure._internal.call.steps import Call, Kind, NoAnswer, Returned, Send
from tenure.clock import ClusterClock
from tenure.cluster import Cluster

A, B, C = "a:1", "b:1", "c:1"
IPS = [(2, 1, 6, "", (f"192.0.2.{number}", 1)) for number in (1, 2, 3)]


class World:
    """One client's rules. Its questions get a response at once, unless their node is ``silent``."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *endpoints: str, **more: Any) -> None:
        self.now = 100.0
        monkeypatch.setattr(clock, "monotonic", lambda: self.now)
        route = Route(endpoints, follow_leader=True, cluster_id=None, **more)
        self.cluster = Cluster(route, ClusterClock(), None)
        self.cluster.liveness.start = self._run
        self.rules = self.cluster.overdue
        self.leader = A
        self.silent: set[object] = set()
        self.asked: list[tuple[float, str]] = []

    def send(self, to: str, kind: Kind = Kind.ACQUIRE) -> Send:
        send = Send(kind, parse(to), "POST", "/v1/acquire", b"{}", 60)
        send.is_repeatable = True
        return send

    def dial(self, send: Send) -> Peer:
        found = self.rules.ordered(send, IPS if send.address.host == "name" else IPS[:1])
        peer = Peer()
        self.rules.dialling(peer, send.address, found[0][4])
        return peer

    def connect(self, to: str, setup: float = 0.0) -> Peer:
        peer = self.dial(self.send(to))
        self.now += setup + 0.001
        self.rules.connected(peer, self._response())
        self.now += 0.001
        return peer

    def answer(self, peer: Peer, took: float, kind: Kind = Kind.ACQUIRE) -> None:
        assert peer.target is not None
        began, self.now = self.now, self.now + took
        send = self.send(peer.target.address.authority, kind)
        self.rules.answered(send, peer, began, self._response())

    def wait(self, send: Send, peer: Peer, seconds: float, began: float | None = None) -> Any:
        """Leaves a request without a response. Returns why it is given up, if it is."""
        since, until = self.now if began is None else began, self.now + seconds
        while not isinstance(verdict := self.rules.look(send, peer, since), NoAnswer):
            if self.now + verdict > until:
                self.now = until
                return None
            self.now += max(verdict, 0.001)
        return verdict

    def wait_for_dial(self, send: Send, peer: Peer) -> Any:
        while not isinstance(verdict := self.rules.look_at_dial(send, peer), NoAnswer):
            self.now += max(verdict, 0.001)
            if self.now > peer.dialled_at + self.cluster.dial_timeout:
                return None
        return verdict

    def _response(self) -> Any:
        return respond(200, {}, **({"x_tenure_leader": self.leader} if self.leader else {}))

    def _run(self, question: Call[None]) -> None:
        with contextlib.suppress(StopIteration):
            send = next(question)
            assert isinstance(send, Send)
            assert (send.kind, send.path) == (Kind.QUESTION, "/livez")
            self.asked.append((self.now, send.address.authority))
            peer = self.dial(send)
            assert peer.target is not None
            if self.silent.isdisjoint({send.address.authority, peer.target.socket_address}):
                if send.must_dial:
                    self.rules.connected(peer, self._response())
                self.rules.answered(send, peer, self.now, self._response())
                question.send(self._response())


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return World(monkeypatch, A, B, C)


@pytest.mark.parametrize("kind", [Kind.WAIT, Kind.LOCK_WAIT])
def test_a_wait_never_sets_the_last_response_time(world: World, kind: Kind) -> None:
    world.answer(world.connect(A), 5, kind)
    assert world.rules.after == 0.25


def test_many_requests_share_the_questions_which_back_off(world: World) -> None:
    peer, send, began = world.connect(A), world.send(A), world.now
    for _ in range(10_000):
        world.now += 0.001
        for _ in range(3):
            world.rules.look(send, peer, began)
    gaps = [later[0] - earlier[0] for earlier, later in zip(world.asked, world.asked[1:])]
    assert min(gaps) >= 0.05
    assert gaps[-1] == pytest.approx(1, abs=0.01)
    assert {address for _, address in world.asked} == {B, C}


def test_a_request_is_resent_once_to_a_new_leader(world: World) -> None:
    peer, world.leader = world.connect(A), B
    assert world.wait(world.send(A), peer, 0.3).sent
    assert world.cluster.route.pick() == (parse(B), 0)
    assert world.rules.is_outdated(peer)
    peer = world.connect(B)
    assert not world.rules.is_outdated(peer)
    assert world.wait(world.send(B), peer, 30) is None


def test_the_new_leader_is_not_left(world: World) -> None:
    peer, world.leader = world.connect(B), B
    assert world.wait(world.send(B), peer, 0.3).keeps_address


@pytest.mark.parametrize(("setup", "allowed"), [(0.01, 0.4), (0.4, 0.8)])
def test_a_silent_follower_is_left_after_its_allowance(
    world: World, setup: float, allowed: float
) -> None:
    peer, world.silent = world.connect(B, setup), {B}
    began = world.now
    assert world.wait(world.send(B), peer, 2) is SILENT
    assert 0.25 + allowed < world.now - began < 1.3 * (0.25 + allowed)
    assert world.rules.is_outdated(peer)


def test_a_stall_of_the_client_does_not_count_against_a_probe(world: World) -> None:
    """After the stall, the response of the other node happens to be read first."""
    peer, other, world.silent = world.connect(B), world.connect(C), {A, B, C}
    began = world.now
    assert world.wait(world.send(B), peer, 0.26) is None
    world.answer(other, 1.0, Kind.WAIT)
    assert not isinstance(world.rules.look(world.send(B), peer, began), NoAnswer)


def test_an_old_probe_does_not_count_against_a_new_request(world: World) -> None:
    peer, world.silent = world.connect(B), {B}
    assert world.wait(world.send(B), peer, 0.3) is None
    world.now += 10
    world.connect(C)
    world.silent = set()
    assert world.wait(world.send(B), peer, 5) is None


def test_a_probe_without_room_shows_nothing(world: World) -> None:
    def run(question: Call[None]) -> None:
        with contextlib.suppress(StopIteration):
            next(question)
            question.send(Returned.FULL)
        world.answer(other, 0.001)

    peer, other = world.connect(B), world.connect(C)
    world.cluster.liveness.start = run
    assert world.wait(world.send(B), peer, 5) is None


def test_a_command_that_cannot_be_repeated_is_never_given_up(world: World) -> None:
    peer, erase, began = world.connect(B), world.send(B), world.now
    erase.is_repeatable, world.silent, world.leader = False, {B}, C
    assert world.wait(world.send(B), peer, 1) is not None
    assert world.wait(erase, peer, 30, began) is None


def test_a_slow_dial_goes_on_with_a_region(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, A, B, C, region="eu")
    send = world.send(B)
    assert world.wait_for_dial(send, world.dial(send)) is None
    assert not world.asked


def test_the_silent_first_address_of_a_name_is_tried_last(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, "name:1")
    send, world.silent = world.send("name:1"), {IPS[0][4]}
    assert world.rules.ordered(send, IPS) == IPS
    assert world.wait_for_dial(send, world.dial(send)) is not None
    assert world.rules.ordered(send, IPS) == [*IPS[1:], IPS[0]]


def test_another_address_of_a_name_does_not_vouch_for_a_silent_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(monkeypatch, "name:1")
    peer, world.silent = world.connect("name:1"), {IPS[0][4]}
    assert world.wait(world.send("name:1"), peer, 1) is SILENT
    assert not world.rules.suits(world.send("name:1", Kind.QUESTION), peer)


def test_a_balancer_is_asked_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, "balancer:1")
    peer = world.connect("balancer:1")
    assert world.wait(world.send("balancer:1"), peer, 5) is None
    world.leader = B
    assert world.wait(world.send("balancer:1"), peer, 2) is not None


def test_only_an_acquire_that_the_client_withdraws_may_be_resent_early() -> None:
    node = Node()
    with node.client() as client:
        client.once("mail", "own", bool)
        client.once("mail", "supplied", bool, attempt="supplied")
        client.acquire("mail", "low-level")
    sends = [(send.path.removeprefix("/v1/"), send.is_repeatable) for send in node.sends]
    own, other, complete = ("acquire", True), ("acquire", False), ("complete", True)
    assert sends == [own, complete, other, complete, other]


def test_a_socket_of_another_library_connects_in_one_piece(monkeypatch: pytest.MonkeyPatch) -> None:
    """PySocks replaces the class, and fails for good after a timeout."""
    timeouts: list[float | None] = []

    class Tunnel(socket.socket):
        def connect(self, _: object) -> None:
            timeouts.append(self.gettimeout())
            raise ConnectionRefusedError

    with Client("127.0.0.1:1", timeout=0.9) as client:
        monkeypatch.setattr(socket, "socket", Tunnel)
        with pytest.raises(Unavailable):
            client.get("mail", "1")
        monkeypatch.undo()
    assert (timeouts[0] or 0) > 2 * SLOW_DIAL
