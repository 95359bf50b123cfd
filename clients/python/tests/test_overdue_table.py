"""Plays the rules for overdue requests that all clients share. The table describes its fields."""

import contextlib
import json
import math
from dataclasses import dataclass
from typing import Any

import pytest

from conftest import PACKAGE
from scripted import LOST, respond
from tenure import clock
from tenure._internal.call.overdue import Peer
from tenure._internal.call.route import Route, parse
from tenure._internal.call.steps import Call, Kind, NoAnswer, Send
from tenure.clock import ClusterClock
from tenure.cluster import Cluster

TABLE = json.loads((PACKAGE.parents[1] / "crates/api/tests/overdue.json").read_text())
CASES = [case for case in TABLE["cases"] if "python" not in case.get("skip", {})]


@dataclass
class Pending:
    send: Send
    peer: Peer
    began: float
    is_dial: bool
    look_at: float
    questions: int
    """How many questions the client had asked when it began."""
    has_left: bool = False


class Player:
    """Stands in for the connections."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = -1.0
        monkeypatch.setattr(clock, "monotonic", lambda: self.now)
        route = Route("a:1,b:1,c:1", follow_leader=True, cluster_id=None)
        cluster = Cluster(route, ClusterClock(), None, dial_timeout=3600)
        cluster.liveness.start = self._ask
        self.rules = cluster.overdue
        self.pending: dict[str, Pending] = {}
        self.questions = self.expected_at = 0
        self.drops: set[float] = set()

    def advance(self, to: float) -> None:
        while (due := min((it.look_at for it in self.pending.values()), default=math.inf)) <= to:
            self.now = due
            for one in [it for it in self.pending.values() if it.look_at == due]:
                self._look(one)
        self.now = to

    def _look(self, one: Pending) -> None:
        if one.is_dial:
            verdict = self.rules.look_at_dial(one.send, one.peer)
        else:
            verdict = self.rules.look(one.send, one.peer, one.began)
        one.has_left = isinstance(verdict, NoAnswer)
        if isinstance(verdict, NoAnswer):
            one.look_at = math.inf
            self.drops |= {self.rules._dropped_at} - {-math.inf}
        else:
            # The watch of a parked wait looks at least ten times per second during a probe.
            one.look_at = self.now + min(max(verdict, 0.001), 0.1)

    def _ask(self, question: Call[None]) -> None:
        with contextlib.suppress(StopIteration):
            send = next(question)
            assert isinstance(send, Send)
            self.questions += send.socket_address is None
            question.send(LOST)

    def _open(self, node: str, kind: Kind, at: float) -> tuple[Send, Peer]:
        send, peer = Send(kind, parse(f"{node}:1"), "POST", "/", None, 3600), Peer()
        send.is_repeatable = kind is not Kind.QUESTION
        self.rules.dialling(peer, send.address, node)
        peer.dialled_at = at
        return send, peer

    def play(self, step: dict[str, Any]) -> None:
        do, sent = step["do"], step.get("sent", 0) / 1000
        leader = {"x_tenure_leader": f"{step['leader']}:1"} if step.get("leader") else {}
        response = respond(503 if step.get("fails") else 200, {}, **leader)
        if do in ("send", "dial"):
            kind = Kind.WAIT if step.get("wait") else Kind.ACQUIRE
            send, peer = self._open(step["node"], kind, -0.5 if step.get("old") else self.now)
            after = self.rules.dial_after if do == "dial" else self.rules.after
            one = Pending(send, peer, self.now, do == "dial", self.now + after, self.questions)
            self.pending[step["id"]] = one
        elif do == "answer":
            one = self.pending.pop(step["id"])
            self.rules.answered(one.send, one.peer, one.began, response)
        elif do == "hear":
            self.rules.answered(*self._open(step["node"], Kind.QUESTION, sent), sent, response)
        elif do == "connect":
            self.rules.connected(self._open(step["node"], Kind.ACQUIRE, sent)[1], response)
        else:
            self._expect(step)

    def _expect(self, step: dict[str, Any]) -> None:
        assert step["do"] == "expect"
        one = self.pending[step["id"]]
        questions = self.questions - max(self.expected_at, one.questions)
        self.expected_at = self.questions
        verdict = "leave" if one.has_left else "ask" if questions else "wait"
        assert verdict == step.get("except", {}).get("python", step)["verdict"], step
        least, most = step.get("questions", (0, math.inf))
        assert least <= questions <= most, step
        assert len(self.drops) == step.get("drops", len(self.drops)), step


@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
def test_the_shared_table(case: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    player = Player(monkeypatch)
    player.play({"do": "hear", "node": "c", "sent": -1000, "leader": case["leader"]})
    for step in case["steps"]:
        player.advance(step["at"] / 1000)
        player.play(step)
