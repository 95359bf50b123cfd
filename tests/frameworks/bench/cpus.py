"""Keeps each process on its CPUs.

A wake-up on another CPU can double the cost of a statement, and the scheduler's choice lasts. So
the applications and their caller share one CPU, and the nodes and the database get the others.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

*_OTHERS, _LAST = sorted(os.sched_getaffinity(0))
OF_APPLICATIONS = {_LAST}
OF_STORES = set(_OTHERS) or OF_APPLICATIONS


def pin(pid: int, cpus: set[int]) -> None:
    """Its later threads and children inherit the choice."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread.name), cpus)


@contextmanager
def running_on(cpus: set[int]) -> Iterator[None]:
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cpus)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)
