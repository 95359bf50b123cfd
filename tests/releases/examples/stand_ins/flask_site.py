"""Serves the Flask route in a file, and sends one request twice."""

import runpy
import sys

from flask import Flask
from flask_login import LoginManager, UserMixin  # type: ignore[import-untyped]
from sqlalchemy import create_engine, text

from tenure import receipts

app, engine, user = Flask("shop"), create_engine("sqlite:///shop.db"), UserMixin()
user.id = "ada"
LoginManager(app).request_loader(lambda _: user)
with engine.begin() as db:
    for statement in (*receipts.schema("sqlite"), "CREATE TABLE orders (id integer PRIMARY KEY)"):
        db.execute(text(statement))
runpy.run_path(sys.argv[1], {"app": app, "engine": engine})
for _ in range(2):
    response = app.test_client().post("/orders", headers={"Idempotency-Key": "1"})
    assert (response.status_code, response.json) == (201, {"id": 1}), response.text
