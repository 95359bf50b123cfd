"""The faults of holders. Those of nodes come from `tenure chaos`."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTSTP

import clocks
from journal import LEASE

PAUSE = 1.6 * LEASE
JUMP = 60
"""Longer than a call with its wait, so that the client's estimate of cluster time is useless."""


def send(process: int, signal: int) -> None:
    """Sends a signal to a process that may have ended."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, signal)


def family(process: int) -> Iterator[int]:
    """A process and its descendants. Its children are looked up after it was yielded."""
    yield process
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if int((entry / "stat").read_bytes().rpartition(b")")[2].split()[1]) == process:
                yield from family(int(entry.name))


def kill(_: str, process: int) -> None:
    """Kills the holder, and none of its descendants."""
    send(process, SIGKILL)


def stop(_: str, process: int, signal: int = SIGSTOP) -> None:
    """Stops the holder, and none of its descendants."""
    send(process, signal)
    time.sleep(PAUSE)
    send(process, SIGCONT)


def ctrl_z(holder: str, process: int) -> None:
    """Asks the holder to stop."""
    stop(holder, process, SIGTSTP)


def freeze(_: str, process: int) -> None:
    """Stops the holder with all its descendants. The action wakes before its watcher."""
    with contextlib.ExitStack() as frozen:
        for member in family(process):
            send(member, SIGSTOP)
            frozen.callback(send, member, SIGCONT)
        time.sleep(PAUSE)


def sleep(holder: str, process: int) -> None:
    """The machine sleeps: the boot clock goes on, and the monotonic clock does not."""
    send(process, SIGSTOP)
    time.sleep(PAUSE)
    clocks.jump(holder, time.CLOCK_MONOTONIC, -PAUSE)
    send(process, SIGCONT)


def clock_ahead(holder: str, _: int) -> None:
    """The boot clock gains time."""
    clocks.jump(holder, time.CLOCK_BOOTTIME, JUMP)


def clock_behind(holder: str, _: int) -> None:
    """The boot clock loses time, as in a virtual machine that was paused."""
    clocks.jump(holder, time.CLOCK_BOOTTIME, -JUMP)


FAULTS: dict[str, list[Callable[[str, int], None]]] = {
    "python": [kill, sleep, clock_ahead, clock_behind],
    "run": [kill, stop, ctrl_z, freeze],
}
"""For each kind of holder. The name of a holder begins with its kind."""
