"""The benchmark's FastAPI application. Without Tenure, it does not even import the library."""

import os
from collections.abc import Callable, Iterator
from typing import Annotated, Any

import uvicorn
from bench_work import LARGE, MODE, SMALL, STATEMENTS
from fastapi import Depends, FastAPI, Response
from pydantic import BaseModel
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session, sessionmaker

app = FastAPI()
sessions = sessionmaker(create_engine("postgresql+psycopg://"))
statements = [text(f"{it}:id") for it in STATEMENTS]


class Work(BaseModel):
    statements: int
    large: bool


def ordinary_session() -> Iterator[Session]:
    with sessions() as session:
        yield session


get_db: Callable[..., Any] = ordinary_session
if MODE != "absent":
    from tenure import AsyncClient
    from tenure.asgi import Idempotency, Options

    receipt = sessions if MODE == "receipts" else None
    options = Options(optional=True)
    app.add_middleware(
        Idempotency, AsyncClient(), "shop", lambda _: "ada", options, receipt=receipt
    )
if MODE == "receipts":
    from tenure.fastapi import session_dependency

    get_db = session_dependency(sessions)


@app.post("/respond")
async def respond(work: Work) -> Response:
    return Response(LARGE if work.large else SMALL, media_type="application/json")


@app.post("/transact")
def transact(work: Work, db: Annotated[Session, Depends(get_db)]) -> Response:
    for row in range(work.statements):
        db.execute(statements[row % 2], {"id": row}).close()
    db.commit()
    return Response(LARGE if work.large else SMALL, media_type="application/json")


if __name__ == "__main__":
    uvicorn.run(app, port=int(os.environ["PORT"]), log_level="warning", timeout_keep_alive=600)
