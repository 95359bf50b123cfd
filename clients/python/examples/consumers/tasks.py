"""A Celery task that packs each order once.

`pack` is your code. docs/use/queues.md explains the call.

Without `acks_late` and `reject_on_worker_lost`, Celery drops the task of a dead worker. A hard time
limit drops the task too. From 5.5, `acks_on_failure_or_timeout=False` requeues it, but without a
limit. So set a lower `soft_time_limit`, which counts as a retry.

A deferred task keeps its ID, retry count and chain. Celery has no dead-letter queue, so a mismatch
fails the task.
"""

from celery import Celery, Task, signals
from celery.exceptions import Ignore, OperationalError, Reject
from orders import pack
from tenure import Client, FingerprintMismatch, RetryLater

app = Celery("shop", broker="amqp://localhost:5672")
client = Client()


class Requeuing(Task):
    def retry(self, *args, **kwargs):
        try:
            return super().retry(*args, **kwargs)
        except Reject as error:  # Celery drops a task whose retry it cannot publish
            raise Reject(error.reason, requeue=True) from error


@app.task(
    base=Requeuing,
    bind=True,
    acks_late=True,
    reject_on_worker_lost=True,
    autoretry_for=(Exception,),
    dont_autoretry_for=(FingerprintMismatch, Reject),
    retry_backoff=True,
)
def pack_order(self, order):
    try:
        client.consume("packing", order["id"], lambda: pack(order), wait=5)
    except RetryLater as later:
        again = self.signature_from_request(countdown=later.delay, retries=self.request.retries)
        try:
            again.apply_async()
        except OperationalError as error:
            raise Reject(error, requeue=True) from error
        raise Ignore from later


@signals.worker_process_shutdown.connect
def close(**_):  # a worker's child process runs no exit handlers
    client.close()
