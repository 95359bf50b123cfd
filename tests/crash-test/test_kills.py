"""A kill must be proven, and a process that exits after a fault is restarted."""

import json
import os
from collections.abc import Sequence

from harness.processes import Process
from harness.waiting import wait_for
from rig import API, CONNECTED, ORDERS, OWN, REQUEST, VIA, CrashTest, finding, service, together

FLAGS = [*REQUEST, *ORDERS, *VIA, *OWN]
WEB, UNIQUE_KEY = service("jobs", "enqueue"), service("plain", "unique_key")
KILL = [*FLAGS, "--recovery", "2s", "--only", "kill before DATABASE_URL insert orders"]
BREAK = [*FLAGS, "--recovery", "2s", "--only", "break DATABASE_URL at insert orders"]


def survived(
    crash_test: CrashTest, flags: Sequence[str], inside: Sequence[str], outside: Sequence[str]
) -> str:
    """Runs a process where no kill reaches it, as in a container. Returns why nothing is tested."""
    script = 'echo "$DATABASE_URL" "$STRIPE_URL" >new; mv new variables; exec "$@"'
    run = crash_test.start(["-o", "json", *flags], ["sh", "-c", script, "sh", *inside])
    handed = crash_test.folder / "variables"
    wait_for(handed.exists)
    variables = dict(zip(["DATABASE_URL", "STRIPE_URL"], handed.read_text().split(), strict=True))
    with Process(outside, env={**os.environ, **crash_test.variables, **variables}) as survivor:
        (why,) = json.loads(crash_test.finish(run, "not tested"))["not_tested"]
    assert f"(process {survivor.pid}) still has a connection" in why
    return str(why)


def test_a_worker_that_the_kill_misses(crash_test: CrashTest) -> None:
    assert "--kill" in survived(crash_test, KILL, WEB, service("jobs", "delete_first"))


def test_a_worker_that_the_kill_misses_at_an_api(crash_test: CrashTest) -> None:
    flags = [*FLAGS, *API, "--recovery", "2s", "--only", "kill before STRIPE_URL"]
    assert "to STRIPE_URL" in survived(crash_test, flags, WEB, service("jobs", "charging"))


def test_a_worker_that_the_kill_hits(crash_test: CrashTest) -> None:
    command = together(service("jobs", "delete_first"), WEB)
    summary = crash_test.expect("invalid", [*KILL, "--patience", "15s"], command)
    assert finding(summary)["kind"] == "missing"
    flags = [*FLAGS, *API, "--recovery", "2s", "--only", "kill"]
    crash_test.expect("valid", flags, together(service("jobs", "charging"), WEB))


def test_a_pooler_that_outlives_the_service_is_named(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--only", "kill before"]
    assert "pooler" in survived(crash_test, flags, UNIQUE_KEY, CONNECTED)


def test_the_kill_command_may_fail_only_at_the_exit(crash_test: CrashTest) -> None:
    flags = [*FLAGS, "--kill", "echo ran >>kills; exit 3", "--only"]
    crash_test.expect("valid", [*flags, "duplicate"], UNIQUE_KEY)
    assert (crash_test.folder / "kills").read_text() == "ran\n"
    (why,) = crash_test.expect("not tested", [*flags, "kill before"], UNIQUE_KEY)["not_tested"]
    assert "--kill exited with 3" in why


def test_a_worker_that_exits_is_restarted(crash_test: CrashTest) -> None:
    run = crash_test.start(BREAK, together(service("jobs", "exiting"), WEB))
    output = crash_test.finish(run, "valid")
    assert "insert orders: ok, after a restart" in output
    assert "not covered: a deployment without a supervisor" in output


def test_a_dead_thread_is_not_restarted(crash_test: CrashTest) -> None:
    """Not even if a process exits that has nothing to do with the fault."""
    command = together(["sh", "-c", "while sleep 3; do :; done"], [*WEB, "exiting"])
    summary = crash_test.expect("invalid", [*BREAK, "--patience", "15s"], command)
    assert finding(summary)["kind"] == "missing"


def test_a_published_port_uses_up_no_retries(crash_test: CrashTest) -> None:
    run = crash_test.start([*FLAGS, "--only", "kill before"], [*UNIQUE_KEY, "published"])
    assert "no final response yet" not in crash_test.finish(run, "valid")
