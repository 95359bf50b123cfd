"""The manual's lines for nginx and HAProxy, while nodes are silent."""

import json
import os
import re
import ssl
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any

import pytest

from harness import waiting
from harness.haproxy import haproxy
from harness.nodes import QUICK, Nodes
from harness.one_address import MANUAL, OneAddress, with_addresses
from harness.ports import free_address
from harness.waiting import polls
from tenure import Client, Payload

ONE_SEND = {"timeout": 8, "send_timeout": 8}
"""A call fails if it waits for a silent node until its send times out."""
CALLS = 6
"""Enough concurrent calls to reach each node."""
FRONTEND = """
frontend clients
  mode tcp
  timeout client 10m
  bind {address}
  default_backend tenure
"""
only_in_full_runs = pytest.mark.skipif(
    bool(os.environ.get("TENURE_TEST_SHORT")), reason="by design: it waits for seconds"
)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as made:
        yield made


def behind_nginx(stack: ExitStack) -> OneAddress:
    # After a quick election, nginx could still pass requests to the old leader, as to a follower.
    cluster = OneAddress(os.environ["TENURE_BIN"], 3, flags=["--silent-leader-timeout-ms=0"])
    stack.callback(cluster.stop)
    return cluster


def behind_haproxy(stack: ExitStack, *, cuts: bool) -> tuple[Nodes, str]:
    """With ``cuts``, it has the line that closes the connections of a node that fails its check."""
    nodes = Nodes(os.environ["TENURE_BIN"], fronts="firewalls", flags=QUICK, secured=True)
    stack.callback(nodes.stop)
    nodes.leader()
    backend, option = re.findall(r"```haproxy\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    backend = backend.replace("  server ", option * cuts + "  server ", 1)
    backend = backend.replace("/etc/haproxy/tenure-", f"{nodes.folder}/cluster/")
    address, file = free_address(), nodes.folder / "haproxy.cfg"
    file.write_text(FRONTEND.format(address=address) + with_addresses(backend, nodes))
    stack.enter_context(haproxy(file, address))
    return nodes, address


def clients_of(stack: ExitStack, nodes: Nodes, address: str, **settings: Any) -> list[Client]:
    """Each has made a call, so their open connections lead to different nodes."""
    files = nodes.folder / "cluster"
    if nodes.secured:
        credential = (files / "admin.credential").read_text().strip()
        settings |= {"ca": str(files / "ca.crt"), "credential": credential}
    clients = [stack.enter_context(Client(address, **settings)) for _ in range(CALLS)]
    for client in clients:
        client.get("gateway", "none")
    return clients


def call_each(clients: list[Client]) -> None:
    def call(client: Client) -> int:
        runs: list[None] = []
        client.once("gateway", uuid.uuid4().hex, lambda: runs.append(None))
        return len(runs)

    with ThreadPoolExecutor(len(clients)) as pool:
        assert list(pool.map(call, clients)) == [1] * len(clients)


def livez(address: str) -> int:
    with closing(HTTPConnection(address, timeout=waiting.PATIENCE)) as connection:
        connection.request("GET", "/livez")
        return connection.getresponse().status


def a_follower(nodes: Nodes) -> int:
    return min(nodes.bound.keys() - {nodes.leader()})


def test_nginx_with_a_silent_leader(stack: ExitStack) -> None:
    cluster = behind_nginx(stack)
    clients = clients_of(stack, cluster, cluster.gateway, **ONE_SEND)
    cluster.freeze(cluster.leader())
    call_each(clients)


@only_in_full_runs
def test_nginx_with_a_silent_follower(stack: ExitStack) -> None:
    cluster = behind_nginx(stack)
    clients = clients_of(stack, cluster, cluster.gateway, timeout=waiting.PATIENCE)
    hurried = clients_of(stack, cluster, cluster.gateway, **ONE_SEND)
    cluster.freeze(a_follower(cluster))
    # The questions of these clients take the node out of use for all.
    call_each(clients)
    call_each(hurried)


@only_in_full_runs
def test_nginx_serves_right_after_a_stall_of_all_nodes(stack: ExitStack) -> None:
    cluster = behind_nginx(stack)
    for node in cluster.bound:
        cluster.freeze(node)
    assert livez(cluster.gateway) >= 500
    cluster.heal()
    cluster.leader()
    # Without the backup lines, nginx would respond with 502 and try no node.
    assert livez(cluster.gateway) != 502


@pytest.mark.parametrize("cuts", [pytest.param(False, marks=only_in_full_runs), True])
def test_haproxy_with_a_silent_node(stack: ExitStack, cuts: bool) -> None:
    """Only the further line saves the requests at a follower."""
    nodes, address = behind_haproxy(stack, cuts=cuts)
    clients = clients_of(stack, nodes, address, **ONE_SEND)
    nodes.freeze(a_follower(nodes) if cuts else nodes.leader())
    call_each(clients)


@only_in_full_runs
@pytest.mark.parametrize("cuts", [False, True])
def test_haproxy_through_a_slow_election(stack: ExitStack, cuts: bool) -> None:
    nodes, address = behind_haproxy(stack, cuts=cuts)
    holder, waiter, *others = clients_of(stack, nodes, address, timeout=waiting.PATIENCE)
    pool = stack.enter_context(ThreadPoolExecutor(2))
    with holder.lease("gateway", "held", lease=20) as lease:
        duplicate = pool.submit(
            waiter.once, "gateway", "held", lambda: "again", wait=waiting.PATIENCE
        )
        leader = nodes.leader()
        survivor, late = sorted(nodes.bound.keys() - {leader})
        bystander = connection_to(stack, nodes, address, survivor)
        # The survivor needs a second vote.
        nodes.freeze(late)
        nodes.freeze(leader)
        calling = pool.submit(call_each, others)
        # That takes three seconds, unless the survivor begins a term.
        assert any(readyz(bystander) != 200 for _ in polls()), "the survivor stays ready"
        assert not cuts or any(readyz(bystander) is None for _ in polls()), "nothing was cut"
        nodes.thaw(late)
        nodes.leader()
        # Not later, because a node closes a connection that is idle for 30 seconds.
        assert cuts or readyz(bystander) is not None
        calling.result()
        lease.complete(Payload.of_json("first"))
    assert duplicate.result().value == "first"


def connection_to(stack: ExitStack, nodes: Nodes, address: str, node: int) -> HTTPSConnection:
    """A connection through the load balancer that has reached this node."""
    tls = ssl.create_default_context(cafile=nodes.folder / "cluster/ca.crt")
    credential = (nodes.folder / "cluster/admin.credential").read_text().strip()
    login = {"Authorization": f"Bearer {credential}"}
    for _ in polls():
        connection = HTTPSConnection(address, timeout=waiting.PATIENCE, context=tls)
        stack.callback(connection.close)
        connection.auto_open = 0
        with suppress(OSError):
            connection.connect()
            connection.request("GET", "/v1/cluster", None, login)
            if json.load(connection.getresponse())["id"] == node:
                return connection
    raise AssertionError(f"no connection has reached node {node}")


def readyz(connection: HTTPSConnection) -> int | None:
    """The status, or None if the connection has been closed."""
    try:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        response.read()
    except OSError, HTTPException:
        return None
    return response.status
