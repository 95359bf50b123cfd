"""A node at cluster version 4, which has neither abandon nor semaphores. It runs in real time."""

from harness.nodes import Nodes
from harness.waiting import START_UP, wait_for

VERSION = 4


class Unfinalized(Nodes):
    def __init__(self, binary: str) -> None:
        super().__init__(binary, 1, flags=[f"--pretend-version={VERSION}"])
        with self._stack:
            wait_for(
                lambda: self.ask("GET", "cluster")[1].get("cluster_version") == VERSION,
                f"cluster version {VERSION}",
                START_UP,
            )
            self._stack = self._stack.pop_all()

    def advance(self, ms: int) -> None:
        """Waits until the log shows that the time has passed."""
        until = self._now() + ms
        wait_for(lambda: self._now() >= until, f"{ms} ms pass")

    def _now(self) -> int:
        return int(self.post("purge", {})["at"]["now_ms"])
