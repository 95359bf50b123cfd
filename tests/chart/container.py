"""A pod's container as a process in bubblewrap, with the pod's arguments, variables and mounts."""

import base64
import json
import os
import re
import shutil
import ssl
import subprocess
from contextlib import closing, suppress
from http.client import HTTPException, HTTPSConnection
from pathlib import Path

from control_plane import HOST, PORT, ApiError, ControlPlane, Json

# An image is a program and libraries, and only rclone's has a shell.
LIBRARIES = [word for lib in ("/lib", "/lib64", "/usr/lib") for word in ("--ro-bind-try", lib, lib)]
RCLONE_IMAGE = ["rclone", "sh", "mkdir", "sort", "tail"]
# A kubelet's probes check no certificate.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def decoded(secret: Json) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


class Container:
    def __init__(self, api: ControlPlane, pod: Json, ip: str, folder: Path, dns: Path) -> None:
        self.api, self.pod, self.ip, self.folder, self.dns = api, pod, ip, folder, dns
        [last] = pod["spec"]["containers"]
        # They run in turn, and `spec` is the current one.
        self.waiting: list[Json] = [*pod["spec"].get("initContainers", []), last]
        self.spec = self.waiting.pop(0)
        self.log = folder / "log"
        self.namespace = f"/api/v1/namespaces/{pod['metadata']['namespace']}"
        self.fields = {f"metadata.{key}": value for key, value in pod["metadata"].items()}
        self.fields["status.podIP"] = ip
        folder.mkdir()
        self.log.touch()

    def start(self) -> subprocess.Popen[bytes]:
        """Raises ApiError while a Secret or a ConfigMap is missing."""
        sandbox, *words = self.command(self.spec["args"])
        read, write = os.pipe()
        with self.log.open("a") as log:
            process = subprocess.Popen(
                [sandbox, "--info-fd", str(write), *words], stdout=log, stderr=log, pass_fds=[write]
            )
        os.close(write)
        with os.fdopen(read) as info:
            self.pid: int = json.load(info)["child-pid"]
        return process

    def signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def command(self, arguments: list[str]) -> list[str]:
        user = str(self.pod["spec"]["securityContext"]["runAsUser"])
        words = ["bwrap", "--unshare-user", "--uid", user, "--cap-drop", "ALL", "--clearenv"]
        words += ["--unshare-pid", "--as-pid-1", "--proc", "/proc", "--dev", "/dev", *LIBRARIES]
        # As in a real container. On a busy machine, a node then does not queue behind Helm for CPU.
        words += ["--new-session"]
        is_rclone = "rclone" in self.spec["image"]
        for program in RCLONE_IMAGE if is_rclone else ["tenure"]:
            binary = shutil.which(program) if is_rclone else os.environ["TENURE_BIN"]
            words += ["--ro-bind", str(binary), f"/usr/bin/{program}"]
        words += ["--symlink", "/usr/bin", "/bin"]
        arguments = [*self.spec.get("command", ["/usr/bin/tenure"]), *arguments]
        words += ["--ro-bind", str(self.dns), "/dns"]
        for name in ("hosts", "host.conf", "nsswitch.conf"):
            words += ["--symlink", f"/dns/{name}", f"/etc/{name}"]
        volumes = {volume["name"]: volume for volume in self.pod["spec"]["volumes"]}
        for mount in self.spec["volumeMounts"]:
            bind = "--ro-bind" if mount.get("readOnly") else "--bind"
            words += [bind, str(self._volume(volumes[mount["name"]])), mount["mountPath"]]
        variables = self._variables()
        for name, value in variables.items():
            words += ["--setenv", name, value]
        words += ["--remount-ro", "/"]
        return words + [expand(argument, variables) for argument in arguments]

    def probe(self, kind: str) -> bool:
        return f"{kind}Probe" not in self.spec or 200 <= self.get(kind)[0] < 400

    def get(self, kind: str) -> tuple[int, str]:
        """The status and the body of a probe. The status is 0 without a response."""
        probe = self.spec[f"{kind}Probe"]
        get = probe["httpGet"]
        assert get["scheme"] == "HTTPS"
        [port] = (it["containerPort"] for it in self.spec["ports"] if it["name"] == get["port"])
        node = HTTPSConnection(self.ip, port, timeout=probe["timeoutSeconds"], context=UNVERIFIED)
        with closing(node), suppress(OSError, HTTPException):
            node.request("GET", get["path"])
            response = node.getresponse()
            return response.status, response.read().decode()
        return 0, ""

    def _get(self, path: str) -> Json:
        return self.api.call("GET", f"{self.namespace}/{path}")

    def _variables(self) -> dict[str, str]:
        found = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in self.spec.get("env", []):
            name, source = variable["name"], variable.get("valueFrom")
            if not source:
                found[name] = expand(variable["value"], found)
            elif "fieldRef" in source:
                found[name] = self.fields[source["fieldRef"]["fieldPath"]]
            else:
                key = source["configMapKeyRef"]
                with suppress(*[ApiError] if key.get("optional") else []):
                    found[name] = self._get(f"configmaps/{key['name']}")["data"][key["key"]]
        return found

    def _volume(self, volume: Json) -> Path:
        folder: Path = self.folder / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            name = self._get(f"persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            bound = self.api.call("GET", f"/api/v1/persistentvolumes/{name}")
            folder = Path(bound["spec"]["hostPath"]["path"])
        folder.mkdir(exist_ok=True)
        projected = volume.get("projected", {"sources": []})
        if secret := volume.get("secret"):
            projected = {**secret, "sources": [{"secret": {"name": secret["secretName"]}}]}
        for source in projected["sources"]:
            for name, text in self._files(source).items():
                (folder / name).parent.mkdir(exist_ok=True)
                (folder / name).write_text(text)
                # There is one user here, who gets as the owner what fsGroup gives to the group.
                (folder / name).chmod(projected["defaultMode"] & ~0o070)
        return folder

    def _files(self, source: Json) -> dict[str, str]:
        [(kind, spec)] = source.items()
        if kind == "serviceAccountToken":
            account = f"{self.namespace}/serviceaccounts/{self.pod['spec']['serviceAccountName']}"
            return {spec["path"]: self.api.call("POST", f"{account}/token", {})["status"]["token"]}
        if kind == "downwardAPI":
            return {it["path"]: self.fields[it["fieldRef"]["fieldPath"]] for it in spec["items"]}
        try:
            found = self._get(f"{kind.lower()}s/{spec['name']}")
        except ApiError:
            if spec.get("optional"):
                return {}
            raise
        data = decoded(found) if kind == "secret" else found["data"]
        return {it["path"]: data[it["key"]] for it in spec.get("items", [])} or data
