"""One client on a host of its own. It calls at a fixed rate, and records what it sees."""

import itertools
import json
import random
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Literal

from harness.hosts import Host
from harness.waiting import START_UP, wait_for
from runner.inbox import Report
from runner.judge import Fields
from runner.wrappers import Caller

Kind = Literal["first", "new", "duplicate", "race", "held"]
"""All regions use the key of a ``race``. The action of a ``held`` key runs until ``let_go``."""
LEASE_MS = WAIT_MS = 30_000
LONGEST_HOLD = 600
"""Seconds for which a request may wait for the proxy, and the proxy for its upstream."""


@dataclass
class Call:
    kind: Kind
    key: str
    began: float = field(default_factory=time.monotonic)
    seconds: float = 0.0
    ended: Fields = field(default_factory=dict)

    @property
    def has_failed(self) -> bool:
        expected = {"duplicate": ["replayed"], "race": ["ran", "replayed"]}.get(self.kind, ["ran"])
        return self.ended.get("outcome") not in expected


class Program:
    def __init__(self, subject: str, host: Host, caller: Caller, result_size: int) -> None:
        self.subject, self.host, self.caller = subject, host, caller
        self.region = str(host.region)
        self.calls: list[Call] = []
        self.runs = Counter[str]()
        """How often the action of each key has begun."""
        self.held = f"held-{self.region}"
        self.is_overtaken = False
        """Whether a rival has taken the held key."""
        self._result = json.dumps(random.randbytes(result_size // 2).hex())
        self._gate: Report | None = None
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def __str__(self) -> str:
        return f"{self.subject} in {self.region}"

    def close(self) -> None:
        self.caller.close()
        self._reader.join(START_UP)

    def start(self, kind: Kind, key: str, **options: int) -> Call:
        self.calls.append(call := Call(kind, key))
        step: Fields = {"key": key, "lease_ms": LEASE_MS, **options}
        if self.subject == "proxy":
            # A handler knows only its request.
            step |= {"target": f"/{key}", "patience": LONGEST_HOLD}
        self.host.run(self.caller.start, str(len(self.calls) - 1), step)
        return call

    def call_first(self) -> None:
        self.start("first", f"first-{self.region}")

    def hold(self, lease_ms: int) -> None:
        self.start("held", self.held, lease_ms=lease_ms)

    def is_ready(self) -> bool:
        """Whether each call has ended, or waits in the action of the held key."""
        return all(it.ended or (it.kind == "held" and self._gate) for it in list(self.calls))

    def let_go(self) -> None:
        wait_for(self.is_ready, f"the calls of {self} end", START_UP)
        if self._gate:
            self.caller.open(self._gate, {})

    def has_lost_lease(self) -> bool:
        return self.is_overtaken or any(it.has_failed for it in self.calls if it.kind == "held")

    def last_calls(self) -> str:
        return ", ".join(f"{it.kind} {it.seconds:.2f} s" for it in self.calls[-30:])

    def work(self, interval: float, done: threading.Event) -> None:
        """Each interval has a new key, every second one a duplicate, and every tenth a race."""
        # Each call of `tenure run` costs two processes.
        interval, limit = (2 * interval, 3) if self.subject == "run" else (interval, 8 / interval)
        began = time.monotonic() + random.uniform(0, interval)
        for tick in itertools.count():
            if done.wait(began + tick * interval - time.monotonic()):
                return
            # Without a limit, a machine that has fallen behind would never catch up.
            if sum(not it.ended for it in self.calls if it.kind != "held") >= limit:
                continue
            self.start("new", f"{self.region}-{tick}")
            if tick % 2 == 0:
                self.start("duplicate", self.calls[0].key)
            if tick % 10 == 0:
                self.start("race", f"race-{tick}", wait_ms=WAIT_MS)

    def _read(self) -> None:
        while (report := self.caller.inbox.take(patience=3600)).call != "close":
            if not report.open:
                call = self.calls[int(str(report.call))]
                call.seconds = time.monotonic() - call.began
                call.ended = {it: report.fields.get(it) for it in ("outcome", "message")}
                continue
            key = self.calls[int(report.call)].key if report.call else report.fields["target"][1:]
            self.runs[key] += 1
            if key == self.held:
                self._gate = report
            else:
                self.caller.open(report, {"value": self._result})
