"""A real cluster for all tests, and its clients."""

import math
import os
import uuid
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from cluster import Cluster, find_binary
from proxy import Proxy
from tenure import Client
from tenure._internal.value.defaults import PAUSE_MIN
from tenure.held import current

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(find_binary(), tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with Client(cluster.endpoints, holder="test") as made:
        yield made


@pytest.fixture
def proxies(cluster: Cluster) -> Iterator[list[Proxy]]:
    """A proxy in front of each node."""
    made = [Proxy(endpoint) for endpoint in cluster.endpoints]
    yield made
    for proxy in made:
        proxy.close()


@pytest.fixture
def proxied(proxies: list[Proxy]) -> Iterator[Client]:
    """A client that uses only the proxies."""
    endpoints = [proxy.endpoint for proxy in proxies]
    with Client(endpoints, holder="proxied", follow_leader=False) as made:
        yield made


@pytest.fixture
def few_tries(monkeypatch: pytest.MonkeyPatch) -> None:
    """A call gives up after four tries, because its next pause would end after its deadline. So a
    call that must fail needs no short timeout, in which a busy machine may send nothing."""
    monkeypatch.setattr(
        "tenure._internal.call.delivery._jittered",
        lambda pause: pause if pause <= 4 * PAUSE_MIN else math.inf,
    )


@pytest.fixture(autouse=True)
def _warnings_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    """Celery's test worker leaves the root logger at ERROR."""
    caplog.set_level("WARNING", "tenure")


@pytest.fixture(autouse=True)
def _no_lease_stays_current() -> Iterator[None]:
    """test_stopping.py also interrupts the calls that set and reset this variable."""
    before = current.get()
    yield
    current.set(before)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def key() -> str:
    return str(uuid.uuid4())


# As if the package were installed.
pytest_plugins = ["tenure.pytest_plugin"]
os.environ.setdefault("TENURE_BIN", find_binary())
PACKAGE = Path(__file__).parent.parent
os.environ.setdefault("POWERTOOLS_LOG_LEVEL", "CRITICAL")
