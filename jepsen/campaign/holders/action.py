"""What holders do under their leases. As a program, this is the command of `tenure run`."""

import os
import random
import signal
import sys
import time
from collections.abc import Callable
from dataclasses import replace

from journal import LEASE, STEP, STORE, Event, now

LONG = 3 * LEASE
"""An action of this length meets the next holder, unless something stops it."""


def prolong(token: int) -> None:
    """Makes an action long. If it ended by itself during a fault, the fault would show nothing."""
    (STORE / f"long-{token}").touch()


def draw_length(rng: random.Random) -> float:
    """Most actions are short. Some need heartbeats."""
    return rng.choice([0.1, 0.1, 0.2, 0.2, 0.4, 1.2]) * LEASE


def work(
    began: Event, part: str, length: float, is_lost: Callable[[], bool] = lambda: False
) -> None:
    """Writes to the sink until the time is over or the lease is lost."""
    long = STORE / f"long-{began.token}"
    while True:
        # The time is read first. So the lease read as held at or after it, whatever pause follows.
        since = now()
        if is_lost() or since > began.at + (LONG if long.exists() else length):
            return
        time.sleep(STEP)
        replace(began, kind="step", since=since, at=now(), what=part).write()


def spawn(part: Callable[[], object]) -> int:
    """Runs a function in a child process."""
    child = os.fork()
    if child == 0:
        part()
        os._exit(0)
    return child


def command(holder: str, asked: float, rng: random.Random) -> int:
    """Works in three processes. A command that fails leaves the other two behind."""
    key, token = os.environ["TENURE_KEY"], int(os.environ["TENURE_TOKEN"])
    length, fails = draw_length(rng), rng.random() < 0.5
    began = Event("began", asked, now(), holder, key, token, "fail" if fails else "succeed")
    began.write()

    def daemon() -> None:
        os.setsid()
        work(began, "daemon", LONG if fails else length)

    def grandchild() -> None:
        # Neither a signal that asks nor the end of the output tells of these two.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        for output in (1, 2):
            os.dup2(os.open(os.devnull, os.O_WRONLY), output)
        below = spawn(daemon)
        work(began, "grandchild", LONG if fails else length)
        os.waitpid(below, 0)

    child = spawn(grandchild)
    work(began, "command", length)
    if not fails:
        os.waitpid(child, 0)
    return int(fails)


if __name__ == "__main__":
    sys.exit(command(sys.argv[1], float(sys.argv[2]), random.Random(sys.argv[3])))
