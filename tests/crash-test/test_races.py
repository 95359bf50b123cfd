"""A duplicate counts as concurrent only if it reaches the database."""

import shlex
import sys

import pytest

from harness.ports import free_port
from rig import (
    ORDERS,
    OWN,
    REQUEST,
    SERVICES,
    VIA,
    CrashTest,
    finding,
    is_listed,
    names,
    service,
    shop,
    together,
)

FLAGS = [*REQUEST, *ORDERS, *VIA, *OWN]
RACE = [*FLAGS, "--only", "duplicate before"]
TWO = ["--instances", "2"]


def gunicorn(handler: str, *options: str) -> list[str]:
    """It has one worker by default."""
    app = f"races:app{(*handler.split(),)}"
    command = [
        sys.executable,
        "-m",
        "gunicorn",
        "--no-control-socket",
        "--pythonpath",
        str(SERVICES),
    ]
    return ["sh", "-c", f"exec {shlex.join([*command, *options, app])} --bind 127.0.0.1:$PORT"]


SERIAL = [
    pytest.param(gunicorn("check_then_insert"), id="one worker"),
    pytest.param(gunicorn("mutex", "--threads=4"), id="mutex"),
    pytest.param(gunicorn("check_then_insert poller"), id="poller"),
    pytest.param(gunicorn("in_memory", "--threads=4"), id="prompt response from memory"),
]


@pytest.mark.parametrize("command", SERIAL)
def test_a_duplicate_that_waits_in_the_service_is_not_tested(
    crash_test: CrashTest, command: list[str]
) -> None:
    summary = crash_test.expect("not tested", [*RACE, "--only", "restart"], command)
    (why,) = summary["not_tested"]
    assert all(remedy in why for remedy in ["two workers", "two replicas", "--instances 2"])
    assert [trial["verdict"] for trial in summary["trials"]] == ["not tested"] * 2 + ["valid"]


def test_a_later_finding_decides(crash_test: CrashTest) -> None:
    flags = [*RACE, "--only", "kill before"]
    output = crash_test.finish(crash_test.start(flags, gunicorn("claim_first")), "invalid")
    assert "insert claims: not tested: no duplicate reached the database" in output
    assert "kill before DATABASE_URL insert orders: INVALID" in output


@pytest.mark.parametrize("command", SERIAL[:2])
def test_a_second_instance_finds_the_race(crash_test: CrashTest, command: list[str]) -> None:
    last = crash_test.expect("invalid", [*RACE, *TWO], command)["trials"][-1]
    assert last["name"] == "duplicate before DATABASE_URL insert orders"
    assert "caller: sends a duplicate to the second instance" in last["story"]


def test_a_second_worker_finds_the_race(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--only", "duplicate before DATABASE_URL insert orders"]
    run = crash_test.start(flags, gunicorn("check_then_insert", "--workers=2", "--preload"))
    assert "(count 1 is what --count number 1 prints for the key)" in crash_test.finish(
        run, "invalid"
    )


@pytest.mark.parametrize("handler", ["unique_key", "row_lock", "advisory_lock"])
def test_two_correct_instances_pass_all_trials(crash_test: CrashTest, handler: str) -> None:
    summary = crash_test.expect("valid", [*FLAGS, *TWO], gunicorn(handler))
    assert "duplicate before DATABASE_URL commit after insert orders" in names(summary)


def test_a_duplicate_may_find_the_result_by_a_hash(crash_test: CrashTest) -> None:
    summary = crash_test.expect("valid", RACE, gunicorn("hashed_key", "--threads=4"))
    assert names(summary)[-1] == "duplicate before DATABASE_URL insert claims 2"


def test_a_recycled_worker_causes_no_restart(crash_test: CrashTest) -> None:
    command = gunicorn("unique_key", "--workers=2", "--preload", "--max-requests=1")
    summary = crash_test.expect("valid", [*FLAGS, "--only", "break"], command)
    assert not is_listed(summary, "supervisor")


def test_two_instances_share_the_test_cluster(crash_test: CrashTest) -> None:
    flags = [*REQUEST, *ORDERS, *TWO, "--only", "concurrent", "--log", "log"]
    crash_test.expect("valid", flags, shop("no_receipt"))
    assert (crash_test.folder / "log").read_text().count("Running on") == 2


def test_one_instance_is_a_listed_assumption(crash_test: CrashTest) -> None:
    summary = crash_test.expect("valid", [*RACE, "--instances", "1"], gunicorn("check_then_insert"))
    assert is_listed(summary, "two processes", "--instances 1")


def test_a_worker_that_must_run_alone_teaches_no_double_effect(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--only", "concurrent duplicates"]
    command = together(service("jobs", "alone"), service("jobs", "enqueue"))
    crash_test.expect("valid", flags, command)
    summary = crash_test.expect("invalid", [*flags, *TWO], command)
    assert "count 1 = 2, expected 1" in finding(summary)["what"]


@pytest.mark.sample
@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        ([*FLAGS, "--kill", ":"], "two replicas"),
        (["--url", f"http://127.0.0.1:{free_port()}/", *ORDERS], "needs {port}"),
    ],
)
def test_a_second_instance_is_refused(crash_test: CrashTest, flags: list[str], cause: str) -> None:
    (why,) = crash_test.expect("not tested", [*flags, *TWO], ["true"])["not_tested"]
    assert cause in why
