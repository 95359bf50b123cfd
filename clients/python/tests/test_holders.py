"""Real holders compete for one record, while their processes are killed and stopped."""

import itertools
import os
import random
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from cluster import wait_for

if TYPE_CHECKING:
    from cluster import Cluster

LEASE = 3
"""The length of a lease in seconds."""
FAULTS = 6

PYTHON = """
import os, sys, time
from pathlib import Path
from tenure import Client

endpoints, key, name, lease, folder = sys.argv[1:]
alive, effects = Path(folder, "alive"), open(Path(folder, "effects"), "ab", buffering=0)
with Client(endpoints).lease("holders", key, lease=float(lease), wait=300) as held:
    os.fork()
    while alive.exists() and not held.lost.is_set():
        effects.write(f"{held.token} {name} {os.getpid()}\\n".encode())
        time.sleep(0.02)
"""

SHELL = """
act='while [ -e alive ]; do echo "$TENURE_TOKEN $0 $$" >> effects; sleep 0.02; done'
sh -c "$act" "$0" & setsid sh -c "$act" "$0" & sh -c "$act" "$0"; wait
"""


class Holders:
    """Holders of both kinds. Each writes its token as long as it believes that it holds the record.
    A Python process holds a lease, together with a forked child. ``tenure run`` runs a command,
    which starts more processes, one of them in its own session."""

    def __init__(self, cluster: Cluster, key: str, folder: Path) -> None:
        self.folder = folder
        self.started: dict[str, subprocess.Popen[bytes]] = {}
        python = [sys.executable, "-W", "ignore", "-c", PYTHON, ",".join(cluster.endpoints), key]
        rpc = ",".join(node["rpc"] for node in cluster.nodes.values())
        run = [cluster.binary, "run", "--endpoints", rpc, "--scope", "holders", "--key", key]
        run += ["--lease", f"{LEASE}s", "--grace", "100ms", "--wait", "5m", "--", "sh", "-c", SHELL]
        self.commands = {"python": python, "run": run}
        (folder / "alive").touch()
        (folder / "effects").touch()

    def start(self, kind: str) -> None:
        name = f"{kind}-{len(self.started)}"
        command = [*self.commands[kind], name]
        if kind == "python":
            command += [str(LEASE), str(self.folder)]
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        self.started[name] = subprocess.Popen(command, cwd=self.folder, env=environment)

    def effects(self) -> list[tuple[int, str, int]]:
        lines = (self.folder / "effects").read_text().splitlines()
        return [(int(token), name, int(pid)) for token, name, pid in map(str.split, lines)]

    def next_after(self, token: int) -> tuple[int, str]:
        """Waits for the next holder and returns its token and name. Stopped processes go on after
        that."""
        newer = wait_for(
            lambda: [effect for effect in self.effects() if effect[0] > token],
            f"a holder after token {token}",
        )
        for process in self.started.values():
            process.send_signal(signal.SIGCONT)
        return max(newer)[:2]

    def end(self) -> None:
        (self.folder / "alive").unlink()
        for process in self.started.values():
            process.send_signal(signal.SIGCONT)
            process.wait(20)


@pytest.mark.costly
@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="tenure run is for Linux")
def test_no_two_holders_act_at_once(cluster: Cluster, key: str, tmp_path: Path) -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)
    luck = random.Random(seed)
    holders = Holders(cluster, key, tmp_path)
    kinds = itertools.cycle(luck.sample(["python", "run"], 2))
    for _ in range(3):
        holders.start(next(kinds))
    token = 0
    try:
        for _ in range(FAULTS):
            token, name = holders.next_after(token)
            holders.started[name].send_signal(luck.choice([signal.SIGKILL, signal.SIGSTOP]))
            holders.start(next(kinds))
        holders.next_after(token)
    finally:
        holders.end()

    newest, late = 0, Counter[int]()
    for token, _, pid in holders.effects():
        newest = max(newest, token)
        late[pid] += token < newest
    # A holder may be paused in the middle of one effect. A sink would refuse its token.
    assert not {pid: count for pid, count in late.items() if count > 1}, holders.effects()
