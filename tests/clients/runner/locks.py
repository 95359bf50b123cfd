"""The further steps of scenarios for the wrapper ``lock``."""

import copy
import time

from harness.dev import Processes
from harness.relay import Relay
from harness.waiting import Failure, polls
from runner.catalog import Trial
from runner.judge import Fields, expect
from runner.play import Play, split_call
from runner.stage import Stage
from runner.wrappers import KEY, Client

DIAL_SECONDS = 10.0
"""Longer than any dial, and shorter than a wait at the node."""


class LockPlay(Play):
    def __init__(self, stage: Stage, trial: Trial) -> None:
        super().__init__(stage, trial)
        self.tokens: dict[tuple[str, int], int] = {}
        self.relays: list[Relay] = []

    def run(self) -> None:
        try:
            super().run()
        finally:
            for relay in self.relays:
                relay.close()

    def do_relayed(self, by: str) -> None:
        """This program reaches the node through relays, whose connections ``cut`` ends."""
        http, rpc = self.relays = [Relay(self.cluster.http[0]), Relay(self.cluster.rpc[0])]
        seen = copy.copy(self.cluster)
        seen.http, seen.rpc = [http.address], [rpc.address]
        self.callers[by] = self.stage.caller(
            self.trial.wrapper, seen, self.inbox, self.scope, self.trial.scenario
        )

    def do_begins_at_follower(self, by: str) -> None:
        """The first endpoint of this program is a follower, and its second is the leader."""
        seen = copy.copy(self.cluster)
        seen.http, seen.rpc = ([one[1], one[0], one[2]] for one in (seen.http, seen.rpc))
        self.callers[by] = self.stage.caller(
            self.trial.wrapper, seen, self.inbox, self.scope, self.trial.scenario
        )

    def do_free_after_freeze(self, fields: Fields) -> None:
        """The leader freezes, and its successor releases the key of each of these ``calls``. Each
        call then gets its lock ``within_ms``."""
        assert isinstance(self.cluster, Processes)
        names = [self.name(self.calls[call][1]) for call in fields["calls"]]
        releases = [name | {"token": self.record(name)["token"]} for name in names]
        self.cluster.freeze_leader()
        frozen = time.monotonic()
        for release in releases:
            # After an unknown outcome, the retry finds that the token no longer holds the record.
            if not any(self.cluster.ask("POST", "release", release)[0] < 500 for _ in polls()):
                raise Failure("no other node has become the leader")
        freed = time.monotonic()
        for call in fields["calls"]:
            Play.do_began(self, {"call": call})
        idle_ms = round(1000 * (time.monotonic() - freed))
        seen = {"failover_ms": round(1000 * (freed - frozen)), "idle_ms": idle_ms}
        expect({"idle_ms": {"at_most": fields["within_ms"]}}, seen)

    def do_cut(self, _: Fields) -> None:
        for relay in self.relays:
            relay.cut()

    def do_began(self, expected: Fields) -> None:
        """Each holder of a slot has a larger token than the one before it."""
        super().do_began(expected)
        call, _ = split_call(expected)
        if self.calls[call][1].get("do") == "once":
            return
        seen = self.gates[call].fields
        slot = (self.calls[call][1].get("key", KEY), seen["slot"])
        expect({"token": {"at_least": self.tokens.get(slot, 0) + 1}}, seen)
        self.tokens[slot] = seen["token"]
        if slot == (KEY, 0):
            self.do_record({"token": seen["token"]})

    def do_take(self, options: Fields) -> None:
        """A call gets the lock, with ``slot``."""
        options = dict(options)
        slot = options.pop("slot", 0)
        self.do_start(options)
        self.do_began({"call": split_call(options)[0], "slot": slot})

    def do_leave(self, call: str) -> None:
        self.do_open({"call": call})
        self.do_ended({"call": call, "outcome": "ok"})

    def do_stopped(self, fields: Fields) -> None:
        """A call that was cancelled ends. It may have entered its block just before."""
        call, _ = split_call(fields)
        caller, _ = self.calls[call]
        while (report := self.inbox.take(call)).open:
            caller.open(report, {})
        expect({"outcome": {"any": ["cancelled", "ok"]}}, caller.outcome(report.fields))

    def do_crowd(self, fields: Fields) -> None:
        """So many ``calls`` wait for ``limit`` slots at once, and each gets its turn."""
        count, limit = fields["calls"], fields["limit"]
        for number in range(count):
            self.do_start({"call": f"c{number}", "limit": limit})
        first = [self.inbox.take() for _ in range(limit)]
        # Further dials run beside a slow one, so an excess counts only if it does not go away.
        self.check_usage(Client.sockets, fields["sockets"], grace=DIAL_SECONDS)
        self.no_other_action()
        for gate in first:
            self.caller().open(gate, {})
        for _ in range(count):
            while (report := self.inbox.take()).open:
                self.caller().open(report, {})
            expect({"outcome": "ok"}, report.fields)

    def do_observe(self, count: int) -> None:
        """The program starts to read ``count`` values from ``holders``."""
        self.do_start({"do": "holders", "call": "holders", "count": count})

    def do_observed(self, call: str | None) -> None:
        """The next value is the holder of this call, or none."""
        report = self.inbox.outcome("holders")
        if "seen" not in report:
            raise Failure(f"holders has ended: {report}")
        wanted = call and {
            "token": self.gates[call].fields["token"],
            "holder": self.calls[call][1]["holder"],
        }
        expect({"seen": wanted}, report)
