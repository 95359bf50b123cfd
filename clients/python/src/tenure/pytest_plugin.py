"""The pytest plugin of this package. It is there when the package is installed."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tenure.testing import Cluster

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def tenure_cluster() -> Iterator[Cluster]:
    """A cluster of one node, new for this test, whose time and faults the test controls: see
    :mod:`tenure.testing`."""
    with Cluster() as cluster:
        yield cluster
