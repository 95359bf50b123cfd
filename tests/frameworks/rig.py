"""Starts a cluster behind nginx, and applications that use it."""

import hashlib
import os
import signal
import sys
from contextlib import ExitStack
from pathlib import Path

import caller
from harness.cluster import Cluster
from harness.nginx import HIDE_LEADER, nginx
from harness.ports import free_address, listens
from harness.processes import Process
from harness.waiting import START_UP, wait_for

FOLDER = Path(__file__).parent / "apps"
GUNICORN = [sys.executable, "-m", "gunicorn", "--chdir=python", "--preload", "--no-control-socket"]
COMMANDS = {
    "spring": ["spring/run"],
    "proxy": [*GUNICORN, "shop:plain"],
    "django": [*GUNICORN, "shop:guarded"],
    **{name: ["node", "typescript/build/main.js", name] for name in ("express", "fastify")},
    **{name: ["go/app", name] for name in ("echo", "gin", "chi")},
}
LEASE_MS = 30_000
SCOPE = f"shop.{hashlib.sha256(b'ada').hexdigest()}"


def start(command: list[str], environment: dict[str, str], folder: Path = FOLDER) -> Process:
    # gunicorn's master must stop its worker, so it is not killed at once.
    return Process(command, cwd=folder, env=environment, stop_signal=signal.SIGTERM)


class Site:
    """What the instances of an application share. With one node, cluster time stands still."""

    def __init__(self, stack: ExitStack, folder: Path, nodes: int = 1) -> None:
        self.folder = folder
        (folder / "file.txt").write_text("0123456789" * 20_000)
        self.cluster = Cluster(os.environ["TENURE_BIN"], nodes)
        stack.callback(self.cluster.stop)
        self.gateway = stack.enter_context(nginx(self.cluster.http, HIDE_LEADER))

    def effects(self, key: str) -> list[str]:
        file = self.folder / key
        return file.read_text().split() if file.exists() else []

    def await_effect(self, key: str) -> None:
        wait_for(lambda: self.effects(key), "the handler has begun")

    def let_go(self, key: str) -> None:
        (self.folder / f"{key}.go").touch()

    def await_ending(self, key: str) -> None:
        """A lease may end after the response is sent."""

        def has_ended() -> bool:
            record = self.cluster.get(SCOPE, key)
            return record is None or record["state"] != "in_progress" or not record["lease_left_ms"]

        wait_for(has_ended, "the lease has ended")


class App:
    """One instance. ``gunicorn`` and ``proxy`` are flags for these programs. ``folder`` has
    the built applications, and ``binary`` is the proxy's, if these are not today's."""

    def __init__(
        self,
        stack: ExitStack,
        site: Site,
        name: str,
        version: int = 1,
        *,
        gunicorn: str = "--threads=8",
        proxy: tuple[str, ...] = ("--principal-header=User",),
        folder: Path = FOLDER,
        binary: str | None = None,
    ) -> None:
        self.site, self.name, self._stack, self._folder = site, name, stack, folder
        self.address = self.bare_address = free_address()
        self._processes: list[Process] = []
        self._start(
            COMMANDS[name],
            PORT=self.address.rpartition(":")[2],
            TENURE_ENDPOINTS=site.gateway,
            EFFECTS=str(site.folder),
            VERSION=str(version),
            NODE_ENV="production",
            PYTHONPATH=str(folder.parents[2] / "clients/python/src"),
            GUNICORN_CMD_ARGS=f"--bind={self.address} {gunicorn}",
        )
        if name == "proxy":
            self.address = free_address()
            flags = [f"--listen={self.address}", f"--upstream=http://{self.bare_address}", *proxy]
            self._start(
                [binary or os.environ["TENURE_BIN"], "proxy", "--service=shop", *flags],
                TENURE_ENDPOINTS=",".join(site.cluster.rpc),
            )

    def _start(self, command: list[str], **variables: str) -> None:
        # A credential or a region in the environment is for another cluster.
        inherited = {n: v for n, v in os.environ.items() if not n.startswith("TENURE_")}
        process = start(command, inherited | variables, self._folder)
        self._processes.append(self._stack.enter_context(process))
        wait_for(lambda: not self.is_alive() or listens(self.address), "it listens", START_UP)
        assert self.is_alive(), f"{command} has exited"

    def is_alive(self) -> bool:
        return all(process.poll() is None for process in self._processes)

    def terminate(self) -> None:
        """Sends SIGTERM to the process that has Tenure's client."""
        self._processes[-1].terminate()

    def await_exit(self) -> None:
        self._processes[-1].wait(START_UP)

    def post(self, target: str, key: str, **headers: str) -> caller.Answer:
        address = self.bare_address if target.startswith("/bare/") else self.address
        return caller.post(address, target, key, **headers)
