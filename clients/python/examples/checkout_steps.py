"""A shop's cart and orders, for checkout.py and finish_payments.py."""

import os
from typing import Any

import checkout_provider as provider
from sqlalchemy import Connection, create_engine, text

from tenure.checkout import Checkout

engine = create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)


def quote_cart(db: Connection, account: str, cart: str, card: str) -> dict[str, Any] | None:
    """Validates the cart, and returns all that the charge and the order need. None if it is
    empty."""
    sql = "SELECT sum(cents) FROM cart_items WHERE account = :account AND cart = :cart"
    cents = db.scalar(text(sql), {"account": account, "cart": cart})
    quote = {"account": account, "cart": cart, "total": cents, "card": card}
    return None if cents is None else quote


def place_order(db: Connection, quote: dict[str, Any], charge: str) -> dict[str, Any] | None:
    """Turns the cart into an order. None, which means a refund, if the cart has changed."""
    lock = "SELECT id, cents FROM cart_items WHERE account = :account AND cart = :cart FOR UPDATE"
    items = db.execute(text(lock), quote).all()
    if not items or sum(item.cents for item in items) != quote["total"]:
        return None
    empty = "DELETE FROM cart_items WHERE id = ANY(:ids)"
    db.execute(text(empty), {"ids": [item.id for item in items]})
    insert = "INSERT INTO orders (cart, cents, charge) VALUES (:cart, :total, :charge) RETURNING id"
    return {"order": db.scalar(text(insert), quote | {"charge": charge}), "charge": charge}


checkout = Checkout("cart", engine, quote=quote_cart, order=place_order, provider=provider)
