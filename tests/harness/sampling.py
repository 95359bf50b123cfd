"""Chooses the part of a large matrix that a short run plays. `.ci/run --full` plays all of it."""

import hashlib
import os
from collections.abc import Callable, Hashable, Mapping

import pytest

IS_SHORT = bool(os.environ.get("TENURE_TEST_SHORT"))
Traits = set[Hashable]


def parameters_of(item: pytest.Function) -> Mapping[str, object]:
    return item.callspec.params if hasattr(item, "callspec") else {}


def traits_of_test(file: str, function: str, parameters: Mapping[str, object]) -> Traits:
    """Each test runs with each combination of its parameters, except for the application or the
    subject. Each application runs a test of each file, and each language runs each test."""
    others = dict(parameters)
    application, subject = others.pop("name", None), others.pop("subject", None)
    language = str(subject).partition("-")[0]
    return {("case", file, function, repr(others), language), ("application", file, application)}


def traits_of_item(item: pytest.Function) -> Traits:
    return traits_of_test(item.path.name, item.originalname, parameters_of(item))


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


def keep_sample(
    items: list[pytest.Function],
    traits_of: Callable[[pytest.Function], Traits] = traits_of_item,
) -> None:
    """Reduces the collected tests to a sample. Skipped tests stay, so that they are reported."""
    skipped = {item.nodeid for item in items if item.get_closest_marker("skip")}
    chosen = sample({item.nodeid: traits_of(item) for item in items if item.nodeid not in skipped})
    items[:] = [item for item in items if item.nodeid in chosen or item.nodeid in skipped]
