"""FastAPI with asynchronous SQLAlchemy. One handler serves requests with and without a key.

Start without the lines that are marked "receipts". Add them once the table of receipts exists.
"""

from typing import Annotated

from fastapi import Depends, FastAPI, Request
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

from tenure import AsyncClient
from tenure.asgi import Idempotency, Options, Scope
from tenure.fastapi import async_session_dependency

timeouts = {"options": "-c lock_timeout=5s"}
engine = create_async_engine("postgresql+psycopg://localhost/shop", connect_args=timeouts)
Sessions = async_sessionmaker(engine, expire_on_commit=False)
# Omit commit_on_return unless every handler calls commit(). Otherwise their writes are lost.
get_db = async_session_dependency(Sessions, commit_on_return=False)


def user_of_token(token: str) -> int | None:
    """Your own check. None for a token that is missing, invalid or expired."""
    return None


def account_of(scope: Scope) -> int | None:
    return user_of_token(Request(scope).headers.get("authorization", "").removeprefix("Bearer "))


app = FastAPI()
options = Options(
    optional=True,
    allow_anonymous=True,
    exclude=["/login", "/auth/*"],
)
app.add_middleware(
    Idempotency,
    client=AsyncClient(),
    service="shop",
    principal=account_of,
    options=options,
    receipt=Sessions,  # receipts
)


@app.post("/orders", status_code=201)
async def create_order(db: Annotated[AsyncSession, Depends(get_db)]) -> object:
    order = await db.scalar(text("INSERT INTO orders DEFAULT VALUES RETURNING id"))
    await db.commit()
    return {"id": order}
