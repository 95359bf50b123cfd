"""An open loop: acquires and completes at a fixed rate over HTTP, however long their answers take.

The clients of a closed loop fall into step with the commits, and so hide the time that a command
waits for its turn.
"""

import collections
import json
import select
import socket
import time
import uuid

WARM_UP = 1.5
"""Seconds in which the connections open."""
IN_FLIGHT = 4000
"""With more commands without an answer, the cluster does not carry the rate."""


def steady(address: str, rate: int, seconds: float) -> list[float] | None:
    """The latency of each command, from when it was due. None if the rate is too high."""
    host, port = address.split(":")
    poll, prefix = select.epoll(), uuid.uuid4().hex
    idle: list[socket.socket] = []
    busy: dict[int, tuple[socket.socket, float, str]] = {}
    received: dict[int, bytes] = {}
    held: collections.deque[tuple[str, int]] = collections.deque()
    latencies, is_carried = [], True

    def send(due: float, key: str, path: str, more: str = "") -> None:
        if not idle:
            idle.append(socket.create_connection((host, int(port))))
            poll.register(idle[-1], select.EPOLLIN)
        connection, body = idle.pop(), f'{{"scope":"wan","key":"{key}"{more}}}'
        head = f"POST {path} HTTP/1.1\r\nhost: {address}\r\ncontent-length: {len(body)}"
        connection.sendall(f"{head}\r\n\r\n{body}".encode())
        busy[connection.fileno()] = (connection, due, key)

    began, sent, total = time.monotonic(), 0, int(rate * (WARM_UP + seconds))
    while sent < total or busy:
        while sent < total and (due := began + sent / rate) <= time.monotonic():
            if len(busy) >= IN_FLIGHT:
                total, is_carried = sent, False
                break
            if held:
                key, token = held.popleft()
                send(due, key, "/v1/complete", f',"token":{token}')
            else:
                send(due, f"{prefix}-{sent}", "/v1/acquire")
            sent += 1
        for descriptor, _ in poll.poll(0.001):
            if descriptor not in busy or not (data := busy[descriptor][0].recv(4096)):
                raise ConnectionError("the node has closed a connection")
            data = received.pop(descriptor, b"") + data
            try:
                answer = json.loads(data.partition(b"\r\n\r\n")[2])
            except ValueError:
                received[descriptor] = data
                continue
            connection, due, key = busy.pop(descriptor)
            idle.append(connection)
            if answer.get("outcome") == "acquired":
                held.append((key, answer["token"]))
            elif answer.get("outcome") != "completed":
                raise ConnectionError(f"a command was answered with {answer}")
            if due >= began + WARM_UP:
                latencies.append(time.monotonic() - due)
    for connection in idle:
        connection.close()
    return latencies if is_carried else None
