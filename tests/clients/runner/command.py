"""`tenure run` as a wrapper: a call is a process, and its action is a shell."""

import os
import shlex
import socket
import subprocess
import threading
from contextlib import suppress

from harness import waiting
from harness.cluster import Cluster
from runner.inbox import Inbox, Report
from runner.judge import Fields
from runner.wrappers import KEY, LEASE_MS, Caller

ACTION = """
exec 3<>/dev/tcp/127.0.0.1/$0
name=TENURE_TOOK; name+=_OVER
echo "$TENURE_TOKEN ${TENURE_SLOT:-0} ${!name:+took-over}" >&3
eval "$(cat <&3)"
"""
"""Reports to the port in ``$0``, and does what it is told. It does not spell the variable's name,
which would count as asking."""
THROWN = 42
EXITS = {
    THROWN: "failed",
    2: "refused",
    4: "in_progress",
    5: "lost",
    6: "mismatch",
    8: "unavailable",
    9: "not_recorded",
    11: "lost",
    124: "cancelled",
    127: "refused",
    143: "cancelled",
    -15: "cancelled",
}
FLAGS = {
    "lease_ms": "--lease={}ms",
    "ttl_ms": "--ttl={}ms",
    "wait_ms": "--wait={}ms",
    "timeout_ms": "--deadline={}ms",
    "region": "--region={}",
    "stop_after_ms": "--timeout={}ms",
    "fingerprint": "--fingerprint={}",
    "on_error": "--on-failure={}",
    "lock_only": "--lock-only",
    "limit": "--limit={}",
    "holder": "--holder={}",
}


class Command(Caller):
    def __init__(
        self, cluster: Cluster, inbox: Inbox, scope: str, program: list[str], settings: Fields
    ) -> None:
        super().__init__(cluster, inbox, scope)
        self.program, self.settings = program, settings
        self._processes: dict[str, subprocess.Popen[str]] = {}

    def start(self, call: str, options: Fields) -> None:
        options = {"key": KEY, "lease_ms": LEASE_MS, **self.settings, **options}
        listener = socket.create_server(("127.0.0.1", 0))
        trap = "trap '' TERM" if options.get("stubborn") else ""
        action = ["bash", "-c", trap + ACTION, str(listener.getsockname()[1])]
        flags = [flag.format(options[name]) for name, flag in FLAGS.items() if name in options]
        flags += [f"--scope={self.scope}", f"--key={options['key']}"]
        self.inbox.story.append((f"> {call}", {"flags": flags}))
        variables = {"PATH": os.environ["PATH"], "TENURE_ENDPOINTS": ",".join(self.cluster.rpc)}
        process = self._processes[call] = subprocess.Popen(
            [*self.program, *flags, "--", *(["/missing"] if options.get("missing") else action)],
            env={**variables, **self.cluster.variables},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        began = threading.Event()
        threading.Thread(target=self._gate, args=(call, listener, began), daemon=True).start()
        threading.Thread(
            target=self._end, args=(call, process, listener, began), daemon=True
        ).start()

    def _gate(self, call: str, listener: socket.socket, began: threading.Event) -> None:
        try:
            connection, _ = listener.accept()
        except OSError:
            return
        began.set()

        def open_gate(how: Fields) -> None:
            self.inbox.story.append((f"> {call}", how))
            script = f"exit {THROWN}"
            if how["then"] == "return":
                pause = how.get("block_ms", 0) / 1000
                script = f"sleep {pause}; printf %s {shlex.quote(how['value'])}"
            with connection, suppress(OSError):
                connection.sendall(script.encode())

        # A command that is stopped at once says nothing.
        if said := connection.recv(64).split():
            seen = {"token": int(said[0]), "slot": int(said[1]), "may_have_run": bool(said[2:])}
            self.inbox.put(Report(call, seen, open_gate))

    def _end(
        self,
        call: str,
        process: subprocess.Popen[str],
        listener: socket.socket,
        began: threading.Event,
    ) -> None:
        output, message = process.communicate()
        with listener:
            listener.shutdown(socket.SHUT_RDWR)
        code = process.returncode
        success = "ran" if began.is_set() else "replayed"
        outcome = success if code == 0 else EXITS.get(code, "error")
        seen = {"outcome": outcome, "exit": code, "value": output, "message": message}
        self.inbox.put(Report(call, seen | {"expired": "operator" in message}))

    def cancel(self, call: str) -> None:
        self._processes[call].terminate()

    def kill(self) -> None:
        for process in self._processes.values():
            process.kill()

    def close(self) -> None:
        threading.Thread(target=self._close, daemon=True).start()

    def _close(self) -> None:
        for process in self._processes.values():
            try:
                process.wait(waiting.PATIENCE)
            except subprocess.TimeoutExpired:
                process.kill()
        self.inbox.put(Report("close", {"outcome": "ok"}))


class LockCommand(Command):
    """`tenure run --lock-only` with the options and outcomes of a client's ``lock``."""

    def start(self, call: str, options: Fields) -> None:
        options = {"lock_only": True, **options}
        if "timeout_ms" in options:
            options["wait_ms"] = options.pop("timeout_ms")
        super().start(call, options)

    def outcome(self, fields: Fields) -> Fields:
        return fields | {"outcome": "ok"} if fields["outcome"] == "ran" else fields
