"""Services without Tenure, on MongoDB: documents.py HANDLER."""

import os
from contextlib import suppress
from email.message import Message
from typing import Any

from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError, PyMongoError

from web import Reply, handler, pages, serve

mongo: MongoClient[dict[str, Any]] = MongoClient(os.environ["MONGO_URL"])
orders = mongo.shop.orders
pages["/count"] = lambda order: str(orders.count_documents({"order": order}))


@handler
def unique_key(order: str, _: Message) -> Reply:
    with suppress(DuplicateKeyError):
        orders.insert_one({"_id": order, "order": order})
    return Reply(201)


@handler
def check_then_insert(order: str, _: Message) -> Reply:
    if not orders.find_one({"order": order}):
        orders.insert_one({"order": order})
    return Reply(201)


@handler
def marker_before_the_transaction(order: str, _: Message) -> Reply:
    with suppress(PyMongoError), mongo.start_session() as session:
        mongo.shop.claims.insert_one({"_id": order})
        with session.start_transaction():
            orders.insert_one({"order": order}, session=session)
    return Reply(201)


serve()
