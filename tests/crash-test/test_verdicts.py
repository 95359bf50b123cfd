"""Responses, API calls and late jobs that are easy to misjudge."""

from typing import Any

import pytest

from rig import API, ORDERS, REQUEST, VIA, CrashTest, finding, is_listed, service

AFTER_EFFECT = ["--only", "kill before complete 1"]
CONCURRENT = ["--only", "concurrent duplicates"]


def expect(crash_test: CrashTest, verdict: str, handler: str, *flags: str) -> Any:
    command = service("writes", *handler.split())
    return crash_test.expect(verdict, [*REQUEST, *ORDERS, *flags], command)


def test_a_durable_job_needs_the_recovery_that_its_finding_suggests(crash_test: CrashTest) -> None:
    flags = [*VIA, "--only", "break DATABASE_URL request 2"]
    summary = expect(crash_test, "invalid", "durable_job poller", *flags, "-H", "X-Delay: 1h")
    assert "--recovery 30s" in finding(summary)["remedy"]
    flags += ["-H", "X-Delay: 15s", "--recovery", "30s"]
    expect(crash_test, "valid", "durable_job poller", *flags)


def test_a_duplicate_may_get_200_after_201(crash_test: CrashTest) -> None:
    summary = expect(crash_test, "valid", "created_then_ok", *CONCURRENT)
    assert not is_listed(summary, "bodies")
    assert not is_listed(summary, "409")


def test_423_with_retry_after_is_retried(crash_test: CrashTest) -> None:
    expect(crash_test, "valid", "locked", *CONCURRENT)


def test_a_bare_409_is_retried_and_listed(crash_test: CrashTest) -> None:
    assert is_listed(
        expect(crash_test, "valid", "bare_conflict", *CONCURRENT), "409", "Retry-After"
    )


@pytest.mark.parametrize("trial", ["kill after acquire 1", "kill after complete 1"])
def test_a_redirect_to_the_login_is_not_tested(crash_test: CrashTest, trial: str) -> None:
    login = ["--before", "curl -sf http://127.0.0.1:{port}/login", "-H", "Cookie: session={before}"]
    summary = expect(crash_test, "not tested", "session_in_memory", *login, "--only", trial)
    assert "302 to /login" in summary["not_tested"][0]


def test_an_identical_put_counts_once(crash_test: CrashTest) -> None:
    summary = expect(crash_test, "valid", "put", *API, *AFTER_EFFECT)
    assert (
        sum("PUT /files/{key} takes effect" in line for line in summary["trials"][0]["story"]) == 2
    )
    assert is_listed(summary, "identical PUT")


@pytest.mark.parametrize(("handler", "verdict"), [("paypal", "valid"), ("request_id", "invalid")])
def test_which_headers_are_idempotency_keys(
    crash_test: CrashTest, handler: str, verdict: str
) -> None:
    expect(crash_test, verdict, handler, *API, *AFTER_EFFECT)


def test_a_sender_without_an_idempotency_key(crash_test: CrashTest) -> None:
    summary = expect(crash_test, "valid", "webhook", "--only", "duplicate")
    assert is_listed(summary, "-H 'Idempotency-Key:'")
    summary = expect(
        crash_test, "invalid", "webhook", "--only", "duplicate", "-H", "Idempotency-Key:"
    )
    assert finding(summary)["kind"] == "repeated"
    assert not is_listed(summary, "Idempotency-Key")


def test_the_last_count_waits_for_a_redelivery(crash_test: CrashTest) -> None:
    summary = expect(crash_test, "invalid", "redelivered", *AFTER_EFFECT, "--recovery", "12s")
    assert finding(summary)["kind"] == "repeated"
