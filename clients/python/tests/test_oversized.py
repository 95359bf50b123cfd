"""Tests of results that exceed the cluster's maximum result size."""

from typing import TYPE_CHECKING

import pytest

from cluster import Cluster, find_binary
from tenure import Client, ResultNotKept

if TYPE_CHECKING:
    from pathlib import Path


def test_an_oversized_result_is_logged_and_not_kept(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    limited = Cluster(find_binary(), tmp_path, "--nodes", "1", TENURE_MAX_RESULT_SIZE="s=4KiB")
    with limited as cluster, Client(cluster.endpoints) as client:
        client.once("s", "small", lambda: "x")
        assert "not kept" not in caplog.text
        client.once("s", "large", lambda: "x" * 5000)
        assert "a result in s was not kept" in caplog.text
        assert "the limit is 4096" in caplog.text
        with pytest.raises(ResultNotKept):
            client.once("s", "large", lambda: "again")
