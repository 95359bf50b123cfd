"""The last release's clients keep working through a rolling upgrade from it, and its rollback."""

import copy
import json
import os
import random
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from harness import last_release
from harness.nodes import Nodes
from harness.waiting import START_UP, wait_for
from networks.releases import RELEASE, Drivers
from runner.catalog import Wrapper
from runner.inbox import Inbox, Report
from runner.judge import expect
from runner.stage import Stage

CLIENTS = ("rust", "python-threads", "python-asyncio", "typescript", "go", "java-blocking")
SETTINGS = {"client": {"timeout_ms": 30_000, "record_ms": 30_000}}
"""These timeouts leave room for a busy machine."""
LEASE_MS = 15_000
LOOPS = 3
"""Concurrent calls per client."""
PAUSE = 0.1
"""Seconds between two new keys of a loop."""


class Program:
    """One client. Its actions return their keys."""

    def __init__(self, stage: Stage, nodes: Nodes, subject: str) -> None:
        self.subject = subject
        self.stored: list[str] = []
        """The keys whose actions have run."""
        cluster = copy.copy(nodes)
        cluster.http, cluster.rpc = map(list, zip(*nodes.bound.values()))
        self._caller = stage.caller(Wrapper(subject, "once"), cluster, Inbox(), subject, SETTINGS)

    def begin(self, key: str, call: str) -> Report:
        """Returns the gate of the action, or the outcome of a call that runs no action."""
        self._caller.start(call, {"key": key, "lease_ms": LEASE_MS})
        return self._caller.inbox.take(call, START_UP)

    def finish(self, key: str, gate: Report) -> None:
        self._caller.open(gate, {"value": json.dumps(key)})
        self._expect("ran", key, self._caller.inbox.take(gate.call, START_UP))
        self.stored.append(key)

    def replay(self, key: str, call: str) -> None:
        """Fails if the action runs again, because a gate has no outcome."""
        self._expect("replayed", key, self.begin(key, call))

    def work(self, loop: str, done: threading.Event) -> None:
        """Alternates between a new key and a duplicate of any earlier key."""
        while not done.wait(PAUSE):
            key = f"{loop}-{len(self.stored)}"
            self.finish(key, self.begin(key, loop))
            self.replay(random.choice(self.stored), loop)

    def replay_all(self) -> None:
        for key in self.stored:
            self.replay(key, "replay")

    def _expect(self, outcome: str, key: str, report: Report) -> None:
        seen = report.fields | {"subject": self.subject, "key": key}
        expect({"outcome": outcome, "value": json.dumps(key)}, seen)


def wait_for_calls(programs: list[Program], loops: list[Future[None]]) -> None:
    """Waits until each client has stored the result of a call that began after now."""
    before = {program: len(program.stored) for program in programs}

    def have_stored() -> bool:
        for loop in loops:
            if loop.done():
                loop.result()
        return all(len(it.stored) > before[it] + LOOPS for it in programs)

    wait_for(have_stored, "each client stores more results", START_UP)


def roll(nodes: Nodes, binary: str, order: list[int], serve: Callable[[], None]) -> None:
    """Replaces one node after the other. Both builds lead each mixed cluster."""
    for node in order:
        nodes.restart(node, binary)
        serve()
        if node != order[-1]:
            for leader in (order[0], order[-1]):
                nodes.transfer(leader)
                serve()


def test_no_call_fails_and_no_action_runs_twice(subjects: list[str], tmp_path: Path) -> None:
    old, new = last_release.binary(), os.environ["TENURE_BIN"]
    commands = Drivers(tmp_path, {}).commands([it for it in subjects if it in CLIENTS], RELEASE)
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(LOOPS * len(commands)))
        nodes, stage, done = Nodes(old), Stage(old, commands), threading.Event()
        for end in (nodes.stop, stage.stop, done.set):
            stack.callback(end)
        nodes.leader()
        programs = [Program(stage, nodes, subject) for subject in commands]
        held = {program: program.begin("held", "held") for program in programs}
        loops = [pool.submit(it.work, f"loop{n}", done) for it in programs for n in range(LOOPS)]

        def serve() -> None:
            wait_for_calls(programs, loops)

        serve()
        roll(nodes, new, [1, 2, 3], serve)
        roll(nodes, old, [3, 2, 1], serve)
        roll(nodes, new, [2, 3, 1], serve)
        finalize = ("cluster", "finalize", f"--endpoints={nodes.bound[1][0]}")
        wait_for(lambda: nodes.run(*finalize).returncode == 0, "the cluster is finalized")
        serve()
        done.set()
        for loop in loops:
            loop.result()
        for program, gate in held.items():
            program.finish("held", gate)
        list(pool.map(Program.replay_all, programs))
