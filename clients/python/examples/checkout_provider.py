"""The calls to a payment provider that a checkout needs."""

import os
from typing import Any

import requests

PROVIDER = os.environ["PROVIDER_URL"]


def charge(quote: dict[str, Any], key: str) -> str | None:
    """Returns the charge's ID, or None if the card is declined."""
    body = {"amount": quote["total"], "card": quote["card"], "reference": key}
    response = post("/charges", key, body)
    if response.status_code == 402:
        return None
    response.raise_for_status()
    return str(response.json()["id"])


def refund(charge: str, key: str) -> None:
    post("/refunds", key, {"charge": charge}).raise_for_status()


def find_charge(key: str) -> str | None:
    """Returns the ID of the successful charge that ``charge`` has made with this key."""
    response = requests.get(f"{PROVIDER}/charges", params={"reference": key}, timeout=10)
    response.raise_for_status()
    return next((str(charge["id"]) for charge in response.json()), None)


def post(path: str, key: str, body: dict[str, Any]) -> requests.Response:
    return requests.post(PROVIDER + path, json=body, headers={"Idempotency-Key": key}, timeout=10)
