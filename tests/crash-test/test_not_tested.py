"""A run that shows nothing is never valid. It names the cause, and leaves no process."""

import json
import os
import signal
import socket
import subprocess
from collections.abc import Sequence

import pytest

from harness.waiting import wait_for
from rig import API, MESSAGE, ORDERS, REQUEST, SEND, URL, VIA, CrashTest, shop, worker

CORRECT = shop("with_receipt")
BYPASSING = ["sh", "-c", 'DATABASE_URL=$DIRECT_URL exec "$@"', "sh", *CORRECT]
PLAIN = [*REQUEST, *ORDERS]
KILL = ["--only", "kill after acquire 1"]
LOGIN = ["--before", "curl -sf http://127.0.0.1:{port}/login", "-H", "X-Session: {before}"]


def case(
    cause: str, flags: Sequence[str], service: Sequence[str] = CORRECT, *, sample: bool = False
) -> object:
    return pytest.param(cause, flags, service, id=cause, marks=[pytest.mark.sample] * sample)


@pytest.mark.parametrize(
    ("cause", "flags", "service"),
    [
        case("--count 2 exited with 3", [*PLAIN, "--count", "exit 3"], sample=True),
        case("--count 1 must print only a number", [*REQUEST, "--count", "echo 0 rows"]),
        case("--count 1 printed 1 before", [*REQUEST, "--count", "echo 1"], sample=True),
        case("--count 2 printed 0 after", [*PLAIN, "--count", "echo 0"]),
        case("fails without a fault: it got 400", [*URL, "--data", "{", *ORDERS], sample=True),
        case("made no record", PLAIN, shop("without_tenure"), sample=True),
        case("made no record of its own", PLAIN, shop("without_tenure", "poller")),
        case("had different effects", PLAIN, shop("growing")),
        case("--via DATABASE_URL saw no write", [*PLAIN, *VIA], BYPASSING),
        case("--api STRIPE_URL saw no write", [*PLAIN, *API]),
        case("| no such table", PLAIN, ["sh", "-c", "echo no such table; exit 1"], sample=True),
        case("stay in the foreground", PLAIN, ["setsid", "--fork", *CORRECT], sample=True),
        case("exited with 7", [*PLAIN, *VIA, "--only", "break"], shop("exiting_after_an_error")),
        case("did not listen", [*PLAIN, "--patience", "1s"], ["sleep", "600"], sample=True),
        case("command not found", PLAIN, ["no-such-command"], sample=True),
        case("NO_SUCH_URL is not set", [*PLAIN, "--via", "NO_SUCH_URL"], sample=True),
        case(
            "did not reach this step",
            [*PLAIN, "--only", "kill after acquire 2"],
            shop("step_of_the_first_requests"),
        ),
        case("a retry got 401", [*PLAIN, *LOGIN, *KILL]),
        case("never finished: it got", [*PLAIN, *KILL], shop("stuck_after_a_takeover")),
        case("still pending", [*MESSAGE, *ORDERS, "--patience", "5s"], ["sleep", "600"]),
        case("--pending printed 0", [*SEND, "--pending", "echo 0", *ORDERS], worker()),
        case(
            "--count 1 did not finish",
            [*MESSAGE, "--count", "sleep 600", "--patience", "1s"],
            ["sleep", "600"],
        ),
        case("selects none of the trials", [*PLAIN, "--only", "typo"]),
        case("has a line break", [*PLAIN, "--before", r"printf 'a\nB: c'", "-H", "A: {before}"]),
    ],
)
def test_the_cause_is_named(
    crash_test: CrashTest, cause: str, flags: list[str], service: list[str]
) -> None:
    crash_test.variables["DIRECT_URL"] = crash_test.variables["DATABASE_URL"]
    (why,) = crash_test.expect("not tested", flags, service)["not_tested"]
    assert cause in why


@pytest.mark.parametrize(("delivery", "service"), [(REQUEST, CORRECT), (MESSAGE, worker())])
def test_a_service_that_survives_the_kill(
    crash_test: CrashTest, delivery: list[str], service: list[str]
) -> None:
    """The command only hands its variables over, as the client of a container engine does."""
    handed = crash_test.folder / "variables"
    client = "echo $PORT $TENURE_ENDPOINTS >new; mv new variables; exec sleep 600"
    run = crash_test.start(["-o", "json", *delivery, *ORDERS, *KILL], ["sh", "-c", client])
    wait_for(handed.exists)
    variables = dict(zip(["PORT", "TENURE_ENDPOINTS"], handed.read_text().split()))
    with subprocess.Popen(service, env={**os.environ, **crash_test.variables, **variables}) as real:
        try:
            summary = json.loads(crash_test.finish(run, "not tested"))
        finally:
            real.kill()
    assert "survived SIGKILL" in summary["not_tested"][0]


@pytest.mark.sample
def test_a_port_that_another_process_has(crash_test: CrashTest) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        flags = ["--url", f"http://127.0.0.1:{other.getsockname()[1]}/", *ORDERS]
        (why,) = crash_test.expect("not tested", flags, CORRECT)["not_tested"]
    assert "another process already listens" in why


@pytest.mark.sample
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupt_ends_the_service_a_command_and_their_daemons(
    crash_test: CrashTest, number: int
) -> None:
    def script(name: str) -> str:
        return f"setsid --fork sleep 600; touch {name}; sleep 600"

    run = crash_test.start([*MESSAGE, "--count", script("count")], ["sh", "-c", script("service")])
    wait_for(lambda: len(list(crash_test.folder.iterdir())) == 2)
    assert len(crash_test.processes()) >= 5
    run.send_signal(number)
    assert "not tested: interrupted" in crash_test.finish(run, "not tested")


@pytest.mark.sample
def test_before_reaches_a_command_as_text_and_the_log_has_the_output(crash_test: CrashTest) -> None:
    text = crash_test.variables["TEXT"] = """a  'b' "c" $(touch run) `touch run`; {key}"""
    count = """printf '%s\\n' {before} "{before}" '{before}' >got"""
    count += "; until [ -s log ]; do sleep 0.1; done"
    flags = [*MESSAGE, "--before", 'printf %s "$TEXT"', "--count", count, "--log", "log"]
    crash_test.expect("not tested", flags, ["sh", "-c", "echo started; exec sleep 600"])
    files = {file.name: file.read_text() for file in crash_test.folder.iterdir()}
    assert files == {"got": f"{text}\n" * 3, "log": "started\n"}
