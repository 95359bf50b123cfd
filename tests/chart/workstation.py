"""An operator's machine: helm, kubectl, the manual, and a port-forward of the HTTP port."""

import itertools
import json
import os
import re
import select
import shlex
import shutil
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from control_plane import Json, eventually
from kubelet import Kubelet

ROOT = Path(__file__).resolve().parents[2]
UPGRADE = "helm upgrade tenure ./chart --reset-then-reuse-values"
PRELUDE = """
# As an operator would, it repeats a command that has met an election.
tenure() {
  until "$TENURE_BIN" "$@"; do
    local code=$?
    ((code >= 8 && code <= 10 && SECONDS < 100)) || return $code
  done
}
[ ! -e exports ] || source ./exports
"""


def section(heading: str, page: str = "kubernetes.md") -> str:
    text = (ROOT / "docs/operate" / page).read_text()
    return text.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def manual(heading: str) -> str:
    """The commands of a section."""
    return "\n".join(re.findall(r"(?m)^    (.*)", section(heading)))


def steps(heading: str, page: str = "kubernetes.md") -> list[str]:
    """The blocks of commands of a section."""
    outside_fences = "".join(section(heading, page).split("```")[::2])
    return re.findall(r"(?m)(?:^    .*\n)+", outside_fences)


def example_file(heading: str, page: str = "kubernetes.md") -> str:
    """The fenced block of a section."""
    return section(heading, page).split("```")[1].partition("\n")[2]


class PortForward(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True

    def __init__(self, kubelet: Kubelet) -> None:
        super().__init__(("127.0.0.1", 7601), socketserver.BaseRequestHandler)
        self.kubelet = kubelet
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def finish_request(self, request: Json, _address: object) -> None:
        with suppress(OSError):
            ready = eventually("a pod is ready", lambda: self.kubelet.resolve("tenure"))
            # The pod with the lowest number, which a scale-down leaves.
            names = {ip: host for ip, host in self.kubelet.hosts if ".tenure-nodes." in host}
            first = min(ready, key=lambda ip: names.get(ip, ""))
            with socket.create_connection((first, 7601)) as pod:
                while True:
                    [source, *_], _, _ = select.select([request, pod], [], [])
                    if not (data := source.recv(65536)):
                        return
                    (request if source is pod else pod).sendall(data)


class Workstation:
    def __init__(self, kubelet: Kubelet, folder: Path) -> None:
        self.kubelet, self.folder = kubelet, folder
        kubelet.api.write_kubeconfig(folder / "kubeconfig", kubelet.namespace)
        self.binary = os.environ["TENURE_BIN"]
        shutil.copytree(ROOT / "scripts/package/chart", folder / "chart")
        # All pods share one network here.
        values = folder / "chart/values.yaml"
        values.write_text(values.read_text().replace("Address: 0.0.0.0", "Address: $(POD_IP)"))

    def _shell(self, script: str) -> subprocess.CompletedProcess[str]:
        variables = {name: os.environ[name] for name in ("GOGC", "PATH")}
        variables["TENURE_BIN"] = self.binary
        variables |= {"HOME": str(self.kubelet.api.folder), "KUBECONFIG": "kubeconfig"}
        began = time.monotonic()
        ended = subprocess.run(
            ["bash", "-ec", PRELUDE + script],
            cwd=self.folder,
            env=variables,
            capture_output=True,
            text=True,
            timeout=240,
            check=False,
        )
        print(f"{time.monotonic() - began:.1f} s: {script}\n{ended.stderr}", end="")
        return ended

    def run(self, script: str) -> str:
        ended = self._shell(script)
        assert ended.returncode == 0, ended.stderr
        # Helm warns of its own watches when it cancels them. The API server's warnings count.
        assert "Warning" not in ended.stderr.replace("Warning: watch ended with error", "")
        return ended.stdout

    def refused(self, script: str) -> str:
        ended = self._shell(script)
        assert ended.returncode != 0, ended.stdout
        return ended.stderr

    def tenure(self, arguments: str) -> Json:
        return self._insist(f"tenure -o json {arguments}")

    def client(self, arguments: str) -> Json:
        """Runs `tenure` in a pod, as a client of the Service."""
        service = f"--endpoints=tenure.{self.kubelet.namespace}.svc:7701"
        access = [service, "--ca=/etc/tenure/ca.crt", "--credential-file=/dev/stdin"]
        words = ["-o", "json", *arguments.split(), *access]
        command = shlex.join(self.kubelet.pod("tenure-0").container.command(words))
        (self.folder / "client").write_text(f'echo "$TENURE_CREDENTIAL" | {command}')
        return self._insist("source ./client")

    def _insist(self, script: str) -> Json:
        """Repeats it until it succeeds."""

        def attempt() -> Json:
            ended = self._shell(script)
            return ended.returncode == 0 and json.loads(ended.stdout)

        return eventually(script, attempt)

    def connect(self) -> None:
        self.run(manual("Connect") + "\ndeclare -p ${!TENURE_@} > exports")

    def log(self, pod: str) -> str:
        return self.kubelet.pod(pod).container.log.read_text()

    def wait_for_log(self, pod: str, text: str) -> None:
        def has_said() -> bool:
            with suppress(StopIteration):
                return text in self.log(pod)
            return False

        eventually(f"{pod} says {text!r}", has_said)

    def hook(self, values: str) -> str:
        """Runs the setup job as Argo CD does, from templates without `lookup`. Returns its log."""
        before = self.kubelet.pod("tenure-setup")
        template = "helm template tenure ./chart -s templates/setup.yaml"
        self.run(f"{template} --set image.repository=tenure,{values} > hook.yaml")
        self.run("kubectl create -f hook.yaml")

        def has_ended() -> bool:
            return (pod := self.kubelet.pod("tenure-setup")) is not before and pod.has_ended

        eventually("the hook ends", has_ended)
        self.run("kubectl delete -f hook.yaml --wait=false")
        return self.log("tenure-setup")

    def get(self, path: str, group: str = "api/v1") -> Json:
        return self.kubelet.api.call("GET", f"/{group}/namespaces/{self.kubelet.namespace}/{path}")

    def volume(self, claim: str) -> Path:
        name: str = self.get(f"persistentvolumeclaims/{claim}")["spec"]["volumeName"]
        return self.kubelet.api.folder / name

    def voters(self, count: int) -> list[int]:
        """Waits until the members are so many voters, all ready. Returns their ids, by pod."""

        def find() -> list[int] | None:
            if len(self.kubelet.resolve("tenure")) != count:
                return None
            members = sorted(self.tenure("cluster status")["members"], key=lambda it: it["rpc"])
            ids = [it["id"] for it in members if it["role"] != "learner"]
            return ids if len(ids) == len(members) == count else None

        return eventually(f"{count} voters", find)


@contextmanager
def calls(desk: Workstation, options: str = "") -> Iterator[None]:
    """Meanwhile, a client runs one action after another, and none may fail."""
    stop = threading.Event()

    def call() -> None:
        for key in itertools.count():
            desk.run(f'"$TENURE_BIN" run {options} --scope load --key {key} -- true')
            if stop.wait(0.5):
                return

    with ThreadPoolExecutor() as pool:
        client = pool.submit(call)
        try:
            yield
        finally:
            stop.set()
        client.result()
