"""Faults at each write find what faults at the key and at counted commits do not."""

import pytest

from rig import (
    API,
    MESSAGE,
    ORDERS,
    REQUEST,
    SKIP,
    VIA,
    CrashTest,
    finding,
    is_listed,
    names,
    service,
    worker,
)

FLAGS = [*REQUEST, *ORDERS, *VIA]
LINES = "select count(*) from lines join orders on parent = number where id = '{key}'"
CHILDREN = ["--count", f'psql -XAt "$DATABASE_URL" -c "{LINES}"']
RECOVERY = ["--recovery", "1s", "--patience", "30s"]
INSERT, COMMIT = "DATABASE_URL insert orders", "commit after insert orders"


@pytest.mark.parametrize(
    ("bug", "flags", "trial", "remedy"),
    [
        ("marker_first", [], f"kill before {INSERT}", "one transaction"),
        ("ignored_commit", [], f"break DATABASE_URL at {COMMIT}", "action fail"),
        pytest.param(
            "ignored_commit poller",
            [],
            f"break DATABASE_URL at {COMMIT}",
            "action fail",
            marks=pytest.mark.sample,
        ),
        ("ignored_child", CHILDREN, "break DATABASE_URL at insert lines", "action fail"),
        ("late_write", RECOVERY, f"kill before {INSERT}", "store the job"),
        (
            "late_call",
            [*RECOVERY, *API],
            "kill before STRIPE_URL POST /v1/charges",
            "store the job",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) and "_URL" not in value else "",
)
def test_a_lost_effect(
    crash_test: CrashTest, bug: str, flags: list[str], trial: str, remedy: str
) -> None:
    summary = crash_test.expect(
        "invalid", [*FLAGS, *flags, "--only", trial], service("writes", *bug.split())
    )
    assert finding(summary)["kind"] == "missing"
    assert remedy in finding(summary)["remedy"]


def test_the_steps_are_printed_without_those_of_a_poller(crash_test: CrashTest) -> None:
    run = crash_test.start(
        [*FLAGS, "--only", "duplicate"], service("writes", "ignored_commit", "poller")
    )
    lines = crash_test.finish(run, "valid").splitlines()
    steps = [line.partition("step: ")[2] for line in lines if "step: " in line]
    assert steps == [INSERT, f"DATABASE_URL {COMMIT}"]
    assert "not covered: writes without the key that the idle service also makes" in lines


@pytest.mark.parametrize(
    ("delivery", "command"),
    [
        pytest.param(REQUEST, service("writes", "late_write"), id="url"),
        pytest.param(MESSAGE, worker("acknowledge_first", "no_receipt"), id="send"),
    ],
)
def test_skipped_background_work_is_not_tested_unless_that_is_accepted(
    crash_test: CrashTest, delivery: list[str], command: list[str]
) -> None:
    flags = [*delivery, *ORDERS, *VIA, "--only", "duplicate", "--only", "kill before DATABASE_URL"]
    (why,) = crash_test.expect("not tested", flags, command)["not_tested"]
    assert "--recovery skip" in why
    summary = crash_test.expect("valid", [*flags, *SKIP], command)
    assert names(summary) == ["duplicate"]
    assert summary["skipped"]
    assert is_listed(summary, "insert", "background work", "--recovery")


def test_a_run_with_only_background_work_is_not_tested(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *SKIP, "--only", f"kill before {INSERT}"]
    (why,) = crash_test.expect("not tested", flags, service("writes", "late_write"))["not_tested"]
    assert "--recovery" in why


def test_an_outbox_with_a_long_job_lock_is_valid(crash_test: CrashTest) -> None:
    summary = crash_test.expect("valid", [*FLAGS, *SKIP], service("writes", "outbox", "poller"))
    assert "kill before DATABASE_URL insert jobs" in names(summary)
    assert is_listed(summary, "commit after delete jobs", "--recovery")


def test_a_failed_login_query_that_gives_401_is_retried(crash_test: CrashTest) -> None:
    summary = crash_test.expect("valid", FLAGS, service("writes", "login_query"))
    assert "break DATABASE_URL at update claims" in names(summary)
    assert not any("select claims" in name for name in names(summary))


def test_a_step_that_two_keys_do_not_reach_is_listed(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--only", "duplicate", "--only", "break DATABASE_URL at delete lines"]
    summary = crash_test.expect("valid", flags, service("writes", "write_of_the_first_requests"))
    assert names(summary) == ["duplicate"]
    assert is_listed(summary, "delete lines", "did not reach")
