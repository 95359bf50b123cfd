"""`--own-lock` tests a service without Tenure."""

import pytest

from rig import MESSAGE, ORDERS, REQUEST, VIA, CrashTest, finding, is_listed, names, service, shop

FLAGS = [*REQUEST, *ORDERS, *VIA]
UNIQUE = [*FLAGS, "--own-lock", "0"]
REDIS = ["--via", "REDIS_PORT"]
LOCK = [*FLAGS, *REDIS, "--own-lock", "8s"]
CONSUMER = [*MESSAGE, *ORDERS, *VIA, "--patience", "12s", "--only", "kill before"]
BEFORE_INSERT = "kill before DATABASE_URL insert orders"


@pytest.mark.sample
def test_a_unique_key_passes_all_trials_without_a_cluster(crash_test: CrashTest) -> None:
    command = [
        "sh",
        "-c",
        '[ -z "$TENURE_ENDPOINTS" ] && exec "$@"',
        "sh",
        *service("plain", "unique_key"),
    ]
    crash_test.variables["TENURE_ENDPOINTS"] = ""
    summary = crash_test.expect("valid", UNIQUE, command)
    assert list(summary) == ["not_covered", "not_tested", "seconds", "skipped", "trials", "verdict"]
    assert len(summary["not_covered"]) == 2, "only the 409 and the added Idempotency-Key"
    assert names(summary) == [
        "duplicate",
        "concurrent duplicates",
        "lose the response to DATABASE_URL commit 1",
        "kill after DATABASE_URL commit 1",
        "break DATABASE_URL at insert claims",
        "break DATABASE_URL at insert orders",
        "break DATABASE_URL at commit after insert orders",
        "duplicate before DATABASE_URL commit after insert orders",
        "kill before DATABASE_URL commit after insert orders",
        "duplicate after a restart",
    ]


def test_a_refusal_that_counts_as_a_success_is_listed(crash_test: CrashTest) -> None:
    flags = [*UNIQUE, "--only", "duplicate"]
    summary = crash_test.expect("valid", flags, service("plain", "unique_key"))
    assert is_listed(summary, "409 with the body", "counts it as a success")


def test_a_table_of_keys_passes(crash_test: CrashTest) -> None:
    crash_test.expect("valid", UNIQUE, service("plain", "table_of_keys"))


def test_the_locks_of_all_keys_are_awaited_once(crash_test: CrashTest) -> None:
    run = crash_test.start(
        [*LOCK, "--only", "break DATABASE_URL at insert"], service("plain", "lock_and_unique_key")
    )
    before, after = crash_test.finish(run, "valid").split("waiting 9s")
    assert "insert orders: no final response yet" in before
    assert "insert orders: ok" in after


def test_a_service_that_exits_after_a_broken_connection_is_restarted(crash_test: CrashTest) -> None:
    crash_test.expect("valid", [*UNIQUE, "--only", "break"], service("plain", "exiting"))


@pytest.mark.parametrize(
    ("bug", "flags", "trial", "kind"),
    [
        ("unprotected", UNIQUE, "duplicate", "repeated"),
        ("repeat_then_error", UNIQUE, "duplicate", "repeated"),
        pytest.param(
            "check_then_insert",
            UNIQUE,
            "duplicate before DATABASE_URL insert orders",
            "repeated",
            marks=pytest.mark.sample,
        ),
        ("in_memory", UNIQUE, "duplicate after a restart", "repeated"),
        ("claim_first", UNIQUE, BEFORE_INSERT, "missing"),
        ("expiring_lock", LOCK, "kill before REDIS_PORT set result", "repeated"),
        ("lasting_lock", [*UNIQUE, *REDIS], BEFORE_INSERT, "stuck"),
    ],
    ids=lambda value: value if isinstance(value, str) and " " not in value else "",
)
def test_a_planted_bug(
    crash_test: CrashTest, bug: str, flags: list[str], trial: str, kind: str
) -> None:
    found = finding(crash_test.expect("invalid", [*flags, "--only", trial], service("plain", bug)))
    assert found["kind"] == kind
    assert "in the same transaction" in found["remedy"]


@pytest.mark.parametrize(
    ("handler", "flags", "cause"),
    [
        ("error_for_a_duplicate", [], "a duplicate without a fault got 500"),
        ("unique_key", REDIS, "--via REDIS_PORT saw no step"),
        (
            "write_of_the_first_requests",
            ["--only", "break DATABASE_URL at delete"],
            "did not reach",
        ),
        (
            "lasting_rate_limit",
            [*REDIS, "--only", BEFORE_INSERT, "--patience", "20s"],
            "still got 429",
        ),
    ],
)
def test_the_cause_is_named(
    crash_test: CrashTest, handler: str, flags: list[str], cause: str
) -> None:
    (why,) = crash_test.expect("not tested", [*UNIQUE, *flags], service("plain", handler))[
        "not_tested"
    ]
    assert cause in why


@pytest.mark.parametrize(
    ("handler", "verdict", "words"),
    [
        ("signed", "not tested", "so does the key of a clean request"),
        ("repeat_when_expired", "invalid", "an effect was repeated"),
        ("refusing_only_the_newest", "invalid", "the caller got 400"),
    ],
)
def test_a_signature_that_expires_before_the_last_duplicate(
    crash_test: CrashTest, handler: str, verdict: str, words: str
) -> None:
    flags = [*FLAGS, "--own-lock", "10s", "--before", "date +%s", "-H", "Signed-At: {before}"]
    run = crash_test.start([*flags, "--only", "duplicate"], service("plain", handler))
    assert words in crash_test.finish(run, verdict)


def test_a_consumer_may_wait_for_its_lock_longer_than_the_patience(crash_test: CrashTest) -> None:
    flags = [*CONSUMER, "--own-lock", "18s"]
    crash_test.expect("valid", flags, service("consumer", "18"))


def test_a_message_that_stays_pending_is_stuck(crash_test: CrashTest) -> None:
    summary = crash_test.expect("invalid", [*CONSUMER, "--own-lock", "0"], service("consumer", "0"))
    assert finding(summary)["kind"] == "stuck"


def test_a_request_without_a_record_names_the_flag(crash_test: CrashTest) -> None:
    (why,) = crash_test.expect("not tested", FLAGS, shop("without_tenure"))["not_tested"]
    assert "add --own-lock" in why


@pytest.mark.sample
@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ([*REQUEST, *ORDERS, "--own-lock", "0"], "not provided:\n  --via"),
        (["--send", ":", "--pending", ":", *ORDERS, "--own-lock", "0"], "not provided:\n  --via"),
        ([*UNIQUE, "--instances", "3"], "1..=2"),
        ([*FLAGS, "--own-lock", "24h"], "not how long a key is kept"),
        ([*UNIQUE, "--done-status", "500"], "a 4xx status"),
        ([*FLAGS, "--own-lock", "30"], "such as 250ms"),
    ],
)
def test_a_wrong_command_line(crash_test: CrashTest, flags: list[str], error: str) -> None:
    run = crash_test.start(flags, ["true"])
    assert error in run.communicate()[1]
    assert run.returncode == 2
