"""A queue and its consumer: orders.py RabbitMQ|Kafka create|send ORDER|lag|consume HANDLER.

A consumer takes one message at a time, acknowledges it last, and exits after an error.
"""

import os
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

QUEUE, PORT = os.environ["QUEUE"], os.environ["BROKER_PORT"]
IS_NEW = {
    "unprotected": "SELECT %s",
    "check_then_insert": "SELECT WHERE NOT EXISTS (SELECT FROM orders WHERE id = %s)",
    "unique_key": "INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING",
}


def pack(handler: str, order: str) -> None:
    import psycopg

    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        if db.execute(IS_NEW[handler], [order]).rowcount:
            db.execute("INSERT INTO orders (id) VALUES (%s)", [order])


class RabbitMQ:
    def __init__(self) -> None:
        import pika

        self.channel = pika.BlockingConnection(
            pika.URLParameters(f"amqp://127.0.0.1:{PORT}")
        ).channel()

    def create(self) -> None:
        self.channel.queue_declare(QUEUE, durable=True)

    def send(self, order: str) -> None:
        self.channel.confirm_delivery()
        self.channel.basic_publish("", QUEUE, order)

    def consume(self, handler: str) -> None:
        self.channel.basic_qos(prefetch_count=1)
        for delivery, _, body in self.channel.consume(QUEUE):
            pack(handler, body.decode())
            self.channel.basic_ack(delivery.delivery_tag)


class Kafka:
    def __init__(self) -> None:
        self.settings = {"bootstrap.servers": f"127.0.0.1:{PORT}"}

    def _consumer(self) -> closing[Any]:
        from confluent_kafka import Consumer

        group = {"group.id": QUEUE, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        times = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
        return closing(Consumer(self.settings | group | times))

    def create(self) -> None:
        from confluent_kafka.admin import AdminClient, NewTopic

        admin = AdminClient(self.settings)
        admin.create_topics([NewTopic(QUEUE, 2)])[QUEUE].result()

    def send(self, order: str) -> None:
        """Takes the partitions in turn."""
        from confluent_kafka import Producer

        with Path("sent").open("a") as sent:
            sent.write(".")
            partition = sent.tell() % 2
        producer = Producer(self.settings)
        producer.produce(QUEUE, order, partition=partition)
        assert producer.flush(60) == 0

    def lag(self) -> None:
        from confluent_kafka import TopicPartition

        with self._consumer() as consumer:
            committed = consumer.committed([TopicPartition(QUEUE, number) for number in (0, 1)])
            ends = sum(consumer.get_watermark_offsets(one)[1] for one in committed)
            sys.stdout.write(str(ends - sum(max(one.offset, 0) for one in committed)))

    def consume(self, handler: str) -> None:
        with self._consumer() as consumer:
            consumer.subscribe([QUEUE])
            while True:
                if (message := consumer.poll(0.1)) is not None and not message.error():
                    pack(handler, message.value().decode())
                    consumer.commit(message, asynchronous=False)


getattr({"RabbitMQ": RabbitMQ, "Kafka": Kafka}[sys.argv[1]](), sys.argv[2])(*sys.argv[3:])
