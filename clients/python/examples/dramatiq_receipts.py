"""A Dramatiq actor that runs once for an order, however often it is sent or delivered.

Set TENURE_ENDPOINTS, and run ``dramatiq dramatiq_receipts``.
"""

import dramatiq

from tenure import Client, NotRecorded

client = Client()


def deliver(order: str) -> str:
    """The effect. Give ``receipts/ORDER`` to the provider as its idempotency key, because a worker
    may die between the effect and its record."""
    print("sending the receipt of", order)
    return f"sent {order}"


# Dramatiq retries after any error. That is right for AlreadyInProgress, because the holder may
# still die. After NotRecorded the effect has happened, and a retry could repeat it.
@dramatiq.actor(min_backoff=500, max_backoff=60_000, max_retries=100, throws=(NotRecorded,))
def send_receipt(order: str) -> None:
    # The key is the order. The message's id would differ when a producer sends it twice.
    client.once("receipts", order, lambda: deliver(order))
