"""A Kafka consumer that packs each order once.

`parse` and `pack` are your code. docs/use/queues.md explains the call.

Kafka has no retry limit, so a message goes to the topic orders-dead after three failures. Create
that topic and orders first. Only the message's key and value are copied, so add its headers if you
need them. After a consumer is killed, Kafka reassigns its partitions when the session timeout has
passed. That is `session.timeout.ms`, 45 seconds by default. Each call must end within
`max.poll.interval.ms` (5 minutes).
"""

import collections
import logging
import signal
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from orders import pack, parse
from tenure import Client, FingerprintMismatch, RetryLater

log = logging.getLogger(__name__)
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
brokers = {"bootstrap.servers": "localhost:9092"}
producer = Producer(brokers)
consumer = Consumer(
    {**brokers, "group.id": "packers", "auto.offset.reset": "earliest", "enable.auto.commit": False}
)
failures = collections.Counter()  # by partition and offset, so that a seek does not reset them


def check(error, _):
    if error:
        raise KafkaException(error)


def pack_once(order):
    client.consume("packing", order["id"], lambda: pack(order), wait=5)


def handle(message, place):
    while failures[place] < 3:
        try:
            return pack_once(parse(message.value()))
        except RetryLater:
            raise
        except FingerprintMismatch:
            break
        except Exception:
            log.exception("an order has failed")
            failures[place] += 1
            time.sleep(1)
    producer.produce("orders-dead", message.value(), message.key(), on_delivery=check)
    producer.flush()


with Client() as client:
    consumer.subscribe(["orders"])
    while not stopping.is_set():
        message = consumer.poll(1)
        if message is None or message.error():
            continue
        place = message.partition(), message.offset()
        try:
            handle(message, place)
            consumer.commit(message)
            del failures[place]
        except RetryLater:
            consumer.seek(TopicPartition(message.topic(), *place))
    consumer.close()
