"""A port that only certain processes get through. All others hear nothing. It needs no root."""

from __future__ import annotations

import select
import socket
import threading
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path


class Firewall:
    def __init__(self, target: str, allowed: Collection[int]) -> None:
        host, _, port = target.rpartition(":")
        self._target, self._allowed = (host, int(port)), allowed
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._port = self._listener.getsockname()[1]
        self.address = f"127.0.0.1:{self._port}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                caller, (_, port) = self._listener.accept()
                threading.Thread(target=self._serve, args=(caller, port), daemon=True).start()

    def _serve(self, caller: socket.socket, port: int) -> None:
        with caller, suppress(OSError):
            if self._is_allowed(port):
                with socket.create_connection(self._target) as target:
                    _carry({caller: target, target: caller})
            else:
                while caller.recv(65536):
                    pass

    def _is_allowed(self, port: int) -> bool:
        ends = f":{port:04X} 0100007F:{self._port:04X} "
        rows = Path("/proc/net/tcp").read_text().splitlines()
        names = {f"socket:[{row.split()[9]}]" for row in rows if ends in row}
        for pid in list(self._allowed):
            for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(OSError):
                    if str(descriptor.readlink()) in names:
                        return True
        return False


def _carry(other: dict[socket.socket, socket.socket]) -> None:
    for end in other:
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while True:
        for end in select.select(list(other), [], [])[0]:
            if not (data := end.recv(65536)):
                return
            other[end].sendall(data)
