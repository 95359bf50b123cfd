"""Routes of a FastAPI application that run without the whole-request receipt."""

from typing import Any

import pytest
from sqlalchemy.orm import Session

from scripted import UNSENT, Node
from tenure import InvalidArgument, asgi
from tenure.checkout import Checkout
from test_checkout import Provider
from test_fastapi_sessions import Service
from test_receipts import engine, on_postgresql  # noqa: F401 - a fixture

pytestmark = [pytest.mark.anyio, on_postgresql]


async def test_only_an_excluded_route_may_write_through_the_pool(engine: Any) -> None:
    def handler(_: Session) -> int:
        connections.append(engine.pool.checkedout())
        with Session(engine) as own, own.begin():
            return service.add(own)

    service = Service(engine, receipt_exclude=["/orders/1*"], isolation="serializable")
    connections: list[int] = []
    service.handler = handler
    assert (await service.post(), service.node.count("/v1/complete")) == ((200, 1), 1)
    with pytest.raises(Exception, match="another connection"):
        await service.post(path="/orders/2/")
    assert (connections, service.rows()) == ([0, 1], [1])


async def test_an_excluded_route_never_falls_back(engine: Any, few_tries: None) -> None:
    service = Service(engine, receipt_exclude=["/orders/1/"], fallback=True)
    service.node.answers["/v1/acquire"] = lambda: UNSENT
    assert await service.post(path="/orders/2/") == (200, 1)
    assert (await service.post("other"), service.rows()) == ((503, None), [1])


@pytest.mark.parametrize("patterns", ["/orders", ["orders"]])
async def test_a_pattern_that_cannot_match_is_refused(engine: Any, patterns: Any) -> None:
    options, client = asgi.Options(receipt_exclude=patterns), Node().async_client()
    with pytest.raises(InvalidArgument, match="receipt_exclude"):
        asgi.Idempotency(Service(engine).app, client, "shop", str, options, receipt=engine)


async def test_a_checkout_needs_an_excluded_route(engine: Any) -> None:
    service, provider = Service(engine), Provider()
    checkout = Checkout("cart", engine, quote=bool, order=max, provider=provider)
    service.handler = lambda _: checkout.run()[1]
    with pytest.raises(InvalidArgument, match="receipt_exclude"):
        await service.post()
    assert provider.charges == {}
