"""The console in an incident: long lists, a bad network, and records that change."""

import json
import subprocess
from urllib.parse import urlencode
from urllib.request import urlopen

from selenium.webdriver import Keys

from chromium import chromium
from conftest import scope_of
from harness.waiting import wait_for

IN_VIEW = """const { top, bottom } = document.activeElement.getBoundingClientRect();
return top >= 0 && bottom <= innerHeight && document.activeElement.innerText"""


def visit(browser, cluster, page, **query):
    browser.get(f"{cluster.url(1)}/console/#{page}?{urlencode(query)}")


def set_offline(browser, offline):
    browser.execute_cdp_cmd("Network.enable", {})
    limits = {"latency": 0, "downloadThroughput": -1, "uploadThroughput": -1}
    browser.execute_cdp_cmd("Network.emulateNetworkConditions", {"offline": offline, **limits})


def rows(browser):
    return browser.execute_script("return document.getElementById('found').rows.length")


def acquire_many(cluster, count, lease_ms):
    for start in range(0, count, 100):
        keys = (f"key-{number:05}" for number in range(start, min(start + 100, count)))
        commands = [{"acquire": {"scope": "mail", "key": it, "lease_ms": lease_ms}} for it in keys]
        body = json.dumps({"commands": commands}).encode()
        urlopen(cluster.url(1) + "/v1/batch", body).close()


def test_back_does_not_undo_a_logout_on_another_node_and_the_ca_is_trusted(dev, tmp_path):
    cluster, database = dev("--secure"), tmp_path / "home/.pki/nssdb"
    database.mkdir(parents=True)
    for action in (
        ["-N", "--empty-password"],
        ["-A", "-tC,,", "-ntenure", "-i", cluster.access["ca"]],
    ):
        subprocess.run(["certutil", "-d", f"sql:{database}", *action], check=True)
    admin = cluster.credential("admin")
    with chromium(tmp_path / "home") as browser:
        browser.get(cluster.url(1) + "/console/")
        browser.log_in(admin)
        browser.shows("#members", "1 (this)")
        browser.refresh()
        browser.shows("#members", "1 (this)")
        browser.find_element("link text", "node 2").click()
        browser.log_in(admin)
        browser.shows("#members", "2 (this)")
        browser.one("#log-out").click()
        browser.shows("#login-page", "Log in")
        browser.back()
        browser.shows("#login-page", "Log in")
        assert browser.current_url.startswith(cluster.url(1))
        assert browser.execute_script("return sessionStorage.length") == 0


def test_a_failed_page_can_be_retried_and_back_returns_to_the_opened_row(dev, browser):
    cluster = dev("--nodes=1")
    acquire_many(cluster, 450, 600_000)
    visit(browser, cluster, "search")
    browser.shows("#found-note", "100 found so far.")
    set_offline(browser, True)
    browser.one("#more-records").click()
    browser.shows("#more-error", "The list is incomplete")
    browser.shows("#more-records", "Retry")
    set_offline(browser, False)
    for count in (200, 300):
        browser.one("#more-records").click()
        browser.shows("#found-note", f"{count} found so far.")
    assert (rows(browser), browser.text("#more-error")) == (300, "")

    browser.find_element("link text", "key-00250").click()
    browser.shows("#facts", "in progress")
    browser.back()
    wait_for(lambda: browser.execute_script(IN_VIEW) == "key-00250", "the row is in view again")
    assert rows(browser) == 300


def test_all_expired_leases_can_be_listed(dev, browser):
    cluster = dev("--nodes=1")
    acquire_many(cluster, 1667, 1000)
    last = ("get", "mail", "key-01666")
    wait_for(lambda: cluster.json(*last)["lease_left_ms"] == 0, "the leases have expired")
    visit(browser, cluster, "search", state="expired")
    browser.shows("#found-note", "The oldest 1000 of 1667.")
    browser.one("#more-records").click()
    browser.shows("#found-note", "1667 found.")
    assert (rows(browser), browser.text("#more-records")) == (1667, "")


def test_a_leader_without_a_majority_is_not_shown_as_just_the_leader(dev, browser):
    cluster = dev()
    leader, *followers = cluster.roles()
    browser.get(cluster.url(leader) + "/console/")
    browser.shows("#state", "All members respond.")
    assert "no majority" not in browser.text("#overview-page")
    for node in followers:
        cluster.kill(node)
    browser.shows("#tiles", f"node {leader}, no majority")
    browser.shows("#members", "leader, no majority")
    browser.inspect("no-majority")
    status = cluster.run("cluster", "status", "--endpoints", cluster.nodes[leader]["http"])
    assert "leader (no majority)" in status.stdout


def test_an_open_record_follows_a_late_complete_a_hand_over_and_an_erase(dev, browser):
    cluster = dev("--nodes=1")
    first = cluster.abandoned("mail", "k")
    token = cluster.json("acquire", "mail", "k")["token"]
    visit(browser, cluster, "record", scope="mail", key="k")
    browser.shows("#history", "took over")
    assert cluster.run("complete", "mail", "k", f"--token={first}").returncode == 5
    browser.shows("#history", "refused: lease lost")
    cluster.json("lease", "hand-over", "mail", "k", f"--token={token}", "--reason=stuck")
    browser.shows("#facts", "State\nhanded over")
    assert browser.text("#history").count("took over") == 1

    cluster.client.once("mail", "k", lambda: "sent")
    browser.shows("#payload", "sent")
    browser.shows("#facts", "Checked")
    assert cluster.run("erase", "mail", "--key=k", "--expect=1").returncode == 0
    cluster.json("acquire", "mail", "k", "--holder=the-next")
    browser.shows("#facts", "the-next")


def test_a_search_for_a_name_finds_no_longer_name_and_explains_a_space(dev, browser):
    cluster = dev("--nodes=1")
    for scope in ("shop", scope_of("shop", "ada"), "shopping", scope_of("shop.eu", "ada")):
        cluster.client.acquire(scope, "pay-17", lease=600)
    for query, note in [
        ({"prefix": "pay-17"}, "2 found."),
        ({"prefix": "pay-17", "match": "prefix"}, "4 found."),
        ({}, "2 found."),
        ({"prefix": "pay-17 "}, "ends with a space"),
    ]:
        visit(browser, cluster, "search", scope="shop", **query)
        browser.shows("#found-note", note)


def test_a_failed_resolve_keeps_what_was_typed_and_can_be_retried(dev, browser):
    cluster = dev("--nodes=1")
    cluster.abandoned("mail", "k")
    visit(browser, cluster, "record", scope="mail", key="k")
    browser.confirm("#force-complete", "has happened", f"  {Keys.TAB}17")
    browser.shows("#confirm-result", "Enter a reason")
    browser.one("[name=reason]").send_keys("it was sent")
    set_offline(browser, True)
    browser.one("#confirm-do").click()
    browser.shows("#confirm-result", "Outcome unknown")
    set_offline(browser, False)
    browser.one("#confirm-do").click()
    browser.shows("#confirm-result", "Done.")
    assert not browser.one("#confirm-do").is_enabled()
    assert cluster.client.once("mail", "k", lambda: 0).value == 17


def test_dots_and_spaces_in_names_are_readable_and_distinct(dev, browser):
    cluster = dev("--nodes=1")
    keys = [".", "..", "a b", "a  b", "a b ", " a b", "a\u00a0b", '"a b "']
    for key in keys:
        cluster.client.acquire("mail", key, lease=600)
    cluster.client.acquire("..", "a b", lease=600)
    visit(browser, cluster, "search", scope="mail")
    browser.shows("#found-note", "8 found.")
    shown = {row.split("\t")[0] for row in browser.text("#found").splitlines()}
    assert len(shown) == len(keys)
    assert {"a b", '"a  b"', '"a b "', '"a\\u{a0}b"'} < shown
    for scope, key in [("mail", "."), ("mail", ".."), ("..", "a b")]:
        visit(browser, cluster, "record", scope=scope, key=key)
        browser.shows("#facts", "in progress")
        browser.shows("#history-note", "Use tenure history")


def test_a_refusal_for_a_permission_names_the_scope(dev, browser):
    cluster = dev("--secure", "--nodes=1")
    visit(browser, cluster, "search", scope="payroll")
    browser.log_in(cluster.credential("team:shop"))
    browser.shows("#found-note", "“list” on “payroll”")
    visit(browser, cluster, "record", scope="payroll", key="k")
    browser.shows("#facts", "on “payroll”")
