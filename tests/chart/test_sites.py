"""One cluster in three namespaces, which share only the sites' domain names."""

from __future__ import annotations

import secrets
import signal
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from control_plane import ControlPlane, eventually
from kubelet import Kubelet, Zone
from workstation import Workstation, calls, example_file, manual, steps

PAGE = "sites.md"
REGIONS = ("eu", "us", "ap")
FUNCTIONS, INSTALL, RETIRE_FOUNDER = steps("Install three sites", PAGE)
[CONNECT] = steps("Connect", PAGE)
CREATE_KEYS, SHARE_KEYS, *DEPLOY = INSTALL.splitlines()


class Sites(Workstation):
    """An operator with a context for each region, and the DNS of the region in `$FROM`."""

    def __init__(self, sites: dict[str, Kubelet], folder: Path) -> None:
        super().__init__(sites["eu"], folder)
        self.sites = sites
        contexts = {region: site.namespace for region, site in sites.items()}
        self.kubelet.api.write_kubeconfig(folder / "kubeconfig", contexts["eu"], **contexts)
        (folder / "sites.yaml").write_text(example_file("Install three sites", PAGE))
        (folder / "exports").write_text(FUNCTIONS)
        files = ("hosts", "host.conf", "nsswitch.conf")
        links = " ".join(f"--symlink {folder}/${{FROM:-us}}/dns/{it} /etc/{it}" for it in files)
        launcher = folder / "launcher"
        sandbox = f"bwrap --new-session --dev-bind / / --tmpfs /etc {links}"
        launcher.write_text(f'#!/bin/sh\nexec {sandbox} {self.binary} "$@"\n')
        launcher.chmod(0o755)
        self.binary = str(launcher)

    def connect(self) -> None:
        (self.folder / "exports").write_text(FUNCTIONS + CONNECT)

    def members(self) -> dict[str, int]:
        """The IDs by host, up to the region, as in `tenure-0.eu`."""
        members = self.tenure("cluster status")["members"]
        return {it["rpc"].removesuffix(".tenure.example.com:7701"): it["id"] for it in members}

    def one_voter_per_region(self) -> dict[str, int]:
        """Waits for that, and until the sites agree. Returns the IDs."""
        wanted = sorted((it, f"tenure-0.{it}.tenure.example.com:7701") for it in REGIONS)

        def voters(region: str) -> list[tuple[str, str]]:
            members = self.tenure(f"cluster status {through(region)}")["members"]
            voting = (it for it in members if is_voter(it["role"]))
            return sorted((str(it.get("region")), it["rpc"]) for it in voting)

        for region in REGIONS:
            eventually(f"{region} sees the voters", lambda: voters(region) == wanted)  # noqa: B023
        return self.members()

    def pay(self, region: str, result: str) -> str:
        """What a client gets that reaches only this region's node."""
        options = f"--region {region} {through(region)} --scope pay --key order-1"
        return self.run(f"FROM={region} tenure run {options} -- echo {result}").strip()

    def says(self, region: str, pod: str, text: str) -> None:
        def has_said() -> bool:
            site = self.sites[region]
            has_pod = any(it.name.startswith(pod) for it in list(site.pods.values()))
            return has_pod and text in site.pod(pod).container.log.read_text()

        eventually(f"{pod} in {region} says {text!r}", has_said)

    def lose_namespace(self, region: str) -> None:
        site = self.sites[region]
        kubectl = f"kubectl --context {region}"
        self.run(f"{kubectl} delete statefulset tenure --cascade=orphan")
        site.pod("tenure-0").container.signal(signal.SIGKILL)
        # The namespace's controller would wait for half of the pod's grace period.
        self.run(f"{kubectl} delete pod tenure-0; {kubectl} delete namespace {site.namespace}")
        site.api.create_namespace(site.namespace)


def through(region: str) -> str:
    return f"--endpoints tenure-0.{region}.tenure.example.com:7601"


def is_voter(role: str) -> bool:
    return role != "learner"


@pytest.fixture
def sites(api: ControlPlane, tmp_path: Path) -> Iterator[Sites]:
    zone, kubelets = Zone(), {}
    with ExitStack() as stack:
        for region in REGIONS:
            namespace = f"{region}-{secrets.token_hex(3)}"
            api.create_namespace(namespace)
            (tmp_path / region).mkdir()
            kubelet = Kubelet(api, namespace, tmp_path / region, zone)
            kubelets[region] = stack.enter_context(closing(kubelet))
        yield Sites(kubelets, tmp_path)


def install(sites: Sites, order: str) -> dict[str, int]:
    """Each site has decided what to do before the next one is installed."""
    sites.run(f"{CREATE_KEYS}\n{SHARE_KEYS}")
    sites.connect()
    is_founded = False
    for region in order.split():
        sites.run(DEPLOY[REGIONS.index(region)])
        if is_founded := is_founded or region == "eu":
            sites.tenure(f"cluster status {through(region)}")
        else:
            sites.says(region, "tenure-0", "needs site.founder=true")
    return sites.one_voter_per_region()


# The test below has the founder first. The other two sites have the same values.
@pytest.mark.parametrize("order", ["us eu ap", "ap us eu"])
def test_every_order_of_installation_gives_one_cluster(sites: Sites, order: str) -> None:
    assert len(install(sites, order)) == 3
    assert [sites.pay(region, region) for region in REGIONS] == ["eu"] * 3


def test_a_result_outlives_an_upgrade_and_the_founder(sites: Sites) -> None:
    before = install(sites, "eu us ap")
    sites.run(RETIRE_FOUNDER)
    assert [sites.pay(region, region) for region in REGIONS] == ["eu"] * 3
    for site in sites.sites.values():
        claim = f"/api/v1/namespaces/{site.namespace}/persistentvolumeclaims/tenure-backup"
        volume = site.api.folder / site.api.call("GET", claim)["spec"]["volumeName"]
        eventually("each site has a backup", lambda: list(volume.glob("*.backup")))  # noqa: B023

    sites.run("sed -i 's/^appVersion:.*/appVersion: next/' chart/Chart.yaml")
    with calls(sites):
        sites.run(*steps("Upgrade", PAGE))
    for site in sites.sites.values():
        assert site.pod("tenure-0").container.spec["image"].endswith(":next")
    assert sites.one_voter_per_region() == before

    for lose in (rejoin_as_the_manual_says, rejoin_although_still_the_founder):
        old = sites.members()["tenure-0.eu"]
        sites.lose_namespace("eu")
        assert sites.pay("us", "again") == "eu"
        lose(sites)
        eventually("eu has a new node", lambda: sites.members()["tenure-0.eu"] > old)  # noqa: B023
        sites.tenure(f"cluster replace {old}")
        sites.one_voter_per_region()
        assert sites.pay("eu", "again") == "eu"


def rejoin_as_the_manual_says(sites: Sites) -> None:
    [commands] = steps("A site is lost", PAGE)
    with sites.kubelet.cut_off():
        sites.run("\n".join(commands.splitlines()[:-1]))
        sites.says("eu", "tenure-0", "needs site.founder=true")


def rejoin_although_still_the_founder(sites: Sites) -> None:
    sites.run(f"secrets eu\n{DEPLOY[0]}")


def test_a_site_needs_the_secrets_of_the_others(sites: Sites) -> None:
    def refusal(secret: str) -> None:
        values = "settings.region=eu,site.domain=eu.tenure.example.com"
        sites.run(
            f"helm template tenure ./chart -s templates/setup.yaml -f sites.yaml --set {values}"
            " > hook.yaml; kubectl create -f hook.yaml"
        )
        sites.says("eu", "tenure-setup", f"need the same Secret {secret}")
        sites.run("kubectl delete -f hook.yaml")

    sites.run(f"{CREATE_KEYS}\nsecrets us; deploy us --set site.founder=true,backup.enabled=false")
    refusal("tenure-ca")
    sites.run(f"rm -r keys\n{CREATE_KEYS}")
    sites.run("kubectl create secret generic tenure-ca --from-file=keys/ca.crt,keys/ca.key")
    refusal("tenure-admin")
    sites.says("us", "tenure-0", "leader")
    sites.run(f"kubectl delete secret tenure-ca; secrets eu\n{DEPLOY[0]},backup.enabled=false")
    sites.says("eu", "tenure-0", "all sites need the same CA")
    assert sites.get("configmaps/tenure-state")["data"]["founder"] == "undecided"


def test_no_call_fails_while_one_site_becomes_three(sites: Sites) -> None:
    sites.run(manual("Install"))
    save_and_rename, join, hand_over = steps("Move from one site to three", PAGE)
    *save, rename = save_and_rename.splitlines()
    sites.run("\n".join(save))
    # The clients stay as they were.
    namespace = sites.kubelet.namespace
    service = f"export FROM=eu TENURE_ENDPOINTS=tenure.{namespace}.svc:7601; unset TENURE_REGION"
    (sites.folder / "exports").write_text(FUNCTIONS + CONNECT + service)
    sites.voters(3)
    sites.run("tenure run --scope pay --key order-1 -- echo before")

    values = "-f sites.yaml --set settings.region=eu,site.domain=eu.tenure.example.com"
    assert f"set it to tenure.{namespace}" in sites.hook(f"replicas=3 {values}")
    sites.run(f"sed -i 's/^clusterId:.*/clusterId: tenure.{namespace}/' sites.yaml")
    with calls(sites):
        sites.run(rename)
        sites.run(join)
        ids = sites.members()
        assert "tenure-1 is still a member" in sites.hook(f"replicas=1 {values}")
        names = (f"{host[-2:].upper()}_{host[7]}={id_}" for host, id_ in ids.items())
        sites.run(f"{' '.join(names)}\n{hand_over}")
        assert len(sites.one_voter_per_region()) == 3
    assert [sites.pay(region, region) for region in REGIONS] == ["before"] * 3
