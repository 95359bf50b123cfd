"""The process of a driver, and the lines to and from it."""

import itertools
import json
import os
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

from harness.processes import Process
from runner.inbox import Inbox, Report
from runner.judge import Fields


class Driver:
    def __init__(self, command: list[str], environment: dict[str, str]) -> None:
        self.process = Process(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            start_new_session=True,
        )
        self._stopping = threading.Lock()
        self._ids = itertools.count(1)
        self._steps: dict[int, tuple[Inbox, str]] = {}
        self._running: set[int] = set()
        self._writing = threading.Lock()
        threading.Thread(target=self._read, daemon=True).start()

    def stop(self) -> None:
        """Kills its whole process group: a driver that is killed cannot end what it has started."""
        with self._stopping:
            self.process.stop()

    def announce(self, inbox: Inbox, call: str, step: Fields) -> Fields:
        """Gives a step its id. Its reports go to ``inbox``, under the name ``call``."""
        number = next(self._ids)
        self._steps[number] = (inbox, call)
        self._running.add(number)
        return {"id": number, **step}

    def send(self, inbox: Inbox, line: Fields) -> None:
        inbox.story.append((">", line))
        assert self.process.stdin is not None
        with self._writing, suppress(BrokenPipeError):
            self.process.stdin.write(json.dumps(line).encode() + b"\n")
            self.process.stdin.flush()

    def sockets(self) -> int:
        count = 0
        for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                count += os.readlink(descriptor).startswith("socket:")
        return count

    def tcp_sockets(self) -> int:
        """Without the Unix sockets that runtimes open for themselves."""
        count = 0
        for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with suppress(OSError):
                count += os.getxattr(descriptor, "system.sockprotoname").startswith(b"TCP")
        return count

    def threads(self) -> int:
        return len(list(Path(f"/proc/{self.process.pid}/task").iterdir()))

    def _read(self) -> None:
        assert self.process.stdout is not None
        try:
            for line in self.process.stdout:
                self._deliver(json.loads(line))
        finally:
            self.stop()
            for number in list(self._running):
                self._deliver({"id": number, "outcome": "the driver has ended"})

    def _deliver(self, fields: Fields) -> None:
        inbox, call = self._steps[fields["id"]]
        if "gate" not in fields:
            if "outcome" in fields:
                self._running.discard(fields["id"])
            inbox.put(Report(call, fields))
            return

        def open_gate(how: Fields) -> None:
            self.send(inbox, {"do": "open", "gate": fields["gate"], **how})

        if fields.get("target", "").startswith("/v1/"):
            # A client of an earlier test still calls a node whose port this server now has.
            open_gate({"then": "throw"})
            return
        inbox.put(
            Report(None if "method" in fields or call == "serve" else call, fields, open_gate)
        )
