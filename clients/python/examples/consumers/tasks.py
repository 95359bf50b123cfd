"""A Celery task that packs each order once.

`pack` is your code. docs/use/queues.md explains the call.

Without `acks_late` and `reject_on_worker_lost`, Celery drops the task of a dead worker. A hard time
limit drops the task too. From 5.5, `acks_on_failure_or_timeout=False` requeues it, but without a
limit. So set a lower `soft_time_limit`, which counts as a retry.

A deferred task keeps its ID, retry count and chain. Celery has no dead-letter queue, so a mismatch
fails the task.
"""

from celery import Celery, signals
from celery.exceptions import Ignore
from orders import pack
from tenure import Client, FingerprintMismatch, RetryLater

app = Celery("shop", broker="amqp://localhost:5672")
client = Client()


@app.task(
    bind=True,
    acks_late=True,
    reject_on_worker_lost=True,
    autoretry_for=(Exception,),
    dont_autoretry_for=(FingerprintMismatch,),
    retry_backoff=True,
)
def pack_order(self, order):
    try:
        client.consume("packing", order["id"], lambda: pack(order), wait=5)
    except RetryLater as later:
        self.signature_from_request(
            countdown=later.delay, retries=self.request.retries
        ).apply_async()
        raise Ignore from later


@signals.worker_process_shutdown.connect
def close(**_):  # a worker's child process runs no exit handlers
    client.close()
