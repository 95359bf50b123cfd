"""One cluster in three namespaces, which share only the sites' domain names."""

import secrets
import signal
import socket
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
[DISCARD_EU] = steps("Undo a split", PAGE)
SPLIT = "split cluster"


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

    def health(self, region: str) -> str:
        return self.run(f"FROM={region} tenure cluster health {through(region)} 2>&1")

    def reports_a_split(self, region: str) -> None:
        eventually(f"{region} reports a split", lambda: SPLIT in self.health(region))

    def has_no_alarm(self) -> None:
        for region in REGIONS:
            self.tenure(f"cluster health --strict {through(region)}")
        eventually("no split", lambda: all(SPLIT not in self.health(it) for it in REGIONS))

    def grants_nothing(self, region: str) -> None:
        acquire = f"acquire pay order-1 --deadline 2s {through(region)}"
        command = f'FROM={region} "$TENURE_BIN" {acquire}'
        eventually(f"{region} waits for voters", lambda: "voters" in self.refused(command))

    def stops_at_once(self, region: str) -> None:
        """The preStop hook fails on a closed port, but would hang on a silent one."""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((self.sites[region].pod("tenure-0").container.ip, 7601))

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
    sites.has_no_alarm()


def without_backups(sites: Sites, regions: str) -> None:
    """Saves the time that their jobs take."""
    for region in regions.split():
        (sites.folder / f"{region}.yaml").write_text("backup: {enabled: false}")


def test_a_second_founder_grants_nothing_and_is_reported(sites: Sites) -> None:
    without_backups(sites, "eu us ap")
    sites.run(f"{CREATE_KEYS}\n{SHARE_KEYS}")
    sites.connect()
    # Two founders start before their DNS records appear.
    with sites.kubelet.cut_off():
        for region in ("eu", "us"):
            sites.run(f"deploy {region} --set site.founder=true --wait")
            sites.grants_nothing(region)
    for region in ("eu", "us"):
        sites.says(region, "tenure-0", SPLIT)
        sites.reports_a_split(region)
    sites.run(f"{DISCARD_EU}deploy eu; deploy ap")
    old = sites.one_voter_per_region()["tenure-0.eu"]
    assert sites.pay("eu", "first") == "first"
    sites.has_no_alarm()

    # A site loses everything, and returns as a founder while the others are unreachable.
    sites.lose_namespace("eu")
    with sites.kubelet.cut_off():
        sites.run(f"secrets eu\n{DEPLOY[0]} --wait")
        sites.grants_nothing("eu")
    sites.says("eu", "tenure-0", SPLIT)
    for region in ("eu", "us"):
        sites.reports_a_split(region)
    assert sites.pay("us", "again") == "first"
    sites.run(f"rm discarded.backup\n{DISCARD_EU}deploy eu")
    assert sites.run("tenure backup inspect discarded.backup") == ""
    sites.tenure(f"cluster replace {old}")
    sites.one_voter_per_region()
    assert sites.pay("eu", "again") == "first"
    sites.has_no_alarm()


def test_a_site_that_never_joined_can_correct_its_ca_and_cluster_id(sites: Sites) -> None:
    without_backups(sites, "eu us")
    sites.run(f"{CREATE_KEYS}\nsecrets eu; rm -r keys\n{CREATE_KEYS}\nsecrets us")
    sites.connect()
    sites.run("deploy us --set site.founder=true; deploy eu --set clusterId=wrong")
    sites.says("eu", "tenure-0", "all sites need the same CA")
    sites.run("kubectl delete secret tenure-ca tenure-admin; secrets eu")
    sites.run("deploy eu --set clusterId=wrong")
    ca = sites.get("secrets/tenure-ca")["data"]["ca.crt"]
    assert sites.get("secrets/tenure-tls")["data"]["ca.crt"] == ca
    # This updates the mounted Secrets, as a kubelet does.
    sites.kubelet.pod("tenure-0").container.command([])
    sites.says("eu", "tenure-0", "all sites need the same clusterId")
    sites.stops_at_once("eu")
    sites.run("deploy eu --wait")
    assert "tenure-0.eu" in sites.members()

    # A member would lose its peers with another CA.
    sites.run(f"rm -r keys\n{CREATE_KEYS}\nkubectl delete secret tenure-ca tenure-admin")
    sites.run("secrets eu; deploy eu")
    assert sites.get("secrets/tenure-tls")["data"]["ca.crt"] == ca


def test_a_restore_keeps_the_survivors_results_and_raises_no_alarm(sites: Sites) -> None:
    without_backups(sites, "eu ap")
    install(sites, "eu us ap")
    sites.run("kubectl --context us wait --for=condition=Complete job --all --timeout=3m")
    assert sites.pay("us", "after-the-backup") == "after-the-backup"
    save = f"tenure backup save - --stale {through('us')} | tenure backup inspect -"
    eventually("us has the result", lambda: "complete" in sites.run(save))
    for region in ("eu", "ap"):
        sites.lose_namespace(region)
        sites.run(f"secrets {region}")
    sites.run("deploy eu")
    sites.says("eu", "tenure-0", "no id yet")
    sites.stops_at_once("eu")

    back_up, restore = steps("A majority is lost", PAGE)
    *restore_us, deploy_all = restore.splitlines()
    sites.run(back_up)
    # A load balancer without a pod accepts connections.
    with (
        socket.create_server(("127.2.0.1", 7601)),
        sites.kubelet.zone.record("127.2.0.1", "tenure-0.ap.tenure.example.com"),
    ):
        sites.run("\n".join(restore_us))
    sites.says("us", "tenure-restore", "is silent")
    sites.run(deploy_all)
    sites.one_voter_per_region()
    assert [sites.pay(region, region) for region in REGIONS] == ["after-the-backup"] * 3
    sites.has_no_alarm()

    drill = (
        "helm --kube-context us upgrade --install drill ./chart -f sites.yaml --wait --set"
        " site.domain=us.tenure.example.com,drill=true,backup.existingClaim=tenure-backup"
    )
    sites.run(f"{drill},restore.from=latest --wait-for-jobs; {drill}")
    sites.has_no_alarm()
    assert SPLIT not in sites.sites["us"].pod("drill-tenure-0").container.log.read_text()
