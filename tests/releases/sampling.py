"""Chooses the part of a large matrix that a short run plays. `.ci/run --full` plays all of it."""

from __future__ import annotations

import hashlib
from collections.abc import Hashable, Mapping
from typing import Any

Traits = set[Hashable]


def language_of(subject: object) -> str:
    return str(subject).partition("-")[0]


def traits_of_trial(trial: Any) -> Traits:
    """Each scenario and each wrapper runs. Each subject plays from each file of scenarios, and
    uses each of its databases."""
    subject, file = trial.wrapper.subject, trial.name.partition(":")[0].split()[-1]
    return {
        ("scenario", file, trial.scenario["name"]),
        ("wrapper", str(trial.wrapper)),
        ("file", file, subject),
        *(("database", subject, target) for target in trial.targets),
    }


def traits_of_test(file: str, function: str, parameters: Mapping[str, object]) -> Traits:
    """Each test runs with each combination of its parameters, except for the application or the
    subject. Each application runs a test of each file, and each language runs each test."""
    others = dict(parameters)
    application, subject = others.pop("name", None), others.pop("subject", None)
    return {
        ("case", file, function, repr(others), language_of(subject)),
        ("application", file, application),
    }


def sample(tests: Mapping[str, Traits]) -> set[str]:
    """A few of the tests that together have all traits. It depends only on its argument."""
    # The hash spreads the cases over the subjects.
    order = sorted(tests, key=lambda name: hashlib.sha256(name.encode()).digest())
    chosen, covered = set[str](), Traits()
    for minimum in (3, 2, 1):
        for name in order:
            if len(tests[name] - covered) >= minimum:
                chosen.add(name)
                covered |= tests[name]
    return chosen
