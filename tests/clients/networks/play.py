"""Plays one case with several clients, which share its cluster."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from harness.nodes import Nodes
from harness.waiting import START_UP, Failure, polls, wait_for
from networks import invariants
from networks.cases import Case
from networks.invariants import CLEAN_UP, Verdict
from networks.program import Program
from networks.site import Site, must
from networks.workloads import WORKLOADS, Workload
from runner.judge import Fields
from runner.stage import Stage

LEAD = 1.2
"""Seconds for which the programs use the healthy network, and then the impaired one, before the
event."""


def play(binary: str, case: Case, commands: dict[str, str]) -> dict[str, Verdict]:
    """``commands`` has the command of each subject's driver."""
    with Site(binary, case) as site, ExitStack() as stack:
        stage = Stage(binary, commands)
        stack.callback(stage.stop)
        programs = [stack.enter_context(Program(stage, site, subject)) for subject in commands]
        workloads = [WORKLOADS[case.client](program, site.nodes) for program in programs]
        for workload in workloads:
            workload.prepare()
        run(site, workloads)
        close(site, programs)
        verdicts = {
            it.program.subject: invariants.judge(it, records_of(site.nodes, it.program))
            for it in workloads
        }
        for subject, verdict in verdicts.items():
            if site.has_leaked_credential_of(subject):
                verdict.violations.append("its credential reached the second site")
        return verdicts


def run(site: Site, workloads: list[Workload]) -> None:
    is_idle = site.case.client == "idle"
    with ticking(workloads):
        time.sleep(LEAD)
        site.impair()
        time.sleep(LEAD)
        if not is_idle:
            site.stall()
        time.sleep(site.case.event_after)
        site.change_leader()
        for _ in range(4 * (site.case.event == "five-transfers")):
            time.sleep(LEAD)
            site.change_leader()
        if is_idle:
            site.stall()
        for workload in workloads:
            workload.resume()
        wait_for(
            # A list, because `is_done` can start calls.
            lambda: all([it.is_done() for it in workloads]) and site.network.has_delivered(),  # noqa: C419
            "the programs are done",
            START_UP,
        )
    for workload in workloads:
        workload.finish()
    wait_for(lambda: not any(it.program.pending() for it in workloads), "calls end", START_UP)


@contextmanager
def ticking(workloads: list[Workload]) -> Iterator[None]:
    """Lets the workloads start calls, and samples their sockets and threads."""
    done = threading.Event()

    def tick() -> None:
        while not done.wait(0.1):
            for workload in workloads:
                workload.tick()
                workload.program.usage()

    with ThreadPoolExecutor(1) as pool:
        ticks = pool.submit(tick)
        try:
            yield
        finally:
            done.set()
        ticks.result()


def close(site: Site, programs: list[Program]) -> None:
    """Gives the clients a healthy network and time to clean up. The verdict says if they have."""
    site.heal()
    for _ in polls(CLEAN_UP, pause=0.5):
        if not any(invariants.held_keys(it, records_of(site.nodes, it)) for it in programs):
            break
    for program in programs:
        program.close_client()
    for _ in polls(START_UP):
        if all(it.closed.outcome or time.monotonic() > it.closed.deadline for it in programs):
            break


def records_of(nodes: Nodes, program: Program) -> dict[str, Fields]:
    for _ in polls(START_UP):
        with suppress(OSError, AssertionError):
            # A list can be stale, but not at the leader that has just committed a write.
            must(nodes, "POST", "acquire", {"scope": "barrier", "key": str(time.monotonic_ns())})
            return {record["key"]: record for record in nodes.records(program.scope)}
    raise Failure("the records cannot be read")
