"""Tests that this client and `tenure run` have the defaults and limits of all clients."""

import inspect
import json
import re
import subprocess
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from cluster import find_binary
from scripted import Node
from tenure import AsyncClient, Client, InvalidArgument
from tenure._internal.value import defaults

if TYPE_CHECKING:
    from cluster import Cluster

TABLE = Path(__file__).parents[3] / "crates" / "api" / "tests" / "defaults.json"
LEFT_TO_THE_NODE = {"ttl_ms", "ttl_min_ms", "ttl_max_ms"}


def test_the_defaults_are_those_of_all_clients() -> None:
    table = json.loads(TABLE.read_text())
    mine = {
        name.lower() if name in ("HEARTBEATS", "MARGIN_PART") else f"{name.lower()}_ms": value
        for name, value in vars(defaults).items()
        if name.isupper()
    }
    in_ms = {name: value * 1000 if name.endswith("_ms") else value for name, value in mine.items()}
    assert in_ms == {name: value for name, value in table.items() if name not in LEFT_TO_THE_NODE}


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_the_clients_use_the_defaults(kind: type[Client | AsyncClient]) -> None:
    for call in (kind.once, kind.lease):
        parameters = inspect.signature(call).parameters
        assert parameters["wait"].default == defaults.WAIT == 0
        assert parameters["lease"].default == defaults.LEASE
    with_defaults = kind("a:1")._cluster
    assert with_defaults.timeout == defaults.TIMEOUT
    assert with_defaults.send_timeout == defaults.SEND_TIMEOUT
    assert with_defaults.dial_timeout == defaults.DIAL_TIMEOUT


def test_a_wait_is_at_most_a_day() -> None:
    client = Node().client()
    client.once("s", "k", int, wait=timedelta(days=1))
    with pytest.raises(InvalidArgument, match="wait: must be at most 86400 seconds"):
        client.once("s", "k", int, wait=timedelta(days=1, seconds=1))


def tenure_run(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [find_binary(), "run", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_tenure_run_has_the_defaults_of_all_clients() -> None:
    table = json.loads(TABLE.read_text())
    units = {"s": 1000, "h": 60 * 60 * 1000}
    help_text = tenure_run("--help").stdout
    flags = {"lease": "lease_ms", "ttl": "ttl_ms", "wait": "wait_ms", "deadline": "timeout_ms"}
    for flag, name in flags.items():
        help_of_flag = help_text.split(f" --{flag} <DURATION>")[1].split(" --")[0]
        default = re.search(r"\[default:\s+(\d+)([sh])[],]", help_of_flag)
        assert default is not None, flag
        assert int(default[1]) * units[default[2]] == table[name], flag


def test_tenure_run_waits_at_most_as_long_as_all_clients(cluster: Cluster, key: str) -> None:
    longest = json.loads(TABLE.read_text())["wait_max_ms"]
    endpoints = ",".join(cluster.endpoints)
    name = ("--scope", "defaults", "--key", key, "--endpoints", endpoints)
    refused = tenure_run(*name, "--wait", f"{longest + 1}ms", "--", "true")
    assert refused.returncode == 2
    assert "wait: must be at most 24 h" in refused.stderr
    assert tenure_run(*name, "--wait", f"{longest}ms", "--", "true").returncode == 0
