"""The thread that looks up a host name does not disturb the mocks of a program, or its exit."""

import socket
import subprocess
import sys
from typing import Any
from unittest import mock

import pytest

from cluster import PATIENCE
from tenure import Absent, Client, Unavailable, testing
from test_exits import environment

FINALIZER = """
import sys, tenure

class Job:
    def __init__(self):
        self.client = tenure.Client(sys.argv[1])
        self.token = self.client.acquire("s", "k").token
        self.client.close()

    def __del__(self):
        self.client.release("s", "k", self.token)

job = Job()
"""


@pytest.fixture
def named(tenure_cluster: testing.Cluster) -> str:
    return tenure_cluster.endpoints[0].replace("127.0.0.1", "localhost")


@pytest.mark.parametrize("target", ["threading.Thread", "threading.Thread.start"])
def test_a_test_that_mocks_threads(named: str, target: str) -> None:
    with mock.patch(target) as mocked, Client(named, timeout=PATIENCE) as client:
        assert isinstance(client.get("s", "k"), Absent)
    mocked.assert_not_called()


def test_an_outage_through_a_mock_of_create_connection(named: str) -> None:
    with mock.patch("socket.create_connection", side_effect=ConnectionRefusedError):
        with Client(named, timeout=0.1) as client, pytest.raises(Unavailable):
            client.get("s", "k")


def test_a_replaced_create_connection_gets_the_name(named: str) -> None:
    def tunnel(address: tuple[str, int], *more: Any) -> socket.socket:
        hosts.add(address[0])
        return real(address, *more)

    real = socket.create_connection
    hosts: set[str] = set()
    with mock.patch("socket.create_connection", tunnel), Client(named, timeout=PATIENCE) as client:
        client.get("s", "k")
    assert hosts == {"localhost"}


def test_a_finalizer_connects_at_the_exit(named: str) -> None:
    command = [sys.executable, "-c", FINALIZER, named]
    subprocess.run(command, env=environment(), timeout=PATIENCE, check=True)
    with Client(named, timeout=PATIENCE) as client:
        assert isinstance(client.get("s", "k"), Absent)
