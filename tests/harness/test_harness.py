"""The guarantees that the suites rely on."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from harness.ports import free_port
from harness.processes import Process, freeze, thaw
from harness.waiting import Failure, wait_for

# Hashing releases the GIL, so the threads run at the same time. Each writes as fast as it can.
BUSY_THREADS = """
import hashlib, os, threading
def work():
    while True:
        hashlib.sha256(bytes(20_000))
        os.write(1, b".")
for _ in range(8):
    threading.Thread(target=work).start()
"""


def test_a_frozen_process_does_nothing_more(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with Process([sys.executable, "-c", BUSY_THREADS], log=log) as process:
        size = 0
        for _ in range(20):
            wait_for(lambda size=size: log.stat().st_size > size)  # type: ignore[misc]
            freeze(process.pid)
            states = [it.read_text() for it in Path(f"/proc/{process.pid}/task").glob("*/status")]
            size = log.stat().st_size
            # This returns when the last thread has stopped.
            os.waitid(os.P_PID, process.pid, os.WSTOPPED)
            assert all("T (stopped)" in state for state in states)
            assert log.stat().st_size == size
            thaw(process.pid)


def test_a_process_with_its_own_group_ends_with_its_children() -> None:
    command = ["sh", "-c", "sleep 600 & echo started; wait"]
    with Process(command, stdout=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"started\n"
        process.stop()
        # The child would keep the pipe open.
        assert process.communicate(timeout=60)[0] == b""
    assert process.returncode == -signal.SIGKILL


def test_processes_with_the_same_first_choice_get_different_ports() -> None:
    own = {free_port() for _ in range(100)}
    script = f"import os; os.getpid = lambda: {os.getpid()}\n"
    script += "from harness.ports import free_port; print(free_port())"
    other = subprocess.check_output([sys.executable, "-c", script], cwd=Path(__file__).parents[1])
    assert int(other) not in own


def test_a_timeout_names_the_condition() -> None:
    def refused() -> bool:
        raise ConnectionRefusedError

    with pytest.raises(Failure, match="timed out waiting for: the port opens"):
        wait_for(refused, "the port opens", 0.01, ignoring=(OSError,))
