"""Correct services pass all trials."""

from typing import Any

import pytest

from harness.ports import free_port
from rig import (
    API,
    ITEMS,
    MESSAGE,
    ORDERS,
    REQUEST,
    SERVICES,
    TENURE,
    VIA,
    CrashTest,
    shop,
    worker,
)

EVERY_SERVICE = {
    "duplicate",
    "concurrent duplicates",
    "kill after acquire 1",
    "kill before complete 1",
    "kill after complete 1",
    "lose the lease before complete 1",
    "lose the response to DATABASE_URL commit 1",
    "kill after DATABASE_URL commit 1",
    "break DATABASE_URL request 1",
    "duplicate during an outage",
}
MANUAL = ["--before", f"{TENURE} lease policy --prefix '' manual"]


def names(summary: Any) -> set[str]:
    return {trial["name"] for trial in summary["trials"]}


def check_trials(summary: Any) -> None:
    """The background's records and statements add no trials, and two counts are one commit."""
    assert names(summary) >= EVERY_SERVICE
    assert not {"kill after acquire 2", "kill after DATABASE_URL commit 2"} & names(summary)


@pytest.mark.parametrize("options", [pytest.param([], marks=pytest.mark.sample), ["poller"]])
def test_flask_with_a_database_and_a_provider(crash_test: CrashTest, options: list[str]) -> None:
    service = shop("with_receipt_and_charge", *options)
    summary = crash_test.expect("valid", [*REQUEST, *ORDERS, *ITEMS, *VIA, *API], service)
    check_trials(summary)
    faults = ["500 from", "lose the response to", "kill after"]
    assert {f"{fault} STRIPE_URL POST /v1/charges" for fault in faults} <= names(summary)


def test_express_behind_the_proxy(crash_test: CrashTest) -> None:
    script = """node "$1" $2 & exec "$0" proxy --listen 127.0.0.1:$PORT \\
        --upstream http://127.0.0.1:$2 --service shop --single-tenant"""
    service = ["sh", "-c", script, TENURE, str(SERVICES / "express.mjs"), str(free_port())]
    check_trials(crash_test.expect("valid", [*REQUEST, *ORDERS, *VIA], service))


@pytest.mark.parametrize("options", [[], ["poller"]])
def test_a_worker(crash_test: CrashTest, options: list[str]) -> None:
    check_trials(crash_test.expect("valid", [*MESSAGE, *ORDERS, *VIA], worker(*options)))


def test_a_new_user_for_each_key_and_a_numeric_key(crash_test: CrashTest) -> None:
    flags = [flag.replace("{key}", "{number}") for flag in [*REQUEST, *ORDERS, *VIA]]
    flags += ["-H", "X-User: {before}", "--before", "echo user-{attempt}", "--only", "kill after"]
    summary = crash_test.expect("valid", flags, shop("with_receipt"))
    assert len(summary["trials"]) == 3


@pytest.mark.parametrize(
    ("delivery", "service"), [(REQUEST, shop("no_receipt")), (MESSAGE, worker("no_receipt"))]
)
def test_a_manual_scope_needs_no_receipt_but_an_operator(
    crash_test: CrashTest, delivery: list[str], service: list[str]
) -> None:
    summary = crash_test.expect("valid", [*delivery, *ORDERS, *MANUAL, "--only", "kill"], service)
    assert {trial["name"]: trial["awaits_operator"] for trial in summary["trials"]} == {
        "kill after acquire 1": True,
        "kill before complete 1": True,
        "kill after complete 1": False,
    }


@pytest.mark.sample
def test_valid_says_what_was_not_covered(crash_test: CrashTest) -> None:
    run = crash_test.start([*REQUEST, *ORDERS, "--only", "duplicate"], shop("no_receipt"))
    output = crash_test.finish(run, "valid")
    assert "s  duplicate: ok\n" in output
    assert "not covered: 6 of the 7 trials, which did not run\n" in output
    assert "not covered: crashes between commits, and database errors: add --via\n" in output
