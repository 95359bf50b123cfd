"""Consumers without Tenure get true verdicts on RabbitMQ and on Kafka."""

import os
import shlex
import shutil
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

import servers
from harness.ports import free_port, listens
from harness.processes import Process
from harness.waiting import wait_for
from programs import running_in
from rig import ORDERS, OWN, VIA, CrashTest, is_listed, names

PROGRAM = [sys.executable, str(Path(__file__).parent / "orders.py")]
RACE = "duplicate before DATABASE_URL commit after insert orders"


@dataclass
class Broker:
    name: str
    port: int
    pending: str
    usual_pending: str
    """What a user would pass, which may be slower."""


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in ["RabbitMQ", "Kafka"]
    ],
)
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Broker]:
    name, port, folder = request.param, free_port(), tmp_path_factory.mktemp("broker")
    with ExitStack() as stack:
        for command, variables in getattr(servers, name.lower())(folder, port):
            process = stack.enter_context(Process(command, **running_in(folder, variables)))
        wait_for(lambda: listens(f"127.0.0.1:{port}"), process.tail, 300)
        lag = shlex.join([*PROGRAM, name, "lag"])
        yield Broker(
            name, port, *(rabbitmq_pending(variables) if name == "RabbitMQ" else [lag] * 2)
        )


def rabbitmq_pending(variables: dict[str, Any]) -> list[str]:
    """rabbitmqctl takes a second to start, and erl_call asks the node the same in a moment."""
    node = shlex.join(["env", *(f"{name}={value}" for name, value in variables.items())])
    erl_call = Path(shutil.which("erl") or "erl").resolve().with_name("erl_call")
    query = """lists:sum([N || [{name, {_, _, _, <<\\"$QUEUE\\">>}}, {messages, N}]
        <- rabbit_amqqueue:info_all(<<\\"/\\">>, [name, messages])])."""
    call = f"{node} {erl_call} -address 127.0.0.1:{variables['RABBITMQ_DIST_PORT']} -R -e"
    listed = f"{node} rabbitmqctl -s list_queues name messages"
    return [
        f"""echo "{query}" | {call} | sed -n 's/^{{ok, \\(.*\\)}}$/\\1/p'""",
        f"{listed} | awk -v queue=$QUEUE '$1 == queue {{ print $2 }}'",
    ]


@dataclass
class Consumer:
    test: CrashTest
    broker: Broker

    def expect(self, verdict: str, handler: str, *flags: str) -> Any:
        program = [*PROGRAM, self.broker.name]
        message = [
            "--send",
            f"{shlex.join(program)} send {{key}}",
            "--pending",
            self.broker.pending,
        ]
        return self.test.expect(
            verdict, [*message, *ORDERS, *VIA, *OWN, *flags], [*program, "consume", handler]
        )


@pytest.fixture
def consumer(tmp_path: Path, database: str, server: Broker) -> Consumer:
    variables = {
        "DATABASE_URL": database,
        "BROKER_PORT": str(server.port),
        "QUEUE": uuid.uuid4().hex,
    }
    subprocess.run([*PROGRAM, server.name, "create"], env=os.environ | variables, check=True)
    # Each restart of a Kafka consumer waits for its session to time out.
    return Consumer(CrashTest(tmp_path.resolve(), variables, time_limit=900), server)


def test_a_unique_key_passes_all_trials(consumer: Consumer) -> None:
    summary = consumer.expect("valid", "unique_key", "--instances", "2")
    assert {RACE, "kill after DATABASE_URL commit 1", "duplicate after a restart"} <= {
        *names(summary)
    }
    assert not is_listed(summary, "response")


def test_a_redelivery_repeats_an_unprotected_write(consumer: Consumer) -> None:
    consumer.broker = replace(consumer.broker, pending=consumer.broker.usual_pending)
    (trial,) = consumer.expect("invalid", "unprotected", "--only", "kill after")["trials"]
    assert trial["findings"][0]["kind"] == "repeated"


def test_a_check_without_a_unique_key_fails_with_two_consumers(consumer: Consumer) -> None:
    (trial,) = consumer.expect("invalid", "check_then_insert", "--only", RACE, "--instances", "2")[
        "trials"
    ]
    assert trial["findings"][0]["kind"] == "repeated"


def test_one_consumer_shows_no_race(consumer: Consumer) -> None:
    (why,) = consumer.expect("not tested", "check_then_insert", "--only", RACE)["not_tested"]
    assert "--instances 2" in why
