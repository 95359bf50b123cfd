"""Ports for servers that cannot choose their own, or that must keep theirs across a restart."""

import functools
import itertools
import os
import socket
from collections.abc import Iterator
from contextlib import suppress

from harness.waiting import Failure

# A port stays unbound until its server starts. So the blocks lie below the ephemeral range, where
# no outgoing connection takes one, and each process has its own block.
FIRST, BLOCKS, BLOCK_SIZE = 21_000, 200, 50


@functools.cache
def _block() -> tuple[socket.socket, Iterator[int]]:
    """Claims a block for the life of this process, by listening on its first port."""
    for offset in range(BLOCKS):
        first = FIRST + BLOCK_SIZE * ((os.getpid() + offset) % BLOCKS)
        with suppress(OSError):
            claim = socket.create_server(("127.0.0.1", first))
            return claim, itertools.cycle(range(first + 1, first + BLOCK_SIZE))
    raise Failure("no block of ports is free")


def free_port() -> int:
    for port in itertools.islice(_block()[1], BLOCK_SIZE):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise Failure("no port is free")


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


def split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def listens(address: str) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(split(address)) == 0
