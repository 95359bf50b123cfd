"""The further steps of generated scenarios. None moves the cluster's clock or arms its faults."""

import copy
import socket
import time
import uuid
from typing import ClassVar

from generator.link import Held, Link
from generator.responses import RESPONSES
from harness.waiting import Failure, polls
from runner.catalog import Trial, Wrapper
from runner.inbox import Report
from runner.judge import Fields, brief, expect, matches
from runner.play import Play
from runner.stage import Stage
from runner.wrappers import VALUE, Caller

MAX_CONNECTIONS = 12
REQUEST = {"headers": {"accept-encoding": "gzip"}}


class GeneratedPlay(Play):
    _references: ClassVar[dict[tuple[Wrapper, str], Fields]] = {}

    def __init__(
        self, stage: Stage, scenario: Fields, slack: float, reserved: socket.socket
    ) -> None:
        wrapper = Wrapper(*scenario["wrapper"].split("/"))
        name = scenario["name"]
        super().__init__(stage, Trial(name, name, scenario, wrapper, wrapper, None))
        self.scope, self.slack = f"g{uuid.uuid4().hex[:12]}", slack
        self.response: str = scenario.get("response", "")
        self.link = Link(
            self.cluster,
            self.scope,
            reserved,
            lambda op: self.inbox.story.append(("~ link", {"op": op})),
        )
        self.copies: list[Held] = []
        self.runs: list[bool] = []
        self.ended: dict[str, Fields] = {}
        self.allowed_records: set[str] = set()

    def run(self) -> None:
        try:
            self.take(self.trial.scenario["steps"])
            self.no_other_action()
            expect(
                {"connections": {"at_most": MAX_CONNECTIONS}},
                {"connections": self.link.peak_connections},
            )
        except (AssertionError, KeyError, OSError) as failure:
            raise self.with_story(failure) from None
        finally:
            self.dismiss_calls()
            self.link.refuse()

    def caller(self, by: str = "") -> Caller:
        if by not in self.callers:
            seen, scenario = copy.copy(self.cluster), self.trial.scenario
            seen.http = seen.rpc = [self.link.address]
            if by == "bare":
                scenario = scenario | {"serve": scenario["serve"] | {"bare": True}}
            self.callers[by] = self.stage.caller(
                self.trial.wrapper, seen, self.inbox, self.scope, scenario
            )
        return self.callers[by]

    # The link. A kind of request is an acquire, a heartbeat, an ending or a withdrawal.

    def do_listen(self, _: Fields) -> None:
        self.link.listen()

    def do_refuse(self, _: Fields) -> None:
        self.link.refuse()

    def do_cut(self, kind: str) -> None:
        self.link.cut(kind)

    def do_stall(self, _: Fields) -> None:
        self.link.is_stalled = True

    def do_intercept(self, kinds: list[str]) -> None:
        self.link.intercepted.update(kinds)

    def do_recover(self, kind: str) -> None:
        self.link.resume(kind)
        self.link.listen()

    def do_forward(self, kind: str) -> None:
        self.link.forward(kind)
        self.link.listen()

    def do_held(self, kind: str) -> None:
        self.link.wait_until(f"the client's {kind}", lambda: kind in self.link.held)

    def do_resent(self, kind: str) -> None:
        first = self.link.held[kind]
        self.link.wait_until(f"another {kind}", lambda: self.link.held[kind] is not first)

    def do_queued(self, _: Fields) -> None:
        self.link.wait_until("a waiting acquire", lambda: any(r.waits for r in self.link.at_node()))

    def do_answered(self, kind: str) -> None:
        self.link.wait_until(f"the client's {kind}", lambda: self.link.answered[kind])

    def do_never_sent(self, kind: str) -> None:
        expect({f"{kind}s": 0}, {f"{kind}s": self.link.sent[kind]})

    def do_apply(self, kind: str) -> None:
        """The held request takes effect, and its response is held."""
        held = self.link.held[kind]
        held.response = self.link.deliver(held)

    def do_send_and_hang_up(self, kind: str) -> None:
        self.link.deliver(self.link.held[kind], hangs_up=True)

    def do_copy(self, kind: str) -> None:
        self.copies.append(self.link.held[kind])

    def do_delay_first_acquire(self, _: Fields) -> None:
        """The intercepted acquire is copied, its connection breaks, and its resend passes."""
        self.do_held("acquire")
        self.do_copy("acquire")
        self.do_cut("acquire")
        self.do_held("acquire")
        self.do_recover("acquire")

    def do_deliver_copies(self, _: Fields) -> None:
        for held in self.copies:
            self.link.deliver(held)

    # Real time.

    def do_pause(self, ms: int) -> None:
        time.sleep(ms / 1000)

    def do_quiet(self, ms: int) -> None:
        """No heartbeat is sent for this time. One may have been on its way."""
        for _ in range(2):
            before = self.link.sent["heartbeat"]
            self.do_pause(ms)
            if self.link.sent["heartbeat"] == before:
                return
        raise Failure("the heartbeats go on")

    def do_only_commands(self, delay_ms: int) -> None:
        """A call whose acquire takes this long sends only its commands. The first call opens
        connections, and a busy machine can delay any response, so further calls try."""
        for number, _ in enumerate(polls()):
            before = self.link.others
            self.do_intercept(["acquire"])
            self.do_start({"key": f"k{number}"})
            self.do_held("acquire")
            self.do_pause(delay_ms)
            self.do_recover("acquire")
            expect({"outcome": "ran"}, self.run_actions("a", "return", []))
            if self.link.others == before:
                return
        raise Failure("each call has sent further requests")

    def do_returned(self, within_ms: int) -> None:
        self.await_end("a", within_ms / 1000 + self.slack)

    def do_closed(self, within_ms: int) -> None:
        self.do_closing({})
        self.ended["close"] = self.inbox.outcome("close", within_ms / 1000 + self.slack)
        expect({"outcome": "ok"}, self.ended["close"])

    def do_closing_waits(self, ms: int) -> None:
        """Starts to close. If the call has left its result behind, closing must wait for it."""
        self.do_pause(ms)
        has_returned = self.inbox.has("a") or "a" in self.ended
        self.do_closing({})
        self.do_pause(ms)
        if has_returned and self.inbox.has("close"):
            raise Failure("close did not wait for the result")

    # The call.

    def do_start(self, options: Fields) -> None:
        super().do_start(options | REQUEST if self.response else options)

    def do_hang_up(self, fields: Fields) -> None:
        super().do_hang_up(fields)
        self.ended["a"] = {"outcome": "cancelled"}

    def do_began(self, expected: Fields) -> None:
        super().do_began(expected)
        self.count(self.gates["a"], self.runs)

    def do_act(self, how: Fields) -> None:
        """Opens the gate as the scenario's ``then`` and ``response`` say."""
        self.open(self.gates.pop("a"), self.trial.scenario["then"], how)

    def count(self, gate: Report, runs: list[bool]) -> None:
        if "in" not in gate.fields:
            runs.append(gate.fields["may_have_run"])

    def open(self, gate: Report, then: str, how: Fields) -> None:
        fails = then in (["break"] if "in" in gate.fields else ["throw", "stop"])
        ends = {"then": "throw"} if fails else RESPONSES.get(self.response, {})
        self.caller().open(gate, how | ends | ({"stop": True} if then == "stop" else {}))

    def run_actions(
        self, call: str, then: str, runs: list[bool], seconds: float | None = None
    ) -> Fields:
        """Lets each action run until the call ends, and returns its outcome."""
        while (report := self.inbox.take(call, seconds)).open:
            self.count(report, runs)
            self.open(report, then, {})
        return self.caller().outcome(report.fields)

    def await_end(self, call: str, seconds: float | None = None) -> Fields:
        if call not in self.ended:
            self.ended[call] = self.run_actions(
                call, self.trial.scenario["then"], self.runs, seconds
            )
        return self.ended[call]

    # The checks.

    def state(self) -> str:
        record = self.record(self.name({}))
        return "taken" if record["is"] == "held" and record["holder"] == "another" else record["is"]

    def do_judge(self, allowed: list[Fields]) -> None:
        """The call ends, and its outcome, its runs and its record are one of these."""
        ended = self.await_end("a")
        if self.caller() in self.closed:
            expect({"outcome": "ok"}, self.await_end("close"))
        seen = {"outcome": ended["outcome"], "runs": self.runs, "resumable": "attempt" in ended}
        fitting = [one for one in allowed if matches(one | {"record": {}}, seen)]
        self.allowed_records = {state for one in fitting for state in one["record"]["any"]}
        for _ in polls():
            seen["record"] = self.state()
            if not fitting or seen["record"] in {"complete", *self.allowed_records}:
                break
        if seen["record"] not in self.allowed_records:
            raise Failure(f"saw {brief(seen)}, but the model allows {brief(allowed)}")
        if ended["outcome"] == "ran":
            expect(self.result(), ended)

    def do_retry(self, _: Fields) -> None:
        """The same client calls again, and gets what the record stands for."""
        # A record that is held, or waits for an operator, would block the call.
        is_lock = self.trial.wrapper.kind == "lock"
        if "held" in self.allowed_records or "taken" in self.allowed_records:
            return
        if "trace" in self.allowed_records and {"given": "manual"} in self.trial.scenario["steps"]:
            return
        runs: list[bool] = []
        for _poll in polls():
            self.do_start({"call": "retry"})
            if (seen := self.run_actions("retry", "return", runs))["outcome"] != "in_progress":
                break
        ran = {"outcome": "ok" if is_lock else "ran"}
        expected = {
            "complete": {"outcome": "replayed", "runs": []},
            "absent": ran | {"runs": [False]},
            "trace": ran | {"runs": [True]},
        }
        expect({"any": [expected[state] for state in self.allowed_records]}, {"runs": runs} | seen)
        expect({} if is_lock else self.result(), seen)

    def result(self) -> Fields:
        """What a success returns. For a middleware, the application without it shows that."""
        if not self.response:
            return {"value": VALUE}
        key = (self.trial.wrapper, self.response)
        if key not in self._references:
            self.do_start({"call": "bare", "by": "bare"})
            seen = self.run_actions("bare", "return", [])
            expect({"outcome": "ran"}, seen)
            headers = {name: seen["headers"].get(name) for name in ("content-type", "location")}
            self._references[key] = {
                "status": seen["status"],
                "text": seen["text"],
                "headers": headers,
            }
        return self._references[key]
