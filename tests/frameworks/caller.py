"""The HTTP client of the applications."""

import re
import uuid
from contextlib import closing
from dataclasses import dataclass, field, replace
from http.client import HTTPConnection, HTTPException

from harness.waiting import PATIENCE

ORDER = b'{"cents":500}'
OF_ONE_MESSAGE = {"connection", "content-length", "date", "keep-alive", "transfer-encoding"}


@dataclass(frozen=True)
class Answer:
    """A response, without what differs between any two."""

    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: str = ""

    @property
    def has_failed(self) -> bool:
        return self == CUT or self.status >= 500

    def replayed(self) -> Answer:
        return replace(self, headers=self.headers | {"idempotent-replayed": "true"})


CUT = Answer(0)
"""The connection ended before a whole response."""


def new_key() -> str:
    return str(uuid.uuid4())


def send(address: str, target: str, key: str, **headers: str) -> HTTPConnection:
    connection = HTTPConnection(address, timeout=PATIENCE * 2)
    headers |= {"Idempotency-Key": key, "Content-Type": "application/json", "User": "ada"}
    connection.request("POST", target, ORDER, headers)
    return connection


def receive(connection: HTTPConnection) -> Answer:
    with closing(connection):
        try:
            response = connection.getresponse()
            body = response.read().decode()
        except ConnectionError, HTTPException:
            return CUT
    names = {name.lower() for name in response.headers} - OF_ONE_MESSAGE
    # Error pages name the path and the time.
    body = re.sub(r'/(bare|once)/|"timestamp":"[^"]*"', "", body)
    return Answer(response.status, {name: response.getheader(name, "") for name in names}, body)


def post(address: str, target: str, key: str, **headers: str) -> Answer:
    return receive(send(address, target, key, **headers))
