"""Decides which findings of a case count."""

from __future__ import annotations

from collections.abc import Callable
from typing import Optional

from networks.invariants import Verdict
from networks.releases import RELEASE

Play = Callable[[list[str], Optional[str]], dict[str, Verdict]]
"""Plays the case with these subjects, and the clients of a release or else today's."""


def violations(verdicts: dict[str, Verdict]) -> list[str]:
    return [f"{name}: {it}" for name, one in verdicts.items() for it in one.violations]


def findings(play: Play, subjects: list[str]) -> list[str]:
    """Each violation, and each failure in three plays where the release succeeds in three."""
    found, failures = [], {}
    for _ in range(2):
        verdicts = play(subjects, None) if subjects else {}
        found += violations(verdicts)
        failures = {name: one.failures for name, one in verdicts.items() if one.failures}
        subjects = list(failures)
    better = list(failures)
    # A machine's load changes over time, so today's clients get another turn in between.
    for turn in (RELEASE, RELEASE, None, RELEASE):
        verdicts = play(better, turn) if better else {}
        found += [] if turn else violations(verdicts)
        better = [name for name, it in verdicts.items() if bool(it.failures) == (turn is None)]
    for name in better:
        found += [f"{name}: {it}, but {RELEASE} succeeds" for it in failures[name]]
    return found
