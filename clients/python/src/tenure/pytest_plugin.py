"""The pytest plugin of this package. It is there when the package is installed."""

from collections.abc import Iterator

import pytest

from tenure.testing import Cluster


@pytest.fixture
def tenure_cluster() -> Iterator[Cluster]:
    """A pytest fixture that starts a one-node Tenure cluster for a test, and stops it afterwards.
    Use it to create clients, move the cluster's clock and inject faults."""
    with Cluster() as cluster:
        yield cluster
