"""The commands and the proxy, while the nodes' own addresses are unreachable."""

import json
import os
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import pytest

from caller import new_key, post
from harness.nginx import nginx, serving
from harness.one_address import OneAddress
from harness.ports import free_address, listens
from harness.processes import Process
from harness.waiting import START_UP, wait_for

KINDS = [pytest.param(kind, marks=pytest.mark.xdist_group(kind)) for kind in ("plain", "secured")]
OPERATOR = ("status", "cluster health", "top", "quota list", "backup save tenure.backup")


@pytest.fixture(scope="module", params=KINDS)
def cluster(request: pytest.FixtureRequest) -> Iterator[OneAddress]:
    cluster = OneAddress(os.environ["TENURE_BIN"], 3, secured=request.param == "secured")
    yield cluster
    cluster.stop()


def ok(cluster: OneAddress, command: str, **variables: str) -> Any:
    ended = cluster.run("-o", "json", *command.split(), **variables)
    assert ended.returncode == 0, ended
    return json.loads(ended.stdout)


def fails(cluster: OneAddress, command: str, code: int, **variables: str) -> str:
    ended = cluster.run(*command.split(), **variables)
    assert ended.returncode == code, ended
    return (ended.stdout + ended.stderr).decode()


def backed_up(cluster: OneAddress) -> list[int]:
    """The nodes whose metrics count a backup."""
    context, headers = None, {}
    url = cluster.environment["TENURE_ENDPOINTS"] + "/metrics"
    if cluster.secured:
        context = ssl.create_default_context(cafile=cluster.environment["TENURE_CA"])
        credential = Path(cluster.environment["TENURE_CREDENTIAL_FILE"]).read_text().strip()
        headers["Authorization"] = f"Bearer {credential}"
    else:
        url = f"http://{url}"
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))

    def age(node: int) -> float:
        with opener.open(Request(url, headers=headers | {"X-Tenure-Node": str(node)})) as answer:
            return float(answer.read().split(b"\ntenure_backup_age_seconds ")[1].split()[0])

    return [node for node in cluster.bound if age(node) < float("inf")]


def test_a_backup_counts_on_the_node_that_wrote_it(cluster: OneAddress) -> None:
    fails(cluster, "backup save /dev/full", 1)
    assert backed_up(cluster) == []
    (cluster.folder / "piped").write_bytes(cluster.run("backup", "save", "-").stdout)
    writer = ok(cluster, "backup verify piped")["node"]
    wait_for(lambda: backed_up(cluster) == [writer], "the backup counts")


def test_the_commands_for_records(cluster: OneAddress) -> None:
    for ending in ("release", "abandon", "complete --text sent"):
        token = ok(cluster, "acquire mail a")["token"]
        ok(cluster, f"extend mail a --token {token} --lease 1m")
        ok(cluster, f"{ending} mail a --token {token}")
    assert ok(cluster, "get mail a")["token"] == ok(cluster, "wait mail a")["token"] == token
    assert [record["key"] for record in ok(cluster, "list mail")["records"]] == ["a"]
    ok(cluster, "forget mail a")
    ok(cluster, "purge")
    first = ok(cluster, "run --scope job --key a -- date +%s%N")
    assert ok(cluster, "run --scope job --key a -- date +%s%N") == first
    assert ok(cluster, "output job a") == first


def test_the_commands_for_operators(cluster: OneAddress) -> None:
    for command in (*OPERATOR, "cluster snapshot", "lease policy payouts manual", "log-name a b"):
        ok(cluster, command)


def test_a_scrub_reaches_each_member(cluster: OneAddress) -> None:
    secret = os.urandom(16).hex()
    token = ok(cluster, "acquire people ada")["token"]
    ok(cluster, f"complete people ada --token {token} --text {secret}")
    search = ["grep", "-rqaFs", "-D", "skip", secret, str(cluster.folder)]
    assert subprocess.call(search) == 0
    assert ok(cluster, "erase people --all --expect 1 --scrub")["scrubbed"] == [1, 2, 3]
    assert subprocess.call(search) != 0


def test_with_only_an_rpc_port_a_command_works_or_says_what_it_needs(cluster: OneAddress) -> None:
    variables = {"TENURE_ENDPOINTS": cluster.bound[1][1]}
    if cluster.secured:
        variables["TENURE_CA"] = "cluster/ca.crt"
    ok(cluster, "list mail", **variables)
    for command in ("cluster health --deadline 2s", "backup save never"):
        assert "needs an HTTP address" in fails(cluster, command, 8, **variables)


def test_an_error_names_its_cause(cluster: OneAddress, stack: ExitStack) -> None:
    def cause(endpoint: str, **variables: str) -> str:
        said = fails(cluster, f"get a b --deadline 3s --endpoints {endpoint}", 8, **variables)
        assert "There is no leader" not in said
        return said

    if cluster.secured:
        assert "not valid for name" in cause(f"{cluster.unnamed},{free_address()}")
        assert "speaks only TLS" in cause(cluster.http[0], TENURE_CA="", TENURE_CREDENTIAL_FILE="")
        fails(cluster, "get a b", 12, TENURE_CREDENTIAL_FILE="")
        ok(cluster, "credential create --role worker:mail --out worker")
        fails(cluster, "get mail b", 3, TENURE_CREDENTIAL_FILE="worker")
        fails(cluster, "get other b", 12, TENURE_CREDENTIAL_FILE="worker")
    else:
        assert "Connection refused" in cause(free_address())
        assert "502 Bad Gateway" in cause(stack.enter_context(nginx([free_address()])))
        default = stack.enter_context(nginx([cluster.bound[1][0]]))
        assert "a gateway must pass them on" in cause(default)


def test_the_proxy_and_the_commands_outlast_the_leader(
    cluster: OneAddress, stack: ExitStack
) -> None:
    upstream, front, key = free_address(), free_address(), new_key()
    stack.enter_context(
        serving(f"server {{ listen {upstream}; return 201 $request_id; }}", upstream)
    )
    command = [cluster.binary, "proxy", "--service=shop", "--principal-header=User"]
    command += [f"--listen={front}", f"--upstream=http://{upstream}"]
    stack.enter_context(Process(command, env=cluster.environment))
    wait_for(lambda: listens(front), "the proxy listens", START_UP)
    first = post(front, "/orders", key)
    assert first.status == 201

    leader = ok(cluster, "cluster health")["leader"]
    cluster.kill(leader)
    wait_for(lambda: post(front, "/orders", new_key()).status == 201, "it serves", START_UP)
    assert post(front, "/orders", key).body == first.body
    assert ok(cluster, "backup save later")["node"] != leader
