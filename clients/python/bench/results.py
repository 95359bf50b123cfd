"""Times serial calls with results of 1 kB to 900 kB, beside the same requests written by hand.

The plain side is the least that a program can do: ``json`` for the result, ``base64`` because the
API needs it, and ``http.client`` to the leader. No JSON codec passes over the base64. The two sides
take turns call by call. A size is that of the stored JSON, where bytes are base64.
"""

import base64
import binascii
import contextlib
import http.client
import json
import math
import random
import statistics
import time
import uuid
from collections.abc import Callable, Sequence

import tenure

CALLS = {1_000: 500, 100_000: 100, 900_000: 25}
"""The number of keys for each size. The first fifth only warms up."""
LINE = 'The parcel left the depot at noon, and the driver noted "nobody at home".\n'
BODY = b'"body":"'
COMPLETE = b'{%s,"token":%d,"payload":{"type":"application/json","body":"%s"}}'

to_json = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def row(number: int) -> dict[str, object]:
    return {
        "id": number,
        "customer": f"customer-{number}",
        "email": f"user{number}@example.com",
        "cents": number * 37 % 100_000,
        "weight": number % 400 + 0.25,
        "paid": number % 2 == 0,
        "note": None,
        "tags": ["retail", "priority"],
    }


def tree(number: int, depth: int = 6) -> dict[str, object]:
    inner = tree(number + 1, depth - 1) if depth else None
    return {"name": f"Zürich 東京 {number}", "at": [math.sqrt(number + 0.5)], "inner": inner}


def listed(make: Callable[[int], object], size: int) -> list[object]:
    items: list[object] = []
    while size > 0:
        items.append(make(len(items)))
        size -= len(to_json(items[-1]).encode()) + 1
    return items


KINDS: dict[str, Callable[[int], object]] = {
    "rows": lambda size: listed(row, size),
    "text": lambda size: LINE * (size // len(to_json(LINE)[1:-1])),
    "bytes": lambda size: random.Random(size).randbytes(size * 3 // 4),  # noqa: S311 - test data
    "nested": lambda size: listed(tree, size),
}


class Plain:
    """``once`` without retries, heartbeats, or any check of the value."""

    def __init__(self, leader: str) -> None:
        self.connection = http.client.HTTPConnection(leader)

    def post(self, path: str, body: bytes) -> bytes:
        self.connection.request("POST", path, body, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        answer = response.read()
        assert response.status == http.HTTPStatus.OK, answer
        return answer

    def once(self, key: str, value: object) -> object:
        name = b'"scope":"bench","key":"%s"' % key.encode()
        answer = self.post("/v1/acquire", b"{%s}" % name)
        if (start := answer.find(BODY) + len(BODY)) >= len(BODY):
            body = memoryview(answer)[start : answer.index(b'"', start)]
            stored = json.loads(binascii.a2b_base64(body))
            return binascii.a2b_base64(stored) if isinstance(value, bytes) else stored
        form = base64.b64encode(value).decode() if isinstance(value, bytes) else value
        fields = name, json.loads(answer)["token"], base64.b64encode(to_json(form).encode())
        self.post("/v1/complete", COMPLETE % fields)
        return value


def measure(
    sides: Sequence[Callable[[str, object], object]], value: object, calls: int
) -> list[list[tuple[float, ...]]]:
    """The median milliseconds of time and of CPU: for first calls and replays, and each side."""
    samples: list[list[list[tuple[float, float]]]] = [[[] for _ in sides] for _ in range(2)]
    for turn in range(calls):
        keys = [str(uuid.uuid4()) for _ in sides]
        for of_call in samples:
            for side in (turn % 2, 1 - turn % 2):
                began, used = time.perf_counter(), time.process_time()
                returned = sides[side](keys[side], value)
                took, cpu = time.perf_counter() - began, time.process_time() - used
                of_call[side].append((took * 1000, cpu * 1000))
                assert turn > 0 or returned == value
                del returned
    return [
        [tuple(map(statistics.median, zip(*one[calls // 5 :]))) for one in of_call]
        for of_call in samples
    ]


def report(endpoints: str, leader: str, kinds: Sequence[str]) -> None:
    print("| Python, result | call | Tenure, ms | plain, ms | ratio | ratio of client CPU |")
    print("|---|---|---|---|---|---|")
    plain = Plain(leader)
    with tenure.Client(endpoints) as client, contextlib.closing(plain.connection):
        sides = [lambda key, value: client.once("bench", key, lambda: value).value, plain.once]
        for kind in kinds:
            for size, calls in CALLS.items():
                figures = measure(sides, KINDS[kind](size), calls)
                for call, (ours, theirs) in zip(("first", "replay"), figures):
                    cells = (ours[0], theirs[0], ours[0] / theirs[0], ours[1] / theirs[1])
                    shown = " | ".join(f"{cell:.2f}" for cell in cells)
                    print(f"| {kind}, {size // 1000} kB | {call} | {shown} |", flush=True)
