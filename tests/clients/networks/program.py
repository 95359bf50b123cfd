"""One client in a driver of its own. It records its calls, and checks each against its deadline."""

import threading
import time
from contextlib import ExitStack
from dataclasses import dataclass, field

from harness.waiting import START_UP, Failure, polls
from networks.site import Site
from runner.catalog import Wrapper
from runner.inbox import Inbox, Report
from runner.judge import Fields
from runner.stage import Stage
from runner.wrappers import LEASE_MS, Client

TIMEOUT_MS = 10_000
"""The timeout of each call, and of recording each result."""
SLACK = 15.0
"""Seconds by which a call may exceed its timeout. A busy machine must not look like a hang."""


@dataclass
class Call:
    key: str
    then: str | None
    """How its action ends. With None, the action runs until ``let_go``."""
    deadline: float
    is_timed: bool = False
    """Whether it waits for nothing but the cluster."""
    began: float = field(default_factory=time.monotonic)
    gate: Report | None = None
    ended: Fields = field(default_factory=dict)

    @property
    def outcome(self) -> str | None:
        return self.ended.get("outcome")

    @property
    def has_failed(self) -> bool:
        return self.outcome not in ("ran", "replayed", "failed" if self.then == "throw" else "ran")


@dataclass(frozen=True)
class Usage:
    sockets: int
    threads: int


class Program(ExitStack):
    def __init__(self, stage: Stage, site: Site, subject: str) -> None:
        super().__init__()
        self.subject = self.scope = subject
        self.calls: list[Call] = []
        self.case = site.case
        self._inbox, self._lock = Inbox(), threading.RLock()
        settings = {"client": {"timeout_ms": TIMEOUT_MS, "record_ms": TIMEOUT_MS}}
        wrapper, cluster = Wrapper(subject, "once"), site.seen_by(subject)
        client = stage.caller(wrapper, cluster, self._inbox, subject, settings)
        assert isinstance(client, Client)
        self._client = client
        self._threads_before, self.peak = client.driver.threads(), Usage(0, 0)
        self.closed = Call("close", None, float("inf"))
        reader = threading.Thread(target=self._read, daemon=True)
        reader.start()
        self.callback(reader.join)
        self.callback(self._inbox.put, Report("stop", {}))

    def start(self, key: str, then: str | None = "return", **options: int) -> Call:
        seconds = (TIMEOUT_MS + options.get("wait_ms", 0)) / 1000
        with self._lock:
            is_timed = then is not None and "wait_ms" not in options
            call = Call(key, then, time.monotonic() + seconds + SLACK, is_timed)
            self.calls.append(call)
            step = {"key": key, "lease_ms": LEASE_MS, **options}
            self._client.start(str(len(self.calls) - 1), step)
        return call

    def let_go(self, call: Call, then: str = "return") -> None:
        with self._lock:
            call.then = then
            if call.gate and not call.outcome:
                call.deadline = time.monotonic() + TIMEOUT_MS / 1000 + SLACK
                self._client.open(call.gate, {"then": then})

    def pending(self) -> list[Call]:
        """The calls that have not ended, and still have time."""
        now = time.monotonic()
        return [call for call in list(self.calls) if not call.outcome and now < call.deadline]

    def warm_up(self, concurrency: int) -> None:
        """Opens connections. The calls that it takes do not count."""
        for attempt, _ in enumerate(polls(START_UP)):
            for number in range(concurrency):
                self.start(f"warm-{attempt}-{number}")
            any(not self.pending() for _ in polls(START_UP))
            failed = [call.ended for call in self.calls if call.has_failed]
            if not all(call.outcome for call in self.calls):
                raise Failure(f"a call of {self.subject} hangs on a healthy network")
            self.calls.clear()
            if not failed:
                return
        raise Failure(f"{self.subject} fails on a healthy network: {failed[0]}")

    def close_client(self) -> None:
        self.closed.deadline = time.monotonic() + TIMEOUT_MS / 1000 + SLACK
        self._client.close()

    def usage(self) -> Usage:
        """The driver's TCP sockets, and the threads that it has started since the first call."""
        driver = self._client.driver
        now = Usage(driver.tcp_sockets(), driver.threads() - self._threads_before)
        self.peak = Usage(max(self.peak.sockets, now.sockets), max(self.peak.threads, now.threads))
        return now

    def _read(self) -> None:
        while (report := self._inbox.take(patience=3600)).call != "stop":
            with self._lock:
                call = self.closed if report.call == "close" else self.calls[int(str(report.call))]
                if not report.open:
                    now = time.monotonic()
                    timing = {"is_late": now > call.deadline, "seconds": now - call.began}
                    call.ended = report.fields | timing
                    continue
                call.gate, call.deadline = report, float("inf")
                if call.then:
                    self.let_go(call, call.then)
