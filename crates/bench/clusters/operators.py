"""One node with many leases that renew: the operators' reads, and the cost of a heartbeat."""

import argparse
import contextlib
import itertools
import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import disks
from command import header, ms, parser_of, positive, row, run
from harness.processes import Process
from stores import Node, Tenure, output

BATCH = 128
LEASE_MS = 120_000
EXPIRED = 10
"""The leases that nobody renews, which `list --expired` must find."""
CONSOLE_PAGES = 20
"""The pages of leases that the console's overview reads."""
HEARTBEATS, OTHERS = 3000, 300
"""Operations per second in `heartbeats`."""


def one_node(program: str) -> Tenure:
    tenure = Tenure(program, None, ["eu"], "lan")
    tenure.leader.timeout = 120
    return tenure


def batch(node: Node, verb: str, commands: tuple[dict[str, Any], ...]) -> list[Any]:
    results = node.ask("/v1/batch", {"commands": [{verb: it} for it in commands]})["results"]
    if failed := [it["body"] for it in results if it["status"] != 200]:
        raise OSError(f"{verb} failed: {failed[0]}")
    return [it["body"] for it in results]


@contextlib.contextmanager
def renewed_leases(node: Node, count: int) -> Iterator[None]:
    """Acquires the leases, and renews each of them about three times per lease period."""
    leases: list[dict[str, Any]] = [
        {"scope": "jobs", "key": f"job-{number}", "lease_ms": LEASE_MS} for number in range(count)
    ]
    batches = list(itertools.batched(leases, BATCH, strict=False))
    for commands in batches:
        for lease, grant in zip(commands, batch(node, "acquire", commands), strict=True):
            lease["token"] = grant["token"]
    turns, pause = itertools.cycle(batches), LEASE_MS / 1000 / 3 / len(batches)
    with disks.repeating(lambda: batch(node, "extend", next(turns)), pause):
        yield


def console(node: Node) -> None:
    """The requests of the console's overview."""
    for path in ("cluster", "cluster/history", "quotas"):
        node.ask(f"/v1/{path}")
    token = ""
    for _ in range(CONSOLE_PAGES):
        page = node.ask(f"/v1/records?state=in_progress&page_size=1000&page_token={token}")
        if (token := page["next_page_token"]) is None:
            return


def list_expired(tenure: Tenure) -> None:
    if (found := tenure.cli("list", "--expired").count("-stuck")) != EXPIRED:
        raise OSError(f"{found} of {EXPIRED} expired leases are listed")


def seconds_of(read: Callable[[], object]) -> float:
    began = time.monotonic()
    read()
    return time.monotonic() - began


def time_reads(tenure: Tenure) -> dict[str, float]:
    node = tenure.leader
    scrape = partial(node.fetch, "/metrics")
    repeated: dict[str, Callable[[], object]] = {
        "a later scrape": scrape,
        "`list --expired`": partial(list_expired, tenure),
        "`find`": partial(tenure.cli, "find", "", "job-17"),
        "`history`": partial(tenure.cli, "history", "jobs", "job-17"),
        "`cluster status`": partial(tenure.cli, "cluster", "status"),
        "the console's overview": partial(console, node),
    }
    first = {"the first scrape": seconds_of(scrape)}
    return first | {
        name: median(seconds_of(read) for _ in range(5)) for name, read in repeated.items()
    }


def reads(args: argparse.Namespace) -> None:
    """metrics, commands and the console, with 30 000 and 300 000 leases beside a million results"""
    counts, columns = (30_000, 300_000), []
    for count in counts:
        with one_node(args.tenure) as tenure:
            fill = ("--workload=steady", "--fill=1000000", "--seconds=0")
            output(args.tenure, "bench", *fill, tenure.endpoints())
            for number in range(EXPIRED):
                tenure.acquire("eu", f"{number}-stuck", lease_ms=10)
            with renewed_leases(tenure.leader, count):
                columns.append(time_reads(tenure))
    header("ms", [f"{count:,} leases" for count in counts])
    for name in columns[0]:
        row(name, [ms(column[name]) for column in columns])


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def heartbeats(args: argparse.Namespace) -> None:
    """the CPU time per operation over time, with 10 000 leases beside records that live for 2 s"""
    loads = (
        ("--workload=heartbeat", "--concurrency=10000", f"--rate={HEARTBEATS}"),
        ("--workload=steady", "--ttl=2s", "--concurrency=64", f"--rate={OTHERS}"),
    )
    header("minute", ["CPU per operation, µs"])
    with one_node(args.tenure) as tenure, contextlib.ExitStack() as running:
        bench = [args.tenure, "bench", f"--seconds={60 * args.minutes + 60}", tenure.endpoints()]
        processes = [running.enter_context(Process([*bench, *load])) for load in loads]
        pid = tenure.processes[tenure.leader.id].pid
        time.sleep(10)
        for minute in range(1, args.minutes + 1):
            before = cpu_seconds(pid)
            time.sleep(60)
            if any(process.poll() is not None for process in processes):
                raise OSError("a load has ended early")
            each = (cpu_seconds(pid) - before) / 60 / (HEARTBEATS + OTHERS)
            row(str(minute), [f"{each * 1e6:.0f}"])


PARTS = {it.__name__: it for it in (reads, heartbeats)}


def main() -> None:
    parser = parser_of("operators", __doc__, PARTS)
    parser.add_argument("--minutes", type=positive, default=20, help="(default: %(default)s)")
    args = parser.parse_args()
    for name in args.parts:
        PARTS[name](args)


if __name__ == "__main__":
    run(main)
