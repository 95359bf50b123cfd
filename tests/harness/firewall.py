"""A port that only certain processes get through. All others hear nothing. It needs no root."""

import os
import select
import socket
import struct
import threading
from collections.abc import Collection
from contextlib import suppress

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1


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
            if is_from(self._allowed, port, self._port):
                with socket.create_connection(self._target) as target:
                    _carry({caller: target, target: caller})
            else:
                while caller.recv(65536):
                    pass


def is_from(pids: Collection[int], port: int, listener_port: int) -> bool:
    """Whether one of these processes has the connection between these ports of 127.0.0.1."""
    if not pids:
        return False
    name = f"socket:[{_inode(port, listener_port)}]"
    for pid in list(pids):
        with suppress(FileNotFoundError):
            for descriptor in os.listdir(f"/proc/{pid}/fd"):
                with suppress(OSError):
                    if os.readlink(f"/proc/{pid}/fd/{descriptor}") == name:
                        return True
    return False


def _inode(port: int, peer_port: int) -> int:
    """Finds a socket on loopback, as in sock_diag(7). On a busy machine, reading /proc/net/tcp
    takes so long that the nodes' dials time out."""
    loopback = socket.inet_aton("127.0.0.1")
    request = struct.pack("=BBxxi", socket.AF_INET, socket.IPPROTO_TCP, -1)
    request += struct.pack("!HH16s16sIq", port, peer_port, loopback, loopback, 0, -1)
    header = struct.pack("=IHHII", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        kind, inode = struct.unpack_from("=4xH78xI", kernel.recv(4096).ljust(88, b"\0"))
    return int(inode) if kind == SOCK_DIAG_BY_FAMILY else 0


def _carry(other: dict[socket.socket, socket.socket]) -> None:
    # select(2) takes no descriptor above 1023, and a test with many clients has more.
    poll, ends = select.poll(), {end.fileno(): end for end in other}
    for end in other:
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        poll.register(end, select.POLLIN)
    while True:
        for descriptor, _ in poll.poll():
            if not (data := ends[descriptor].recv(65536)):
                return
            other[ends[descriptor]].sendall(data)
