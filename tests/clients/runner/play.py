"""Plays one trial. Each ``do_`` method is a step that a scenario can take."""

import copy
import itertools
import json
import re
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any

from harness.waiting import Failure, polls
from runner import load
from runner.catalog import Trial
from runner.inbox import Inbox, Report, dismiss
from runner.judge import Fields, Silence, brief, expect, matches
from runner.middleware import Middleware
from runner.regions import Regions
from runner.secured import SecuredWithoutVariables
from runner.stage import Stage
from runner.wrappers import KEY, LEASE_MS, Caller, Client

NEVER_MS = 2**53 - 1
FOREVER = 10**9
"""How often a fault fires that lasts until ``heal``."""
OF_ONE_MESSAGE = ("connection", "content-length", "date", "keep-alive", "transfer-encoding")

_scopes = itertools.count(1)


class Play:
    def __init__(self, stage: Stage, trial: Trial) -> None:
        self.stage, self.trial = stage, trial
        self.cluster = stage.cluster(trial.scenario.get("cluster", "one node"))
        self.inbox = Inbox()
        self.scope = f"s{next(_scopes)}"
        self.callers: dict[str, Caller] = {}
        self.closed: set[Caller] = set()
        self.calls: dict[str, tuple[Caller, Fields]] = {}
        self.gates: dict[str, Report] = {}
        self.fault = 0
        self.leased_until: dict[str, int] = {}

    def run(self) -> None:
        try:
            self.take(self.trial.scenario["steps"])
            self.no_other_action()
        except Failure as failure:
            if isinstance(failure, Silence):
                self.stage.stop_drivers()
            raise self.with_story(failure) from None
        finally:
            self.cluster.heal()
            self.dismiss_calls()

    def with_story(self, failure: Exception) -> Failure:
        story = [f"{who} {brief(what)}" for who, what in self.inbox.story[-40:]]
        kind = type(failure) if isinstance(failure, Failure) else Failure
        return kind("\n".join([str(failure), *story]))

    def dismiss_calls(self) -> None:
        self.inbox.close()
        for gate in self.gates.values():
            dismiss(gate)
        for caller in set(self.callers.values()) - self.closed:
            caller.close()

    def take(self, steps: list[Any]) -> None:
        for step in steps:
            action: dict[str, Any] = step if isinstance(step, dict) else {step: {}}
            [(verb, argument)] = action.items()
            self.inbox.story.append((f"- {verb}", argument))
            getattr(self, f"do_{verb}")(argument)

    def do_repeat(self, fields: Fields) -> None:
        """Takes ``steps`` so many ``times``, with the number of the round for ``<n>``."""
        steps = json.dumps(fields["steps"])
        for number in range(fields["times"]):
            self.take(json.loads(steps.replace("<n>", str(number))))

    def no_other_action(self) -> None:
        for gate in self.inbox.gates():
            raise Failure(f"an action ran that must not: {brief(gate.fields)}")

    def caller(self, by: str = "") -> Caller:
        """The program under test, or another one, with a client of its own."""
        if by not in self.callers:
            wrapper = self.trial.other if by else self.trial.wrapper
            cluster = (
                self.cluster.seen_by(by) if isinstance(self.cluster, Regions) else self.cluster
            )
            self.callers[by] = self.stage.caller(
                wrapper, cluster, self.inbox, self.scope, self.trial.scenario
            )
        return self.callers[by]

    def name(self, fields: Fields) -> Fields:
        caller, key = self.caller(), fields.get("key", KEY)
        if "principal" in fields:
            assert isinstance(caller, Middleware)
            return caller.name(key, fields["principal"])
        return caller.name(key)

    def do_connect(self, fields: Fields) -> None:
        """The client's endpoint is the node's ``port``, and it gets these of the ``files``."""
        seen = copy.copy(self.cluster)
        seen.http = seen.rpc = getattr(self.cluster, fields["port"])
        settings = dict(self.trial.scenario.get("client", {}))
        for name in fields.get("files", []):
            assert isinstance(self.cluster, SecuredWithoutVariables)
            settings[name] = self.cluster.files[name]
        self.callers[""] = self.stage.caller(
            self.trial.wrapper, seen, self.inbox, self.scope, {"client": settings}
        )

    # Calls. A step without ``call`` means the call "a".

    def do_start(self, options: Fields) -> None:
        options = dict(options)
        call, caller = options.pop("call", "a"), self.caller(options.pop("by", ""))
        self.calls[call] = (caller, options)
        caller.start(call, options)

    def do_began(self, expected: Fields) -> None:
        """The action has begun, and waits at its gate."""
        call, expected = split_call(expected)
        report = self.inbox.take(call)
        if not report.open:
            raise Failure(f"the action did not run: {brief(report.fields)}")
        self.gates[call] = report
        if self.trial.wrapper.kind == "powertools":
            expected.pop("may_have_run", None)
        text = b64decode(report.fields.get("body", "")).decode(errors="replace")
        expect(expected, report.fields | {"text": text})

    def do_open(self, how: Fields) -> None:
        call, how = split_call(how)
        caller, _ = self.calls[call]
        if "first" in how:
            assert isinstance(caller, Client)
            inner, options = split_call(how["first"])
            self.calls[inner] = (caller, options)
            how["first"] = caller.prepare(inner, caller.step(options))
        caller.open(self.gates.pop(call), how)

    def do_actions(self, endings: Fields) -> None:
        """An action runs for each of these keys, in any order, and ends so."""
        left = dict(endings)
        while left:
            self.do_began({"keys": [{"any": list(left)}]})
            [key] = self.gates["a"].fields["keys"]
            self.do_open({"then": left.pop(key), "value": f'"{key}"'})

    def do_cancel(self, fields: Fields) -> None:
        call, _ = split_call(fields)
        self.calls[call][0].cancel(call)

    def do_ended(self, expected: Fields) -> None:
        """The call has ended, and no other action of it has begun."""
        call, expected = split_call(expected)
        caller, options = self.calls[call]
        report = self.inbox.take(call)
        if report.open:
            dismiss(report)
            raise Failure(f"an action ran that must not: {brief(report.fields)}")
        seen = caller.outcome(report.fields)
        if options.get("type") == "time" and "value" in seen:
            seen["instant_ms"] = round(datetime.fromisoformat(seen["value"]).timestamp() * 1000)
        expect(expected, seen)

    def do_call(self, fields: Fields) -> None:
        """A whole call. Its action must run if the step has ``action``, and else must not."""
        options = {"call": f"call {len(self.calls) + 1}", **fields}
        began, action, ended = (options.pop(name, None) for name in ("began", "action", "ended"))
        call = {"call": options["call"]}
        self.do_start(options)
        if action is not None:
            self.do_began(call | (began or {}))
            self.do_open(call | action)
        self.do_ended(call | ({"outcome": "ran"} if ended is None else ended))

    def do_unavailable(self, message: Fields) -> None:
        """Calls fail with this message. On a busy machine, the first ones may only time out."""
        for _ in polls():
            self.do_start({})
            expect({"outcome": "unavailable"}, seen := self.inbox.outcome("a"))
            if matches(message, seen["message"]):
                return
        expect({"message": message}, seen)

    def do_hang_up(self, _: Fields) -> None:
        """The HTTP caller leaves, whatever it has received."""
        self.do_cancel({})
        self.inbox.outcome("a")

    def do_over_rate(self, expected: Fields) -> None:
        """Sets a rate quota, and calls with new keys until a call is refused."""
        self.cluster.post("quotas", self.caller().policy() | {"per_second": 1})
        for number, _ in enumerate(polls()):
            self.do_start({"key": f"k{number}"})
            while (report := self.inbox.take("a")).open:
                self.caller().open(report, {})
            if report.fields["outcome"] != "ran":
                break
        expect(expected, report.fields)

    def do_backlog(self, fields: Fields) -> None:
        """So many ``calls`` with ``return_early`` get a ``value`` that cannot be recorded yet.
        Some return, but only ``at_most``. After the outage, every result is recorded."""
        calls = [f"k{number}" for number in range(fields["calls"])]
        for call in calls:
            self.do_start({"call": call, "key": call, "return_early": True})
        gates = [self.inbox.take() for _ in calls]
        self.do_fault({"op": "complete", "do": {"answer": "no_leader"}, "lasts": True})
        for gate in gates:
            self.caller().open(gate, {"value": fields["value"]})
        ended = [self.inbox.take()]
        with suppress(Silence):
            while True:
                ended.append(self.inbox.take(patience=0.3))
        expect({"returned": {"at_most": fields["at_most"]}}, {"returned": len(ended)})
        self.do_heal({})
        ended += [self.inbox.take() for _ in calls[len(ended) :]]
        for report in ended:
            expect({"outcome": "ran"}, report.fields)
        self.do_close({})
        expect([{"state": "complete"}] * len(calls), self.cluster.records(self.scope))

    def do_as_without(self, fields: Fields) -> None:
        """The handler and the HTTP caller see the same with and without the middleware."""
        scenario = self.trial.scenario | {"serve": {"bare": True}}
        self.callers["bare"] = self.stage.caller(
            self.trial.wrapper, self.cluster, self.inbox, self.scope, scenario
        )
        seen = []
        for by in ("bare", ""):
            self.do_start(fields | {"by": by})
            self.do_began({})
            request = {n: self.gates["a"].fields[n] for n in ("method", "target", "body")}
            self.do_open(fields.get("action", {}))
            response = self.inbox.outcome("a")
            for name in OF_ONE_MESSAGE:
                response.get("headers", {}).pop(name, None)
            seen.append({"request": request, "response": response})
        expect(seen[0], seen[1])
        expect(seen[1], seen[0])

    def do_fingerprint(self, fields: Fields) -> None:
        client, step = self.caller(), {"do": "fingerprint", **fields}
        assert isinstance(client, Client)
        ended = step.pop("ended")
        client.driver.send(self.inbox, client.prepare("fingerprint", step))
        expect(ended, self.inbox.outcome("fingerprint"))

    def do_fork(self, fields: Fields) -> None:
        """A child runs an action, under its own name."""
        self.do_start({"do": "fork", "call": "child", **fields})
        seen = self.inbox.outcome("child")
        expect({"outcome": "ran"}, seen)
        record = self.record(self.name(fields))
        if seen["value"] not in re.findall(r"\d+", record["holder"]):
            raise Failure(f"process {seen['value']} ran it, as {record['holder']}")

    def do_extend(self, options: Fields) -> None:
        """The program starts to extend a lease by itself, with the record's token."""
        self.do_start({"do": "extend", "token": self.record(self.name(options))["token"]} | options)

    def do_closing(self, _: Fields) -> None:
        """The program starts to close its client."""
        if self.caller() not in self.closed:
            self.closed.add(self.caller())
            self.caller().close()

    def do_close(self, fields: Fields) -> None:
        """The client is closed. So it has sent all that it will ever send."""
        self.do_closing(fields)
        expect({"outcome": "ok"}, self.inbox.outcome("close"))

    def do_sockets(self, expected: Fields) -> None:
        self.check_usage(Client.sockets, expected)

    def do_threads(self, expected: Fields) -> None:
        self.check_usage(Client.threads, expected)

    def check_usage(
        self, count: Callable[[Client], int], expected: Fields, grace: float = 0.0
    ) -> None:
        """Samples a resource of the client while it takes up the calls that were started. An
        excess may last for ``grace`` seconds."""
        client = self.caller()
        assert isinstance(client, Client)
        client.perform({"do": "fingerprint", "portable": True, "value": "null"})
        for _ in polls(0.5):
            for _ in polls(grace):
                if matches(expected, seen := count(client)):
                    break
            expect(expected, seen)

    def do_load(self, fields: Fields) -> None:
        load.Load(self.cluster, self.inbox, self.caller(), self.caller("other"), fields).run()

    # The store.

    def do_given(self, grant: str) -> None:
        """What the next acquire gets: ``fresh``, ``took over``, ``resumed``; each also after
        ``manual``."""
        name = self.name({})
        is_manual, grant = grant.startswith("manual"), grant.removeprefix("manual").strip()
        if is_manual:
            self.cluster.post("policies", self.caller().policy() | {"steal": "manual"})
        if grant == "took over":
            self.cluster.post("acquire", name | {"holder": "dead", "lease_ms": 10})
            self.cluster.advance(11)
            if is_manual:
                self.do_operator({"do": "hand_over", "reason": "it had no effect"})
        elif grant == "resumed":
            self.do_fault({"op": "acquire", "do": "lose_answer"})
        else:
            assert grant in ("fresh", ""), grant

    def do_hold(self, fields: Fields) -> None:
        """Another holder acquires the record."""
        members = {"holder": "another", "lease_ms": LEASE_MS, **fields}
        name = self.name(fields)
        expect({"outcome": "acquired"}, self.cluster.ask("POST", "acquire", members | name)[1])

    def do_operator(self, fields: Fields) -> None:
        """Sends the command ``do`` with the record's token."""
        members = dict(fields)
        command = members.pop("do")
        name = self.name(fields)
        self.cluster.post(command, members | name | {"token": self.record(name)["token"]})

    def do_stored(self, fields: Fields) -> None:
        """Another program has completed the record."""
        self.do_hold({name: fields[name] for name in ("key", "fingerprint") if name in fields})
        self.do_operator(
            {"do": "complete"} | {n: fields[n] for n in ("key", "payload") if n in fields}
        )

    def record(self, name: Fields) -> Fields:
        record = self.cluster.get(name["scope"], name["key"])
        if record is None:
            return {"is": "absent"}
        if record["state"] == "in_progress":
            state = "held" if record["lease_left_ms"] else "trace"
            return {"is": state, "manual": record["ttl_until_ms"] == NEVER_MS, **record}
        if payload := record["payload"]:
            payload["text"] = b64decode(payload["body"]).decode(errors="replace")
        return {"is": "complete", **record}

    def do_record(self, expected: Any) -> None:
        """Waits until the record ``is`` ``absent``, ``held``, a ``trace`` or ``complete``."""
        expected = {"is": expected} if isinstance(expected, str) else dict(expected)
        name = self.name({n: expected.pop(n) for n in ("key", "principal") if n in expected})
        for _ in polls():
            record = self.record(name)
            if matches(expected, record) or record["is"] == "complete":
                break
        expect(expected, record)

    def do_lease(self, ending: str) -> None:
        """The lease was ended by ``release``, ``abandon`` or ``keep``."""
        if ending == "keep":
            self.do_close({})
        self.do_record({"release": "absent", "abandon": "trace", "keep": "held"}[ending])

    def do_given_up(self, freed: Any) -> None:
        """The call ends without having heard of its grant. If its error names the attempt, the
        program resumes the lease. Otherwise the client ends it, and the record is ``freed``."""
        seen = self.calls["a"][0].outcome(self.inbox.outcome("a"))
        expect({"outcome": {"not": {"any": ["ran", "replayed"]}}}, seen)
        if "attempt" not in seen:
            return self.do_record({"is": freed})
        if self.trial.wrapper.kind == "once_many":
            return self.do_lease("keep")
        return self.do_resume({"attempt": seen["attempt"]})

    def do_resume(self, fields: Fields) -> None:
        """The program gets the lease of its ``attempt`` back, and nothing ends that lease."""
        record = self.record(self.name({}))
        expect({"is": "held"}, record)
        self.do_heal({})
        self.do_start({"call": "b", "attempt": fields["attempt"]})
        self.do_began({"call": "b", "may_have_run": True})
        self.do_stays({"is": "held", "ms": self.trial.scenario["client"]["timeout_ms"] + 300})
        self.do_open({"call": "b"})
        self.do_ended({"call": "b", "outcome": "ran"})
        self.do_record({"is": "complete", "token": record["token"]})

    def do_waiters(self, count: int) -> None:
        """Waits until so many requests wait at the node."""
        if not any(self.cluster.waiters() == count for _ in polls()):
            raise Failure(f"{self.cluster.waiters()} requests wait, and not {count}")
        self.no_other_action()

    def do_advance(self, ms: int) -> None:
        self.cluster.advance(ms)

    def do_fault(self, fields: Fields) -> None:
        on = {"scope": self.name({})["scope"]} | {
            n: fields[n] for n in ("op", "key") if n in fields
        }
        times = FOREVER if fields.get("lasts") else 1
        self.fault = self.cluster.post(
            "test/faults", {"on": on, "do": fields["do"], "times": times}
        )["id"]

    def do_fired(self, times: int) -> None:
        """Waits until so many requests have met the latest fault."""
        if not any(self.cluster.fired(self.fault) >= times for _ in polls()):
            raise Failure(f"only {self.cluster.fired(self.fault)} requests met the fault")

    def do_heal(self, _: Fields) -> None:
        self.cluster.heal()

    # The node of the client's region.

    def do_near_answered(self, operations: list[str]) -> None:
        assert isinstance(self.cluster, Regions)
        if not any(self.cluster.answered() >= set(operations) for _ in polls()):
            raise Failure(f"the region's node has answered only {sorted(self.cluster.answered())}")

    def do_near_knows(self, key: str) -> None:
        """Waits until the node replays this record without the leader."""
        assert isinstance(self.cluster, Regions)
        if not any(self.cluster.replays_locally(self.name({"key": key})) for _ in polls()):
            raise Failure(f"the region's node does not replay {key}")

    def do_link(self, how: str) -> None:
        assert isinstance(self.cluster, Regions)
        self.cluster.link(how)

    def do_near_fails(self, how: str) -> None:
        """It is ``down``, ``frozen`` or ``cut off``, for the caller, call and key of this name."""
        assert isinstance(self.cluster, Regions)
        self.cluster.fail(how, how)
        self.leased_until[how] = self.record(self.callers[how].name(how))["lease_until_ms"]

    def do_extended_in_time(self, _: Fields) -> None:
        """Each of these leases gets a heartbeat before its holder has to give it up."""
        for call, before in self.leased_until.items():
            name, usable_ms = self.callers[call].name(call), self.calls[call][1]["lease_ms"] * 0.9
            for _poll in polls():
                if after_ms := self.record(name).get("lease_until_ms", NEVER_MS) - before:
                    break
            if not 0 < after_ms < usable_ms:
                raise Failure(f"no heartbeat came in time with a node that is {call}")

    # A client times its heartbeats by its own clock, which no test can move.

    def extended_within(self, seconds: float | None) -> bool:
        name = self.name({})
        before = self.record(name)
        expect({"is": "held"}, before)
        # A heartbeat shows only if the cluster's time has moved since the last one.
        self.cluster.advance(1)
        until = before["lease_until_ms"]
        return any(self.record(name).get("lease_until_ms") != until for _ in polls(seconds))

    def do_heartbeats(self, count: int) -> None:
        for _ in range(count):
            if not self.extended_within(None):
                raise Failure("no heartbeat came")
            self.do_record("held")

    def do_no_heartbeat(self, ms: int) -> None:
        # One may have been on its way.
        if self.extended_within(ms / 1000) and self.extended_within(ms / 1000):
            raise Failure("the heartbeats go on")

    def do_stays(self, fields: Fields) -> None:
        """For ``ms``, the record stays as it ``is``, and what is ``running`` does not end."""
        for _ in polls(fields["ms"] / 1000):
            expect({"is": fields["is"]}, self.record(self.name(fields)))
            if "running" in fields and self.inbox.has(fields["running"]):
                raise Failure(f"{fields['running']} has ended")


def split_call(fields: Fields) -> tuple[str, Fields]:
    rest = dict(fields)
    return rest.pop("call", "a"), rest
