import os
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import sampling, waiting
from runner import catalog
from runner.stage import Stage

# These belong to other parts, and run only when they are named.
collect_ignore = ["test_networks.py", "test_regions.py", "test_upgrade.py"]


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
        "--patience", type=float, default=waiting.PATIENCE, help="seconds that a step may take"
    )
    add = parser.getgroup("generated scenarios").addoption
    add("--whole", action="store_true", help="play the whole set instead of a sample")
    add("--seed", type=int, default=1, help="draws the sample, the grants and the pairs")
    add("--pairs", type=int, default=30, help="pairs of events per wrapper in the whole set")
    add("--draws", type=int, default=6, help="drawn cases per pair of options in the whole set")
    add("--cases", default="", metavar="REGEX", help="play only the cases whose names match")
    add("--replay", type=Path, metavar="FILE", help="play the scenarios that a failure printed")
    add("--slack", type=float, help="seconds by which cancel and close may exceed their bounds")
    add("--concurrency", type=int, help="cases that each worker plays at a time")
    add = parser.getgroup("the matrix of networks, which also takes --seed").addoption
    add("--triples", action="store_true", help="cover each triple of values instead of each pair")
    add("--case", action="append", metavar="VALUE,..", help="play only this combination")
    add = parser.getgroup("the regions").addoption
    add("--clients-of", metavar="RELEASE", help="play the clients of the last release's commit")


def chosen(config: pytest.Config) -> list[str]:
    subjects: list[str] = config.getoption("subjects").split(",")
    if unknown := set(subjects) - catalog.SUBJECTS.keys():
        raise pytest.UsageError(f"not in subjects.yaml: {', '.join(unknown)}")
    return subjects


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "subject" in metafunc.fixturenames:
        metafunc.parametrize("subject", chosen(metafunc.config))
    if "trial" in metafunc.fixturenames:
        trials = list(catalog.trials(chosen(metafunc.config)))
        if sampling.IS_SHORT:
            trials = [trial for trial in trials if not trial.excuse]
        # A worker runs one cluster at a time, so the trials of a cluster stay together.
        trials.sort(key=lambda trial: trial.scenario.get("cluster", ""))
        metafunc.parametrize("trial", trials, ids=lambda trial: trial.name)


def traits_of(item: pytest.Function) -> sampling.Traits:
    trial = sampling.parameters_of(item).get("trial")
    return trial.traits() if isinstance(trial, catalog.Trial) else sampling.traits_of_item(item)


# It comes after -k, so that the sample is drawn from the selected tests.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    if sampling.IS_SHORT:
        sampling.keep_sample(items, traits_of)


@pytest.fixture
def subjects(pytestconfig: pytest.Config) -> list[str]:
    return chosen(pytestconfig)


@pytest.fixture(scope="session")
def stage(pytestconfig: pytest.Config) -> Iterator[Stage]:
    waiting.PATIENCE = pytestconfig.getoption("patience")
    commands = dict(driver.split("=", 1) for driver in pytestconfig.getoption("driver"))
    stage = Stage(os.environ["TENURE_BIN"], commands)
    yield stage
    stage.stop()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """No skip is silent."""
    reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", []))
    for reason, count in sorted(reasons.items()):
        terminalreporter.write_line(f"{count:4} {reason}")
    reports = [one for how in ("passed", "failed") for one in terminalreporter.stats.get(how, [])]
    if played := sum(dict(report.user_properties).get("generated", 0) for report in reports):
        terminalreporter.write_line(f"{played:4} generated cases were played")
