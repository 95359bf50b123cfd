"""Stands in for the kubelets and the DNS of a namespace. It probes and restarts without backoff."""

import itertools
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from http.client import HTTPException
from pathlib import Path

from container import Container
from control_plane import ApiError, ControlPlane, Json

# A pod never has the address of an earlier one.
ADDRESSES = (f"127.1.{n // 250}.{n % 250 + 1}" for n in itertools.count())

HOSTNAME = "external-dns.alpha.kubernetes.io/hostname"


def write_hosts(dns: Path, hosts: list[tuple[str, str]]) -> None:
    (dns / "next").write_text("".join(f"{ip} {host}\n" for ip, host in hosts))
    (dns / "next").replace(dns / "hosts")


class Zone:
    """As ExternalDNS, it gives the annotated load balancers names that all its kubelets resolve."""

    def __init__(self) -> None:
        self.kubelets: list[Kubelet] = []
        self.records: list[tuple[str, str]] = []
        self.lock = threading.RLock()

    @contextmanager
    def record(self, ip: str, host: str) -> Iterator[None]:
        """Meanwhile, the name resolves although it has no pod."""
        with self.lock:
            self.records.append((ip, host))
            self.publish()
        yield
        with self.lock:
            self.records.remove((ip, host))
            self.publish()

    def publish(self) -> None:
        for kubelet in self.kubelets:
            others = [it for it in self.kubelets if kubelet.is_connected and it.is_connected]
            public = [host for it in others or [kubelet] for host in it.public]
            write_hosts(kubelet.dns, kubelet.hosts + public + self.records)


class Pod(threading.Thread):
    def __init__(self, container: Container, on_change: Callable[[], None]) -> None:
        self.metadata, self.spec = container.pod["metadata"], container.pod["spec"]
        super().__init__(name=self.metadata["name"], daemon=True)
        self.container, self.on_change = container, on_change
        self.path = f"{container.namespace}/pods/{self.name}"
        self.deleted = threading.Event()
        self.is_ready = self.has_ended = False

    def run(self) -> None:
        self.on_change()
        code, policy = 1, self.spec["restartPolicy"]
        while not self.deleted.is_set():
            with suppress(ApiError):
                code = self._supervise(self.container.start())
                if code == 0 and self.container.waiting:
                    self.container.spec = self.container.waiting.pop(0)
                    continue
                if policy == "Never" or (policy == "OnFailure" and code == 0):
                    break
                self._report("Running", is_ready=False)
            self.deleted.wait(1)
        self.has_ended = True
        self._report("Failed" if code else "Succeeded", is_ready=False, code=code)
        self.deleted.wait()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
        with suppress(ApiError):
            self.container.api.call("DELETE", self.path, options)

    def _supervise(self, process: subprocess.Popen[bytes]) -> int:
        self._report("Running", is_ready=False)
        has_started = was_live = False
        is_job = self.spec["restartPolicy"] != "Always"
        while process.poll() is None:
            if self.deleted.wait(0.05 if is_job else 1 if self.is_ready else 0.25):
                break
            has_started = has_started or self.container.probe("startup")
            was_live = was_live or (has_started and self.container.probe("liveness"))
            is_ready = not is_job and was_live and self.container.probe("readiness")
            if is_ready != self.is_ready:
                self._report("Running", is_ready=is_ready)
        self._report("Running", is_ready=False)
        if process.poll() is None:
            self.container.signal(signal.SIGTERM)
            # Process 1 ignores a signal until it has a handler.
            grace = self.spec["terminationGracePeriodSeconds"] if has_started else 1
            try:
                process.wait(grace)
            except subprocess.TimeoutExpired:
                self.container.signal(signal.SIGKILL)
        return process.wait()

    def _report(self, phase: str, *, is_ready: bool, code: int = 0) -> None:
        self.is_ready = is_ready
        self.on_change()
        now = datetime.now(UTC).isoformat(timespec="seconds")
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [ready]}
        if code and self.spec["restartPolicy"] == "Never" and not self.container.waiting:
            state = {"terminated": {"exitCode": code}}
            status["containerStatuses"] = [{"name": self.container.spec["name"], "state": state}]
        patch = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
        with suppress(ApiError):
            self.container.api.call("PATCH", f"{self.path}/status", patch)


class Kubelet:
    def __init__(
        self, api: ControlPlane, namespace: str, folder: Path, zone: Zone | None = None
    ) -> None:
        self.api, self.namespace, self.folder = api, namespace, folder
        self.pods: dict[str, Pod] = {}
        self.services: dict[str, Json] = {}
        self.hosts: list[tuple[str, str]] = []
        self.public: list[tuple[str, str]] = []
        self.lagging: set[str] = set()
        self.zone = zone or Zone()
        self.lock = self.zone.lock
        self.is_connected = True
        self.is_closed = False
        self.dns = folder / "dns"
        self.dns.mkdir()
        (self.dns / "nsswitch.conf").write_text("hosts: files\n")
        (self.dns / "host.conf").write_text("multi on\n")
        self.zone.kubelets.append(self)
        for watched in (("pods", self._on_pod), ("services", self._on_service)):
            threading.Thread(target=self._watch, args=watched, daemon=True).start()

    def close(self) -> None:
        with self.lock:
            self.is_closed = True
        for pod in self.pods.values():
            pod.deleted.set()
        for pod in self.pods.values():
            pod.join()
            print(f"--- {pod.name} at {pod.container.ip}\n{pod.container.log.read_text()[-1500:]}")

    def pod(self, prefix: str) -> Pod:
        """The newest pod whose name begins so."""
        with self.lock:
            return next(pod for pod in reversed(self.pods.values()) if pod.name.startswith(prefix))

    def resolve(self, name: str) -> list[str]:
        return [ip for ip, host in self.hosts if host == f"{name}.{self.namespace}.svc"]

    @contextmanager
    def dns_lags(self, service: str) -> Iterator[None]:
        """Meanwhile, the Service's name does not resolve."""
        self.lagging.add(service)
        self._publish()
        yield
        self.lagging.remove(service)
        self._publish()

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        """Meanwhile, this namespace and the others do not resolve each other's names."""
        self.is_connected = False
        self._publish()
        yield
        self.is_connected = True
        self._publish()

    def _watch(self, resource: str, handle: Callable[[Json, bool], None]) -> None:
        with suppress(OSError, HTTPException):
            for event in self.api.watch(f"/api/v1/namespaces/{self.namespace}/{resource}"):
                with self.lock:
                    if self.is_closed:
                        return
                    handle(event["object"], event["type"] == "DELETED")

    def _on_pod(self, pod: Json, is_gone: bool) -> None:
        uid = pod["metadata"]["uid"]
        if "nodeName" not in pod["spec"]:
            return
        if uid not in self.pods:
            container = Container(self.api, pod, next(ADDRESSES), self.folder / uid, self.dns)
            self.pods[uid] = Pod(container, self._publish)
            self.pods[uid].start()
        if is_gone or "deletionTimestamp" in pod["metadata"]:
            self.pods[uid].deleted.set()

    def _on_service(self, service: Json, is_gone: bool) -> None:
        self.services[service["metadata"]["name"]] = service
        if is_gone:
            del self.services[service["metadata"]["name"]]
        self._publish()

    def _publish(self) -> None:
        """A Service's name resolves to its endpoints, in place of a virtual address."""
        with self.lock:
            hosts, public = [], []
            for (name, it), pod in itertools.product(self.services.items(), self.pods.values()):
                spec, annotations = it["spec"], it["metadata"].get("annotations", {})
                is_selected = spec["selector"].items() <= pod.metadata["labels"].items()
                is_published = pod.is_ready or spec.get("publishNotReadyAddresses")
                if is_selected and is_published and not pod.has_ended and name not in self.lagging:
                    domain = f"{name}.{self.namespace}.svc"
                    hosts.append((pod.container.ip, domain))
                    if pod.spec.get("subdomain") == name:
                        hosts.append((pod.container.ip, f"{pod.spec['hostname']}.{domain}"))
                    if spec["type"] == "LoadBalancer" and HOSTNAME in annotations:
                        public.append((pod.container.ip, annotations[HOSTNAME]))
            self.hosts, self.public = hosts, public
            self.zone.publish()
