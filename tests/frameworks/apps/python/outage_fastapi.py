"""The FastAPI application of test_outage.py. Its handlers block, and have a client of their own."""

import os
import secrets
import time
from typing import Annotated

import uvicorn
from fastapi import Depends, FastAPI, Header
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session, sessionmaker

from tenure import AsyncClient, Client
from tenure.asgi import Fallback, Idempotency, Options
from tenure.fastapi import session_dependency

SERVICE, TIMEOUT = os.environ["SERVICE"], int(os.environ["CLIENT_TIMEOUT_MS"]) / 1000
FALLBACK = os.environ["FALLBACK"] == "on" and Fallback(limit=int(os.environ["FALLBACK_LIMIT"]))

sessions = sessionmaker(create_engine("postgresql+psycopg://", pool_size=12, max_overflow=0))
Db = Annotated[Session, Depends(session_dependency(sessions))]
mailer = Client(timeout=TIMEOUT, follow_leader=False)
app = FastAPI()
app.add_middleware(
    Idempotency,
    AsyncClient(timeout=TIMEOUT, follow_leader=False),
    SERVICE,
    lambda _: "ada",
    Options(fallback=FALLBACK),
    receipt=sessions,
)


@app.post("/{route}", status_code=201)
def order(
    route: str, hold: int, db: Db, idempotency_key: Annotated[str, Header()]
) -> dict[str, str]:
    row = {"scope": SERVICE, "name": idempotency_key, "value": secrets.token_hex(8)}
    db.execute(text("INSERT INTO effects VALUES (:scope, :name, :value)"), row)
    if route == "mail":
        mailer.once(f"{SERVICE}-mail", idempotency_key, lambda: None, join=False)
    time.sleep(hold / 1000)
    db.commit()
    return {"value": row["value"]}


if __name__ == "__main__":
    uvicorn.run(app, port=int(os.environ["PORT"]), log_level="critical")
