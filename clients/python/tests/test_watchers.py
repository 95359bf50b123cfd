"""Lock waiters take turns only when they outnumber all of their sockets."""

from typing import Any
from urllib.request import urlopen

import pytest

from cluster import wait_for
from tenure import testing
from test_waiters import KINDS, hold, waiting


@KINDS
def test_as_many_waiters_as_sockets_all_wait_at_the_node(
    kind: Any, monkeypatch: pytest.MonkeyPatch, tenure_cluster: testing.Cluster
) -> None:
    def waiters() -> int:
        with urlopen(f"http://{tenure_cluster.endpoints[0]}/metrics") as response:
            return int(response.read().split(b"\ntenure_waiters ")[1].split()[0])

    with tenure_cluster.client() as holder:
        # With 64 files, a client has 16 sockets for locks.
        monkeypatch.setattr("os.sysconf", lambda _: 64)
        with waiting(kind, tenure_cluster.endpoints) as wait:
            for number in range(16):
                hold(holder, str(number))
                wait(str(number))
            wait_for(lambda: waiters() == 16, "all wait at the node")
