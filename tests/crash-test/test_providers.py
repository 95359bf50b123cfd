"""A provider's idempotency key, its refusals, and its slow responses."""

import pytest

from rig import API, ORDERS, OWN, REQUEST, VIA, CrashTest, finding, is_listed, service

FLAGS = [*REQUEST, *ORDERS, *VIA, *API]
AFTER_THE_CALL = ["--only", "kill after STRIPE_URL"]
DUPLICATE = [*FLAGS, *OWN, "--only", "duplicate"]


@pytest.mark.parametrize("place", ["/idempotency_key", "X-Idempotency-Key"])
def test_the_place_of_a_common_provider_is_known(crash_test: CrashTest, place: str) -> None:
    summary = crash_test.expect("valid", DUPLICATE, service("payments", "key_in", place))
    assert is_listed(summary, place.lower(), "--provider-key")


@pytest.mark.parametrize("place", ["/request_id", "X-Once"])
def test_another_place_needs_the_flag(crash_test: CrashTest, place: str) -> None:
    command = service("payments", "key_in", place)
    assert "--provider-key" in finding(crash_test.expect("invalid", DUPLICATE, command))["remedy"]
    summary = crash_test.expect("valid", [*DUPLICATE, "--provider-key", place], command)
    assert not is_listed(summary, "--provider-key")


def test_an_api_may_ignore_the_key(crash_test: CrashTest) -> None:
    flags = [*DUPLICATE, "--provider-key", "STRIPE_URL=none"]
    crash_test.expect("invalid", flags, service("payments", "key_in", "Idempotency-Key"))


def test_changed_parameters_are_named(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *OWN, *AFTER_THE_CALL]
    summary = crash_test.expect("invalid", flags, service("payments", "parameters", "changing"))
    assert "the same parameters" in finding(summary)["remedy"]
    assert any("other parameters (created)" in line for line in summary["trials"][0]["story"])
    crash_test.expect("valid", flags, service("payments", "parameters"))


def test_changed_parameters_are_named_with_tenure(crash_test: CrashTest) -> None:
    flags = [*REQUEST, *ORDERS, *API, *AFTER_THE_CALL, "--patience", "8s"]
    summary = crash_test.expect("not tested", flags, service("writes", "changing_parameters"))
    assert "the same parameters" in summary["not_tested"][0]


@pytest.mark.parametrize(
    ("handler", "expiry"),
    [("expiring_lock", ["--own-lock", "3s"]), ("expiring_claim", [*OWN, "--recovery", "4s"])],
    ids=["lock", "claim"],
)
def test_a_call_that_outlasts_its_lock(
    crash_test: CrashTest, handler: str, expiry: list[str]
) -> None:
    flags = [*FLAGS, *expiry, "--only", "duplicate during a slow"]
    found = finding(crash_test.expect("invalid", flags, service("payments", handler)))
    assert "POST /bookings/* = 2" in found["what"]
    assert "expired during the call" in found["remedy"]
    crash_test.expect("valid", flags, service("payments", handler, "keyed"))


def test_a_slow_job_needs_a_second_worker(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *OWN, "--recovery", "4s", "--only", "duplicate during a slow"]
    command = service("payments", "expiring_claim", "alone")
    assert "a second worker" in crash_test.expect("not tested", flags, command)["not_tested"][0]
    crash_test.expect("invalid", [*flags, "--instances", "2"], command)


def test_a_lease_outlasts_a_slow_call(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--recovery", "1s", "--only", "duplicate during a slow"]
    crash_test.expect("valid", flags, service("writes", "request_id"))
