"""The life of a release, by the commands of the manual."""

import json
import shutil
import socket
import ssl
import subprocess
from contextlib import closing
from http.client import HTTPConnection

import yaml

from container import decoded
from control_plane import ApiError, Json, eventually
from workstation import ROOT, UPGRADE, Workstation, example_file, manual


def test_a_result_outlives_every_procedure(desk: Workstation) -> None:
    install(desk)
    token = desk.client("acquire pay order-1 --attempt a --lease 1h")["token"]
    desk.client(f"complete pay order-1 --token {token} --text paid")
    secrets = kept_secrets(desk)
    # As a move that leaves it behind. The next upgrade creates it again, while the cluster runs.
    desk.run("kubectl delete configmap tenure-state")
    for procedure in (monitor, lose_a_volume, scale, back_up, lose_all_volumes, reinstall):
        procedure(desk)
        assert desk.client("get pay order-1")["state"] == "complete", procedure.__name__
        assert kept_secrets(desk) == secrets, procedure.__name__


def test_a_backup_moves_to_a_new_release_with_cert_manager(desk: Workstation) -> None:
    options = "--set image.repository=tenure,replicas=1"
    supplied = f"--from-literal=credential=tnr_admin_{'a' * 43}"
    desk.run(f"kubectl create secret generic old-tenure-admin {supplied}")
    desk.run(f"helm install old ./chart {options},clusterId=shop --wait --wait-for-jobs")
    desk.run("helm uninstall old")
    options += ",backup.existingClaim=old-tenure-backup,tls.issuerRef.name=internal"
    restore = f"helm upgrade --install tenure ./chart {options},restore.from=latest"
    # Helm would take a minute to report the failed job.
    desk.run(restore)
    desk.wait_for_log("tenure-restore", "the backup is from cluster shop")
    desk.run(f"{restore},clusterId=shop --wait --wait-for-jobs")
    assert "tnr_" not in desk.log("tenure-restore")

    spec = desk.get("certificates/tenure", "apis/cert-manager.io/v1")["spec"]
    kinds = {"URI": "uris", "DNS": "dnsNames", "IP": "ipAddresses"}
    names = ",".join(f"{kind}:{name}" for kind, field in kinds.items() for name in spec[field])
    usages = ",".join(it.replace(" auth", "Auth") for it in spec["usages"] if " auth" in it)
    desk.kubelet.api.issue("tls", names, usages)
    files = f"--from-file={desk.kubelet.api.folder}/{{tls.crt,tls.key,ca.crt}}"
    desk.run(f"kubectl create secret generic {spec['secretName']} {files}")
    (desk.folder / "teams.toml").write_text(example_file("Declare teams"))
    desk.run(f"{manual('Declare teams')} --set restore.from=,auditLog=stdout")
    desk.connect()
    # The backup's admin, this release's admin, and the declared team.
    ids = {it["id"] for it in desk.tenure("credential list")["credentials"]}
    assert len(ids) == 3
    assert {"admin", "payments"} < ids
    lines = desk.log("tenure-0").splitlines()
    assert any(line.startswith("{") and "payments" in line for line in lines), "no audit event"
    assert "TENURE_" not in desk.log("tenure-0"), "a warning about a variable of the chart"


def kept_secrets(desk: Workstation) -> Json:
    selector = "labelSelector=app.kubernetes.io/instance%3Dtenure"
    [_admin, _ca, _tls] = secrets = desk.get(f"secrets?{selector}")["items"]
    return [secret["data"] for secret in secrets]


def may_evict(desk: Workstation, pod: str) -> bool:
    path = f"{desk.kubelet.pod(pod).path}/eviction?dryRun=All"
    try:
        desk.kubelet.api.create(path, pod, apiVersion="policy/v1", kind="Eviction")
    except ApiError as refusal:
        if refusal.errno != 429:
            raise
        return False
    return True


def install(desk: Workstation) -> None:
    desk.run(manual("Install"))
    desk.connect()
    desk.voters(3)
    assert {desk.kubelet.pod(f"tenure-{n}").spec["nodeName"][0] for n in range(3)} == set("abc")
    eventually("one pod may be evicted", lambda: may_evict(desk, "tenure-1"))
    eventually("the first backup", lambda: list(desk.volume("tenure-backup").glob("*.backup")))
    desk.refused("TENURE_CREDENTIAL= tenure cluster status")
    doctor = desk.kubelet.pod("tenure-1").container.command(["doctor", "-o", "json"])
    said = json.loads(subprocess.run(doctor, capture_output=True, check=False).stdout)
    verdicts = {finding["check"]: finding["verdict"] for finding in said["findings"]}
    assert {verdicts[check] for check in ("settings", "certificate", "data")} == {"ok"}, said


def monitor(desk: Workstation) -> None:
    desk.run(manual("Monitoring"))
    group, sources = "apis/monitoring.coreos.com/v1", ROOT / "scripts/observability"
    rules = desk.get("prometheusrules/tenure", group)["spec"]
    assert rules == yaml.safe_load((sources / "alerts.yml").read_text())
    dashboard = desk.get("configmaps/tenure-dashboard")["data"]["tenure.json"]
    assert dashboard == (sources / "dashboard.json").read_text()

    def secret(selector: Json) -> str:
        return decoded(desk.get(f"secrets/{selector['name']}"))[selector["key"]].strip()

    spec = desk.get("servicemonitors/tenure", group)["spec"]
    labels = ",".join(map("%3D".join, spec["selector"]["matchLabels"].items()))
    [service], [endpoint] = desk.get(f"services?labelSelector={labels}")["items"], spec["endpoints"]
    [port] = (it["port"] for it in service["spec"]["ports"] if it["name"] == endpoint["port"])
    tls = ssl.create_default_context(cadata=secret(endpoint["tlsConfig"]["ca"]["secret"]))
    headers = {"Authorization": f"Bearer {secret(endpoint['authorization']['credentials'])}"}
    [ip, _, _] = desk.kubelet.resolve(service["metadata"]["name"])
    with closing(HTTPConnection(ip, port)) as node:
        plain = socket.create_connection((ip, port))
        node.sock = tls.wrap_socket(plain, server_hostname=endpoint["tlsConfig"]["serverName"])
        node.request("GET", "/metrics", headers=headers)
        assert b"\ntenure_voters 3" in node.getresponse().read()


def scale(desk: Workstation) -> None:
    before = desk.voters(3)
    desk.run(manual("Scale up"))
    *_, a, b = desk.voters(5)
    assert "is still a member" in desk.hook("replicas=3")
    desk.run(f"A={a} B={b}\n{manual('Scale down')}")
    assert desk.voters(3) == before


def lose_a_volume(desk: Workstation) -> None:
    old, *others = desk.voters(3)
    delete, replace = manual("A volume is lost").splitlines()
    assert desk.get("configmaps/tenure-state")["data"]["founder"] == "undecided"
    with desk.kubelet.dns_lags("tenure"):
        desk.run(delete)
        desk.wait_for_log("tenure-0", "empty volume yet: tenure-1, tenure-2")

    def has_caught_up() -> bool:
        members = desk.tenure("cluster status")["members"]
        return len(members) == 4 and "tenure cluster replace" in readiness(desk, "tenure-0")

    eventually("the pod joins, and is not ready", has_caught_up)
    eventually("no other pod may be evicted", lambda: not may_evict(desk, "tenure-1"))
    # It is refused until the old node has been silent for three seconds.
    desk.tenure(replace.removeprefix("tenure ").replace("$OLD", str(old)))
    new, *same = desk.voters(3)
    assert new > old
    assert same == others


def readiness(desk: Workstation, pod: str) -> str:
    return desk.kubelet.pod(pod).container.get("readiness")[1]


def back_up(desk: Workstation) -> None:
    backups = desk.volume("tenure-backup")
    [first] = backups.iterdir()
    older = [backups / f"tenure-202001{day:02}T000000Z.backup" for day in range(1, 25)]
    for file in [*older, backups / "mine.backup"]:
        shutil.copy(first, file)
    desk.run(manual("Backups"))
    assert [file for file in older if not file.exists()] == older[:2]
    assert len(list(backups.iterdir())) == 24 + 1
    assert desk.tenure(f"backup verify {max(backups.iterdir())}")["records"] == 1


def lose_all_volumes(desk: Workstation) -> None:
    assert "needs a stopped cluster" in desk.refused(f"{UPGRADE} --set restore.from=latest")
    assert "needs a stopped cluster" in desk.hook("restore.from=latest")
    before = desk.tenure("cluster status")["incarnation"]

    def lose(reason: str) -> None:
        old = desk.kubelet.pod("tenure-0")
        # A pod that is recreated meanwhile could hold its claim, and block the deletion for good.
        desk.run("kubectl scale statefulset tenure --replicas=0")
        desk.run("kubectl delete pvc -l app.kubernetes.io/component=node")
        desk.run("kubectl scale statefulset tenure --replicas=3")
        eventually("a new pod", lambda: desk.kubelet.pod("tenure-0") is not old)
        desk.wait_for_log("tenure-0", reason)
        assert not desk.kubelet.resolve("tenure")

    lose("waiting to join")
    # Now only the backups show that there was a cluster.
    desk.run("kubectl delete configmap tenure-state")
    desk.hook("replicas=3")
    desk.run("kubectl create job first --from=cronjob/tenure-backup")
    lose("backups of an earlier cluster")
    desk.run("kubectl delete job first")
    desk.run(manual("Restore"))
    desk.voters(3)
    assert desk.tenure("cluster status")["incarnation"] != before


def reinstall(desk: Workstation) -> None:
    """Then upgrades to the next chart."""
    before = desk.voters(3)
    desk.run(manual("Uninstall"))
    claims = desk.get("persistentvolumeclaims")["items"]
    assert ["deletionTimestamp" in claim["metadata"] for claim in claims] == [False] * 4
    assert "delete the claims data-tenure-1, data-tenure-2" in desk.hook("restore.from=latest")
    desk.run("kubectl delete configmap tenure-state")
    desk.run(manual("Install"))
    assert "a volume has data" in desk.get("configmaps/tenure-state")["data"]["founder"]

    desk.run("sed -i 's/^appVersion:.*/appVersion: next/' chart/Chart.yaml")
    desk.run(manual("Upgrade"))
    assert desk.voters(3) == before
    assert desk.kubelet.pod("tenure-0").container.spec["image"] == "registry.example/tenure:next"
