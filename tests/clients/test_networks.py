"""No network may make a client worse than that of the last release."""

from __future__ import annotations

import itertools
import os

import pytest

from harness.names import has_namespaces
from networks.cases import FACTORS, FIXED, SAMPLE, Case, covering, parse
from networks.comparison import findings
from networks.invariants import Verdict
from networks.play import play
from networks.releases import RELEASE, Drivers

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


@pytest.fixture(scope="session")
def drivers(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Drivers:
    given = dict(driver.split("=", 1) for driver in pytestconfig.getoption("driver"))
    return Drivers(tmp_path_factory.mktemp("releases"), given)


def test_case(
    case: Case, subjects: list[str], drivers: Drivers, pytestconfig: pytest.Config
) -> None:
    if case.route in ("name", "gateway") and not has_namespaces():
        pytest.skip("a hosts file of its own needs user namespaces")
    if not (clients := [subject for subject in subjects if subject in CLIENTS]):
        raise pytest.UsageError(f"the matrix plays only {', '.join(CLIENTS)}")

    def play_with(subjects: list[str], release: str | None) -> dict[str, Verdict]:
        release = release or pytestconfig.getoption("clients_of")
        verdicts = play(os.environ["TENURE_BIN"], case, drivers.commands(subjects, release))
        for subject, it in verdicts.items():
            print(
                f"{release or 'today'} {subject}:",
                it.summary,
                *it.violations,
                *it.failures,
                sep=" | ",
            )
        return verdicts

    if found := findings(play_with, clients):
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
    ("today", "released", "counts"),
    [
        # Each letter is one play, which passes or fails.
        ("p", "", False),
        ("fp", "", False),
        ("ff", "f", False),
        ("ff", "pf", False),
        ("ffp", "pp", False),
        ("fff", "ppf", False),
        ("fff", "ppp", True),
    ],
)
def test_only_a_repeated_difference_counts(today: str, released: str, counts: bool) -> None:
    plays = {None: list(today), RELEASE: list(released)}

    def scripted(subjects: list[str], release: str | None) -> dict[str, Verdict]:
        failures = ["a call failed"] * (plays[release].pop(0) == "f")
        return {subject: Verdict([], failures, "") for subject in subjects}

    assert bool(findings(scripted, ["go"])) == counts
    assert not any(plays.values())
