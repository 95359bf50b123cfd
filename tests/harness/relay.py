"""A TCP relay that can behave like a frozen process, or a dead one."""

import itertools
import socket
import threading
import time
from contextlib import suppress


class Relay:
    def __init__(self, target: str) -> None:
        self._targets = itertools.cycle([target])
        self.delay = 0.0
        """Seconds by which it delays each direction."""
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._sockets = [self._listener]
        self._lock = threading.Lock()
        self._only: set[socket.socket] | None = None
        self._passes = threading.Event()
        self._passes.set()
        threading.Thread(target=self._accept, daemon=True).start()

    def connections(self) -> set[socket.socket]:
        with self._lock:
            return set(self._sockets)

    def freeze(self, only: set[socket.socket] | None = None) -> None:
        """Accepts connections, and passes nothing: on all, or on some ``connections``."""
        self._only = only
        self._passes.clear()

    def thaw(self) -> None:
        self._passes.set()

    def cut(self) -> None:
        """Ends all connections, and accepts further ones."""
        for one in self.connections() - {self._listener}:
            _end(one)

    def close(self) -> None:
        """Ends all connections, and refuses further ones."""
        with self._lock:
            sockets, self._sockets = self._sockets, []
        for one in sockets:
            _end(one)
            one.close()
        self.thaw()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                self._connect(self._listener.accept()[0])

    def _connect(self, caller: socket.socket) -> None:
        node, (host, _, port) = socket.socket(), next(self._targets).rpartition(":")
        with self._lock:
            if not self._sockets or node.connect_ex((host, int(port))) != 0:
                caller.close()
                node.close()
                return
            self._sockets += [caller, node]
        for source, sink in ((caller, node), (node, caller)):
            threading.Thread(
                target=self._carry, args=(source, sink, source is caller), daemon=True
            ).start()

    def forwards(self, data: bytes, is_request: bool) -> bool:
        """Whether to pass these bytes on. If not, their connection ends."""
        return True

    def _carry(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(1 << 16)) and self.forwards(data, is_request):
                if self._only is None or source in self._only:
                    self._passes.wait()
                time.sleep(self.delay)
                sink.sendall(data)
        _end(sink)


class Balancer(Relay):
    """A TCP load balancer without health checks. At first, it uses only its first target."""

    def __init__(self, targets: list[str]) -> None:
        super().__init__(targets[0])
        self._all = targets

    def rotate(self) -> None:
        """From now on, connections go to each target in turn."""
        self._targets = itertools.cycle(self._all)


def _end(connection: socket.socket) -> None:
    """Unlike a close, this wakes a thread that waits on it."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
