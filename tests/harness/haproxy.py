"""HAProxy as a TCP load balancer."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.ports import listens
from harness.processes import Process
from harness.waiting import wait_for


@contextmanager
def haproxy(configuration: Path, address: str, *flags: str) -> Iterator[None]:
    """The block begins when it listens at ``address``."""
    with Process(["haproxy", "-db", *flags, "-f", configuration]):
        wait_for(lambda: listens(address), "HAProxy listens")
        yield
