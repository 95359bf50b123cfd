"""TCP links whose latency a test controls. Unlike a ``Relay``, a link keeps reading while it
delays, so the delays of consecutive packets overlap, as on a real network."""

import asyncio
import itertools
import resource
import threading
import time
from asyncio import StreamReader, StreamWriter
from collections.abc import Callable, Collection, Coroutine, Iterator, Sequence
from contextlib import suppress
from typing import Any

from harness.firewall import is_from
from harness.ports import split

LINGER = 1.0
"""Seconds for which a server may work on a stalled request whose sender has left."""


class Network:
    """The conditions that all its links share, and the thread that carries their traffic."""

    def __init__(self) -> None:
        self.connect_delay = 0.0
        """Seconds until a new connection carries its first byte. TCP's handshake is not delayed."""
        self.response_delay = 0.0
        """Seconds by which everything from a server is delayed, including TLS handshakes."""
        self.links: list[Link] = []
        # Each connection takes two descriptors, and the usual soft limit is 1024.
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def link(
        self, targets: Sequence[str], address: str = "127.0.0.1:0", exempt: Collection[int] = ()
    ) -> Link:
        """Listens at ``address``. The processes in ``exempt`` get no delays."""
        link = Link(self, targets, exempt)
        self._run(link.listen(address))
        self.links.append(link)
        return link

    def stall(self, targets: Collection[str], seconds: float) -> None:
        """Holds all traffic from and to these targets, and then delivers it."""
        for link in self.links:
            link.stalled_until |= dict.fromkeys(targets, time.monotonic() + seconds)

    def refuse(self, targets: Collection[str]) -> None:
        """The links that lead only to these targets refuse connections, as a dead server does."""
        for link in self.links:
            if set(link.targets) <= set(targets):
                self._loop.call_soon_threadsafe(link.server.close)

    def heal(self) -> None:
        """Ends the delays. A stall ends by itself."""
        self.connect_delay = self.response_delay = 0.0

    def has_delivered(self) -> bool:
        """Whether each stall is over, and the servers have had time for what it held."""
        ends = [end for link in self.links for end in link.stalled_until.values()]
        return all(time.monotonic() > end + LINGER for end in ends)

    def close(self) -> None:
        self._run(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _close(self) -> None:
        for link in self.links:
            link.server.close()
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()


class Link:
    """With several targets, it is a TCP load balancer without health checks. It uses its first
    target until ``rotate``, and skips a target that refuses the connection."""

    def __init__(self, network: Network, targets: Sequence[str], exempt: Collection[int]) -> None:
        self.targets, self._network, self._exempt = targets, network, exempt
        self.stalled_until: dict[str, float] = {}
        self._turns: Iterator[int] = itertools.repeat(0)
        self._tasks: set[asyncio.Task[None]] = set()

    def rotate(self, first: int) -> None:
        """From now on, connections go to each target in turn, beginning at this index."""
        self._turns = itertools.islice(itertools.cycle(range(len(self.targets))), first, None)

    async def listen(self, address: str) -> None:
        self.server = await asyncio.start_server(self._accept, *split(address), backlog=1024)
        host, self._port = self.server.sockets[0].getsockname()
        self.address = f"{host}:{self._port}"

    def _accept(self, reader: StreamReader, writer: StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _connect(self) -> tuple[str, StreamReader, StreamWriter]:
        turn = next(self._turns)
        for target in [*self.targets[turn:], *self.targets[:turn]]:
            with suppress(ConnectionRefusedError):
                return target, *await asyncio.open_connection(*split(target))
        raise ConnectionRefusedError

    async def _serve(self, from_client: StreamReader, to_client: StreamWriter) -> None:
        with suppress(OSError):
            peer = to_client.get_extra_info("peername")
            is_impaired = not (peer and is_from(self._exempt, peer[1], self._port))
            opens = time.monotonic() + is_impaired * self._network.connect_delay
            target, from_server, to_server = await self._connect()

            def stall_ends() -> float:
                return self.stalled_until.get(target, 0.0) if is_impaired else 0.0

            def request_is_due() -> float:
                return max(opens, stall_ends())

            def response_is_due() -> float:
                delay = is_impaired * self._network.response_delay
                return max(time.monotonic() + delay, stall_ends())

            async def requests() -> None:
                await _carry(from_client, to_server, request_is_due)
                await asyncio.sleep(stall_ends() + LINGER - time.monotonic())
                to_server.close()

            async def responses() -> None:
                await _carry(from_server, to_client, response_is_due)
                to_client.close()

            try:
                await asyncio.gather(requests(), responses())
            finally:
                to_server.close()


async def _carry(source: StreamReader, sink: StreamWriter, due: Callable[[], float]) -> None:
    """Copies until the source has ended. ``due`` gives the time at which to deliver what arrives
    now. What has arrived is delivered, even if its sender resets the connection meanwhile."""
    queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def read() -> None:
        with suppress(OSError):
            while data := await source.read(1 << 16):
                queue.put_nowait((due(), data))
        queue.put_nowait((due(), b""))

    async def write() -> None:
        while True:
            at, data = await queue.get()
            await asyncio.sleep(at - time.monotonic())
            if not data:
                return
            if not sink.is_closing():
                sink.write(data)

    await asyncio.gather(read(), write())
