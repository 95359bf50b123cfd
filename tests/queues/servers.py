"""Runs a command beside temporary brokers on loopback: servers.py COMMAND...

Each broker's port is in a variable, such as TENURE_TEST_KAFKA_PORT.
"""

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import psycopg

from harness.ports import free_port, listens
from harness.processes import Process
from harness.waiting import wait_for
from programs import PAUSE, running_in
from tenure import receipts

TOOLS = Path(os.environ["TENURE_QUEUE_TOOLS"])
JAVA = ["java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]
JAVA += [f"{TOOLS}/kafka/*", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


def redis(_folder, port):
    yield ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""], {}


def nats(_folder, port):
    yield ["nats-server", "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", "data"], {}


def sqs(_folder, port):
    yield [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)], {}


def rabbitmq(folder, port):
    (folder / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
        # On a busy machine, a client can take longer than the default of 10 s.
        "handshake_timeout = 120000\n"
    )
    erlang = {"ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": str(free_port())}
    yield ["epmd"], erlang
    # Each tick of a channel checks its consumer_timeout.
    flags = "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false"
    flags += " -rabbit channel_tick_interval 2000"
    settings = {
        "HOME": folder,
        "RABBITMQ_DIST_PORT": free_port(),
        "RABBITMQ_NODENAME": "queues@localhost",
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_LOG_BASE": folder,
        "RABBITMQ_MNESIA_BASE": folder / "data",
        "RABBITMQ_CONFIG_FILE": folder / "rabbitmq.conf",
        "RABBITMQ_ENABLED_PLUGINS_FILE": folder / "plugins",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": flags,
    }
    yield ["rabbitmq-server"], erlang | settings


def kafka(folder, port):
    controller = f"127.0.0.1:{free_port()}"
    settings = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://{controller}",
        "log.dirs": "data",
        "log.cleaner.dedupe.buffer.size": 2_000_000,
        "offsets.topic.replication.factor": 1,
        "offsets.topic.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
    }
    (folder / "properties").write_text("".join(f"{n}={v}\n" for n, v in settings.items()))
    tool = [*JAVA, "kafka.tools.StorageTool", "format", "-t", "A" * 21 + "Q", "-c", "properties"]
    subprocess.run(tool, cwd=folder, check=True, stdout=subprocess.DEVNULL)
    yield [*JAVA, "kafka.Kafka", "properties"], {}


# With TENURE_CONSUMERS, only the brokers of those consumers start.
BROKERS = {
    rabbitmq: "celery pika spring",
    redis: "bullmq dramatiq",
    nats: "nats",
    sqs: "sqs",
    kafka: "confluent batch kafkajs franz-go spring-batch",
}


def create_tables():
    port = os.environ["TENURE_TEST_POSTGRESQL_PORT"]
    with psycopg.connect(host="127.0.0.1", port=port, user="tenure") as db:
        for statement in [*receipts.schema("postgresql"), "CREATE TABLE packed (id text)"]:
            db.execute(statement)


def main(command):
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with ExitStack() as stack:
        started, wanted = {}, set(os.environ.get("TENURE_CONSUMERS", "").split(",")) - {""}
        for broker, consumers in BROKERS.items():
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            port = free_port()
            os.environ[f"TENURE_TEST_{broker.__name__.upper()}_PORT"] = str(port)
            if wanted and wanted.isdisjoint(consumers.split()):
                continue
            for words, variables in broker(folder, port):
                started[port] = stack.enter_context(Process(words, **running_in(folder, variables)))
        for port, server in started.items():
            wait_for(lambda port=port: listens(f"127.0.0.1:{port}"), server.tail, 300, pause=PAUSE)
        create_tables()
        return subprocess.call(command)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
