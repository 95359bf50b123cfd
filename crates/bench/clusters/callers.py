"""`once` in each language's client, through the drivers of tests/clients."""

import contextlib
import itertools
import json
import os
import subprocess
import sys
import threading
import time
import uuid
from concurrent.futures import Future
from pathlib import Path

from command import ms, quantile
from stores import Node

ROOT = Path(__file__).parents[3]
DRIVERS = ROOT / "tests/clients/drivers"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
COMMANDS = {
    "Rust": [f"{TARGET}/quick/tenure-driver", "async"],
    "Python asyncio": [sys.executable, "-B", f"{DRIVERS}/python/driver.py", "asyncio"],
    "Python threads": [sys.executable, "-B", f"{DRIVERS}/python/driver.py", "threads"],
    "Node.js": ["node", f"{DRIVERS}/typescript/build/driver.js"],
    "Java": [f"{DRIVERS}/java/run", "blocking"],
    "Go": [f"{DRIVERS}/go/driver"],
}
RATE = 100
SECONDS = 4
DEADLINE = 15


class Driver:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin
        assert process.stdout
        self._input, self._output, self._lock = process.stdin, process.stdout, threading.Lock()
        self._ids = itertools.count(1)
        self._steps: dict[int, tuple[float, str, Future[float]]] = {}
        threading.Thread(target=self._read, daemon=True).start()

    def _write(self, **line: object) -> None:
        with self._lock:
            print(json.dumps(line), file=self._input, flush=True)

    def _read(self) -> None:
        for line in map(json.loads, self._output):
            if "gate" in line:
                self._write(do="open", gate=line["gate"], then="return", value="1")
                continue
            began, outcome, took = self._steps.pop(line["id"])
            if line["outcome"] == outcome:
                took.set_result(time.monotonic() - began)
            else:
                took.set_exception(OSError(f"unexpected answer: {line}"))

    def step(self, outcome: str, **fields: object) -> Future[float]:
        """The seconds until the step has this outcome."""
        number, took = next(self._ids), Future[float]()
        self._steps[number] = (time.monotonic(), outcome, took)
        self._write(id=number, client="a", **fields)
        return took

    def once(self, key: str, outcome: str = "ran") -> Future[float]:
        return self.step(outcome, do="once", scope="wan", key=key)


def measure(command: list[str], near: Node) -> list[str]:
    """A lone first attempt, and first attempts and duplicates in turns at a fixed rate."""
    variables, pipe = os.environ | {"PYTHONPATH": f"{ROOT}/clients/python/src"}, subprocess.PIPE
    with contextlib.ExitStack() as running:
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=variables)
        running.enter_context(process)
        running.callback(process.kill)
        driver, addresses = Driver(process), {"http": [near.http], "rpc": [near.bound]}
        driver.step("ok", do="client", region=near.region, **addresses).result(DEADLINE)
        keys = [uuid.uuid4().hex for _ in range(7)]
        lone = [driver.once(key).result(DEADLINE) for key in keys]
        began, calls = time.monotonic(), []
        for number in range(RATE * (1 + SECONDS)):
            time.sleep(max(0, began + number / RATE - time.monotonic()))
            old = keys[number % len(keys)]
            calls.append(
                driver.once(old, "replayed") if number % 2 else driver.once(f"{old}{number}")
            )
        # Connections open in the first second.
        times = [call.result(DEADLINE) for call in calls][RATE:]
    figures = [(lone, 0.5), (times[::2], 0.5), (times[1::2], 0.5), (times[1::2], 0.9)]
    return [ms(quantile(*figure)) for figure in figures]
