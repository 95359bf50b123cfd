"""Jumps of the clocks of a Python holder. A file for each clock has its offset."""

import time

from journal import STORE


def offset(holder: str, clock: int) -> float:
    """The sum of all jumps so far."""
    file = STORE / f"{holder}.clock-{clock}"
    return sum(map(float, file.read_text().split())) if file.exists() else 0.0


def jump(holder: str, clock: int, seconds: float) -> None:
    """Moves a clock of a holder."""
    with (STORE / f"{holder}.clock-{clock}").open("a") as file:
        print(seconds, file=file)


def install(holder: str) -> None:
    """Replaces the two clocks that the client reads, so that its choice of one is tested, too."""
    true = time.clock_gettime

    def shown(clock: int) -> float:
        while True:
            before, reading = offset(holder, clock), true(clock)
            if before == offset(holder, clock):
                return reading + before

    time.monotonic = lambda: shown(time.CLOCK_MONOTONIC)
    time.clock_gettime = lambda clock: (shown if clock == time.CLOCK_BOOTTIME else true)(clock)
