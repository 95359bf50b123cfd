"""What a program does before, during and after the event: the values of the factor ``client``."""

import itertools
import time
from collections.abc import Callable
from functools import partial

from harness.cluster import Fields
from harness.nodes import Nodes
from harness.waiting import START_UP, wait_for
from networks.program import Call, Program
from networks.site import must
from runner.wrappers import LEASE_MS

POOL = 8
"""The concurrent calls of an idle or a busy program."""


class Workload:
    """``tick`` is called ten times a second from one thread, and the others from another."""

    concurrency = POOL
    """The most calls that run at the same time."""
    keeps_results = True
    """Whether each result outlives the case."""

    def __init__(self, program: Program, nodes: Nodes) -> None:
        self.program, self.nodes = program, nodes
        self.failures: list[str] = []
        """Failures that no call's outcome shows."""

    def prepare(self) -> None:
        """Runs on a healthy network."""
        self.program.warm_up(POOL)

    def tick(self) -> None:
        """Starts further calls."""

    def resume(self) -> None:
        """Runs after the event."""

    def is_done(self) -> bool:
        """Whether it has lasted long enough after the event."""
        return not self.program.pending()

    def finish(self) -> None:
        """Lets its remaining calls end."""

    def excuses(self, call: Call) -> bool:
        """Whether any client could have this failure, by chance."""
        return False


class Idle(Workload):
    """It has open connections, and makes its next calls only after the event."""

    def resume(self) -> None:
        self._first: Call | None = self.program.start("first")

    def is_done(self) -> bool:
        if self._first and not self.program.pending():
            self._first = None
            for number in range(POOL):
                self.program.start(f"k{number}")
        return super().is_done()


class Busy(Workload):
    """It calls all the time. By default, it repeats each key once, as after a redelivery."""

    def __init__(
        self, program: Program, nodes: Nodes, then: str = "return", ttl_ms: int | None = None
    ) -> None:
        super().__init__(program, nodes)
        self.keeps_results = then == "return" and not ttl_ms
        self._then, self._options = then, {"ttl_ms": ttl_ms} if ttl_ms else {}
        self._keys = (f"k{number}" for number in itertools.count())
        self._unrepeated: list[Call] = []
        self._calls_wanted = float("inf")

    def prepare(self) -> None:
        super().prepare()
        if self._options:
            must(self.nodes, "POST", "policies", {"scope": self.program.scope, "steal": "manual"})

    def tick(self) -> None:
        if len(self.program.pending()) >= POOL:
            return
        if first := next((call for call in self._unrepeated if call.outcome), None):
            self._unrepeated.remove(first)
            self.program.start(first.key)
            return
        call = self.program.start(next(self._keys), self._then, **self._options)
        self._unrepeated += [call] * self.keeps_results

    def resume(self) -> None:
        self._calls_wanted = len(self.program.calls) + POOL

    def is_done(self) -> bool:
        return len(self.program.calls) >= self._calls_wanted

    def excuses(self, call: Call) -> bool:
        # If a complete's response is late, its resend finds that the record has already expired.
        return bool(self._options) and call.outcome == "not_recorded"


class Waiters(Workload):
    """Duplicates wait for another holder. After the event, it makes one call with a new key."""

    WAIT_MS = 60_000

    def __init__(self, program: Program, nodes: Nodes, count: int = 32) -> None:
        super().__init__(program, nodes)
        self.concurrency = count + 1
        self._names = [{"scope": program.scope, "key": f"k{number}"} for number in range(count)]

    def _batch(self, verb: str, commands: list[Fields], field: str) -> list[Fields]:
        """Sends the commands until each response has this field."""

        def attempt() -> list[Fields] | None:
            batch = {"commands": [{verb: command} for command in commands]}
            bodies = [it["body"] for it in must(self.nodes, "POST", "batch", batch)["results"]]
            return bodies if all(field in body for body in bodies) else None

        return wait_for(attempt, f"each {verb} succeeds", START_UP)

    def prepare(self) -> None:
        self.program.warm_up(1)
        holder = {"holder": "another", "attempt": "a", "lease_ms": LEASE_MS}
        grants = self._batch("acquire", [name | holder for name in self._names], "token")
        self._held = [name | {"token": it["token"]} for name, it in zip(self._names, grants)]
        for name in self._names:
            self.program.start(name["key"], wait_ms=self.WAIT_MS)

    def resume(self) -> None:
        self._call = self.program.start("new")

    def is_done(self) -> bool:
        return self._call not in self.program.pending()

    def finish(self) -> None:
        result = {"payload": {"type": "application/json", "text": '"k"'}}
        self._batch("complete", [held | result for held in self._held], "outcome")


class Running(Workload):
    """An action runs from before the event until a whole lease after it. Then a rival comes."""

    def prepare(self) -> None:
        super().prepare()
        self._call = call = self.program.start("held", None, lease_ms=self.program.case.lease_ms)
        wait_for(lambda: call.gate or call.outcome, "the action runs", START_UP)

    def resume(self) -> None:
        self._until = time.monotonic() + self.program.case.lease_ms / 1000

    def is_done(self) -> bool:
        return time.monotonic() > self._until

    def finish(self) -> None:
        self.nodes.leader()
        rival = {"scope": self.program.scope, "key": "held", "holder": "rival", "lease_ms": 10}
        if self.nodes.ask("POST", "acquire", rival)[1].get("outcome") == "acquired":
            self.failures.append("a rival took the lease of the running action")
        self.program.let_go(self._call)


WORKLOADS: dict[str, Callable[[Program, Nodes], Workload]] = {
    "idle": Idle,
    "busy": Busy,
    "waiters": Waiters,
    "running": Running,
    "short-ttl": partial(Busy, ttl_ms=500),
    "one-waiter": partial(Waiters, count=1),
    "throwing": partial(Busy, then="throw"),
}
