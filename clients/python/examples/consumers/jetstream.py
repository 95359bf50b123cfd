"""A NATS JetStream consumer that packs each order once.

`parse` and `apack` are your code. docs/use/queues.md explains the call.

Raise `ack_wait` above your longest call, and set `max_deliver`, which has no limit by default. NATS
reports dead messages as advisories.
"""

import asyncio
import contextlib
import logging
import signal

import nats
from orders import apack, parse
from tenure import AsyncClient, FingerprintMismatch, RetryLater

log = logging.getLogger(__name__)
client, stopping = AsyncClient(), asyncio.Event()


async def handle(message):
    order = parse(message.data)
    while not stopping.is_set():
        try:
            await client.consume("packing", order["id"], lambda: apack(order), wait=5)
            return await message.ack()
        except RetryLater:
            await message.in_progress()
    await message.nak()


async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with client, await nats.connect("nats://localhost:4222") as connection:
        streams = connection.jetstream()
        subscription = await streams.pull_subscribe("orders", "packers")
        info = await subscription.consumer_info()
        # pull_subscribe never updates an existing consumer.
        await streams.add_consumer(info.stream_name, info.config, ack_wait=60, max_deliver=3)
        while not stopping.is_set():
            with contextlib.suppress(asyncio.TimeoutError):
                [message] = await subscription.fetch(1)
                try:
                    await handle(message)
                except FingerprintMismatch:
                    await message.term()
                except Exception:
                    log.exception("an order has failed")
                    await message.nak(delay=1)


asyncio.run(main())
