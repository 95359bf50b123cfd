"""The pytest plugin of this package. It is there when the package is installed."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tenure.testing import Cluster

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def tenure_cluster() -> Iterator[Cluster]:
    """A pytest fixture that starts a one-node Tenure cluster for a test, and stops it afterwards.
    Use it to create clients, move the cluster's clock and inject faults."""
    with Cluster() as cluster:
        yield cluster
