"""A Celery task that runs once for an order, however often it is sent or delivered.

Set TENURE_ENDPOINTS and CELERY_BROKER_URL, and run ``celery -A celery_receipts worker``.
"""

from typing import Any

from celery import Celery, Task, signals
from celery.exceptions import Ignore, OperationalError, Reject

from tenure import Client, RetryLater

app = Celery("receipts")
client = Client()


def deliver(order: str) -> None:
    """The effect. Give ``receipts/ORDER`` to the provider as its idempotency key, because a worker
    may die between the effect and its record."""
    print("sending the receipt of", order)


class Requeuing(Task):
    """Keeps the message if its retry cannot be published. Celery would drop it."""

    def retry(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return super().retry(*args, **kwargs)
        except Reject as error:
            raise Reject(error.reason, requeue=True) from error


@app.task(
    base=Requeuing,
    bind=True,
    # If a worker dies, the broker delivers its message again.
    acks_late=True,
    reject_on_worker_lost=True,
    # A hard time limit kills the holder, too. Celery 5.4 then drops the message. With this
    # setting, later versions requeue it without a limit, so set a lower soft_time_limit as well.
    acks_on_failure_or_timeout=False,
    # Only the effect's own errors count toward max_retries.
    autoretry_for=(Exception,),
    dont_autoretry_for=(Reject,),
    retry_backoff=True,
)
def send_receipt(self: Task, order: str) -> None:
    try:
        # The key is the order. The task's id would differ when a producer sends it twice.
        client.consume("receipts", order, lambda: deliver(order), wait=5)
    except RetryLater as later:
        # Unlike self.retry(), this does not count as a retry.
        again = self.signature_from_request(countdown=later.delay, retries=self.request.retries)
        try:
            again.apply_async()
        except OperationalError as error:
            raise Reject(error, requeue=True) from error
        raise Ignore from later


@signals.worker_process_shutdown.connect
def record_the_rest(**_: object) -> None:
    # A child of the worker runs no exit handlers.
    client.close()
