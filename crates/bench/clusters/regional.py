"""The parts of `scripts/bench --wan` that delay single packets, with TLS and real clients."""

import argparse
import os
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

from command import header, positive, row, some_of
from harness.hosts import ROUND_TRIPS, obstacle
from harness.regions import FIVE
from harness.switch import Pair
from outages import events
from outages.program import Program
from outages.rounds import OFFICE, SUBJECTS, Round, Setup, World
from runner.stage import Stage

RoundTrips = Mapping[Pair, float]
Figures = dict[str, float]
"""By the name of their row."""


@dataclass(frozen=True)
class Outage:
    title: str
    event: str
    setup: Setup = field(default_factory=Setup)

    @property
    def seconds(self) -> int:
        """A cut link is watched until a client that avoids its node for 30 seconds has returned."""
        return 38 if self.event == "cut-link" else 4


ROWS = {
    "lost-region": Outage("the leader's region is lost", "lost-region"),
    "five": Outage("the same with five voters", "lost-region", Setup(voters=FIVE)),
    "transfer": Outage("a planned transfer", "transfer"),
    "cut-link": Outage("ap cannot reach us", "cut-link"),
    "learner": Outage("a learner cannot reach us", "cut-link", Setup(["sa"], learners=["sa"])),
    "balancer": Outage("the same for a voter behind a balancer", "cut-link", Setup([OFFICE])),
    "blip": Outage("us is cut off for 500 ms", "blip"),
}
RATE = 20
"""New keys per second in each region, of all its clients together."""
FIRST_STALL = 8
"""Calls that begin so many seconds after a link was cut count as later calls."""
LONGEST_ABROAD = 40
FIRST_CALL = "a new client's first call from ap, s"
FAULTS = ("failed calls, total", "repeated actions, total")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("the parts outages and terms").add_argument
    add("--rounds", type=positive, default=5, help="each has a new cluster (default: 5)")
    for flag, names, about in (
        ("--clients", SUBJECTS, "outages; `tests/clients/run --co` builds the drivers"),
        ("--rows", ROWS, "outages"),
        ("--links", LINKS, "terms"),
    ):
        text = f"for {about}: {', '.join(names)} (default: all)"
        add(flag, type=some_of(names), default=list(names), metavar="NAME,..", help=text)
    add("--seconds", type=positive, default=20, help="for terms: of each round (default: 20)")
    add("--before", metavar="BIN", help="for terms: the nodes to compare with")


def can_run(part: str) -> bool:
    if reason := obstacle():
        print(f"{part}: skipped: {reason}", file=sys.stderr)
    return not reason


def built(binary: str, subjects: list[str]) -> list[str]:
    """The subjects whose drivers start. A driver exits with 0 at the end of its input."""
    stage, found = Stage(binary, {}), []
    for subject in subjects:
        if subject == "run" or starts(stage.command(subject)):
            found.append(subject)
        else:
            print(f"{subject}: skipped: its driver does not start", file=sys.stderr)
    return found


def starts(command: list[str]) -> bool:
    try:
        ran = subprocess.run(command, input=b"", capture_output=True, check=False)
    except OSError:
        return False
    return ran.returncode == 0


def longest(programs: list[Program], since: float, until: float = float("inf")) -> float:
    """Of the new keys and duplicates that were still running at ``since``, or began later."""
    calls = (it for program in programs for it in program.calls if it.kind in ("new", "duplicate"))
    return max(it.seconds for it in calls if since < it.began + it.seconds and it.began < until)


def play(world: World, name: str) -> dict[str, Figures]:
    """One round of one event. Returns the figures of each subject."""
    outage = ROWS[name]
    event = events.EVENTS[outage.event]
    regions = event.survivors(outage.setup.regions)
    setup = replace(outage.setup, regions=regions, interval=len(world.subjects) / RATE)
    with Round(world, setup) as round_:
        with round_.load():
            # The event must not coincide with a heartbeat.
            time.sleep(random.uniform(1.5, 2.5))
            round_.nodes.move_leader(1)
            term, began = round_.nodes.highest_term(), time.monotonic()
            event.happen(round_)
            changed = time.monotonic()
            abroad = round_.wait_until_home(event.at_home(regions), began, LONGEST_ABROAD)
            time.sleep(max(0, changed + outage.seconds - time.monotonic()))
        terms = round_.nodes.highest_term() - term

    def figures_of(subject: str) -> Figures:
        programs = round_.programs_of(subject)
        figures = {"longest call, s": longest(programs, began)}
        if outage.event == "cut-link":
            figures["longest call, s"] = longest(programs, began, began + FIRST_STALL)
            figures["longest later call, s"] = longest(programs, began + FIRST_STALL)
        elif subject != "run":
            times = (abroad[program] for program in programs)
            figures["last request abroad, s"] = max(
                LONGEST_ABROAD if t is None else t for t in times
            )
        if name == "transfer":
            figures["duplicates afterwards, ms"] = 1000 * max(
                duplicates(program, changed + 1) for program in programs
            )
        figures[f"lost leases of 5 s, of {len(programs)} per round, total"] = len(
            round_.lost_leases(subject)
        )
        figures["new terms, total"] = terms
        figures = {f"{outage.title}: {what}": figure for what, figure in figures.items()}
        if far := next((it for it in programs if it.region == "ap"), None):
            figures[FIRST_CALL] = far.calls[0].seconds
        faults = round_.failed_calls(subject), round_.repeated_actions(subject)
        for first, *_ in filter(None, faults):
            print(f"{name}: {first}", file=sys.stderr)
        return figures | dict(zip(FAULTS, map(len, faults), strict=True))

    return {subject: figures_of(subject) for subject in world.subjects}


def duplicates(program: Program, since: float) -> float:
    """The median of the first three from ``since`` on, or the last if there is none."""
    calls = [it for it in program.calls if it.kind == "duplicate"]
    chosen = [it for it in calls if it.began > since][:3] or calls[-1:]
    return statistics.median(it.seconds for it in chosen)


def cell(name: str, values: list[float]) -> str:
    if not values:
        return "-"
    return str(sum(values)) if name.endswith("total") else f"{statistics.median(values):.1f}"


def outages(args: argparse.Namespace, round_trips: RoundTrips) -> None:
    binary = absolute(args.tenure)
    if not can_run("outages") or not (subjects := built(binary, args.clients)):
        return
    table = defaultdict[str, dict[str, list[float]]](lambda: defaultdict(list))
    with World(binary, subjects, round_trips={**ROUND_TRIPS, **round_trips}) as world:
        for number in range(1, args.rounds + 1):
            for name in args.rows:
                began = time.monotonic()
                for subject, figures in play(world, name).items():
                    for what, figure in figures.items():
                        table[what][subject].append(figure)
                took, load = time.monotonic() - began, os.getloadavg()[0]
                print(f"round {number}, {name}: {took:.0f} s, load {load:.1f}", file=sys.stderr)
    header(f"the worst region; median or total of {args.rounds} rounds", subjects)
    for what in sorted(table, key=lambda it: it in (FIRST_CALL, *FAULTS)):
        row(what, (cell(what, table[what][subject]) for subject in subjects))


def absolute(binary: str) -> str:
    return str(Path(shutil.which(binary) or binary).absolute())


def blips(round_: Round, seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        events.blip(round_)
        time.sleep(random.uniform(1, 2))


def impaired(**conditions: float) -> Callable[[Round, float], None]:
    def impair(round_: Round, seconds: float) -> None:
        round_.internet.impair(**conditions)
        time.sleep(seconds)
        round_.internet.heal()

    return impair


def transfer_halfway(round_: Round, seconds: float) -> None:
    """A new leader must dial its followers before they suspect it."""
    time.sleep(seconds / 2)
    events.transfer(round_)
    time.sleep(seconds / 2)


@dataclass(frozen=True)
class BadLinks:
    title: str
    play: Callable[[Round, float], None]
    setup: Setup = field(default_factory=lambda: Setup(lease_ms=30_000))
    round_trip: float | None = None
    """Between all regions, instead of --rtt."""
    planned_terms: int = 0


LINKS = {
    "blips": BadLinks("us is cut off for 500 ms, every 2 s", blips),
    "loss": BadLinks("3 % loss, and jitter of 10 ms", impaired(loss=0.03, jitter=0.01)),
    "saturated": BadLinks(
        "links of 2 Mbit/s, and 2.4 Mbit/s of results",
        impaired(rate=2e6),
        Setup(lease_ms=30_000, result_size=20_000),
    ),
    **{
        f"rtt-{ms}": BadLinks(
            f"round trips of {ms} ms, and one transfer",
            transfer_halfway,
            round_trip=ms / 1000,
            planned_terms=1,
        )
        for ms in (200, 300)
    },
}


def count_terms(world: World, links: BadLinks, binary: str, seconds: int) -> tuple[int, int]:
    """The unplanned terms and the failed calls of one round."""
    with Round(world, links.setup, binary) as round_:
        before = round_.nodes.highest_term()
        with round_.load():
            links.play(round_, seconds)
        new = round_.nodes.highest_term() - before
        return new - links.planned_terms, len(round_.failed_calls(world.subjects[0]))


def terms(args: argparse.Namespace, round_trips: RoundTrips) -> None:
    if not can_run("terms"):
        return
    binaries = {"": args.tenure} | ({", before": args.before} if args.before else {})
    counts = defaultdict[tuple[str, str], list[tuple[int, int]]](list)
    # Each kind of link has its own hosts and a light load, so all run at the same time.
    with ExitStack() as stack:
        worlds = {}
        for name in args.links:
            delays = {pair: LINKS[name].round_trip or rtt for pair, rtt in round_trips.items()}
            world = World(absolute(args.tenure), ["python-asyncio"], round_trips=delays)
            worlds[name] = stack.enter_context(world)
        pool = stack.enter_context(ThreadPoolExecutor(len(worlds)))
        for _ in range(args.rounds):
            for label, binary in binaries.items():
                running = {
                    name: pool.submit(
                        count_terms, world, LINKS[name], absolute(binary), args.seconds
                    )
                    for name, world in worlds.items()
                }
                for name, count in running.items():
                    counts[name, label].append(count.result())
    columns = [what + label for label in binaries for what in ("unplanned terms", "failed calls")]
    header(f"total of {args.rounds} rounds of {args.seconds} s, with TLS", columns)
    for name in args.links:
        each = (it for label in binaries for it in zip(*counts[name, label], strict=True))
        row(LINKS[name].title, (str(sum(it)) for it in each))
