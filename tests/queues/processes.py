"""Child processes, and waits for conditions."""

import itertools
import os
import random
import signal
import socket
import subprocess
import time
from contextlib import suppress

PATIENCE = 150
"""Seconds for anything. Only a failing scenario waits that long."""

_logs = itertools.count(1)


def free_port():
    """A port below the ephemeral range, which no connection takes while its server is down."""
    while True:
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", random.randrange(10_000, 30_000)))
            return probe.getsockname()[1]


def wait_for(condition, explain, seconds=PATIENCE):
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(explain())
        time.sleep(0.2)
    return found


class Process:
    """A program with its children, whose output goes to a file in its folder."""

    def __init__(self, command, folder, variables):
        self.log = folder / f"{next(_logs)}.log"
        with self.log.open("w") as output:
            self.popen = subprocess.Popen(
                command,
                cwd=folder,
                env=os.environ | {name: str(value) for name, value in variables.items()},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )

    def has_exited(self):
        return self.popen.poll() is not None

    def kill(self):
        with suppress(ProcessLookupError):
            os.killpg(self.popen.pid, signal.SIGKILL)
        self.popen.wait()

    def tail(self):
        return f"{self.log}:\n{self.log.read_text(errors='replace')[-1500:]}"
