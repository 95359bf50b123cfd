"""Writes the steps of a case, and applies each of its events to the model.

In each phase that has events, the steps stop the call, at a gate or by holding its request. Then
the events happen, the network recovers, and the call continues.
"""

from collections.abc import Callable
from typing import Any

from generator.model import PHASES, Case, Model
from runner.judge import Fields

# A client's timers are far longer than the runner's patience, unless the case is about them.
LONG_MS = 240_000
SHORT = {"timeout_ms": 4000, "send_timeout_ms": 4000, "lease_ms": 9000, "max_hold_ms": 4000}
CANCEL_MS, CLOSE_MS, REQUEST_WAIT_MS = 0, 3000, 60_000
"""The documented bounds."""


class Impossible(Exception):
    """The events cannot happen in this order, or not to this wrapper."""


def require(condition: object) -> None:
    if not condition:
        raise Impossible


class Call(Model):
    def __init__(self, case: Case, can: Callable[[str], bool]) -> None:
        super().__init__(case, can)
        self.phases = {phase for phase, _ in case.events}
        self.steps: list[Any] = []
        self.client: Fields = {"timeout_ms": LONG_MS, "send_timeout_ms": LONG_MS}
        self.options: Fields = {"patient": True} if self.is_lock else {}
        if case.return_early:
            require(case.kind in ("once", "middleware") and can("return-early"))
            self.options["return_early"] = True
        for name, value in case.options:
            self.options |= {f"{name}_ms": LONG_MS} if value == "long" else {name: value}
        self.timer = ""  # The one that is short.
        self.is_timed = False  # A machine that pauses for seconds could change the result.

        self.phase, self.link = "", "up"
        self.copied: set[str] = set()  # Kinds of requests that arrive again at the end.
        self.applied: set[str] = set()  # Kinds of requests that took effect without a response.
        self.is_closed = False
        self.is_unanswered = False  # The last acquire can get no response any more.

        self.acquire()
        if self.gave_up:
            self.withdraw()
        elif not (self.left or (self.is_closed and self.is_http)):
            self.act()
        require(not self.phases)
        self.finish()

    def step(self, verb: str, argument: Any = None) -> None:
        self.steps.append(verb if argument is None else {verb: argument})

    def outlast(self, timer: str) -> None:
        self.shorten(timer)
        self.step("pause", SHORT[timer] + 500)

    def shorten(self, timer: str) -> None:
        require(self.timer in ("", timer))  # Two short timers would race.
        self.timer, self.is_timed = timer, True
        (self.client if timer in self.client else self.options)[timer] = SHORT[timer]

    @property
    def request(self) -> str:
        return PHASES[self.phase]

    # The phases.

    def happen(self, phase: str) -> None:
        self.phase = phase
        if phase in self.phases:
            self.phases.remove(phase)
            events = self.case.during(phase)
            # Nothing shows how far a call without a connection has come.
            self.is_timed |= phase == "unreachable" and events != ["lost request"]
            for event in events:
                getattr(self, event.replace(" ", "_"))()
            if events[-1] == "outage" and not self.gave_up:
                self.outlast_outage()
            elif events[-1] == "stall" and phase in ("acquiring", "ending"):
                self.outlast_stall()
            self.link = "up"
            if phase == "unreachable":
                self.step("listen")
            else:
                self.step("forward" if self.rival == "before" else "recover", self.request)

    def acquire(self) -> None:
        case = self.case
        require(case.then != "break" or "stream" in case.response)
        require("compressed" not in case.response or self.can("compress"))
        if "unreachable" in self.phases:
            self.link = "down"
        else:
            self.step("listen")
        self.step("given", case.grant)
        if "waiting" in self.phases:
            require(case.kind != "once_many" and case.grant != "took over")
            self.options |= {} if self.is_lock else {"wait_ms": LONG_MS}
            self.rival = "before"
            self.step("hold")
        stops = self.phases & {"acquiring", "ending", "withdrawing"}
        self.step("intercept", sorted(PHASES[phase] for phase in stops))
        self.step("start", self.options)
        if self.link == "down":
            self.step("pause", 300)
        for phase in ("unreachable", "acquiring", "waiting"):
            if phase in self.phases:
                require(not (self.gave_up or self.left or self.is_closed))
                if phase != "unreachable":
                    self.is_sent = True
                    self.step(*(["queued"] if phase == "waiting" else ["held", "acquire"]))
                self.happen(phase)
        self.rival_leaves("release")

    def act(self) -> None:
        self.step("began", {"may_have_run": {"any": sorted(self.may_have_run)}})
        self.happen("action")
        require(self.cause != "stop" or self.lost == "max_hold")
        # `tenure run` keeps the lease unless a failed command's processes are gone in time.
        self.is_timed |= self.is_process and self.cause != "return"
        if self.cause != "cancel":
            self.step("act", {"until_lost": True} if self.sees_loss else {})
        if "stream" in self.case.response and self.cause != "throw" and not self.lost:
            self.step("began", {"in": "stream"})
            self.happen("streaming")
            self.step("act")
        if self.may_return_early:
            self.return_early()
        if "ending" in self.phases:
            require(self.lost != "outage" and not self.rival and "held" not in self.records(True))
            self.step("held", "ending")
            self.happen("ending")

    def return_early(self) -> None:
        # Some clients can be used again after close, and a short lease may lack the margin.
        if self.is_closed or self.timer == "lease_ms":
            self.also.add("ran")
        else:
            self.has_returned = True
            self.step("returned", 0)

    def withdraw(self) -> None:
        if "withdrawing" in self.phases:
            require(self.is_sent and self.is_unanswered and not (self.is_closed or self.is_process))
            require(self.is_withdrawn)
            self.step("held", "withdrawal")
            self.happen("withdrawing")

    def finish(self) -> None:
        if self.left and PHASES[self.left] == "acquire":
            # Only a server that has drained is known to start no handler any more.
            self.is_closed = True
            self.step("closing")
        self.step("judge", self.predictions())
        if "lease_ms" in self.options:
            self.step("quiet", SHORT["lease_ms"] // 3 + 500)
        if self.copied:
            if "acquire" in self.copied and self.is_withdrawn and not self.may_stay_held:
                self.step("answered", "withdrawal")
            self.step("deliver_copies")
            self.step("judge", self.predictions(after_copy="acquire" in self.copied))
        if not self.is_closed:
            self.step("retry")
            self.step("closed", CLOSE_MS)
        if self.gave_up and not self.is_sent:
            self.step("never_sent", "withdrawal")

    # The events.

    def cancel(self) -> None:
        require(not (self.gave_up or self.left or self.lost or self.cause == "cancel"))
        if self.is_http:
            require(not (self.is_closed or self.has_returned))
            self.left = self.phase
            return self.step("hang_up")
        require(self.can("cancel"))
        require(self.can("see-exit" if self.phase == "action" else "cancel-early"))
        self.step("cancel")
        if self.request == "acquire":
            self.give_up({"cancelled"}, CANCEL_MS)
        elif self.phase == "action":
            self.cause = "cancel"
        else:
            self.also |= {"cancelled", "not_recorded"} if self.has_result else {"cancelled"}
        return None

    def close(self) -> None:
        require(not self.is_closed and self.can("close"))
        self.is_closed = True
        # A web server that stops may cut a response that is slow to be sent.
        self.is_timed |= self.is_http and not self.left
        if self.phase == "ending" and self.has_result:
            self.step("closing_waits", 200)
        self.step("closing")
        if self.is_lock and self.request == "acquire" and not self.gave_up:
            self.give_up(
                {"cancelled"} if self.can("cancel-by-close") else {"error", "unavailable"}, CLOSE_MS
            )
        if self.gave_up:
            self.step("closed", CLOSE_MS)
            self.may_stay_held = self.is_sent and (self.link != "up" or self.phase == "withdrawing")
        elif (
            self.phase == "action"
            and not (self.is_http or self.lost or self.cause == "cancel")
            and self.can("brief-close")
        ):
            self.step("closed", CLOSE_MS)
        else:
            self.step("pause", 100)

    def lost_request(self) -> None:
        if self.phase != "unreachable":
            self.hold_request()
            self.lose()

    def lost_response(self) -> None:
        self.hold_request()
        if self.phase == "waiting":
            self.rival_leaves("release")
        self.apply()
        self.lose()

    def hang_up(self) -> None:
        """A complete that has arrived counts, although its connection closes right behind it."""
        require(self.has_result)
        self.step("send_and_hang_up", "ending")
        self.step("record", "complete")
        self.lose()

    def late_copy(self) -> None:
        self.hold_request()
        self.step("copy", self.request)
        self.copied.add(self.request)
        self.lose()

    def stall(self) -> None:
        require(self.link == "up")
        self.link = "stalled"
        self.step("stall")

    def outage(self) -> None:
        require(self.request)
        require(self.link != "down" or self.phase == "unreachable")
        self.link = "down"
        self.step("refuse")
        self.disconnect()

    def expiry(self) -> None:
        require(self.case.grant != "manual" and self.phase != "unreachable")
        if self.phase == "waiting":
            require(self.rival and self.link == "up" and not self.gave_up)
            require(self.case.during("waiting")[-1] == "expiry")
            self.may_have_run = {True}
            self.rival_leaves("abandon")
        elif self.phase == "acquiring":
            # The client is paused: its grant arrives after the lease has expired.
            require(self.case.events == (("acquiring", "expiry"),))
            require(self.is_lock or self.can("send-timeout"))
            require("wait_ms" not in self.options)
            self.apply()
            self.outlast("lease_ms")
            self.step("operator", {"do": "abandon"})
            if not self.is_lock:
                self.gave_up = {"unavailable" if self.is_http else "lost"}
        else:
            require(not (self.rival or self.applied & {"ending", "withdrawal"}))
            require(self.phase != "action" or not (self.lost or self.cause == "cancel"))
            require(self.phase != "withdrawing" or "acquire" in self.applied)
            self.rival = "after"
            if self.timer == "lease_ms":
                require("stream" not in self.case.response)
                self.also.add("lost")  # A heartbeat may report the loss first.
            if self.is_lock and self.cause == "return" and len(self.case.during("ending")) > 1:
                self.also.add("ok")  # An earlier send of the release may have succeeded.
            self.step("operator", {"do": "abandon"})
            self.step("hold")

    def max_hold(self) -> None:
        """Only the time in the action counts."""
        require(self.case.kind in ("once", "lock") and self.can("max_hold") and not self.gave_up)
        others = {event for event in self.case.events if event != (self.phase, "max_hold")}
        require(not any(phase == "action" or event == "max_hold" for phase, event in others))
        self.outlast("max_hold_ms")
        if self.phase == "action":
            self.lost = "max_hold"

    # What several events share.

    def hold_request(self) -> None:
        require(self.link == "up" and self.request)
        if self.phase == "waiting":
            require(not (self.gave_up or self.left or self.is_closed))
            self.step("intercept", ["acquire"])
            self.lose()
        elif self.request == "heartbeat":
            require(not (self.lost or self.rival or self.cause == "cancel"))
            self.shorten("lease_ms")
            self.step("intercept", ["heartbeat"])
            self.step("held", "heartbeat")

    def apply(self) -> None:
        self.step("apply", self.request)
        if not self.rival:
            self.applied.add(self.request)
            if self.request == "acquire":
                self.may_have_run = {True}

    def lose(self) -> None:
        """The connection breaks, and the client sends its request again if it still needs it."""
        self.step("cut", self.request)
        self.disconnect()
        is_over = self.is_closed or (self.request == "acquire" and (self.gave_up or self.left))
        if not is_over:
            self.step("held", self.request)

    def disconnect(self) -> None:
        self.is_unanswered |= bool(self.gave_up)
        if self.phase == "waiting":
            # The node may grant the record to a request whose disconnect it has not seen yet.
            self.may_have_run.add(True)

    def rival_leaves(self, command: str) -> None:
        if self.rival == "before":
            self.rival = ""
            self.step("operator", {"do": command})

    def give_up(self, outcomes: set[str], within_ms: int) -> None:
        self.gave_up, self.is_unanswered = outcomes, self.link == "down"
        self.step("returned", within_ms + CLOSE_MS * self.is_process)
        self.may_stay_held = self.is_process and self.is_sent and self.link != "up"

    def outlast_stall(self) -> None:
        """The request times out, and is sent again."""
        has_wait = self.is_lock or "wait_ms" in self.options
        may_wait = self.rival or (has_wait and self.phase == "acquiring")
        if not (self.gave_up or self.left or self.is_closed or may_wait):
            self.shorten("send_timeout_ms")
            self.step("resent", self.request)

    def outlast_outage(self) -> None:
        if self.request == "heartbeat":
            require(self.cause != "cancel")
            self.lost = "outage"
            if self.is_http and self.cause != "return" and not self.can("stay-lost"):
                self.also.add("lost")
            return self.outlast("lease_ms")
        self.shorten("timeout_ms")
        keeps_waiting = self.is_lock or "wait_ms" in self.options
        if self.request == "acquire" and not (keeps_waiting or self.left):
            is_resumable = self.is_sent and not (self.is_http or self.is_process)
            return self.give_up({"unknown" if is_resumable else "unavailable"}, SHORT["timeout_ms"])
        if self.phase == "ending" and self.has_result:
            self.also.add("not_recorded")
        self.may_stay_held |= self.phase == "ending" and (self.is_process or self.is_closed)
        if self.is_lock and self.case.events == (("waiting", "outage"),):
            self.step("pause", REQUEST_WAIT_MS)
        return self.outlast("timeout_ms")
