"""A Dramatiq actor that runs once for an order, however often it is sent or delivered.

Set TENURE_ENDPOINTS, and run ``dramatiq dramatiq_receipts``.
"""

import dramatiq
from dramatiq.middleware import CurrentMessage

from tenure import Client, RetryLater

client = Client()
dramatiq.get_broker().add_middleware(CurrentMessage())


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
        # Retry adds 1 to the count that max_retries limits. A new message would reset that count,
        # and let a pipeline continue as after a success.
        message = CurrentMessage.get_current_message()
        assert message is not None
        message.options["retries"] = message.options.get("retries", 0) - 1
        raise dramatiq.Retry(delay=round(later.delay * 1000)) from later
