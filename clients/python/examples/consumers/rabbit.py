"""A RabbitMQ consumer that packs each order once.

`parse` and `pack` are your code. docs/use/queues.md explains the call.

Use a quorum queue, which has a delivery limit, with a dead-letter exchange. `consumer_timeout` (30
minutes) bounds the wait. pika sends no heartbeats during a call, so keep `heartbeat` (60 seconds)
above each call's time.
"""

import logging
import signal
import threading

import pika
from orders import pack, parse
from tenure import Client, FingerprintMismatch, RetryLater

log = logging.getLogger(__name__)
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())


def handle(order):
    while not stopping.is_set():
        try:
            return client.consume("packing", order["id"], lambda: pack(order), wait=5)
        except RetryLater as later:
            connection.sleep(later.delay)  # sends heartbeats


with (
    Client() as client,
    pika.BlockingConnection(pika.URLParameters("amqp://localhost:5672")) as connection,
):
    channel = connection.channel()
    channel.basic_qos(prefetch_count=1)
    for delivery, _, body in channel.consume("orders", inactivity_timeout=1):
        try:
            if delivery and handle(parse(body)):
                channel.basic_ack(delivery.delivery_tag)
        except Exception as error:
            log.exception("an order has failed")
            channel.basic_reject(
                delivery.delivery_tag, requeue=not isinstance(error, FingerprintMismatch)
            )
        if stopping.is_set():
            break
    else:
        raise SystemExit("RabbitMQ cancelled the consumer")
