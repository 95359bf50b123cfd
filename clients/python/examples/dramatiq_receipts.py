"""A Dramatiq actor that runs once for an order, however often it is sent or delivered.

Set TENURE_ENDPOINTS, and run ``dramatiq dramatiq_receipts``.
"""

import dramatiq

from tenure import Client, RetryLater

client = Client()


def deliver(order: str) -> None:
    """The effect. Give ``receipts/ORDER`` to the provider as its idempotency key, because a worker
    may die between the effect and its record."""
    print("sending the receipt of", order)


@dramatiq.actor
def send_receipt(order: str) -> None:
    try:
        # The key is the order. The message's id would differ when a producer sends it twice.
        client.consume("receipts", order, lambda: deliver(order), wait=5)
    except RetryLater as later:
        # Unlike dramatiq.Retry, a new message does not count toward max_retries.
        send_receipt.send_with_options(args=(order,), delay=round(later.delay * 1000))
