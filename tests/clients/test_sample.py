"""The sample of a short run leaves out no scenario, wrapper or database."""

from harness.sampling import sample
from runner import catalog


def test_each_scenario_wrapper_and_database_is_played() -> None:
    trials = [trial for trial in catalog.trials(list(catalog.SUBJECTS)) if not trial.excuse]
    names = sample({trial.name: trial.traits() for trial in trials})
    chosen = [trial for trial in trials if trial.name in names]
    assert len(chosen) < len(trials) / 10
    assert {it.scenario["name"] for it in chosen} == {it.scenario["name"] for it in trials}
    assert {it.wrapper for it in chosen} == {it.wrapper for it in trials}
    assert {to for it in chosen for to in it.targets} == {to for it in trials for to in it.targets}
    assert {it.case for it in chosen} >= {it.case for it in trials if "each_case" in it.scenario}
