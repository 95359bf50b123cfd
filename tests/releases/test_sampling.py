"""The sample of a short run leaves out no scenario, wrapper or application."""

import importlib
import itertools

from checkouts import ROOT
from sampling import sample, traits_of_test, traits_of_trial


def test_each_scenario_wrapper_and_database_is_played(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "tests/clients")
    catalog = importlib.import_module("runner.catalog")
    trials = [trial for trial in catalog.trials(list(catalog.SUBJECTS)) if not trial.excuse]
    names = sample({trial.name: traits_of_trial(trial) for trial in trials})
    chosen = [trial for trial in trials if trial.name in names]
    assert len(chosen) < len(trials) / 10
    assert {it.scenario["name"] for it in chosen} == {it.scenario["name"] for it in trials}
    assert {it.wrapper for it in chosen} == {it.wrapper for it in trials}
    assert {to for it in chosen for to in it.targets} == {to for it in trials for to in it.targets}


def test_each_application_and_case_is_played_in_any_order_of_collection():
    tests = {
        name + handler: traits_of_test("file", "test", {"name": name, "handler": handler})
        for name, handler in itertools.product("abc", "12345")
    }
    chosen = sample(tests)
    assert len(chosen) == 5
    assert set("".join(chosen)) == set("abc12345")
    assert sample(dict(reversed(tests.items()))) == chosen


def test_each_language_runs_each_test():
    tests = {
        f"{function} {subject}": traits_of_test("file", function, {"subject": subject})
        for function, subject in itertools.product("ab", ["go", "rust", "rust-blocking"])
    }
    chosen = sorted(name.removesuffix("-blocking") for name in sample(tests))
    assert chosen == ["a go", "a rust", "b go", "b rust"]
