from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator

import pytest

from runner import catalog, judge
from runner.stage import Stage


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--subjects", default=",".join(catalog.SUBJECTS), help="names, with commas")
    parser.addoption(
        "--driver",
        action="append",
        default=[],
        metavar="SUBJECT=COMMAND",
        help="starts a subject with another command",
    )
    parser.addoption(
        "--patience", type=float, default=judge.PATIENCE, help="seconds that a step may take"
    )


def chosen(config: pytest.Config) -> list[str]:
    subjects: list[str] = config.getoption("subjects").split(",")
    if unknown := set(subjects) - catalog.SUBJECTS.keys():
        raise pytest.UsageError(f"not in subjects.yaml: {', '.join(unknown)}")
    return subjects


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "trial" in metafunc.fixturenames:
        trials = list(catalog.trials(chosen(metafunc.config)))
        # A worker runs one cluster at a time, so the trials of a cluster stay together.
        trials.sort(key=lambda trial: trial.scenario.get("cluster", ""))
        metafunc.parametrize("trial", trials, ids=lambda trial: trial.name)


@pytest.fixture
def subjects(pytestconfig: pytest.Config) -> list[str]:
    return chosen(pytestconfig)


@pytest.fixture(scope="session")
def stage(pytestconfig: pytest.Config) -> Iterator[Stage]:
    judge.PATIENCE = pytestconfig.getoption("patience")
    commands = dict(driver.split("=", 1) for driver in pytestconfig.getoption("driver"))
    stage = Stage(os.environ["TENURE_BIN"], commands)
    yield stage
    stage.stop()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """No skip is silent."""
    reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", []))
    for reason, count in sorted(reasons.items()):
        terminalreporter.write_line(f"{count:4} {reason}")
