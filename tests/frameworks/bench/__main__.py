"""Measures the latency and the CPU time that Tenure's middleware adds to a request.

Each form of a request, such as a replay, has its own process. A round sends a few serial requests
to each process, in random order. Each figure is the median over the rounds.
"""

import argparse
import os
import random
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from bench import cpus
from bench.application import Application, Cost, Keys, Mode, Work
from bench.builds import BUILDS
from checkouts import output
from harness.nodes import Nodes
from harness.sql import Database
from harness.waiting import Failure

WORKS = {
    "small": Work(statements=0, large=False),
    "large": Work(statements=0, large=True),
    "write": Work(statements=2, large=False),
    "write-large": Work(statements=2, large=True),
    "statements": Work(statements=100, large=False),
}
BASELINE = "without Tenure"
FORMS: dict[str, tuple[Mode, Keys]] = {
    BASELINE: ("absent", "none"),
    "no key": ("middleware", "none"),
    "first request": ("middleware", "new"),
    "replay": ("middleware", "same"),
    "receipts, no key": ("receipts", "none"),
    "receipts": ("receipts", "new"),
}
BATCH = 5
"""The requests per form and round. The machine's speed drifts, so a round must be short."""
WARM_UP = {"express": 25, "spring": 25}
"""Their just-in-time compilers need more than one round."""


class Cell(NamedTuple):
    work: str
    form: str
    commit: str | None = None
    """Whose client it uses, if not today's."""


def applies(work: Work, form: str) -> bool:
    """A receipt needs a write, and a replay runs no statement."""
    mode, keys = FORMS[form]
    return keys != "same" if work.statements else mode != "receipts" or keys == "none"


def send(application: Application, work: Work, keys: Keys, requests: int) -> Cost:
    """Sends fewer requests if they have many statements."""
    return application.measure(work, keys, max(1, requests // (1 + work.statements // 4)))


def warm_up(cells: dict[Cell, Application], rounds: int) -> None:
    """The processes take turns, because Node.js discards compiled code after an idle time."""
    for cell, application in cells.items():
        if cell.form != BASELINE:
            # A keyed request may slow down all later ones.
            send(application, WORKS["write"], "new", 1)
    for _ in range(rounds):
        for cell, application in cells.items():
            work = WORKS[cell.work]
            send(application, work, FORMS[cell.form][1], BATCH)
            send(application, work, "none", 20 if work.statements else 100)


def play(cells: dict[Cell, Application], seconds: float) -> dict[Cell, list[Cost]]:
    """Plays whole rounds for this long, and at least the six that a confidence interval needs."""
    costs: dict[Cell, list[Cost]] = {cell: [] for cell in cells}
    deadline = time.monotonic() + seconds
    while True:
        for cell in random.sample(list(cells), len(cells)):
            costs[cell].append(send(cells[cell], WORKS[cell.work], FORMS[cell.form][1], BATCH))
        if time.monotonic() >= deadline and len(costs[cell]) >= 6:
            return costs


def paired(ours: list[Cost], theirs: list[Cost], figure: Callable[[Cost, Cost], float]) -> float:
    return statistics.median(map(figure, ours, theirs))


def more_cpu(ours: list[Cost], theirs: list[Cost]) -> str:
    """The median of the rounds, and half the width of its 95 % confidence interval."""
    ratios = sorted(100 * (a.cpu / b.cpu - 1) for a, b in zip(ours, theirs))
    rank = max(0, int(len(ratios) / 2 - 0.98 * len(ratios) ** 0.5))
    return f"{statistics.median(ratios):+.1f} ± {(ratios[~rank] - ratios[rank]) / 2:.1f}"


def figures(cell: Cell, costs: dict[Cell, list[Cost]], before: str | None) -> list[str]:
    ours, baseline = costs[cell], costs[Cell(cell.work, BASELINE)]
    if cell.form == BASELINE:
        absolute = [f"{statistics.median(it) * 1000:.3f}" for it in zip(*ours)]
        return [*absolute, "", *([""] if before else [])]
    return [
        f"{paired(ours, baseline, lambda a, b: a.latency - b.latency) * 1000:+.3f}",
        f"{paired(ours, baseline, lambda a, b: a.cpu - b.cpu) * 1000:+.3f}",
        more_cpu(ours, baseline),
        *([more_cpu(ours, costs[cell._replace(commit=before)])] if before else []),
    ]


def row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def compare(framework: str, given: argparse.Namespace, shared: dict[str, str]) -> None:
    cells: dict[Cell, Application] = {}
    with ExitStack() as stack:
        for commit in dict.fromkeys([None, given.clients_before]):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            command = BUILDS[framework](folder, commit)
            for form, (mode, _) in FORMS.items():
                works = [it for it in given.requests if applies(WORKS[it], form)]
                if works and (commit is None or form != BASELINE):
                    application = Application(stack, command, mode, folder, shared)
                    cells |= {Cell(work, form, commit): application for work in works}
        for application in set(cells.values()):
            application.await_start()
        stack.enter_context(cpus.running_on(cpus.OF_APPLICATIONS))
        for work in given.requests:
            own = {it: cells[it] for it in cells if it.work == work}
            warm_up(own, WARM_UP.get(framework, 1))
            costs = play(own, given.seconds)
            for cell in (it for it in costs if it.commit is None):
                row(framework, cell.work, cell.form, *figures(cell, costs, given.clients_before))


def commit_of(name: str) -> str:
    """What is built of a commit is cached under this name, so it must not be a branch."""
    return output("git", "rev-parse", f"{name}^{{commit}}")[:7]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/bench --middleware", description=__doc__)
    parser.add_argument("--frameworks", nargs="+", choices=BUILDS, default=list(BUILDS))
    parser.add_argument(
        "--requests",
        nargs="+",
        choices=WORKS,
        default=list(WORKS),
        help="a response of 200 bytes or 100 kB; the same after a transaction that updates a row "
        "and reads one; a transaction with 100 statements",
    )
    parser.add_argument("--seconds", type=float, default=12, help="per framework and request")
    parser.add_argument(
        "--clients-before", type=commit_of, metavar="COMMIT", help="also measure its clients"
    )
    return parser.parse_args()


def main() -> None:
    given = arguments()
    with ExitStack() as stack:
        with cpus.running_on(cpus.OF_STORES):
            nodes = Nodes(os.environ["TENURE_BIN"])
        stack.callback(nodes.stop)
        nodes.leader()
        database = stack.enter_context(closing(Database("postgresql")))
        [(pid_file,)] = database.run("SELECT pg_read_file('postmaster.pid')")
        cpus.pin(int(pid_file.split()[0]), cpus.OF_STORES)
        database.run("CREATE TABLE counters (id int PRIMARY KEY, n int)")
        database.run("INSERT INTO counters SELECT generate_series(0, 99), 0")
        shared = {
            "TENURE_ENDPOINTS": ",".join(http for http, _ in nodes.bound.values()),
            "PGHOST": "127.0.0.1",
            "PGPORT": str(database.port),
            "PGUSER": "tenure",
            "PGDATABASE": database.name,
        }
        titles = ["framework", "request", "form", "latency, ms", "CPU, ms", "CPU, %"]
        titles += [f"CPU against {given.clients_before}, %"] if given.clients_before else []
        row(*titles)
        row(*["---"] * len(titles))
        for framework in given.frameworks:
            compare(framework, given, shared)


if __name__ == "__main__":
    # Unlike SIGTERM's default action, SystemExit unwinds the blocks that stop the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        main()
    except Failure as failure:
        sys.exit(f"bench: {failure}")
