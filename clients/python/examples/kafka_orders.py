"""A Kafka consumer that packs each order once, however often its event is sent or delivered.

Set TENURE_ENDPOINTS, and run ``python kafka_orders.py BROKER``.
"""

from __future__ import annotations

import json
import logging
import sys
import time

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition

from tenure import Client, Failed, Ran

DAY = 24 * 3600


def pack(message: Message) -> None:
    """The effect. After a crash it may run again: see ``current_lease().may_have_run``."""
    print("packing", order_of(message))


def order_of(message: Message) -> str:
    """The key is in the event. Its offset would differ when a producer sends it twice."""
    return str(json.loads(message.value() or b"")["id"])


def poll(consumer: Consumer, client: Client) -> bool:
    """Handles the messages of one poll. Returns whether all of them are done."""
    partitions: dict[tuple[str, int], list[Message]] = {}
    for message in consumer.consume(500, timeout=0.2):
        if message.error():
            raise KafkaException(message.error())
        partitions.setdefault((message.topic() or "", message.partition() or 0), []).append(message)
    all_done = True
    for (topic, partition), messages in partitions.items():
        outcomes = client.once_many("packing", messages, order_of, pack, ttl=7 * DAY)
        if outcomes.committable:
            consumer.commit(message=messages[outcomes.committable - 1], asynchronous=False)
        if outcomes.committable < len(messages):
            # Read the rest again. What is done among it is replayed.
            offset = messages[outcomes.committable].offset() or 0
            consumer.seek(TopicPartition(topic, partition, offset))
            all_done = False
        for outcome in outcomes:
            if isinstance(outcome, Failed) and not isinstance(outcome, Ran):
                logging.warning("an order is not packed: %r", outcome.error)
    return all_done


def subscribe(broker: str) -> Consumer:
    consumer = Consumer(
        {
            "bootstrap.servers": broker,
            "group.id": "packers",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    consumer.subscribe(["orders"])
    return consumer


if __name__ == "__main__":
    with Client() as tenure:
        orders = subscribe(sys.argv[1])
        while True:
            if not poll(orders, tenure):
                time.sleep(1)
