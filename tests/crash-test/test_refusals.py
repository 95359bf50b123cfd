"""A 401 may mean a lost login, a handler that refuses a retry, or "already done"."""

from rig import ORDERS, OWN, REQUEST, VIA, CrashTest, finding, service

FLAGS = [*REQUEST, *ORDERS, *VIA, *OWN]
DONE = [*FLAGS, "--done-status", "401,409"]
AFTER_COMMIT = ["--only", "kill after DATABASE_URL commit 1"]
USED_CART = service("payments", "used_cart")


def test_a_handler_that_refuses_a_retry_is_named(crash_test: CrashTest) -> None:
    command = service("payments", "late_response")
    (why,) = crash_test.expect("not tested", [*FLAGS, *AFTER_COMMIT], command)["not_tested"]
    assert "the handler itself refuses the retry" in why


def test_401_means_done_only_with_the_flag(crash_test: CrashTest) -> None:
    (why,) = crash_test.expect("not tested", FLAGS, USED_CART)["not_tested"]
    assert "--done-status 401" in why
    crash_test.expect("valid", DONE, USED_CART)


def test_a_status_that_means_done_owes_every_effect(crash_test: CrashTest) -> None:
    flags = [*DONE, "--only", "kill before DATABASE_URL insert orders"]
    summary = crash_test.expect("invalid", flags, [*USED_CART, "marker_first"])
    assert finding(summary)["kind"] == "missing"


def test_a_lost_login_does_not_mean_done(crash_test: CrashTest) -> None:
    login = ["--before", "curl -sf http://127.0.0.1:{port}/login", "-H", "X-Session: {before}"]
    (why,) = crash_test.expect("not tested", [*DONE, *login, *AFTER_COMMIT], USED_CART)[
        "not_tested"
    ]
    assert "a credential that survives" in why


def test_a_request_may_end_with_the_expected_4xx(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--expect-status", "409", *AFTER_COMMIT]
    crash_test.expect("valid", flags, service("payments", "refused"))
    summary = crash_test.expect("invalid", flags, service("payments", "refused", "unprotected"))
    assert finding(summary)["kind"] == "repeated"
    (why,) = crash_test.expect("not tested", flags, USED_CART)["not_tested"]
    assert "not --expect-status" in why
