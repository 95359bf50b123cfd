"""A cluster over two regions, in real time: the leader in eu, and a learner in us."""

import copy
import json
import os
import re
import subprocess
import tempfile
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import urlopen

from harness import waiting
from harness.cluster import Cluster
from harness.node import start_node
from harness.ports import free_address
from harness.relay import Relay
from harness.waiting import Failure, polls
from runner import judge
from runner.judge import Fields


class Regions(Cluster):
    def __init__(self, binary: str, *flags: str) -> None:
        self._stack = ExitStack()
        self._folder = self._stack.enter_context(tempfile.TemporaryDirectory())
        self._binary, self._flags = binary, ["--local-replay-ms=60000", *flags]
        self._fronts: dict[str, list[Relay]] = {}
        with self._stack:
            http, rpc, near_http, near_rpc = (free_address() for _ in range(4))
            self.http, self.rpc, self._near = [http], [rpc], (near_http, near_rpc)
            # The learner and the clients reach the leader only through these.
            self._http_link, self._link = Relay(http), Relay(rpc)
            self._stack.callback(self._http_link.close)
            self._stack.callback(self._link.close)
            far_http, far_rpc = self._http_link.address, self._link.address
            behind = (f"--rpc={far_rpc}", f"--bind-rpc={rpc}", f"--bind-http={http}")
            self._start(1, "eu", far_http, *behind, f"--bootstrap=1={far_http},{far_rpc}")
            self._await(http)
            self._start(2, "us", near_http, f"--rpc={near_rpc}", f"--join={http}")
            self.begin()
            self._stack = self._stack.pop_all()

    def _start(self, number: int, region: str, http: str, *flags: str) -> None:
        data = Path(self._folder, region)
        own = (f"--id={number}", f"--region={region}", f"--http={http}", f"--data-dir={data}")
        options: Fields = {"env": {"PATH": os.environ["PATH"]}, "stderr": subprocess.DEVNULL}
        self._stack.enter_context(start_node(self._binary, [*self._flags, *own, *flags], **options))

    def _await(self, http: str) -> None:
        for _ in polls(waiting.START_UP):
            with suppress(OSError):
                if json.loads(_get(http, "/v1/cluster"))["leader"] and _get(http, "/readyz"):
                    return
        raise Failure(f"{http} has no leader")

    def begin(self) -> None:
        """Waits until the learner follows, and counts its answers from here on."""
        self._await(self._near[0])
        learner = self._learner()
        # This opens its connection for forwarding, before any client has one.
        assert any(learner.ask("GET", "scopes/s/keys/none")[0] == 404 for _ in polls())
        self._of_learner = self._link.connections()
        self._before = self._answers()

    def _learner(self) -> Cluster:
        learner = copy.copy(self)
        learner.http = [self._near[0]]
        return learner

    def replays_locally(self, name: Fields) -> bool:
        """Also with a deadline, as clients send it: the time bound of an old tick is past that."""
        answer = self._learner().ask("POST", "acquire", name)[1]
        deadline = {"not_after_ms": answer.get("at", {}).get("now_ms", 0) + 3000}
        answer = self._learner().ask("POST", "acquire", name | deadline)[1]
        return judge.matches({"at": {"via": "local"}}, answer)

    def stop(self) -> None:
        self.heal()
        self._stack.close()

    def advance(self, ms: int) -> None:
        """Time passes by itself."""

    def heal(self) -> None:
        self.link("working")
        for relays in self._fronts.values():
            for relay in relays:
                relay.close()
        self._fronts = {}

    def seen_by(self, caller: str) -> Cluster:
        """The endpoints of one caller: the learner, behind relays of its own, and the leader."""
        seen = copy.copy(self)
        http, rpc = self._fronts[caller] = [Relay(address) for address in self._near]
        seen.http = [http.address, self._http_link.address]
        seen.rpc = [rpc.address, self._link.address]
        return seen

    def link(self, how: str) -> None:
        """All ways from the region to the leader are ``frozen``, or ``working``."""
        for relay in (self._link, self._http_link):
            if how == "frozen":
                relay.freeze()
            else:
                relay.thaw()

    def fail(self, caller: str, how: str) -> None:
        """The learner is ``down`` or ``frozen`` for one caller, or ``cut off`` from the leader."""
        if how == "cut off":
            self._link.freeze(self._of_learner)
            return
        for relay in self._fronts[caller]:
            {"down": relay.close, "frozen": relay.freeze}[how]()

    def answered(self) -> set[str]:
        """The operations that the learner has answered."""
        return set(self._answers() - self._before)

    def _answers(self) -> Counter[str]:
        pattern = r'^tenure_operations_total\{operation="(\w+)".* (\d+)$'
        counts: Counter[str] = Counter()
        for operation, count in re.findall(pattern, _get(self._near[0], "/metrics"), re.MULTILINE):
            counts[operation] += int(count)
        return counts


def _get(address: str, path: str) -> str:
    with urlopen(f"http://{address}{path}", timeout=waiting.PATIENCE) as answer:
        return str(answer.read().decode())
