"""A write that is easy to overlook gets its faults, or is listed as not covered."""

import threading

import psycopg
import pytest

from rig import (
    CONNECTED,
    ORDERS,
    OWN,
    REQUEST,
    SKIP,
    VIA,
    CrashTest,
    count,
    finding,
    is_listed,
    names,
    service,
    together,
)

FLAGS = [*REQUEST, *OWN]
LINES = "select count(*) from lines join orders on parent = number where id = '{key}'"
CREDITS = [*VIA, "--count", f'psql -XAt "$DATABASE_URL" -c "{LINES}"']
PACKED = [*VIA, *count("(select id from stages where packed) as packed")]
PACKED_IN_REDIS = [
    "--via",
    "REDIS_PORT",
    "--count",
    "redis-cli -p $REDIS_PORT hexists {key} packed",
]


def test_a_commit_after_the_response_is_broken_without_recovery(crash_test: CrashTest) -> None:
    flags = [
        *FLAGS,
        *ORDERS,
        *VIA,
        "--only",
        "duplicate",
        "--only",
        "kill before",
        "--patience",
        "15s",
    ]
    last = crash_test.expect("invalid", flags, service("dependency"))["trials"][-1]
    assert last["name"] == "kill before DATABASE_URL commit after insert orders"
    assert "commit before you respond" in finding({"trials": [last]})["remedy"]


def test_a_store_without_a_relay_may_hold_a_job(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *ORDERS, *VIA, "--only", "duplicate", "--only", "kill before"]
    command = service("dependency", "redis")
    summary = crash_test.expect("valid", [*flags, "--patience", "15s", *SKIP], command)
    assert is_listed(summary, "commit after insert orders", "--recovery")


def test_a_late_commit_after_a_committed_write_is_background_work(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *ORDERS, *VIA, *SKIP, "--only", "kill before"]
    summary = crash_test.expect("valid", flags, service("dependency", "commit_first"))
    assert names(summary) == ["kill before DATABASE_URL commit after insert orders"]
    assert is_listed(summary, "commit after delete jobs", "--recovery")


@pytest.mark.parametrize(
    ("handler", "flags", "trial"),
    [
        ("function", CREDITS, "break DATABASE_URL at select credit"),
        ("function_after_from", CREDITS, "break DATABASE_URL at select credit"),
        ("updates", PACKED, "break DATABASE_URL at update stages 2"),
        ("scripts", PACKED_IN_REDIS, "break REDIS_PORT at eval 2"),
    ],
    ids=["function", "function after from", "updates", "scripts"],
)
def test_a_step_is_broken(
    crash_test: CrashTest, handler: str, flags: list[str], trial: str
) -> None:
    flags = [*FLAGS, *flags, "--only", "break"]
    last = crash_test.expect("invalid", flags, service("hidden", handler, "careless"))["trials"][-1]
    assert (last["name"], last["findings"][0]["kind"]) == (trial, "missing")
    assert trial in names(crash_test.expect("valid", flags, service("hidden", handler)))


def test_a_notification_is_a_write(crash_test: CrashTest) -> None:
    """No table shows a notification, so the listener stores it."""

    def listen() -> None:
        while not has_ended.is_set():
            for notification in list(db.notifies(timeout=0.05)):
                db.execute("SELECT credit(%s)", [int(notification.payload)])

    flags, has_ended = [*FLAGS, *ORDERS, *CREDITS, "--only", "break"], threading.Event()
    with psycopg.connect(crash_test.variables["DATABASE_URL"], autocommit=True) as db:
        db.execute("LISTEN orders")
        listener = threading.Thread(target=listen)
        listener.start()
        try:
            summary = crash_test.expect(
                "invalid", flags, service("hidden", "notification", "careless")
            )
            assert names(summary)[-1] == "break DATABASE_URL at select pg_notify"
            crash_test.expect("valid", flags, service("hidden", "notification"))
        finally:
            has_ended.set()
            listener.join()


@pytest.mark.parametrize("counts", [ORDERS, [*ORDERS, *count("claims")]], ids=["alone", "of two"])
def test_a_worker_with_its_own_address_is_listed(crash_test: CrashTest, counts: list[str]) -> None:
    flags = [*FLAGS, *counts, *VIA, "--only", "duplicate"]
    web, worker = service("jobs", "enqueue"), service("jobs", "alone")
    direct = ["env", f"DATABASE_URL={crash_test.variables['DATABASE_URL']}", *worker]
    summary = crash_test.expect("valid", flags, together(direct, web))
    assert is_listed(summary, "behind --count 1, which", "its own address")
    assert not is_listed(crash_test.expect("valid", flags, together(worker, web)), "own address")


def test_a_direct_connection_is_listed(crash_test: CrashTest) -> None:
    direct = ["env", f"DATABASE_URL={crash_test.variables['DATABASE_URL']}", *CONNECTED]
    flags = [*FLAGS, *ORDERS, *VIA, "--only", "duplicate"]
    summary = crash_test.expect("valid", flags, together(direct, service("plain", "unique_key")))
    assert is_listed(summary, "(process ", "its own address for the database of DATABASE_URL")


def test_a_write_to_a_file_is_listed(crash_test: CrashTest) -> None:
    (crash_test.folder / "journal").touch()
    flags = [*FLAGS, *ORDERS, *VIA, "--count", "grep -c {key} journal", "--only", "duplicate"]
    assert is_listed(
        crash_test.expect("valid", flags, service("plain", "journal")), "behind --count 2,"
    )


def test_a_slow_write_through_the_relay_is_not_listed(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *ORDERS, *VIA, "--only", "kill after DATABASE_URL commit 1"]
    assert not is_listed(
        crash_test.expect("valid", flags, service("hidden", "unawaited")), "behind"
    )
