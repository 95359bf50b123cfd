"""The clients work on each network of the supported range, and keep their invariants on all."""

import itertools
import os

import pytest

from harness.names import has_namespaces
from networks.cases import FACTORS, FIXED, SAMPLE, Case, covering, parse
from networks.invariants import Verdict, findings
from networks.play import play
from runner.catalog import SUBJECTS

CLIENTS = ("rust", "python-threads", "python-asyncio", "typescript", "go", "java-blocking")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "case" not in metafunc.fixturenames:
        return
    option = metafunc.config.option
    if option.case:
        try:
            cases = {name: parse(name) for name in option.case}
        except ValueError as error:
            pytest.exit(f"--case: {error}", pytest.ExitCode.USAGE_ERROR)
    elif os.environ.get("TENURE_TEST_SHORT"):
        cases = SAMPLE
    else:
        generated = covering(3 if option.triples else 2, option.seed)
        cases = FIXED | SAMPLE | {case.name: case for case in generated}
    metafunc.parametrize("case", cases.values(), ids=list(cases))


def test_case(case: Case, subjects: list[str], pytestconfig: pytest.Config) -> None:
    if case.route in ("name", "gateway") and not has_namespaces():
        pytest.skip("a hosts file of its own needs user namespaces")
    if not (clients := [subject for subject in subjects if subject in CLIENTS]):
        raise pytest.UsageError(f"the matrix plays only {', '.join(CLIENTS)}")
    commands = {name: SUBJECTS[name]["command"] for name in clients}
    commands |= dict(driver.split("=", 1) for driver in pytestconfig.getoption("driver"))

    def play_with(subjects: list[str]) -> dict[str, Verdict]:
        verdicts = play(os.environ["TENURE_BIN"], case, {it: commands[it] for it in subjects})
        for subject, it in verdicts.items():
            print(subject, it.summary, *it.violations, *it.failures, sep=" | ")
        return verdicts

    if found := findings(play_with, clients, case):
        pytest.fail("\n".join([case.name, *found]), pytrace=False)


@pytest.mark.parametrize("strength", [2, 3])
def test_each_combination_is_covered(strength: int) -> None:
    cases = covering(strength, seed=5)
    for names in itertools.combinations(FACTORS, strength):
        played = {tuple(getattr(case, name) for name in names) for case in cases}
        assert played == set(itertools.product(*(FACTORS[name] for name in names)))
    assert len(cases) < {2: 40, 3: 180}[strength]
    assert cases == covering(strength, seed=5) != covering(strength, seed=6)


@pytest.mark.parametrize(
    ("network", "outcomes", "counts"),
    [
        # Each letter is one play, which passes, fails or violates an invariant.
        ("far", "p", False),
        ("far", "ffp", False),
        ("far", "fff", True),
        ("far", "fv", True),
        ("slow-responses", "f", False),
        ("slow-responses", "v", True),
    ],
)
def test_a_failure_counts_if_it_is_repeated_within_the_supported_range(
    network: str, outcomes: str, counts: bool
) -> None:
    plays = list(outcomes)

    def scripted(subjects: list[str]) -> dict[str, Verdict]:
        outcome = plays.pop(0)
        verdict = Verdict(["a leak"] * (outcome == "v"), ["a failure"] * (outcome == "f"), "")
        return dict.fromkeys(subjects, verdict)

    case = parse(f"list,plain,{network},none,busy,leader")
    assert bool(findings(scripted, ["go"], case)) == counts
    assert not plays
