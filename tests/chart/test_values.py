"""Values beside the defaults, and the manifests without Helm."""

from __future__ import annotations

import re
import shutil

import pytest
import yaml

from workstation import ROOT, Workstation

TEMPLATE = "helm template tenure ./chart --set image.repository=tenure"
OPTIONS = """
imagePullSecrets: [{name: registry}]
bindAddress: "[::]"
settings:
  snapshot-entries: 1000000
  metrics_open: true
  profile: wan
  max_result_size: ["*=16KiB", "payments/*=64KiB"]
extraEnv: [{name: RUST_BACKTRACE, value: "1"}]
resources: {limits: {memory: 2Gi}}
storage: {className: fast}
service: {type: LoadBalancer, annotations: {a: b}}
tls: {existingSecret: mine, trustedCAs: "a\\nb"}
spread: {hosts: preferred, zones: required}
podAnnotations: {a: b}
podLabels: {a: b}
nodeSelector: {a: b}
tolerations: [{operator: Exists}]
priorityClassName: high
loadBalancer: {enabled: true, className: a/b, sourceRanges: [10.0.0.0/8], annotations: {a: b}}
networkPolicy: {enabled: true, httpClients: [{namespaceSelector: {}}]}
serviceAccount: {name: mine, annotations: {a: b}}
backup: {rclone: {remote: "s3:b", secret: s}}
auditLog: stdout
monitoring: {serviceMonitor: true, labels: {release: prometheus}}
"""
POD_OPTIONS = """
podLabels: {team: %(for)s}
podAnnotations: {note: %(for)s}
affinity: {nodeAffinity: {}}
extraEnv: [{name: FOR, value: %(for)s}]
extraVolumes: [{name: %(for)s, emptyDir: {}}]
extraVolumeMounts: [{name: %(for)s, mountPath: /extra}]
extraContainers: [{name: last, image: %(for)s}]
initContainers: [{name: first, image: %(for)s}]
"""
RCLONE = "backup.rclone.remote=s3:b,backup.rclone.secret=s"


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ("image.repository=", "image.repository is required"),
        ("replicaCount=5", "replicaCount"),
        ("memory=1G", "memory"),
        ("settings.data-dir=/data", "settings.data_dir is set by the chart"),
        ("tls.existingSecret=a,tls.issuerRef.name=b", "exclude each other"),
        ("monitoring.serviceMonitor=true", "needs monitoring.credentialSecret"),
        ("backup.rclone.remote=s3:b", "needs backup.rclone.secret"),
        ("drill=true", "a drill needs backups to read"),
    ],
)
def test_wrong_values_are_refused(desk: Workstation, values: str, reason: str) -> None:
    assert reason in desk.refused(f"{TEMPLATE},{values}")


def test_the_api_server_accepts_all_options(desk: Workstation) -> None:
    (desk.folder / "options.yaml").write_text(OPTIONS)
    desk.run("helm lint --strict ./chart --set image.repository=tenure")
    desk.run(f"{TEMPLATE} -f options.yaml > all.yaml; kubectl create --dry-run=server -f all.yaml")
    rendered = (desk.folder / "all.yaml").read_text()
    assert 'value: "1000000"' in rendered
    assert "*=16KiB,payments/*=64KiB" in rendered
    assert "/stopz?wait_ms=300000" in rendered
    assert "/stopz" not in desk.run(f"{TEMPLATE},replicas=1")
    named = {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(rendered) if it}
    assert [it["port"] for it in named["Service", "tenure-http"]["spec"]["ports"]] == [7601]
    inside, outside = named["NetworkPolicy", "tenure"]["spec"]["ingress"]
    assert [list(peer) for peer in inside["from"]] == [["podSelector"]]
    assert outside["ports"] == [{"port": 7601}]
    # A variable that the program does not know would be ignored in silence.
    known = desk.run("tenure server --help; tenure backup save --help")
    assert [it for it in re.findall(r"name: (TENURE_\w+)", rendered) if f"{it}=" not in known] == []


def test_a_drill_shares_nothing_with_production_that_it_could_change(desk: Workstation) -> None:
    (desk.folder / "options.yaml").write_text(OPTIONS)
    command = f"{TEMPLATE},drill=true,backup.existingClaim=shared,apply.file=a -f options.yaml"
    rendered = desk.run(f"{command}; {command} --set restore.from=latest")
    assert "claimName: tenure-backup" in rendered
    for shared in ("name: upload", "shared", "LoadBalancer", "ServiceMonitor", "secretName: mine"):
        assert shared not in rendered


def test_every_pod_has_the_conventional_values(desk: Workstation) -> None:
    values = yaml.safe_load(POD_OPTIONS % {"for": "nodes"})
    values["jobs"] = yaml.safe_load(POD_OPTIONS % {"for": "jobs"})
    (desk.folder / "pods.yaml").write_text(yaml.dump(values))
    common = "commonLabels.cost=a,openshift=true,serviceAccount.create=false,serviceAccount.name=me"
    command = f"{TEMPLATE},{RCLONE},{common} -f pods.yaml"
    rendered = desk.run(f"{command}; {command} --set restore.from=latest")
    components = set()
    for item in filter(None, yaml.safe_load_all(rendered)):
        assert item["metadata"]["labels"]["cost"] == "a"
        assert item["metadata"]["name"] != "me"
        spec = item.get("spec", {})
        if not (template := spec.get("jobTemplate", item).get("spec", {}).get("template")):
            continue
        labels, pod = template["metadata"]["labels"], template["spec"]
        components.add(component := labels["app.kubernetes.io/component"])
        own = "nodes" if component == "node" else "jobs"
        assert (labels["cost"], labels["team"]) == ("a", own)
        assert template["metadata"]["annotations"] == {"note": own}
        assert "nodeAffinity" in pod["affinity"]
        assert ("podAntiAffinity" in pod["affinity"]) == (component == "node")
        assert pod["serviceAccountName"] == ("tenure-setup" if component == "setup" else "me")
        assert not {"runAsUser", "runAsGroup", "fsGroup"} & set(pod["securityContext"])
        first, *ours, last = pod["initContainers"] + pod["containers"]
        assert (first["image"], last["image"], pod["volumes"][-1]["name"]) == (own, own, own)
        added = {(it["env"][-1]["value"], it["volumeMounts"][-1]["name"]) for it in ours}
        assert added == {(own, own)}
    assert components == {"node", "setup", "backup", "restore"}


def test_a_new_name_gets_a_certificate_of_the_same_ca(desk: Workstation) -> None:
    # No node is needed, so none is given a volume.
    values = "image.repository=tenure,backup.enabled=false,storage.className=none"
    desk.run(f"helm install tenure ./chart --set {values}")
    before = desk.get("secrets/tenure-tls")["data"]
    desk.run(f"helm upgrade tenure ./chart --set {values},tls.extraHosts[0]=shop.example")
    after = desk.get("secrets/tenure-tls")["data"]
    assert after["ca.crt"] == before["ca.crt"]
    assert "shop.example" in desk.run(f"tenure cert show <(base64 -d <<< {after['tls.crt']})")


def test_the_api_server_accepts_the_manifests_for_kustomize(desk: Workstation) -> None:
    folder = shutil.copytree(ROOT / "scripts/package/kubernetes", desk.folder, dirs_exist_ok=True)
    commands = "\n".join(re.findall(r"(?m)^#   (.*)", (folder / "kustomization.yaml").read_text()))
    desk.run("kubectl create -f namespace.yaml --save-config")
    assert "statefulset.apps/tenure" in desk.run(f"{commands} --dry-run=server")
    desk.run("kubectl create --dry-run=server -f backup.yaml")
