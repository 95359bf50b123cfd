"""A FastAPI dependency that commits after the response, without whole-request receipts."""

import contextlib
import uuid
from collections.abc import Iterator
from typing import Annotated, Any

import fastapi
import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from cluster import PATIENCE, wait_for
from scripted import Node
from tenure import asgi
from test_fastapi_sessions import Order, Service
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]
ENDINGS = ("/v1/complete", "/v1/abandon", "/v1/release")


class Shop(Service):
    """``words`` say what its handler, its background task and its dependency do."""

    def __init__(self, engine: Any, words: list[str]) -> None:
        self.engine, self.name, self.node = engine, uuid.uuid4().hex, Node()
        self.app = fastapi.FastAPI()
        self.completes_in_task = -1

        def get_db() -> Iterator[Session]:
            with Session(engine) as db:
                yield db
                if "refused" in words:
                    db.add(Order(name=self.name, value=2**40))
                if "closes" not in words:
                    db.commit()

        def task() -> None:
            self.completes_in_task = self.node.count("/v1/complete")
            if "task-fails" in words:
                raise ZeroDivisionError

        @self.app.post("/orders/1/")
        def order(
            db: Annotated[Session, fastapi.Depends(get_db)], tasks: fastapi.BackgroundTasks
        ) -> int:
            tasks.add_task(task)
            db.execute(sqlalchemy.text("SELECT 1"))
            if "adds" in words:
                self.add(db)
            for call in ("flush", "commit"):
                if call in words:
                    getattr(db, call)()
            if "adds-more" in words:
                self.add(db)
            return 1

        client = self.node.async_client(record_within=PATIENCE)
        self.app.add_middleware(asgi.Idempotency, client, self.name, lambda _: "ada")

    def endings(self) -> list[str]:
        return [it.path.removeprefix("/v1/") for it in self.node.sends if it.path in ENDINGS]


@pytest.mark.parametrize(
    ("words", "ending", "rows", "is_deferred"),
    [
        ("adds", "complete", [1], True),
        ("adds refused", "abandon", [], True),
        ("adds flush refused", "abandon", [], True),
        ("adds flush closes", "complete", [], True),
        ("adds flush task-fails", "complete", [], True),
        ("adds commit task-fails", "complete", [1], False),
        ("adds commit adds-more refused", "complete", [1], False),
        ("commit adds-more refused", "abandon", [], True),
        ("reads", "complete", [], False),
    ],
)
async def test_only_a_failed_commit_forbids_storing(
    engine: Any, words: str, ending: str, rows: list[int], is_deferred: bool
) -> None:
    shop = Shop(engine, words.split())
    with contextlib.suppress(sqlalchemy.exc.DataError):
        assert await shop.post() == (200, 1)
    wait_for(shop.endings, "the lease has ended")
    assert (shop.endings(), shop.rows()) == ([ending], rows)
    assert shop.completes_in_task == (0 if is_deferred else 1)
