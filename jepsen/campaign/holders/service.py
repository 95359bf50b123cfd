"""The service that `tenure chaos` runs: holders, their faults, and a reader of each record."""

import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

import tenure

from action import LONG, prolong
from faults import FAULTS, family, send
from journal import KEYS, LEASE, SCOPE, STEP, STORE, WAIT, Event, Reader, now

HERE = Path(__file__).parent
HOLDERS_OF_A_KIND = 3
LAST_FAULT = 6
"""The last fault of a node may end this long after `--seconds`."""
RECOVERY = 30
"""The time for all holders to act again after the healing."""


class Holder:
    """A process that is started again whenever it ends."""

    def __init__(self, kind: str, number: int, seed: str) -> None:
        self.kind, self.name = kind, f"{kind}-{number}"
        self.process: subprocess.Popen[bytes] | None = None
        self._rng = random.Random(f"{seed} {self.name}")

    def keep_running(self, done: threading.Event) -> None:
        """Returns at the first end of the process after ``done``."""
        with (STORE / f"{self.name}.log").open("ab") as log:
            while not done.is_set():
                self.process = subprocess.Popen(self._command(), stdout=log, stderr=log)
                code = self.process.wait()
                if code != -signal.SIGKILL and (self.kind == "python" or code < 0):
                    wrong(f"{self.name} has crashed with {code}")
                time.sleep(STEP)

    def _command(self) -> list[str]:
        seed = str(self._rng.getrandbits(32))
        if self.kind == "python":
            return [sys.executable, str(HERE / "leases.py"), self.name, seed]
        record = [f"--scope={SCOPE}", f"--key={self._rng.choice(KEYS)}", f"--holder={self.name}"]
        times = [f"--lease={LEASE}s", f"--wait={WAIT}s", "--ttl=1ms"]
        action = [sys.executable, "-S", str(HERE / "action.py"), self.name, str(now()), seed]
        return [os.environ["TENURE_BIN"], "run", *record, *times, "--", *action]


def wrong(what: str) -> None:
    """Makes the run invalid."""
    Event("wrong", now(), now(), what=what).write()


def start(target: Callable[..., None], *args: object) -> threading.Thread:
    """Starts a thread whose failure ends the service, so that the run cannot be valid."""

    def run() -> None:
        try:
            target(*args)
        except Exception:  # noqa: BLE001 - it is printed
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def read(client: tenure.Client, key: str) -> None:
    """Writes down the holder of a record again and again."""
    while True:
        since = now()
        with contextlib.suppress(tenure.TenureError):
            record = client.get(SCOPE, key, timeout=LEASE)
            token = record.token if isinstance(record, tenure.RecordInProgress) else 0
            Event("read", since, now(), key=key, token=token).write()
        time.sleep(2 * STEP)


def beginnings(until: float) -> Iterator[Event]:
    """The actions, as they begin."""
    reader = Reader()
    while now() < until:
        yield from (event for event in reader.news() if event.kind == "began")
        time.sleep(STEP)


def attack(kind: str, holders: list[Holder], seed: str, until: float) -> None:
    """Aims faults at actions that have just begun. All have their turn before one is repeated."""
    rng = random.Random(f"{seed} {kind}")
    targets = {holder.name: holder for holder in holders if holder.kind == kind}
    deck: list[Callable[[str, int], None]] = []
    for began in beginnings(until):
        process = targets[began.holder].process if began.holder in targets else None
        if process is None or now() > began.at + 3 * STEP or process.returncode is not None:
            continue
        deck = deck or rng.sample(FAULTS[kind], len(FAULTS[kind]))
        fault, since = deck.pop(), now()
        prolong(began.token)
        fault(began.holder, process.pid)
        Event("fault", since, now(), began.holder, began.key, began.token, fault.__name__).write()


def await_recovery(holders: list[Holder]) -> None:
    """Waits until each holder has asked for a record and got it."""
    healed, missing = now(), {holder.name for holder in holders}
    for began in beginnings(healed + RECOVERY):
        if began.since > healed:
            missing.discard(began.holder)
        if not missing:
            return
    wrong(f"no lease for {', '.join(sorted(missing))} within {RECOVERY} s after the faults ended")


def close(client: tenure.Client, key: str) -> None:
    """Completes a record for good, with the one effect that `tenure chaos` gets to judge."""
    until = now() + RECOVERY / 2
    while now() < until:
        with (
            contextlib.suppress(tenure.TenureError),
            client.lease(SCOPE, key, wait=max(0, until - now())) as lease,
        ):
            with open(os.environ["TENURE_EFFECTS"], "a") as effects:
                print(json.dumps({"scope": SCOPE, "key": key, "token": lease.token}), file=effects)
            lease.complete()
            return
    wrong(f"the record {key} is still held after the faults ended")


def end_all(keepers: list[threading.Thread]) -> None:
    """Kills the holders with their descendants."""
    while any(keeper.is_alive() for keeper in keepers):
        for process in list(family(os.getpid()))[1:]:
            send(process, signal.SIGKILL)
        time.sleep(STEP)
    # Orphans go to the watcher of `tenure chaos`. If it finds any, the service has not finished.
    until = now() + LONG
    while now() < until and set(family(os.getppid())) != {os.getppid(), os.getpid()}:
        time.sleep(STEP)


def main(seed: str, seconds: float) -> None:
    """Runs faults, then the recovery."""
    client, until = tenure.Client(holder="service"), now() + seconds + LAST_FAULT
    holders = [Holder(kind, n, seed) for kind in FAULTS for n in range(HOLDERS_OF_A_KIND)]
    done = threading.Event()
    keepers = [start(holder.keep_running, done) for holder in holders]
    for key in KEYS:
        start(read, client, key)
    for thread in [start(attack, kind, holders, seed, until) for kind in FAULTS]:
        thread.join()
    await_recovery(holders)
    for thread in [start(close, client, key) for key in KEYS]:
        thread.join()
    done.set()
    end_all(keepers)


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]))
