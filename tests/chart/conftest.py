import secrets
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from control_plane import ControlPlane
from kubelet import Kubelet
from workstation import PortForward, Workstation

CUSTOM_KINDS = {
    "Certificate": "cert-manager.io",
    "PrometheusRule": "monitoring.coreos.com",
    "ServiceMonitor": "monitoring.coreos.com",
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--object-storage", action="store_true", help="also test backups to S3")


def add_machines(api: ControlPlane) -> None:
    # Most are in one zone, so that pods are not spread by chance.
    for name in ("a1", "a2", "a3", "a4", "a5", "b1", "c1"):
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name[0]}
        capacity = {"cpu": "64", "memory": "256Gi", "pods": "99"}
        api.create("/api/v1/nodes", name, labels, status={"capacity": capacity})


def add_volumes(api: ControlPlane) -> None:
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    storage_class = {
        "metadata": {"name": "local", "annotations": default},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": True,
    }
    api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
    for name in (f"volume-{number}" for number in range(96)):
        spec = {
            "storageClassName": "local",
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "100Gi"},
            "hostPath": {"path": str(api.folder / name)},
        }
        api.create("/api/v1/persistentvolumes", name, spec=spec)


def add_custom_kinds(api: ControlPlane) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind, group in CUSTOM_KINDS.items():
        plural = f"{kind.lower()}s"
        spec = {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        api.create(path, f"{plural}.{group}", spec=spec)


@pytest.fixture(scope="session")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with closing(ControlPlane(tmp_path_factory.mktemp("kubernetes"))) as api:
        add_machines(api)
        add_volumes(api)
        add_custom_kinds(api)
        yield api
    for large in [*api.folder.glob("volume-*"), api.folder / "default.etcd"]:
        shutil.rmtree(large)


@pytest.fixture
def desk(api: ControlPlane, tmp_path: Path) -> Iterator[Workstation]:
    """An operator with a new namespace."""
    namespace = f"shop-{secrets.token_hex(3)}"
    api.create_namespace(namespace)
    with closing(Kubelet(api, namespace, tmp_path)) as kubelet, PortForward(kubelet) as forward:
        yield Workstation(kubelet, tmp_path)
        forward.shutdown()
