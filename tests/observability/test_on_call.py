"""What an operator does about one action: find it, see what happened, and settle it."""

import json
import re
import ssl
import subprocess
import urllib.request
from base64 import urlsafe_b64encode
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from conftest import scope_of
from harness.waiting import wait_for

ALICE = scope_of("shop", "alice")


def call(cluster, path, body=None):
    """An admin's request over HTTP."""
    headers, context = {}, None
    if cluster.access:
        credential = Path(cluster.access["credential_file"]).read_text().strip()
        headers["Authorization"] = f"Bearer {credential}"
        context = ssl.create_default_context(cafile=cluster.access["ca"])
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"{cluster.url(1)}/v1/{path}", data, headers)
    with urllib.request.urlopen(request, timeout=60, context=context) as answer:
        return json.load(answer)


def each(cluster, command, bodies):
    """Sends a command for each body. Returns the names, with the tokens of the answers."""
    held = []
    for start in range(0, len(bodies), 100):
        part = bodies[start : start + 100]
        results = call(cluster, "batch", {"commands": [{command: it} for it in part]})["results"]
        for body, result in zip(part, results):
            assert result["status"] == 200, result
            token = result["body"].get("token")
            held.append({"scope": body["scope"], "key": body["key"], "token": token})
    return held


def acquire(cluster, scopes, keys):
    names = [{"scope": scope, "key": key} for scope in scopes for key in keys]
    return each(cluster, "acquire", [{**name, "lease_ms": 600_000} for name in names])


def login(cluster, **body):
    """The variables for a new credential."""
    made = call(cluster, "credentials", body)
    (cluster.folder / made["id"]).write_text(made["credential"])
    return {"TENURE_CREDENTIAL_FILE": str(cluster.folder / made["id"])}


def audit(cluster, last):
    """The events of the audit, once it has one of the kind ``last``."""
    file = cluster.folder / "audit"
    wait_for(lambda: re.search(f'"what":"{last}".*\n', file.read_text()), last)
    return [json.loads(line) for line in file.read_text().splitlines()]


def outcomes(cluster, *words, **variables):
    commands = cluster.json("history", *words, **variables)["commands"]
    return [command["outcome"] for command in reversed(commands)]


@pytest.fixture
def secured(dev, tmp_path):
    return dev("--secure", "--nodes=1", TENURE_AUDIT_LOG=str(tmp_path / "audit"))


def test_a_key_is_found_in_exactly_the_scopes_that_match_and_may_be_listed(secured):
    key, operator = "pay/é ?&+%", login(secured, role="operator")
    service = [ALICE, *(scope_of("shop", str(number)) for number in range(230))]
    scopes = [*service, "s", "z", "sho", "shoo", "shop", "shoq", "shops", "a" * 69, "é" * 100]
    acquire(secured, scopes, ["a", key, key + "2"])
    acquire(secured, ["shop.before"], ["a"])
    acquire(secured, ["shop.after"], ["z"])

    def found(prefix, *flags, caller=operator):
        page = secured.json("find", prefix, key, *flags, **caller)
        assert all(it["key"] == key and "payload" not in it for it in page["records"])
        return sorted(it["scope"] for it in page["records"]), page["scopes_searched"]

    for prefix in ("", "s", "shop", "shop."):
        expected = sorted(scope for scope in scopes if scope.startswith(prefix))
        assert found(prefix) == (expected, len(expected) + 2)
    for name in ("shop", "shop.", "shop.*"):
        assert found(name, "--principal=alice") == ([ALICE], 1)
    assert "searched " in secured.run("find", "shop", key).stderr
    assert secured.run("find", "shop", key, "--principal=bob").returncode == 3
    for wrong in (["a:b", key], ["shop", ""], ["", key, "--principal=alice"]):
        assert secured.run("find", *wrong).returncode == 2
    after = urlsafe_b64encode(b"shop:k").decode()
    assert call(secured, f"find?key=a&page_token={after}")["records"][0]["scope"] == "shoq"

    tenant = login(secured, grants={"scopes": [{"scope": ALICE, "verbs": ["list"]}]})
    assert found("", caller=tenant) == ([ALICE], 1)
    assert secured.run("find", "z", key, **tenant).returncode == 12


def test_expired_leases_of_all_pages_are_listed_oldest_first(secured):
    operator = login(secured, role="operator")
    each(secured, "complete", acquire(secured, ["mail"], [f"m{n}" for n in range(1100)])[:9])
    for scope, key in [("mail", "z"), ("cron", "y"), ("mail", "a")]:
        secured.abandoned(scope, key)
    for words, keys in [([], "zya"), (["mail"], "za"), (["mail", "--older-than=1h"], "")]:
        records = secured.json("list", "--expired", *words, **operator)["records"]
        assert "".join(record["key"] for record in records) == keys
    assert secured.run("list", "--expired", "--state=complete").returncode == 2


def test_a_listing_covers_a_service_or_says_what_it_leaves_out(secured):
    for scope, key in [(ALICE, "a"), (scope_of("shop", "bob"), "b"), ("shops", "c"), ("mail", "d")]:
        secured.abandoned(scope, key)
    each(secured, "complete", acquire(secured, ["shop", "quiet"], ["done"]))
    for role, words, keys, notice in [
        ("team:shop*", "--service shop --expired", "a b", ""),
        ("team:shop*", "--service shop --prefix b", "b", ""),
        ("team:shop*", "--service shop --page-size 1 --all", "a b done", ""),
        ("team:shop*", "shop --principal alice --expired", "a", ""),
        ("team:shop*", "shop --expired", "", "list --service=shop"),
        ("team:shop*", "--expired", "a b c", "may list: shop*"),
        ("team:shop*", "--service shopp --expired", "", "Check its name"),
        ("reader:shop", "--service shop --expired", "", "may list: shop"),
        ("reader:shop", "shop --expired", "", "shop.HASH, which this credential may not list"),
        ("worker:shop*", "--expired", "", "may not list any scope"),
        ("operator", "shpo --expired", "", "Check its name"),
        ("operator", "quiet --expired", "", ""),
    ]:
        listed = secured.run("-o", "json", "list", *words.split(), **login(secured, role=role))
        pages = [json.loads(line)["records"] for line in listed.stdout.splitlines()]
        found = " ".join(sorted(record["key"] for page in pages for record in page))
        assert (listed.returncode, found) == (0, keys), (role, words)
        assert notice in listed.stderr if notice else listed.stderr == "", (role, words)
    assert (
        secured.run("list", "--service=shop", **login(secured, role="team:mail")).returncode == 12
    )


def test_a_team_erases_one_principal(secured):
    team, bob = login(secured, role="team:shop*"), scope_of("shop", "bob")
    each(secured, "complete", acquire(secured, [ALICE, bob], ["a", "b", "c"]))
    assert "add --principal" in secured.run("erase", "shop", "--all", **team).stderr
    for wrong in (["--principal="], ["--principal=alice", "--all-principals"]):
        assert secured.run("erase", "shop", *wrong, "--expect=0..9", **team).returncode == 2
    erase = ["erase", "shop", "--principal=alice"]
    assert secured.json(*erase, **team)["to_delete"] == 3
    assert secured.json(*erase, "--key=a", "--expect=1", **team)["deleted"] == 1
    assert secured.json(*erase, "--expect=2", **team)["deleted"] == 2
    assert [record["scope"] for record in secured.json("list")["records"]] == [bob] * 3


def test_each_node_tells_a_takeover_and_a_refused_complete_from_the_accepted_one(dev):
    cluster = dev("--secure")
    operator, name = login(cluster, role="operator"), ("mail", "secret/key")
    first = cluster.abandoned(*name)
    held = acquire(cluster, name[:1], name[1:])
    each(cluster, "extend", [{**held[0], "lease_ms": 1000}] * 3)
    cluster.run("complete", *name, f"--token={first}")
    each(cluster, "complete", held)
    expected = ["acquired", "abandoned", "stolen", *["extended"] * 3, "lease_lost", "completed"]
    for node in cluster.nodes.values():
        assert outcomes(cluster, *name, "--endpoints", node["http"], **operator) == expected
    rows = rf"(?s)took over from token {first} of worker-1.*3 times.*refused: lease lost.*completed"
    assert re.search(rows, cluster.run("history", *name, **operator).stdout)
    line = f'lease taken over record="{cluster.json("log-name", *name, **operator)["log_name"]}"'
    wait_for(lambda: cluster.logs().count(line) == 3, "each node logs the takeover")
    assert not re.search("secret/key|worker-1", cluster.logs())


def test_old_outcomes_are_unknown_and_incidents_outlast_them_until_a_scrub(dev):
    cluster = dev("--nodes=1")
    cluster.abandoned("mail", "k")
    names = [{"scope": "mail", "key": key} for key in ("free", "k")]
    token = call(cluster, "acquire_all", {"names": names})["token"]
    assert outcomes(cluster, "mail", "free") == ["acquired"]
    each(cluster, "extend", [{**names[0], "token": token, "lease_ms": 1000}] * 2**17)
    assert outcomes(cluster, "mail", "k") == ["unknown", "abandoned", "stolen"]
    erase = ["erase", "mail", "--key=k", "--in-progress=delete", "--expect=1", "--scrub"]
    assert cluster.run(*erase).returncode == 0
    assert outcomes(cluster, "mail", "k") == []


def test_incidents_outlast_the_log(dev):
    cluster = dev("--nodes=1", TENURE_SNAPSHOT_ENTRIES="20")
    cluster.abandoned("mail", "k")
    acquire(cluster, ["mail"], ["k"])

    def is_cut():
        for _ in range(20):
            call(cluster, "purge", {"limit": 1})
        return "acquired" not in outcomes(cluster, "mail", "k")

    wait_for(is_cut, "the log is purged")
    assert outcomes(cluster, "mail", "k") == ["abandoned", "stolen"]


def test_a_record_that_is_purged_unfinished_leaves_a_line(dev):
    cluster = dev("--nodes=1", TENURE_PURGE_INTERVAL_MS="0")
    wait_for(lambda: cluster.has_lease_index(1), "the lease index is built")
    each(cluster, "complete", [{**acquire(cluster, ["mail"], ["done"])[0], "ttl_ms": 1}])
    for key in ("purged", "overwritten"):
        cluster.run("acquire", "mail", key, "--lease=2ms", "--ttl=1ms")
    wait_for(lambda: cluster.json("list")["records"] == [], "all have expired")
    acquire(cluster, ["mail"], ["overwritten"])
    assert cluster.json("purge")["deleted"] == 2
    assert outcomes(cluster, "mail", "done") == ["acquired", "completed"]
    assert outcomes(cluster, "mail", "purged") == ["acquired", "purged_unfinished"]
    assert outcomes(cluster, "mail", "overwritten") == ["acquired", "purged_unfinished", "acquired"]
    wait_for(lambda: cluster.logs().count("record purged unfinished") == 2, "both are logged")


def test_a_storm_floods_neither_the_log_nor_the_audit(secured):
    keys = [str(number) for number in range(2000)]
    each(secured, "abandon", acquire(secured, ["mail"], keys))
    acquire(secured, ["mail"], keys)
    secured.run("forget", "mail", "0")
    events = audit(secured, "erase")
    written = sum(event["what"] == "abandon" for event in events)
    assert 1000 <= written < 1500
    assert written + sum(event["left_out"] for event in events) == 2000

    def counts_the_rest():
        secured.abandoned("mail", "again")
        return re.search("lease taken over.*left_out=[1-9]", secured.logs())

    wait_for(counts_the_rest, "a line counts those that were left out")
    assert secured.logs().count("lease taken over") < 1500


def test_an_operator_completes_an_expired_lease_and_the_proxy_replays_the_result(secured):
    operator = login(secured, role="operator")
    stale = secured.abandoned(ALICE, "pay-17")
    held = acquire(secured, [ALICE], ["pay-17"])
    token, result = held[0]["token"], ["--text=paid", "--type=text/plain"]

    def complete(token, *flags, caller=operator):
        words = ["lease", "complete", ALICE, "pay-17", f"--token={token}", "--reason=checked"]
        return secured.run(*words, *flags, **caller).returncode

    assert complete(token) == 4
    each(secured, "abandon", held)
    assert complete(stale) == 5
    assert complete(token, caller=login(secured, role="reader")) == 12
    assert complete(token, *result) == 2
    assert complete(token, *result, "--http-status=201") == 0
    assert complete(token) == 0
    secured.run("purge")
    events = [it for it in audit(secured, "purge") if it["what"] == "force_complete"]
    whys = ["in_progress", "lease_lost", "permission_denied", None, "already_complete"]
    assert [event["why"] for event in events] == whys
    assert [events[3][field] for field in ("who", "on", "outcome", "reason")] == [
        Path(operator["TENURE_CREDENTIAL_FILE"]).name,
        secured.json("log-name", ALICE, "pay-17")["log_name"],
        "granted",
        "checked",
    ]

    flags = ["--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0", "--principal-header=X-User"]
    flags += ["--service=shop", f"--upstream=http://{secured.nodes[1]['http']}", "--output=json"]
    proxy = secured.start("tenure", "proxy", *flags, stdout=subprocess.PIPE)
    url = f"http://{json.loads(proxy.stdout.readline())['listen']}/pay"
    retry = urllib.request.Request(url, b"", {"X-User": "alice", "Idempotency-Key": "pay-17"})
    with urllib.request.urlopen(retry, timeout=60) as answer:
        assert (answer.status, answer.read()) == (201, b"paid")


def test_the_audit_has_the_leases_that_an_admin_ends_and_none_of_a_worker(secured):
    ends = ["complete", "release", "abandon"]
    for scope, caller in [("mail", login(secured, role="worker:mail")), ("post", {})]:
        for held in acquire(secured, [scope], ends):
            words = [held["key"], scope, held["key"], f"--token={held['token']}"]
            assert secured.run(*words, **caller).returncode == 0
    names = [{"scope": "post", "key": "k"}]
    token = call(secured, "acquire_all", {"names": names})["token"]
    call(secured, "complete_all", {"names": names, "token": token})
    events = [it for it in audit(secured, "complete_all") if "/#" in (it["on"] or "")]
    assert [(it["what"], it["on"][:4], it["outcome"]) for it in events] == [
        (what, "post", "granted") for what in [*ends, "complete_all"]
    ]


@pytest.mark.parametrize(("scope", "flags"), [("shop", []), (ALICE, ["--all-principals"])])
def test_an_erase_by_time_deletes_only_with_a_fixed_time_and_only_later_results(
    secured, scope, flags
):
    operator = login(secured, role="operator")

    def erase(since, *more):
        return secured.json("erase", "shop", *flags, "--completed-since", since, *more, **operator)

    old, _running, late = acquire(secured, [scope], ["old", "running", "late"])
    old_ms = call(secured, "complete", old)["completed_ms"]
    wait_for(lambda: erase("0s")["completed_since_ms"] > old_ms, "the clock moves")
    since = str(call(secured, "complete", late)["completed_ms"])
    each(secured, "complete", acquire(secured, [scope], [str(n) for n in range(1100)]))
    others = {"shop", ALICE, scope_of("shoq", "alice"), "shop." + "x" * 64} - {scope}
    each(secured, "complete", acquire(secured, others, ["other"]))

    earlier = datetime.now(timezone(timedelta(hours=2))) - timedelta(minutes=15)
    for moving in ("15m", earlier.isoformat()):
        dry = erase(moving, "--expect=1102")
        assert dry["to_delete"] == 1102
        assert abs(old_ms - 900_000 - dry["completed_since_ms"]) < 300_000
    for wrong in ("15", since[:-3], since + "0"):
        assert erase(wrong, "--expect=0..9999")["code"] == "invalid_argument"
    assert [erase(since, it)["to_delete"] for it in ("--key=109", "--prefix=109")] == [1, 11]
    assert erase(since, "--expect=7")["to_delete"] == 1101
    assert erase(since, "--expect=1101")["deleted"] == 1101
    assert erase(since, "--expect=0")["deleted"] == 0
    left = sorted(record["key"] for record in secured.json("list")["records"])
    assert left == ["old", "other", "other", "other", "running"]
