"""Flags and counts as people paste them."""

import json
import subprocess
from typing import Any

import pytest

from harness.ports import free_port
from harness.waiting import wait_for
from rig import ORDERS, REQUEST, VIA, CrashTest, finding, service

ZERO = ["--count", "echo 0"]
PLAIN = [*REQUEST, *VIA, "--own-lock", "0"]
SUM = "select {} from orders where id = '{{key}}'"


def psql(value: str, options: str = "-At") -> list[str]:
    return ["--count", f'psql -X {options} "$DATABASE_URL" -c "{SUM.format(value)}"']


def sent(crash_test: CrashTest, flags: list[str], query: str = "") -> Any:
    """The headers, the query and the body of the first request."""
    url = ["--url", f"http://127.0.0.1:{{port}}/ours{query}"]
    (why,) = crash_test.expect("not tested", [*url, *ZERO, *flags], service("recorder"))[
        "not_tested"
    ]
    assert "it got 400" in why
    return json.loads((crash_test.folder / "ours").read_text())


@pytest.mark.parametrize(
    "flags",
    [
        pytest.param(
            ["--json", '{"a":', "--json", "@text", "-u", "ada:p:é", "-b", "a=1; b=2"],
            marks=pytest.mark.sample,
        ),
        pytest.param(
            ["-d", "a=1", "--data-binary", "@binary", "--data-raw", "@text", "-d", "@text"],
            marks=pytest.mark.sample,
        ),
        ["-d", '{"a": 1}', "-d", "b=2"],
        ["--data-raw", '{"a": 1}'],
        ["--request", "PUT", "--data", "a=1"],
        ["--data-binary", "@binary", "-H", "Content-Type: image/png"],
        ["--json", "{}", "-H", "Accept: text/plain", "-u", "a:b", "-H", "Authorization: Bearer c"],
        ["-d", "a=1", "-H", "Idempotency-Key: 7"],
    ],
    ids=" ".join,
)
def test_a_request_has_the_bytes_of_curl(crash_test: CrashTest, flags: list[str]) -> None:
    (crash_test.folder / "text").write_bytes("é b\r\nc\n".encode())
    (crash_test.folder / "binary").write_bytes(b"\xff\x00\r\n\xc3")
    is_keyed = any(flag.startswith("Idempotency-Key") for flag in flags)
    flags = flags if is_keyed else [*flags, "-H", "Idempotency-Key:"]
    ours, port = sent(crash_test, flags), str(free_port())
    curl = [
        "curl",
        "-qs",
        "--noproxy",
        "*",
        "-H",
        "User-Agent:",
        *flags,
        f"http://127.0.0.1:{port}/curl",
    ]
    with subprocess.Popen(
        ["env", f"PORT={port}", *service("recorder")], cwd=crash_test.folder
    ) as server:
        try:
            wait_for(
                lambda: (
                    not subprocess.run(curl, cwd=crash_test.folder, capture_output=True).returncode
                )
            )
        finally:
            server.kill()
    theirs = json.loads((crash_test.folder / "curl").read_text())
    assert {"accept": "*/*", **ours, "host": ""} == {**theirs, "host": ""}


@pytest.mark.sample
def test_a_single_data_keeps_its_line_breaks_and_is_json(crash_test: CrashTest) -> None:
    (crash_test.folder / "order").write_text('{\n"a": "{before.1}"}\n')
    request = sent(crash_test, ["-d", "@order", "--before", "echo a+b"])
    assert (request["body"], request["content-type"]) == ('{\n"a": "a+b"}\n', "application/json")


@pytest.mark.sample
def test_a_form_gets_its_cookie_and_its_token_from_two_lines(crash_test: CrashTest) -> None:
    flags = ["--before", r"printf 's=a/b\nc+d&e=\n'", "-b", "{before.1}", "-b", "b=2"]
    request = sent(crash_test, [*flags, "-d", "token={before.2}"], "?t={before.2}")
    assert request["cookie"] == "s=a/b; b=2"
    assert (request["body"], request["query"]) == ("token=c%2Bd%26e%3D", "t=c%2Bd%26e%3D")


def test_a_second_debit_is_a_repeat(crash_test: CrashTest) -> None:
    flags = [*PLAIN, *psql("coalesce(sum(-12.50), 0)")]
    summary = crash_test.expect("invalid", flags, service("plain", "unprotected"))
    assert "count 1 = -25, expected -12.5" in finding(summary)["what"]


def test_grep_may_count(crash_test: CrashTest) -> None:
    (crash_test.folder / "journal").touch()
    flags = [*PLAIN, *ORDERS, "--count", "grep -c {key} journal", "--only", "duplicate"]
    crash_test.expect("valid", flags, service("plain", "journal"))


@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        pytest.param(psql("count(*)", ""), "psql -At or mysql -N", marks=pytest.mark.sample),
        (psql("sum(1)"), "coalesce"),
        (["--count", "echo 100.00"], "a fresh account"),
        (["--count", "echo 0; echo no such file >&2; exit 1"], "exited with 1"),
        (["--count", "echo 0; exit 2"], "exited with 2"),
        (["--count", "echo 1; exit 1"], "exited with 1"),
        (["--count", 'psql -XAt "$DATABASE_URL" -c "table refunds"'], "run that migration"),
        ([*ZERO, "--before", "echo a", "-H", "A: {before.2}"], "{before.2} has no value"),
    ],
)
def test_what_could_hide_a_repeat_is_refused(
    crash_test: CrashTest, flags: list[str], cause: str
) -> None:
    (why,) = crash_test.expect("not tested", [*REQUEST, *flags], service("recorder"))["not_tested"]
    assert cause in why


@pytest.mark.parametrize(
    ("count", "cause"),
    [
        ("curl -sf 'http://127.0.0.1:{port}/count?{key}'", "not through the service"),
        (f"sleep 0.5; {ORDERS[1]}", "--count is slow"),
    ],
    ids=["hangs", "slow"],
)
def test_a_count_while_responses_are_held(crash_test: CrashTest, count: str, cause: str) -> None:
    flags = [*PLAIN, "--count", count, "--patience", "20s"]
    (why,) = crash_test.expect("not tested", flags, service("plain", "many_writes"))["not_tested"]
    assert cause in why


def test_no_count_runs_after_a_read(crash_test: CrashTest) -> None:
    flags = [*PLAIN, "--count", f"sleep 0.5; {ORDERS[1]}", "--patience", "20s"]
    crash_test.expect("valid", [*flags, "--only", "kill after"], service("plain", "chatty"))
