"""Starts, freezes and ends processes."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from harness.waiting import START_UP, wait_for


class Process(subprocess.Popen[bytes]):
    """A child process that ends with its ``with`` block, or with ``stop``.

    ``log`` is a file to which its output is appended, unless ``stdout`` or ``stderr`` is given.
    ``stop_signal`` is how it is asked to end. If the options give it its own process group, the
    whole group gets that signal. The other options are those of ``Popen``.
    """

    def __init__(
        self,
        command: Sequence[str | Path],
        *,
        log: Path | None = None,
        stop_signal: signal.Signals = signal.SIGKILL,
        **options: Any,
    ) -> None:
        self.log, self._stop_signal = log, stop_signal
        self._has_group = options.get("start_new_session") or options.get("process_group") == 0
        with ExitStack() as stack:
            if log is not None:
                output = stack.enter_context(log.open("ab"))
                options = {"stdout": output, "stderr": output, **options}
            super().__init__(command, **options)

    def __exit__(self, *_: object) -> None:
        self.stop()
        super().__exit__(None, None, None)

    def stop(self) -> None:
        """Ends the process, and waits for it. If it ignores its signal, kills it and raises."""
        if self._has_group:
            # Only once, because the ID of the group is free afterwards.
            self._has_group = False
            with suppress(ProcessLookupError):
                os.killpg(self.pid, self._stop_signal)
        else:
            self.send_signal(self._stop_signal)
        try:
            self.wait(None if self._stop_signal == signal.SIGKILL else START_UP)
        finally:
            self.kill()

    def has_exited(self) -> bool:
        return self.poll() is not None

    def tail(self) -> str:
        """The end of its log, for the message of a failure."""
        return f"{self.log}:\n{self.log.read_text(errors='replace')[-1500:]}" if self.log else ""


def freeze(pid: int) -> None:
    """Stops any process with SIGSTOP, and returns when all its threads have stopped.

    kill(2) returns earlier: until one thread is scheduled to take the signal, the others go on
    serving. waitid(2) would tell only the parent, and the nodes of `tenure dev` are grandchildren.
    """
    os.kill(pid, signal.SIGSTOP)
    # Benchmarks start their clock when this returns, so the pause is short.
    wait_for(lambda: is_stopped(pid), f"process {pid} has stopped", START_UP, pause=0.0002)


def thaw(pid: int) -> None:
    os.kill(pid, signal.SIGCONT)


def is_stopped(pid: int) -> bool:
    """Whether each thread is stopped or has exited."""
    tasks = Path(f"/proc/{pid}/task")
    threads = set(tasks.iterdir())
    for thread in threads:
        with suppress(FileNotFoundError, ProcessLookupError):
            # The state follows the name, which can contain parentheses.
            if (thread / "stat").read_bytes().rpartition(b")")[2].split()[0] not in b"TtZX":
                return False
    return threads >= set(tasks.iterdir())
