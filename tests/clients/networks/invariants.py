"""Judges the programs after a case."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from harness.waiting import polls
from networks.cases import Case
from networks.program import Program, Usage
from networks.workloads import Workload
from runner.catalog import Wrapper, excuse_of
from runner.judge import Fields, brief

PER_CALL = 3
"""Sockets, and threads, per concurrent call. Java needs a caller, a selector and a worker."""
SPARE = 48
"""Further sockets and threads, for a client's probes and its runtime."""
AFTER_CLOSE = Usage(sockets=0, threads=16)
"""What may remain after close. Runtimes keep their own pools of threads."""
CLEAN_UP = 15.0
"""Seconds in which a client must withdraw its attempts, or release its sockets and threads."""
PLAYS = 3
"""A busy machine can delay any call, so a failure must occur in this many plays."""


@dataclass
class Verdict:
    violations: list[str]
    """What no client may do on any network."""
    failures: list[str]
    """Failed calls, slow calls and lost leases. These count only within the supported range."""
    summary: str


def has_released(program: Program) -> bool:
    if excuse_of(Wrapper(program.subject, "once"), ["close-connections"]):
        return True
    usage = program.usage()
    return usage.sockets <= AFTER_CLOSE.sockets and usage.threads <= AFTER_CLOSE.threads


def held_keys(program: Program, records: dict[str, Fields]) -> list[str]:
    """The keys that stay held, although no error has told the program about its lease."""
    told = {
        call.key
        for call in program.calls
        if "attempt" in call.ended or call.outcome in (None, "not_recorded", "lost")
    }
    keys = {call.key for call in program.calls} - told
    return sorted(key for key in keys if records.get(key, {}).get("lease_left_ms"))


def unmarked_repeats(program: Program, records: dict[str, Fields]) -> list[str]:
    """The keys whose action has run again without ``may_have_run``, or would at the next call."""
    ran, keys = set[str](), set[str]()
    for call in program.calls:
        if call.gate:
            if call.key not in records or (
                call.key in ran and not call.gate.fields["may_have_run"]
            ):
                keys.add(call.key)
            ran.add(call.key)
    return sorted(keys)


def judge(workload: Workload, records: dict[str, Fields]) -> Verdict:
    program, calls = workload.program, workload.concurrency
    violations = []
    if late := [it.key for it in (*program.calls, program.closed) if it.ended.get("is_late", True)]:
        violations.append(f"calls did not end by their timeout: {brief(late)}")
    if workload.keeps_results and (keys := unmarked_repeats(program, records)):
        violations.append(f"actions can run twice without may_have_run: {brief(keys)}")
    # There, a withdrawal can run out of time like any call, and the lease then expires.
    is_too_slow = program.case.network == "slow-responses"
    if not is_too_slow and (keys := held_keys(program, records)):
        outcomes = [f"{call.key}: {call.outcome}" for call in program.calls if call.key in keys]
        violations.append(f"keys stay held: {brief(outcomes)}")
    if max(program.peak.sockets, program.peak.threads) > calls * PER_CALL + SPARE:
        violations.append(f"{calls} concurrent calls took {program.peak}")
    # A withdrawal is repeated even after close, and needs a socket for a moment.
    if not any(has_released(program) for _ in polls(CLEAN_UP)):
        violations.append(f"close left {program.usage()}")
    failed = [call for call in program.calls if call.has_failed and not workload.excuses(call)]
    failures = list(workload.failures)
    if failed:
        counts, first = Counter(call.outcome for call in failed), failed[0].ended
        example = f"after {first.get('seconds', 0):.1f} s with {brief(first.get('message'))}"
        failures.append(f"of {len(program.calls)} calls: {brief(counts)}, the first {example}")
    longest = max((it.ended.get("seconds", 0) for it in program.calls if it.is_timed), default=0)
    if (limit := program.case.longest_call) and longest > limit:
        failures.append(f"a call took {longest:.1f} s, and the limit is {limit} s")
    usage = f"peak {program.peak}, left {program.usage()}"
    summary = f"{len(program.calls)} calls of up to {longest:.1f} s, {usage}"
    return Verdict(violations, failures, summary)


def findings(
    play: Callable[[list[str]], dict[str, Verdict]], subjects: list[str], case: Case
) -> list[str]:
    """Each violation, and within the supported range the failures of each subject that fails in
    all plays."""
    found, failures = [], {}
    for _ in range(PLAYS):
        verdicts = play(subjects)
        found += [f"{name}: {it}" for name, one in verdicts.items() for it in one.violations]
        failures = {name: one.failures for name, one in verdicts.items() if one.failures}
        if not (failures and case.longest_call):
            return found
        subjects = list(failures)
    return found + [f"{name}: {it}" for name, own in failures.items() for it in own]
