"""A service in containers gets true verdicts with `--kill` and `--relay-host`."""

import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from harness.processes import Process
from harness.waiting import START_UP, wait_for
from rig import OWN, URL, VIA, CrashTest, finding, names

ENGINE = str(Path(__file__).parent / "engine")
DATABASE_URL = "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable"
PSQL = f"../host/psql -XAt {DATABASE_URL} -c"
TABLES = """CREATE TABLE claims (id text PRIMARY KEY); CREATE TABLE mails (id text PRIMARY KEY);
    CREATE TABLE orders (id text, done bool DEFAULT false)"""

REQUEST = [*URL, "--data", "{key}", *VIA]
RELAY = ["--relay-host", "172.17.0.1"]
ORDERS, MAILS = (
    [*REQUEST, "--count", f"{PSQL} \"select count(*) from {table} where id = '{{key}}'\""]
    for table in ["orders", "mails"]
)
WORKER = [*MAILS, *OWN, *RELAY, "--recovery", "2s"]
WORKER += ["--pending", f"{PSQL} 'select count(*) from orders where not done'"]
BEFORE_THE_MAIL = ["--only", "kill before DATABASE_URL commit after insert mails"]


def kill(*services: str) -> list[str]:
    return ["--kill", f"docker-compose kill {' '.join(services)}"]


@dataclass
class Engine:
    folder: Path

    def inside(self, *command: str) -> list[str]:
        return [ENGINE, "in", str(self.folder), *command]

    def run(self, script: str) -> str:
        return subprocess.check_output(self.inside("sh", "-c", script), text=True)

    def expect(
        self,
        verdict: str,
        flags: Sequence[str],
        services: str,
        handler: str = "unique_key",
        worker: str = "mail_first",
    ) -> Any:
        variables = [f"DATABASE_URL={DATABASE_URL}", f"HANDLER={handler}", f"WORKER={worker}"]
        test = CrashTest(self.folder / "shop", {}, self.inside("env", *variables, "tenure"))
        return test.expect(verdict, flags, ["docker-compose", "up", *services.split()])


@pytest.fixture(scope="session")
def running_engine() -> Iterator[Engine]:
    with (
        tempfile.TemporaryDirectory() as name,
        Process([ENGINE, "up", name], log=Path(name, "log")) as process,
    ):
        engine = Engine(Path(name).resolve())
        ready = engine.folder / "host/ready"
        wait_for(lambda: ready.exists() or process.has_exited(), process.tail, 3 * START_UP)
        assert ready.exists(), process.tail()
        engine.run("docker-compose up --detach db")
        create = f"{PSQL} '{TABLES}'"
        wait_for(
            lambda: engine.run(create),
            create,
            START_UP,
            pause=1,
            ignoring=(subprocess.CalledProcessError,),
        )
        yield engine


@pytest.fixture
def engine(running_engine: Engine) -> Iterator[Engine]:
    yield running_engine
    running_engine.run("docker-compose down --timeout 0 web worker replica balancer")
    running_engine.run(f"{PSQL} 'TRUNCATE orders'")


def test_a_correct_service_and_its_worker_pass_all_trials(engine: Engine) -> None:
    summary = engine.expect("valid", [*WORKER, *kill("web", "worker")], "web worker")
    assert BEFORE_THE_MAIL[1] in names(summary)
    assert engine.run("docker-compose ps --services").split() == ["db"]


def test_a_faulty_worker_is_found(engine: Engine) -> None:
    flags = [*WORKER, *kill("web", "worker"), *BEFORE_THE_MAIL]
    summary = engine.expect("invalid", flags, "web worker", worker="mark_first")
    assert finding(summary)["kind"] == "missing"


def test_a_kill_that_misses_the_worker_is_not_tested(engine: Engine) -> None:
    flags = [*WORKER, *kill("web"), *BEFORE_THE_MAIL]
    (why,) = engine.expect("not tested", flags, "web worker", worker="mark_first")["not_tested"]
    assert "survived --kill: 172." in why


@pytest.mark.parametrize(("handler", "verdict"), [("once_and_check", "valid"), ("once", "invalid")])
def test_a_service_with_tenure(engine: Engine, handler: str, verdict: str) -> None:
    flags = [*ORDERS, *RELAY, *kill("web"), "--only", "complete", "--only", "commit 1"]
    assert "kill before complete 1" in names(engine.expect(verdict, flags, "web", handler))


@pytest.mark.parametrize(
    ("handler", "verdict"), [("unique_key", "valid"), ("check_then_insert", "invalid")]
)
def test_two_replicas_of_one_worker_each(engine: Engine, handler: str, verdict: str) -> None:
    flags = [*ORDERS, *OWN, *RELAY, *kill("balancer", "replica"), "--only", "before"]
    summary = engine.expect(verdict, flags, "balancer replica", handler)
    assert names(summary)[0].startswith("duplicate before")


def test_a_command_of_docker_without_the_flags_gets_a_hint(engine: Engine) -> None:
    (why,) = engine.expect("not tested", [*ORDERS, *OWN], "web")["not_tested"]
    assert all(words in why for words in ["it got 500", "--relay-host", "--kill"])


@pytest.mark.parametrize(
    ("host", "cause"),
    [
        ("0.0.0.0", "every network"),
        ("::", "every network"),
        ("::ffff:0.0.0.0", "every network"),
        ("172.17.0.2", "not an address of this machine"),
        ("172.17.255.255", "not an address of this machine"),
    ],
)
def test_a_relay_host_is_refused(running_engine: Engine, host: str, cause: str) -> None:
    flags = [*ORDERS, *OWN, "--relay-host", host]
    (why,) = running_engine.expect("not tested", flags, "web")["not_tested"]
    assert cause in why
