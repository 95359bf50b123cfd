"""One round: a new cluster, and new clients in several regions, which all share it."""

import shutil
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path

from harness.hosts import ROUND_TRIPS, Internet
from harness.regions import THREE, RegionalNodes
from harness.switch import Pair
from harness.waiting import START_UP, polls, wait_for
from outages.program import LONGEST_HOLD, WAIT_MS, Program
from runner.catalog import Wrapper
from runner.inbox import Inbox
from runner.judge import Fields, brief
from runner.stage import Stage

SUBJECTS = (
    *("rust", "python-threads", "python-asyncio", "typescript", "go", "java-blocking"),
    *("proxy", "run"),
)
FILES = {"TENURE_CA": "ca.crt", "TENURE_CREDENTIAL_FILE": "admin.credential"}
OFFICE = "office"
"""A region without nodes. Its clients reach only a TCP load balancer."""
QUIET = 3.0
"""A client is at home when it has sent no data abroad for so many seconds."""


@dataclass(frozen=True)
class Setup:
    regions: Sequence[str] = THREE
    """Where the clients are."""
    voters: Sequence[str] = THREE
    learners: Sequence[str] = ()
    lease_ms: int = 5000
    """The lease that each client holds throughout."""
    interval: float = 0.2
    """Seconds between two new keys of each client."""
    result_size: int = 16
    client: Fields = field(default_factory=dict)
    """Further fields for the drivers' step ``client``."""


class World(ExitStack):
    """The hosts and their drivers, which serve one round after the other."""

    def __init__(
        self,
        binary: str,
        subjects: Sequence[str],
        commands: dict[str, str] | None = None,
        round_trips: Mapping[Pair, float] = ROUND_TRIPS,
    ) -> None:
        super().__init__()
        self.binary, self.subjects, self._commands = binary, subjects, commands or {}
        self.internet = self.enter_context(Internet(round_trips))
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self._stages: dict[str, Stage] = {}

    def programs(self, nodes: RegionalNodes, setup: Setup) -> list[Program]:
        # A driver's environment is fixed, so each cluster's files take the same place.
        for name in FILES.values():
            shutil.copy(nodes.folder / "cluster" / name, self._folder)
        programs = []
        for region in setup.regions:
            if region not in self._stages:
                self._stages[region] = Stage(self.binary, self._commands)
                self.callback(self._stages[region].stop)
            seen = self._seen_from(nodes, region)
            programs += [self._program(seen, setup, region, it) for it in self.subjects]
        return programs

    def _seen_from(self, nodes: RegionalNodes, region: str) -> RegionalNodes:
        seen, home = nodes.at(1), nodes.nodes_in(region)
        endpoints = [nodes.bound[it] for it in dict.fromkeys((*home, *nodes.bound))]
        if region == OFFICE:
            address = nodes.start_balancer()
            endpoints = [(address, address)]
        seen.http, seen.rpc = map(list, zip(*endpoints))
        seen.variables = {variable: str(self._folder / it) for variable, it in FILES.items()}
        return seen

    def _program(self, seen: RegionalNodes, setup: Setup, region: str, subject: str) -> Program:
        wrapper = Wrapper(subject, subject if subject in ("proxy", "run") else "once")
        settings = {
            "client": setup.client if region == OFFICE else {"region": region, **setup.client},
            "serve": {
                "lease_ms": setup.lease_ms,
                "wait_ms": WAIT_MS,
                "upstream_timeout_ms": LONGEST_HOLD * 1000,
            },
        }
        host, stage = self.internet.host(subject, region), self._stages[region]
        caller = host.run(stage.caller, wrapper, seen, Inbox(), subject, settings)
        return Program(subject, host, caller, setup.result_size)


class Round(ExitStack):
    """``binary`` is that of the nodes, if it is not the world's."""

    def __init__(self, world: World, setup: Setup, binary: str | None = None) -> None:
        super().__init__()
        self.internet, self.setup = world.internet, setup
        self.internet.heal()
        with ExitStack() as stack:
            self.nodes = RegionalNodes(
                binary or world.binary, self.internet, setup.voters, setup.learners
            )
            stack.callback(self.nodes.stop)
            self.programs = world.programs(self.nodes, setup)
            for program in self.programs:
                stack.enter_context(closing(program))
            stack.callback(self.internet.heal)
            self.push(stack.pop_all())

    @contextmanager
    def load(self) -> Iterator[None]:
        """All clients call and hold a lease during the block. Afterwards, all calls have ended."""
        for program in self.programs:
            program.call_first()
        self._wait_until_ready()
        for program in self.programs:
            program.hold(self.setup.lease_ms)
        self._wait_until_ready()
        done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            tasks = [it.host.start(it.work, self.setup.interval, done) for it in self.programs]
            tasks.append(self.nodes.operator.run(pool.submit, self._contest_leases, done))
            try:
                yield
            finally:
                done.set()
        for task in tasks:
            task.result()
        for program in self.programs:
            program.let_go()
        wait_for(lambda: self.have_ended(time.monotonic(), held=True), "all calls end", START_UP)

    def have_ended(self, before: float, *, held: bool = False) -> bool:
        """Whether the calls that began before this time have ended."""
        calls = (call for program in self.programs for call in list(program.calls))
        return all(it.ended for it in calls if it.began < before and (held or it.kind != "held"))

    def wait_until_home(
        self, regions: Sequence[str], since: float, seconds: float
    ) -> dict[Program, float | None]:
        """For each client in these regions, how long after ``since`` it has still sent data abroad.
        None means that it has not stopped within ``seconds``."""
        programs = self._lasting_clients(regions)
        times: dict[Program, float | None] = dict.fromkeys(programs)
        for _ in polls(seconds, pause=0.2):
            now, last = time.monotonic(), self.internet.last_data_abroad()
            for program in programs:
                quiet_since = max(since, last[program.host])
                # Silence counts only if the client's calls succeed meanwhile.
                served = sum(it.began > quiet_since and not it.has_failed for it in program.calls)
                if times[program] is None and now > quiet_since + QUIET and served >= 5:
                    times[program] = quiet_since - since
            if None not in times.values():
                break
        return times

    def wait_until_mostly_home(self, regions: Sequence[str], seconds: float) -> list[Program]:
        """Returns the clients in these regions that have had no period of ``QUIET`` seconds in
        which they sent two thirds of their data packets to their own region."""
        away = self._lasting_clients(regions)
        began, before = time.monotonic(), {it: self.internet.data_packets(it.host) for it in away}
        for _ in polls(seconds, pause=0.2):
            if not away:
                break
            if time.monotonic() > began + QUIET:
                now = {it: self.internet.data_packets(it.host) for it in away}
                sent = {it: now[it] - before[it] for it in away}
                away = [it for it in away if 3 * sent[it][it.region] <= 2 * sum(sent[it].values())]
                began, before = time.monotonic(), now
        return away

    def failed_calls(self, subject: str) -> list[str]:
        return [
            f"{program}: the call for {call.key} ended after {call.seconds:.1f} s as {call.ended}"
            for program in self.programs_of(subject)
            for call in program.calls
            if call.has_failed and call.kind != "held"
        ]

    def lost_leases(self, subject: str) -> list[str]:
        return [
            f"{it}: lost its lease: {brief([c.ended for c in it.calls if c.kind == 'held'])}"
            for it in self.programs_of(subject)
            if it.has_lost_lease()
        ]

    def repeated_actions(self, subject: str) -> list[str]:
        runs = sum((program.runs for program in self.programs_of(subject)), Counter[str]())
        return [f"{subject}: the action of {key} ran {n} times" for key, n in runs.items() if n > 1]

    def programs_of(self, subject: str) -> list[Program]:
        return [program for program in self.programs if program.subject == subject]

    def _lasting_clients(self, regions: Sequence[str]) -> list[Program]:
        # Each `tenure run` is a new client, which asks all endpoints for their regions.
        return [it for it in self.programs if it.region in regions and it.subject != "run"]

    def _wait_until_ready(self) -> None:
        wait_for(lambda: all(it.is_ready() for it in self.programs), "clients start", START_UP)

    def _contest_leases(self, done: threading.Event) -> None:
        """A holder may never notice that its lease has expired, unless a rival takes the key."""
        rival = {"holder": "rival", "lease_ms": 10}
        commands = [{"acquire": it.caller.name(it.held) | rival} for it in self.programs]
        # No outage separates eu from the majority.
        node = self.nodes.at(self.nodes.nodes_in("eu")[0])
        while not done.wait(0.5):
            with suppress(OSError, HTTPException):
                results = node.ask("POST", "batch", {"commands": commands})[1].get("results", [])
                for program, result in zip(self.programs, results):
                    program.is_overtaken |= result["body"].get("outcome") == "acquired"
