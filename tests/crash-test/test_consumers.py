"""Consumers that acknowledge too early, or too much at once."""

import shlex

import pytest

from rig import API, MESSAGE, ORDERS, OWN, VIA, CrashTest, finding, names, service

FLAGS = [*ORDERS, *VIA, *OWN, "--instances", "1"]
BATCH = [*MESSAGE, *FLAGS, "--only", "duplicate in a batch"]
PENDING = """return redis.call('llen', 'celery') + redis.call('hlen', 'unacked')"""
CELERY = [
    *("--send", shlex.join(service("tasks", "send", "{key}"))),
    *("--pending", f'redis-cli -p $REDIS_PORT eval "{PENDING}" 0'),
    *(*FLAGS, "--only", "duplicate", "--only", "break DATABASE_URL at insert orders"),
]


def test_celery_with_its_defaults_is_not_tested(crash_test: CrashTest) -> None:
    output = crash_test.finish(crash_test.start(CELERY, service("tasks", "work")), "not tested")
    assert "background work were skipped: DATABASE_URL insert orders" in output
    assert "verdict: not tested (1 of 2 trials passed, 1 skipped, in " in output


def test_celery_that_acknowledges_last_is_valid(crash_test: CrashTest) -> None:
    assert not crash_test.expect("valid", CELERY, service("tasks", "work", "late"))["skipped"]


def test_a_duplicate_must_not_take_its_batch_with_it(crash_test: CrashTest) -> None:
    summary = crash_test.expect("invalid", [*MESSAGE, *FLAGS], service("batches", "whole_batch"))
    assert names(summary)[-1] == "duplicate in a batch"
    found = finding({"trials": summary["trials"][-1:]})
    assert found["kind"] == "missing"
    assert "each message of a batch" in found["remedy"]


def test_a_batch_that_is_judged_per_message_is_valid(crash_test: CrashTest) -> None:
    crash_test.expect("valid", BATCH, service("batches", "each_message"))


@pytest.mark.parametrize(
    ("handler", "verdict"), [("call_each", "valid"), ("stop_at_duplicate", "invalid")]
)
def test_calls_that_name_their_keys_are_judged_per_key(
    crash_test: CrashTest, handler: str, verdict: str
) -> None:
    crash_test.expect(verdict, [*BATCH, *API], service("batches", handler))


def test_the_calls_of_a_batch_need_not_name_their_keys(crash_test: CrashTest) -> None:
    crash_test.expect("valid", [*BATCH, *API], service("batches", "anonymous_calls"))
