"""Splits what a client sends into requests, in HTTP and in the native protocol."""

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from io import BufferedReader

# See frame.rs, extension.rs and handshake.rs in crates/api.
MAGIC = b"tenure\r\n"
HEAD = struct.Struct("<4xIQ9xI")
"""The variant of ClientFrame, the request's ID, and the variant of Ask."""
COMMANDS = {0: "acquire", 1: "complete", 2: "release", 3: "extend", 18: "abandon"}
WITHDRAW = struct.pack("<BQQIH", 1, 0, 0, 1, 1)
"""The end of a withdrawal: not_after_ms, wait_ms and the extension."""


@dataclass(frozen=True)
class Request:
    data: bytes
    op: str = ""
    """Its command, or the first of its batch."""
    id: int = 0
    without_wait: bytes = b""
    """The same request, changed so that the node responds at once."""

    @property
    def waits(self) -> bool:
        return self.op == "acquire" and self.data != self.without_wait


def frames(stream: BufferedReader) -> Iterator[bytes]:
    while length := stream.read(4):
        yield length + stream.read(int.from_bytes(length, "little"))


def native_requests(stream: BufferedReader) -> Iterator[Request]:
    for frame in frames(stream):
        variant, number, ask = HEAD.unpack_from(frame.ljust(HEAD.size, b"\xff"))
        if variant != 0 or ask > 1 or len(frame) <= HEAD.size + 8:
            yield Request(frame)
        elif frame.endswith(WITHDRAW):
            yield Request(frame, "withdraw", number, frame)
        elif ask == 1:
            yield Request(frame, COMMANDS[frame[HEAD.size + 8]], number, frame)
        else:
            yield Request(frame, COMMANDS[frame[HEAD.size]], number, frame[:-8] + bytes(8))


def http_messages(stream: BufferedReader) -> Iterator[bytes]:
    """Clients and nodes send no chunked bodies."""
    head = b""
    while line := stream.readline():
        head += line
        if line == b"\r\n":
            found = re.search(rb"(?im)^content-length: *(\d+)", head)
            length = int(found[1]) if found else 0
            if len(body := stream.read(length)) == length:
                yield head + body
            head = b""


def http_requests(stream: BufferedReader) -> Iterator[Request]:
    for data in http_messages(stream):
        op = re.search(rb'"commands":\W+(\w+)', data) or re.match(rb"POST /v1/(\w+)", data)
        at_once = re.sub(rb'(?<="wait_ms":)\d+', lambda ms: b"0".ljust(len(ms[0])), data)
        yield Request(data, op[1].decode() if op else "", 0, at_once)


def responses(stream: BufferedReader, *, is_native: bool) -> Iterator[tuple[int, bytes]]:
    """Each response, with the ID of its request."""
    if is_native:
        return ((int.from_bytes(frame[4:12], "little"), frame) for frame in frames(stream))
    return ((0, message) for message in http_messages(stream))
