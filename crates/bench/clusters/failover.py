"""The gap in service after the leader is killed or frozen, compared with etcd on loopback."""

import contextlib
import random
import shutil
import signal
import ssl
import statistics
import sys
import time
import uuid
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import callers
from command import header, ms, parser_of, positive, row, run
from stores import FAILURES, REGIONS, Etcd, Node, Store, Tenure, output, until

INTERVAL = 0.01
"""Seconds between the starts of two writes. Earlier ones may still wait for the old leader."""
TIMEOUT = 0.5
LIMIT = 30


class SecureTenure(Tenure):
    """With TLS on both ports, and a credential."""

    def flags(self, node: Node) -> list[str]:
        files = self.folder / "cluster"
        if not files.exists():
            nodes = (f"--node={it.id}={it.http},{it.peer}" for it in self.nodes)
            output(self.program, "init", f"--out={files}", *nodes)
        node.tls = ssl.create_default_context(cafile=files / "ca.crt")
        credential = (files / "admin.credential").read_text().strip()
        node.headers = {"Authorization": f"Bearer {credential}"}
        return ["server", f"--config={files}/node-{node.id}/tenure.toml"]


class SecureEtcd(Etcd):
    """With TLS between its members."""

    def flags(self, node: Node) -> list[str]:
        plain = super().flags(node)
        flags = [it if "client-urls" in it else it.replace("http:", "https:") for it in plain]
        return [*flags, "--peer-auto-tls"]


def settle(store: Store) -> Node:
    """Returns a follower that has served, at a random moment between two heartbeats."""
    for node in store.nodes:
        until("a first attempt", partial(write, store, node))
    time.sleep(random.uniform(1, 2))
    if not store.leads(store.leader):
        raise OSError("the leader changed before the fault")
    return random.choice(store.nodes[1:])


def write(store: Store, node: Node) -> int | None:
    return store.first_attempt(node.region, uuid.uuid4().hex)


def gap(new: Callable[[], Store], fault: signal.Signals) -> float:
    """Seconds from the signal until a later write has succeeded at a follower."""
    successes: list[float] = []

    def attempt() -> None:
        with contextlib.suppress(*FAILURES):
            if write(store, follower):
                successes.append(time.monotonic())

    with new() as store, ThreadPoolExecutor(int(2 * TIMEOUT / INTERVAL)) as pool:
        follower = settle(store)
        follower.timeout = TIMEOUT
        began = time.monotonic()
        store.processes[store.leader.id].send_signal(fault)
        while not successes and time.monotonic() < began + LIMIT:
            pool.submit(attempt)
            time.sleep(INTERVAL)
    return min(successes, default=began + LIMIT) - began


def gap_of_once(new: Callable[[], Store], command: list[str], fault: signal.Signals) -> float:
    """The duration of a call that starts after the signal, in a client that knows all nodes."""
    with new() as store, callers.started(command, *store.nodes) as driver:
        driver.once(uuid.uuid4().hex).result(LIMIT)
        settle(store)
        driver.once(uuid.uuid4().hex).result(LIMIT)
        store.processes[store.leader.id].send_signal(fault)
        return driver.once(uuid.uuid4().hex).result(LIMIT)


def compare(title: str, rows: Mapping[str, Callable[[], float]], rounds: int) -> None:
    """Measures the rows in interleaved rounds."""
    times = zip(*([measure() for measure in rows.values()] for _ in range(rounds)), strict=True)
    header(f"{title}: gap in ms", ["median", "minimum", "maximum"])
    for name, each in zip(rows, times, strict=True):
        row(name, (ms(figure(each)) for figure in (statistics.median, min, max)))


PARTS = {
    "kill": "SIGKILL",
    "freeze": "SIGSTOP",
    "tls": "SIGKILL, with TLS",
    "clients": "SIGKILL, `once` of each client; `tests/clients/run` builds the drivers",
    "clients-freeze": "SIGSTOP, `once` of each client",
}


def main() -> None:
    parser = parser_of("failover", __doc__, PARTS)
    parser.add_argument("--etcd", default="etcd", metavar="BIN", help="skipped if there is none")
    parser.add_argument("--before", metavar="BIN", help="also measures this build of Tenure")
    parser.add_argument("--rounds", type=positive, default=7, help="(default: 7)")
    args = parser.parse_args()
    programs = {
        "Tenure": args.tenure,
        "Tenure before": args.before,
        "etcd": shutil.which(args.etcd),
    }
    if not programs["etcd"]:
        print("etcd is not installed: skipped", file=sys.stderr)
    for part in args.parts:
        fault = signal.SIGSTOP if part.endswith("freeze") else signal.SIGKILL
        tenure, etcd = (SecureTenure, SecureEtcd) if part == "tls" else (Tenure, Etcd)
        stores = {
            name: partial(etcd if name == "etcd" else tenure, program, None, REGIONS, "lan")
            for name, program in programs.items()
            if program
        }
        rows = {name: partial(gap, new, fault) for name, new in stores.items()}
        if part.startswith("clients"):
            clients = callers.COMMANDS.items()
            rows = {name: partial(gap_of_once, stores["Tenure"], it, fault) for name, it in clients}
        compare(part, rows, args.rounds)


if __name__ == "__main__":
    run(main)
