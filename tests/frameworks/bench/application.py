"""Starts one application, and times its requests."""

import json
import os
import secrets
import statistics
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Literal, NamedTuple

from bench import cpus
from bench.builds import Command
from harness.ports import free_address, listens, split
from harness.processes import Process
from harness.waiting import PATIENCE, START_UP, Failure, wait_for

Mode = Literal["absent", "middleware", "receipts"]
Keys = Literal["none", "new", "same"]


def rows(count: int) -> bytes:
    """JSON with about 100 bytes per row."""
    listed = [{"id": at, "sku": secrets.token_hex(24), "status": "in stock"} for at in range(count)]
    return json.dumps(listed).encode()


BODIES = {"small": rows(2), "large": rows(1050)}


@dataclass(frozen=True)
class Work:
    """What a handler does: half of the statements are updates, and the others read."""

    statements: int
    large: bool


IDLE = Work(statements=0, large=False)


class Cost(NamedTuple):
    """Seconds per request."""

    latency: float
    cpu: float


class Application:
    def __init__(
        self, stack: ExitStack, command: Command, mode: Mode, folder: Path, shared: dict[str, str]
    ) -> None:
        self._address = free_address()
        self._stored: dict[Work, str] = {}
        """The keys of the replays."""
        for name, body in BODIES.items():
            # An earlier application may be reading it.
            if not (folder / name).exists():
                (folder / name).write_bytes(body)
        # A credential or a region in the environment is for another cluster.
        inherited = {n: v for n, v in os.environ.items() if not n.startswith(("TENURE_", "PG"))}
        variables = {
            "MODE": mode,
            "SPRING_PROFILES_ACTIVE": mode,
            "BODIES": str(folder),
            "PORT": str(split(self._address)[1]),
            "GUNICORN_CMD_ARGS": f"--bind={self._address}",
            "NODE_ENV": "production",
        }
        environment, log = inherited | shared | variables, folder / f"{self._address}.log"
        self._process = stack.enter_context(
            Process(command, cwd=folder, env=environment, log=log, process_group=0)
        )
        self._connection = stack.enter_context(
            closing(HTTPConnection(self._address, timeout=PATIENCE))
        )

    def await_start(self) -> None:
        process = self._process
        wait_for(lambda: process.has_exited() or listens(self._address), process.tail, START_UP)
        if process.has_exited():
            raise Failure(process.tail())
        # gunicorn listens before its worker exists.
        self._post(IDLE, None)
        for pid in self._pids():
            cpus.pin(pid, cpus.OF_APPLICATIONS)

    def measure(self, work: Work, keys: Keys, requests: int) -> Cost:
        """Sends the requests one after the other. The latency is their median."""
        if keys == "same" and work not in self._stored:
            self._post(work, self._stored.setdefault(work, secrets.token_hex(16)))
        # Warms the CPU's caches, which the other processes have used.
        self._post(IDLE, None)
        before = self._cpu_seconds()
        latencies = [
            self._post(work, self._stored[work], is_replay=True)
            if keys == "same"
            else self._post(work, secrets.token_hex(16) if keys == "new" else None)
            for _ in range(requests)
        ]
        return Cost(statistics.median(latencies), (self._cpu_seconds() - before) / requests)

    def _post(self, work: Work, key: str | None, *, is_replay: bool = False) -> float:
        headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
        path, sent = "/transact" if work.statements else "/respond", json.dumps(vars(work)).encode()
        start = time.perf_counter()
        self._connection.request("POST", path, sent, headers)
        response = self._connection.getresponse()
        body = response.read()
        latency = time.perf_counter() - start
        seen = response.status, body, "Idempotent-Replayed" in response.headers
        if seen != (HTTPStatus.OK, BODIES["large" if work.large else "small"], is_replay):
            raise Failure(f"{work} got {response.status} {body[:300]!r}\n{self._process.tail()}")
        return latency

    def _pids(self) -> list[int]:
        pid = self._process.pid
        return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]

    def _cpu_seconds(self) -> float:
        """/proc counts only in ticks of 10 ms, so this reads the clocks of clock_getcpuclockid(3),
        which Python does not wrap."""
        # The application works on after its response.
        time.sleep(0.0005)
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self._pids())
