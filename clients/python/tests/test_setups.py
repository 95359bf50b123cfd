"""The README's complete setups at both steps, and the manual's test with three sends."""

import contextlib
import os
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import fastapi
import flask
import flask_login
import pytest
import sqlalchemy
from fastapi.testclient import TestClient

import manual
from cluster import PATIENCE
from conftest import PACKAGE
from tenure import testing
from tenure.idempotency import scope_of
from test_receipts import engine, execute, on_postgresql  # noqa: F401 - a fixture

STEPS = pytest.mark.parametrize("step", [1, 2])


class Site:
    """Runs a setup with a table of orders of its own."""

    def __init__(self, engine: Any, cluster: testing.Cluster) -> None:
        self.engine, self.cluster, self.name = engine, cluster, f"orders_{uuid.uuid4().hex}"
        self.opened = contextlib.ExitStack()
        with engine.begin() as db:
            execute(db, f"CREATE TABLE {self.name} (id serial)")

    def code(self, heading: str, step: int) -> str:
        code = manual.at_step(step, manual.blocks(manual.README, heading)[0])
        code = code.replace("postgresql+psycopg://localhost/shop", str(self.engine.url))
        return code.replace("INTO orders", f"INTO {self.name}").replace('"shop"', repr(self.name))

    def fastapi(self, step: int = 2, lock_timeout: str = "5s") -> Any:
        code = self.code("FastAPI and Starlette", step).replace("=5s", f"={lock_timeout}")
        code = code.replace("= Options(", "= Options(store=three_sends.store,")
        page = manual.run(code, three_sends=manual.three_sends)
        page.user_of_token = lambda token: 7 if token == "ada" else None
        self.opened.callback(page.engine.dispose)
        return page

    def count(self) -> int:
        with self.engine.connect() as db:
            return int(db.scalar(sqlalchemy.text(f"SELECT count(*) FROM {self.name}")))

    def check(self, post: Any, step: int) -> None:
        """``post`` sends an order as user 7."""
        key = {"Idempotency-Key": "k"}
        assert [post().status_code for _ in range(2)] == [201, 201]
        first, second = post(headers=key), post(headers=key)
        assert (first.status_code, first.text, self.count()) == (201, second.text, 3)
        # As if the worker had died before the response was recorded.
        with self.cluster.client() as client:
            client.erase(scope_of(self.name, 7), "k")
        assert (post(headers=key).status_code, self.count()) == (201, 3 if step == 2 else 4)


@pytest.fixture(scope="module")
def node() -> Iterator[testing.Cluster]:
    with testing.Cluster() as started:
        yield started


@pytest.fixture
def site(engine: Any, node: testing.Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setenv("TENURE_ENDPOINTS", node.endpoints[0])
    made = Site(engine, node)
    with made.opened:
        yield made


@on_postgresql
@STEPS
def test_fastapi(site: Site, step: int) -> None:
    with TestClient(site.fastapi(step).app, headers={"Authorization": "Bearer ada"}) as http:
        site.check(partial(http.post, "/orders"), step)


@on_postgresql
@STEPS
def test_flask(site: Site, step: int) -> None:
    app, user = flask.Flask(__name__), flask_login.UserMixin()
    user.id = 7
    flask_login.LoginManager(app).request_loader(lambda _: user)
    code = site.code("Flask", step).replace("Client(), ", "client, ")
    with site.cluster.client() as client:
        manual.run(code, app=app, engine=site.engine, client=client)
        site.check(partial(app.test_client().post, "/orders", buffered=True), step)


def test_django() -> None:
    program = [sys.executable, str(Path(__file__).with_name("django_setup.py"))]
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}
    ran = subprocess.run(program, env=environment, capture_output=True, text=True, check=False)
    assert (ran.returncode, "Ran 3 tests" in ran.stderr) == (0, True), ran.stderr


@on_postgresql
@pytest.mark.parametrize("flaw", [None, "second connection", "early task"])
def test_three_sends_find_what_escapes_in_fastapi(site: Site, flaw: str | None) -> None:
    def also(later: fastapi.BackgroundTasks) -> None:
        if flaw == "second connection":
            with sqlalchemy.create_engine(
                page.engine.url, poolclass=sqlalchemy.NullPool
            ).begin() as db:
                execute(db, f"INSERT INTO {site.name} DEFAULT VALUES")
        if flaw == "early task":
            queued.append("mail")
        else:
            later.add_task(queued.append, "mail")

    page = site.fastapi()
    queued: list[str] = []
    page.app.router.routes.clear()
    page.app.post("/orders", status_code=201, dependencies=[fastapi.Depends(also)])(
        page.create_order
    )
    test = manual.run(
        manual.FASTAPI_TEST,
        app=page.app,
        TestClient=TestClient,
        partial=partial,
        send_three_times=manual.three_sends.send_three_times,
        count_orders=site.count,
        queued_tasks=queued,
    )
    with pytest.raises(AssertionError, match="escaped") if flaw else contextlib.nullcontext():
        test.test_order()
    assert flaw or (site.count(), queued) == (1, ["mail"])


@on_postgresql
@pytest.mark.parametrize("status", [401, 404, 429, 503])
def test_three_sends_return_a_refusal(site: Site, status: int) -> None:
    def refuse() -> None:
        raise fastapi.HTTPException(status)

    app = site.fastapi().app
    app.post("/refusals")(refuse)
    with TestClient(app, headers={"Authorization": "Bearer ada"}) as http:
        response = manual.three_sends.send_three_times(partial(http.post, "/refusals"), site.count)
    assert response.status_code == status


@on_postgresql
def test_three_sends_find_a_request_without_protection(site: Site) -> None:
    app = site.fastapi().app
    app.post("/nothing")(lambda: None)
    with TestClient(app) as anonymous, pytest.raises(AssertionError, match="not protected"):
        manual.three_sends.send_three_times(partial(anonymous.post, "/nothing"), site.count)


@on_postgresql
@pytest.mark.parametrize(("checks_early", "keyed_status"), [(False, 500), (True, 409)])
def test_a_deferred_constraint(site: Site, checks_early: bool, keyed_status: int) -> None:
    def duplicate(db: Any) -> None:
        execute(db, f"INSERT INTO {site.name} (seat) VALUES (1), (1)")
        try:
            if checks_early:
                execute(db, "SET CONSTRAINTS ALL IMMEDIATE")
            db.commit()
        except sqlalchemy.exc.IntegrityError:
            raise fastapi.HTTPException(409) from None

    with site.engine.begin() as db:
        execute(db, f"ALTER TABLE {site.name} ADD seat integer UNIQUE INITIALLY DEFERRED")
    page = site.fastapi()
    session = fastapi.Depends(page.get_db)
    page.app.post("/seats")(lambda db=session: duplicate(db))
    user = {"Authorization": "Bearer ada"}
    with TestClient(page.app, headers=user, raise_server_exceptions=False) as http:
        assert http.post("/seats").status_code == 409
        assert http.post("/seats", headers={"Idempotency-Key": "k"}).status_code == keyed_status
    assert site.count() == 0


@on_postgresql
def test_the_lock_timeout_ends_a_freeze_of_the_event_loop(site: Site) -> None:
    def lock(db: Any) -> None:
        execute(db, f"UPDATE {site.name} SET id = id")
        db.commit()

    def holding(db: Any) -> None:
        lock(db)
        has_locked.set()
        assert is_blocking.wait(PATIENCE)

    async def blocking(db: Any) -> None:
        is_blocking.set()
        lock(db)

    page = site.fastapi(lock_timeout="200ms")
    has_locked, is_blocking = threading.Event(), threading.Event()
    for handler in (holding, blocking):
        handler.__defaults__ = (fastapi.Depends(page.get_db),)
        page.app.post(f"/{handler.__name__}")(handler)
    ada = {"Authorization": "Bearer ada"}
    with TestClient(page.app, headers=ada, raise_server_exceptions=False) as http:
        http.post("/orders")
        with ThreadPoolExecutor() as pool:
            first = pool.submit(http.post, "/holding", headers={"Idempotency-Key": "1"})
            assert has_locked.wait(PATIENCE)
            second = http.post("/blocking", headers={"Idempotency-Key": "2"})
    assert (first.result().status_code, second.status_code) == (200, 500)


@on_postgresql
@STEPS
def test_fastapi_with_asyncio(site: Site, step: int) -> None:
    code = manual.at_step(step, manual.example("fastapi_async"))
    code = code.replace("postgresql+psycopg://localhost/shop", str(site.engine.url))
    code = code.replace("INTO orders", f"INTO {site.name}").replace('"shop"', repr(site.name))
    page = manual.run(code)
    page.user_of_token = {"ada": 7}.get
    with TestClient(page.app, headers={"Authorization": "Bearer ada"}) as http:
        site.check(partial(http.post, "/orders"), step)
        assert http.portal is not None
        http.portal.call(page.engine.dispose)


def test_django_with_tokens_cors_and_a_cart() -> None:
    program = [sys.executable, str(Path(__file__).with_name("django_existing.py"))]
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}
    ran = subprocess.run(program, env=environment, capture_output=True, text=True, check=False)
    assert (ran.returncode, "Ran 5 tests" in ran.stderr) == (0, True), ran.stderr


def test_django_with_authentication_that_needs_middleware() -> None:
    program = [sys.executable, str(Path(__file__).with_name("django_tenants.py"))]
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}
    ran = subprocess.run(program, env=environment, capture_output=True, text=True, check=False)
    assert (ran.returncode, "Ran 2 tests" in ran.stderr) == (0, True), ran.stderr


@on_postgresql
def test_three_sends_find_a_mail_from_a_thread(site: Site) -> None:
    class Slow(threading.Thread):
        """Sends only once somebody waits for it."""

        def run(self) -> None:
            is_awaited.wait(PATIENCE)
            mails.append("mail")

        def join(self, timeout: float | None = None) -> None:
            is_awaited.set()
            super().join(timeout)

    app, is_awaited = site.fastapi().app, threading.Event()
    mails: list[str] = []
    app.post("/mails")(lambda: Slow(daemon=True).start())
    with TestClient(app, headers={"Authorization": "Bearer ada"}) as http:
        with pytest.raises(AssertionError, match="escaped"):
            manual.three_sends.send_three_times(partial(http.post, "/mails"), mails.copy)


@on_postgresql
def test_only_the_principal_keeps_a_replay_from_a_user_who_lost_a_role(site: Site) -> None:
    page, admins = site.fastapi(1), {"ada": 7}
    page.app.post("/admin")(lambda: fastapi.Response(status_code=201 if admins else 403))
    headers = {"Authorization": "Bearer ada", "Idempotency-Key": "k"}
    with TestClient(page.app, headers=headers) as http:
        http.post("/admin")
        admins.clear()
        assert http.post("/admin").status_code == 201
        page.user_of_token = admins.get
        assert http.post("/admin").status_code == 401
