"""Replaces the CA and a secret as the manual says, while all subjects work and hold a lease."""

import os
import ssl
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from harness.waiting import START_UP, Failure, polls
from runner.catalog import SUBJECTS, Wrapper
from runner.inbox import Inbox, Report
from runner.judge import expect
from runner.secured import Secured
from runner.stage import Stage

REPLACE_THE_CA = [
    """tenure cert ca --replaces cluster/ca.crt --out cluster/ca-2
    cat cluster/ca-2/ca.crt >> cluster/ca.crt
    cp cluster/ca.crt cluster/node-1/ca.crt""",
    "tenure cert node --ca-key cluster/ca-2/ca.key --renew cluster/node-1/node.crt",
    """cp cluster/ca-2/ca.crt cluster/ca.crt
    cp cluster/ca.crt cluster/node-1/ca.crt""",
]
LEASE_MS = 9_000
PAUSE = 0.2
"""Seconds between two calls of a subject."""
WRAPPERS = {"run": "run", "proxy": "proxy"}


class Worker:
    """One subject. It holds the key ``held``, and calls for one new key after the other."""

    def __init__(self, stage: Stage, cluster: Secured, subject: str) -> None:
        self.subject, self.inbox, self.calls = subject, Inbox(), 0
        wrapper = Wrapper(subject, WRAPPERS.get(subject, "once"))
        settings = {"serve": {"lease_ms": LEASE_MS}}
        self.caller = stage.caller(wrapper, cluster, self.inbox, subject, settings)
        self.finish("first", self.begin("first"))

    def begin(self, key: str) -> Report:
        self.caller.start(key, {"key": key, "lease_ms": LEASE_MS})
        return self.inbox.take(key, START_UP)

    def finish(self, key: str, gate: Report) -> None:
        self.caller.open(gate, {})
        expect({"outcome": "ran"}, self.inbox.take(key).fields)

    def work(self, done: threading.Event) -> None:
        try:
            held = self.begin("held")
            while not done.wait(PAUSE):
                self.finish(f"k{self.calls}", self.begin(f"k{self.calls}"))
                self.calls += 1
            self.finish("held", held)
        except Failure as failure:
            raise Failure(f"{self.subject}: {failure}") from None


def test_no_call_fails_and_no_lease_is_lost(
    stage: Stage, subjects: list[str], tmp_path: Path
) -> None:
    # It starts slowly, and uses the client of the other Java subjects.
    subjects = [subject for subject in subjects if subject != "java-servlet"]
    if not subjects:
        pytest.skip("java-servlet has no client of its own")
    with ExitStack() as stack:
        cluster = Secured(stage.binary, tmp_path)
        stack.callback(cluster.stop)
        # Its drivers have the cluster's variables, so no scenario may share them.
        own = Stage(stage.binary, stage.commands)
        stack.callback(own.stop)
        workers = [Worker(own, cluster, subject) for subject in subjects]
        done, pool = threading.Event(), stack.enter_context(ThreadPoolExecutor(len(workers)))
        stack.callback(done.set)
        running = [pool.submit(worker.work, done) for worker in workers]

        def wait_until(what: str, is_reached: Callable[[], bool]) -> None:
            for _ in polls():
                if failures := [str(one.exception()) for one in running if one.done()]:
                    raise Failure("\n".join([f"before {what}:", *failures]))
                if is_reached():
                    return
            raise Failure(f"timed out before {what}")

        def wait_for_calls() -> None:
            """The first of two calls may have begun earlier."""
            enough = {worker: worker.calls + 2 for worker in workers}
            wait_until("two more calls", lambda: all(w.calls >= enough[w] for w in workers))

        def deadlines() -> dict[str, int]:
            records = cluster.must("GET", "records?state=in_progress")["records"]
            return {one["scope"]: one["lease_until_ms"] for one in records if one["key"] == "held"}

        wait_for_calls()
        cluster.shell("cp cluster/ca.crt old-ca; cp worker old-worker")
        for step in REPLACE_THE_CA:
            cluster.shell(step)
            cluster.update_files()
            wait_for_calls()
        with pytest.raises(ssl.SSLCertVerificationError):
            cluster.ask("GET", "grants", ca="old-ca")

        cluster.shell(f"tenure credential rotate {cluster.worker} --overlap 3s --out worker")
        cluster.clients.update()
        wait_until(
            "the end of the overlap",
            lambda: cluster.ask("GET", "grants", credential="old-worker")[0] != 200,
        )
        before = deadlines()
        assert len(before) == len(workers)
        wait_for_calls()
        wait_until("a heartbeat of each", lambda: not before.items() & deadlines().items())
        done.set()
        for one in running:
            one.result()


def test_named_pipes_are_read_once(stage: Stage, subjects: list[str], tmp_path: Path) -> None:
    """Nothing writes to the pipes a second time, so a client that reloads them hangs."""
    with ExitStack() as stack:
        cluster = Secured(stage.binary, tmp_path)
        stack.callback(cluster.stop)
        files, workers = cluster.variables, []
        # Each call of `tenure run` is a new process, and the servlet filter has Java's client.
        names = [name for name in subjects if name not in ("run", "java-servlet")]
        for subject in {SUBJECTS[name]["language"]: name for name in reversed(names)}.values():
            cluster.variables = {name: str(tmp_path / f"{subject}-{name}") for name in files}
            for name, pipe in cluster.variables.items():
                os.mkfifo(pipe)
                writer = stack.enter_context(subprocess.Popen(["cp", files[name], pipe]))
                stack.callback(writer.kill)
            own = Stage(stage.binary, stage.commands)
            stack.callback(own.stop)
            workers.append(Worker(own, cluster, subject))
        cluster.update_files()
        # Clients look for new files once per second.
        for number, _ in enumerate(polls(2)):
            for worker in workers:
                worker.finish(f"k{number}", worker.begin(f"k{number}"))
