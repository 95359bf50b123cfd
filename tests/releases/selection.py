"""A pytest plugin for suites.py. It runs each test once, however many releases have it, and skips
the released tests that excluded.yaml names. A short run plays a sample of the released tests."""

from __future__ import annotations

import hashlib
import inspect
import os
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import pytest
import yaml

from checkouts import IS_SHORT
from sampling import Traits, sample, traits_of_test, traits_of_trial

EXCLUDED = yaml.safe_load(Path(__file__).with_name("excluded.yaml").read_text())
# These fields of a scenario say who plays it, and not what is played.
CASTING = ("name", "wrappers", "needs", "lacks", "cases", "each")
DIGESTS: dict[int, str] = {}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--write-played", type=Path, help="for a release: lists what this run plays")
    parser.addoption("--skip-played", type=Path, help="leaves out what this file lists")


def parameters_of(item: pytest.Function) -> dict[str, object]:
    return item.callspec.params if hasattr(item, "callspec") else {}


def trial_of(item: pytest.Function) -> Any:
    return parameters_of(item).get("trial")


def traits_of(item: pytest.Function) -> Traits:
    if trial := trial_of(item):
        return traits_of_trial(trial)
    return traits_of_test(item.path.name, item.originalname, parameters_of(item))


def is_skipped(item: pytest.Function) -> bool:
    return bool(item.get_closest_marker("skip") or getattr(trial_of(item), "excuse", None))


def cluster_of(item: pytest.Function) -> str:
    """Empty for the default cluster, and for a test that is no trial."""
    return str(trial.scenario.get("cluster", "")) if (trial := trial_of(item)) else ""


def digest_of(scenario: dict[str, object]) -> str:
    """Many trials share a scenario, and some scenarios have megabytes."""
    if id(scenario) not in DIGESTS:
        played = sorted(field for field in scenario.items() if field[0] not in CASTING)
        DIGESTS[id(scenario)] = hashlib.sha256(repr(played).encode()).hexdigest()
    return DIGESTS[id(scenario)]


def identity(item: pytest.Function) -> str:
    """Equal for trials with the same steps and players, and for tests with the same source."""
    if trial := trial_of(item):
        played = digest_of(trial.scenario)
        text = repr((str(trial.wrapper), str(trial.other), trial.targets, played))
    else:
        text = item.name + inspect.getsource(item.function)
    return hashlib.sha256(text.encode()).hexdigest()


def why_excluded(name: str) -> str | None:
    for rule in EXCLUDED:
        if any(fnmatchcase(name, pattern) for pattern in rule["tests"]):
            return str(rule["reason"])
    return None


def exclude(items: list[pytest.Function]) -> None:
    for item in items:
        if reason := why_excluded(trial.name if (trial := trial_of(item)) else item.name):
            item.add_marker(pytest.mark.skip(f"excluded: {reason}"))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    earlier, listing = config.getoption("skip_played"), config.getoption("write_played")
    played = set(earlier.read_text().split()) if earlier and earlier.exists() else set()
    if listing:
        exclude(items)
    kept, skipped = [], set[str]()
    for item in items:
        # A test that is skipped must not stand for one that would be played.
        if (same := identity(item)) not in played and not (is_skipped(item) and same in skipped):
            kept.append(item)
            (skipped if is_skipped(item) else played).add(same)
    if IS_SHORT:
        # An excuse is by design. Any other skip stays, so that it is reported.
        kept = [item for item in kept if not getattr(trial_of(item), "excuse", None)]
    if IS_SHORT and listing:
        chosen = sample({item.nodeid: traits_of(item) for item in kept if not is_skipped(item)})
        kept = [item for item in kept if item.nodeid in chosen or is_skipped(item)]
    items[:] = sorted(kept, key=cluster_of)
    if listing:
        # Each worker writes the same list.
        own = listing.with_suffix(f".{os.getpid()}")
        own.write_text("\n".join(played))
        own.replace(listing)
