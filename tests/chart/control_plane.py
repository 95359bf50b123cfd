"""etcd, and the API server, the controllers and the scheduler of Kubernetes, on loopback."""

import json
import secrets
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from harness.processes import Process
from harness.waiting import START_UP, wait_for

Json = Any
HOST, PORT = "127.0.0.1", 6443
CONTROLLERS = (
    "statefulset,job,disruption,garbagecollector,serviceaccount,root-ca-cert-publisher,"
    "persistentvolume-binder,pvc-protection,namespace"
)
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"


def eventually[T](what: str, find: Callable[[], T | None]) -> T:
    return wait_for(find, what, START_UP, pause=0.25, ignoring=(OSError,))


def openssl(folder: Path, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=folder, check=True, capture_output=True)


class ApiError(OSError):
    pass


class ControlPlane:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.kubeconfig = folder / "kubeconfig"
        self.token = secrets.token_hex()
        self.processes: list[Process] = []
        openssl(folder, f"req -x509 {NEW_KEY} -subj /CN=ca -keyout ca.key -out ca.crt")
        self.issue("api", f"IP:{HOST}", "serverAuth")
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.load_verify_locations(folder / "ca.crt")
        (folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.write_kubeconfig(self.kubeconfig, "default")
        etcd = f"http://{HOST}:2379"
        self._start(
            f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd}"
            f" --listen-peer-urls=http://{HOST}:2380 --unsafe-no-fsync"
        )
        self._start(
            f"kube-apiserver --etcd-servers={etcd} --bind-address={HOST} --secure-port={PORT}"
            f" --advertise-address={HOST} --endpoint-reconciler-type=none"
            " --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens"
            " --service-account-key-file=api.crt --service-account-signing-key-file=api.key"
            " --service-account-issuer=test --service-cluster-ip-range=10.0.0.0/24"
            " --authorization-mode=RBAC --disable-admission-plugins=TaintNodesByCondition"
            " --enable-priority-and-fairness=false --watch-cache=false"
        )
        eventually("the API server is ready", lambda: self.call("GET", "/readyz"))
        common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --kube-api-qps=500"
        self._start(f"kube-scheduler {common}")
        self._start(
            f"kube-controller-manager {common} --root-ca-file=ca.crt --controllers={CONTROLLERS}"
        )

    def _start(self, line: str) -> None:
        words = line.split()
        self.processes.append(Process(words, cwd=self.folder, log=self.folder / f"{words[0]}.log"))

    def close(self) -> None:
        for process in self.processes:
            process.stop()

    def issue(self, name: str, names: str, usages: str) -> None:
        """Writes NAME.crt and NAME.key."""
        openssl(
            self.folder,
            f"req -x509 {NEW_KEY} -subj /CN={name} -CA ca.crt -CAkey ca.key -keyout {name}.key"
            f" -out {name}.crt -addext subjectAltName={names} -addext extendedKeyUsage={usages}"
            " -addext basicConstraints=CA:FALSE",
        )

    def write_kubeconfig(self, file: Path, namespace: str, **others: str) -> None:
        """`others` are further contexts, with their namespaces."""
        ca = str(self.folder / "ca.crt")
        parts = {
            "cluster": {"server": f"https://{HOST}:{PORT}", "certificate-authority": ca},
            "user": {"token": self.token},
        }
        config = {f"{kind}s": [{"name": "test", kind: part}] for kind, part in parts.items()}
        config["contexts"] = [
            {"name": name, "context": {"cluster": "test", "user": "test", "namespace": it}}
            for name, it in {"test": namespace, **others}.items()
        ]
        file.touch(0o600)
        file.write_text(json.dumps({"current-context": "test", **config}))

    def _send(self, method: str, path: str, body: Json = None) -> HTTPSConnection:
        connection = HTTPSConnection(HOST, PORT, context=self.tls)
        media = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{media}"}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        return connection

    def call(self, method: str, path: str, body: Json = None) -> Json:
        with closing(self._send(method, path, body)) as connection:
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            raise ApiError(response.status, text)
        return json.loads(text) if text.startswith("{") else text

    def create(self, path: str, name: str, labels: Json = None, **fields: Json) -> None:
        self.call("POST", path, {"metadata": {"name": name, "labels": labels}, **fields})

    def create_namespace(self, name: str) -> None:
        modes = ("enforce", "warn")
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in modes}
        self.create("/api/v1/namespaces", name, labels)

    def watch(self, path: str) -> Iterator[Json]:
        with closing(self._send("GET", f"{path}?watch=1")) as connection:
            yield from map(json.loads, connection.getresponse())
