import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from harness import sampling
from rig import COMMANDS, App, Site


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "name" not in metafunc.fixturenames:
        return
    names = (os.environ.get("TENURE_APPS") or ",".join(COMMANDS)).split(",")
    if unknown := set(names) - COMMANDS.keys():
        raise pytest.UsageError(f"unknown applications in TENURE_APPS: {', '.join(unknown)}")
    for mark in metafunc.definition.iter_markers("only"):
        names = [name for name in names if name in mark.args]
    for mark in metafunc.definition.iter_markers("without"):
        names = [name for name in names if name not in mark.args]
    # The tests of one application stay on one worker, which starts it once.
    metafunc.parametrize("name", [pytest.param(n, marks=pytest.mark.xdist_group(n)) for n in names])


# It comes after -k, so that the sample is drawn from the selected tests.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    if sampling.IS_SHORT:
        sampling.keep_sample(items)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture(scope="session")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, tmp_path_factory.mktemp("site"))


@pytest.fixture(scope="session")
def running(site: Site) -> Iterator[Callable[[str], App]]:
    apps: dict[str, App] = {}

    def find(name: str) -> App:
        if name not in apps or not apps[name].is_alive():
            apps[name] = App(session, site, name)
        return apps[name]

    with ExitStack() as session:
        yield find


@pytest.fixture
def app(running: Callable[[str], App], name: str) -> App:
    return running(name)
