"""Latencies of a cluster over three regions, beside etcd on the same links. Takes three minutes."""

import argparse
import itertools
import shutil
import signal
import statistics
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from links import Links
from stores import REGIONS, Etcd, Tenure, until

SAMPLES = 31
DUPLICATES = 10_000


def row(name, cells):
    print("|", " | ".join([name, *cells]), "|", flush=True)


def header(name, cells):
    print()
    row(name, cells)
    row("---", ["---" for _ in cells])


def ms(seconds):
    return f"{seconds * 1000:.1f}"


def new_key():
    return uuid.uuid4().hex


def p50(call, region, key):
    """The median time of a call that must succeed each time, once it has succeeded at all."""
    until(f"{call.__name__} in {region}", lambda: call(region, key()))
    times = []
    for _ in range(SAMPLES):
        began = time.monotonic()
        if not call(region, key()):
            sys.exit(f"a {call.__name__} in {region} got another answer")
        times.append(time.monotonic() - began)
    return ms(statistics.median(times))


def latencies(name, store):
    store.store("done")
    row(f"{name}: first attempt", [p50(store.first_attempt, at, new_key) for at in REGIONS])
    row(f"{name}: duplicate", [p50(store.duplicate, at, lambda: "done") for at in REGIONS])


def woken(tenure, region):
    """Seconds from the holder's answer to that of a waiter."""
    key = new_key()
    token = tenure.acquire("eu", key)["token"]
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(tenure.acquire, region, key, wait_ms=10_000)
        time.sleep(2 * tenure.links.round_trip("eu", region))
        tenure.complete(key, token)
        committed = time.monotonic()
        if waiter.result()["outcome"] != "replay":
            sys.exit(f"a waiter in {region} got no result")
        return time.monotonic() - committed


def traffic(tenure):
    """The bytes that a far region sends during many duplicates, and in the same time without any."""
    until("ap answers by itself", lambda: tenure.duplicate("ap", "done"))
    began, before = time.monotonic(), tenure.links.sent["ap"]
    if not all(tenure.duplicate("ap", "done") for _ in range(DUPLICATES)):
        sys.exit("a duplicate in ap was forwarded")
    busy = tenure.links.sent["ap"] - before
    time.sleep(time.monotonic() - began)
    return busy, tenure.links.sent["ap"] - before - busy


def cut_off(tenure):
    """For how many seconds a region answers duplicates after it was cut off."""
    until("ap answers by itself", lambda: tenure.duplicate("ap", "done"))
    tenure.links.cut.add("ap")
    began = last = time.monotonic()
    while last < began + 60 and tenure.duplicate("ap", "done"):
        last = time.monotonic()
        time.sleep(0.02)
    return last - began


def without_leader(tenure):
    """Seconds from the loss of the leader's region until a write and a read have succeeded."""
    # The profile auto measures meanwhile.
    time.sleep(3)
    tenure.links.cut.add("eu")

    def serves():
        leader = tenure.ask("us", "/v1/cluster")["leader"]
        if leader is None or leader["id"] == 1 or not tenure.first_attempt("us", new_key()):
            return False
        return tenure.ask("us", "/v1/scopes/wan/keys/none")["code"] == "absent"

    try:
        return f"{until('another region serves', serves, 20):.1f}"
    except TimeoutError:
        return "over 20"


def main():
    parser = argparse.ArgumentParser("scripts/bench --wan", description=__doc__)
    parser.add_argument("--tenure", required=True, help="the binary")
    parser.add_argument(
        "--rtt",
        nargs=3,
        type=float,
        default=[80, 150, 120],
        metavar=("EU-US", "EU-AP", "US-AP"),
        help="round trips in milliseconds (default: 80 150 120)",
    )
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    pairs = map(frozenset, itertools.combinations(REGIONS, 2))
    round_trips = {pair: rtt / 1000 for pair, rtt in zip(pairs, args.rtt)}

    header("p50 in ms; the leader is in eu", REGIONS)
    with Tenure(args.tenure, Links(round_trips), "wan") as tenure:
        to_leader = [tenure.links.round_trip("eu", at) for at in REGIONS]
        row("to the leader, its quorum and back", [ms(t + min(to_leader[1:])) for t in to_leader])
        latencies("Tenure", tenure)
        waits = [statistics.median(woken(tenure, at) for _ in range(9)) for at in REGIONS[1:]]
        row("Tenure: waiter, after the commit", ["", *map(ms, waits)])
        busy, idle = traffic(tenure)
        alone = cut_off(tenure)
    if shutil.which("etcd"):
        with Etcd("etcd", Links(round_trips)) as etcd:
            latencies("etcd", etcd)
    else:
        print("etcd is not installed: skipped", file=sys.stderr)
    print(f"\nDuring {DUPLICATES} duplicates, ap sent {busy} bytes; in the same time idle, {idle}.")
    print(f"A region that was cut off answered duplicates for {alone:.1f} s.")

    header("profile", ["seconds without service after the loss of eu"])
    for profile in ("lan", "wan", "auto"):
        with Tenure(args.tenure, Links(round_trips), profile) as tenure:
            row(profile, [without_leader(tenure)])


try:
    main()
except (TimeoutError, OSError) as error:
    sys.exit(f"bench: {error}")
