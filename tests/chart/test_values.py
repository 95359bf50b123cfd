"""Values beside the defaults, and the manifests without Helm."""

import re
import shutil

import pytest
import yaml

from control_plane import Json
from workstation import ROOT, Workstation, example_file

TEMPLATE = "helm template tenure ./chart --set image.repository=tenure"
BEFORE_SITES = "0011a56"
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
SITE = (
    "-f sites.yaml --set settings.region=eu,site.domain=eu.tenure.example.com"
    ",backup.existingClaim=shared"
)
RCLONE = "backup.rclone.remote=s3:b,backup.rclone.secret=s"


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ("image.repository=", "image.repository is required"),
        ("replicaCount=5", "replicaCount"),
        ("memory=1G", "memory"),
        ("settings.data-dir=/data", "settings.data_dir is set by the chart"),
        ("tls.existingSecret=a,tls.issuerRef.name=b", "exclude each other"),
        ("tls.issuerRef.kind=ClusterIssuer,tls.issuerRef.name=b", "must be an Issuer"),
        ("monitoring.serviceMonitor=true", "needs monitoring.credentialSecret"),
        ("backup.rclone.remote=s3:b", "needs backup.rclone.secret"),
        ("drill=true", "a drill needs backups to read"),
        ("site.voters=3", "would be an independent cluster"),
    ],
)
def test_wrong_values_are_refused(desk: Workstation, values: str, reason: str) -> None:
    assert reason in desk.refused(f"{TEMPLATE},{values}")


def site(desk: Workstation, values: str) -> str:
    """The command that renders the manual's site, with further values."""
    (desk.folder / "sites.yaml").write_text(example_file("Install three sites", "sites.md"))
    return f"{TEMPLATE} {SITE},{values}"


def objects(rendered: str) -> dict[str, Json]:
    found = filter(None, yaml.safe_load_all(rendered))
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in found}


def container(workload: Json) -> Json:
    return workload["spec"]["template"]["spec"]["containers"][0]


def settings(named: dict[str, Json]) -> dict[str, str]:
    return {it["name"]: it.get("value") for it in container(named["StatefulSet/tenure"])["env"]}


def test_the_failover_settings_reach_the_nodes(desk: Workstation) -> None:
    values = "settings.silent_leader_timeout_ms=0,settings.ignore_refused_connections=true"
    variables = settings(objects(desk.run(f"{TEMPLATE},{values}")))
    assert variables["TENURE_SILENT_LEADER_TIMEOUT_MS"] == "0"
    assert variables["TENURE_IGNORE_REFUSED_CONNECTIONS"] == "true"


def test_a_site_is_refused_unless_it_would_be_part_of_one_cluster(desk: Workstation) -> None:
    for values, reason in [
        ("clusterId=", "site needs clusterId"),
        ("tls.caSecret=", "site needs the CA"),
        ("settings.profile=", "settings.profile"),
        ("site.join={tenure-0.eu.tenure.example.com:7701}", "address of another site"),
        ("replicas=4", "exceeds site.voters"),
        ("site.voters=0,site.founder=true", "learners cannot found"),
        ("networkPolicy.enabled=true", "needs site.networkPeers"),
        ("restore.from=latest", "restore.otherSitesStopped=true"),
    ]:
        assert reason in desk.refused(site(desk, values))


def test_a_site_advertises_its_own_names_and_counts_all_voters(desk: Workstation) -> None:
    policy = "networkPolicy.enabled=true,site.networkPeers[0].ipBlock.cidr=10.0.0.0/8"
    others = "monitoring.serviceMonitor=true,settings.metrics_open=true,site.join=a.us.example:1"
    render = site(desk, f"{policy},{others},replicas=2")
    desk.run(f"sed -i /external-dns.alpha/d sites.yaml; {render} > all.yaml")
    desk.run("kubectl create --dry-run=server -f all.yaml")
    named = objects((desk.folder / "all.yaml").read_text())
    assert settings(named)["TENURE_RPC"] == "$(POD_NAME).eu.tenure.example.com:7701"
    assert settings(named)["TENURE_JOIN"].endswith(".svc:7701,a.us.example:1")
    assert settings(named)["TENURE_VOTERS"] == "3"
    assert "preStop" in container(named["StatefulSet/tenure"])["lifecycle"]
    setup = container(named["Job/tenure-setup"])["args"]
    assert {"--bootstrap=never", "--host=*.eu.tenure.example.com"} < set(setup)
    service = named["Service/tenure-1"]
    assert service["spec"]["publishNotReadyAddresses"]
    assert [*service["metadata"]["annotations"].values()] == ["tenure-1.eu.tenure.example.com"]
    [rule] = named["NetworkPolicy/tenure"]["spec"]["ingress"]
    assert {"ipBlock": {"cidr": "10.0.0.0/8"}} in rule["from"]

    assert "TENURE_VOTERS" not in settings(objects(desk.run(site(desk, "site.voters=0"))))
    restore = desk.run(site(desk, "restore.from=latest,restore.otherSitesStopped=true"))
    assert "--rpc=tenure-0.eu.tenure.example.com:7701" in restore


def test_leases_expire_in_outages_only_on_request(desk: Workstation) -> None:
    assert "TENURE_EXPIRE_IN_OUTAGES" not in settings(
        objects(desk.run(site(desk, "site.voters=0")))
    )
    named = objects(desk.run(site(desk, "settings.expire_in_outages=true")))
    assert settings(named)["TENURE_EXPIRE_IN_OUTAGES"] == "true"


def test_voting_sites_expect_each_other_and_keep_source_addresses(desk: Workstation) -> None:
    named = objects(desk.run(site(desk, "site.founder=true,site.waitForVoters=true")))
    peers = [f"tenure-0.{it}.tenure.example.com:7701" for it in ("eu", "us", "ap")]
    assert settings(named)["TENURE_EXPECTED_PEERS"] == ",".join(peers)
    service = named["Service/tenure-0"]
    assert service["spec"]["externalTrafficPolicy"] == "Local"
    annotations = {f"external-dns.{it}kubernetes.io/hostname" for it in ("", "alpha.")}
    assert set(service["metadata"]["annotations"]) == annotations

    learners = desk.run(site(desk, "site.voters=0,site.podServices.type=ClusterIP"))
    assert not re.search("EXPECTED_PEERS|externalTrafficPolicy", learners)
    # As after `--reuse-values`, which omits the defaults of newer charts.
    absent = "site.podServices.externalTrafficPolicy=null"
    reused = desk.run(site(desk, absent))
    assert "EXPECTED_PEERS" in reused
    assert not re.search("externalTrafficPolicy", reused)


def test_a_drill_is_no_site(desk: Workstation) -> None:
    policy = "networkPolicy.enabled=true,site.networkPeers[0].ipBlock.cidr=10.0.0.0/8"
    for restore in ("", "latest"):
        drill = site(desk, f"{policy},site.founder=true,drill=true,restore.from={restore}")
        assert desk.run(drill) == desk.run(f"{drill} --set site=null")


def test_without_a_site_the_chart_renders_as_before(desk: Workstation) -> None:
    """Otherwise an upgrade would change the objects of releases that use nothing new."""
    (desk.folder / "options.yaml").write_text(OPTIONS)
    folders = "scripts/package/chart scripts/observability"
    desk.run(f"git -C {ROOT} archive {BEFORE_SITES} {folders} | tar -x")
    for values in ("", "-f options.yaml", "--set replicas=1,restore.from=latest"):
        new = f"{TEMPLATE},bindAddress=0.0.0.0 {values}"
        old = new.replace("./chart", "scripts/package/chart")
        # The name of a restore job is a hash of all values.
        old, new = (re.sub(r"-restore-\w{8}", "", desk.run(it)) for it in (old, new))
        added = {"CronJob/tenure-rescue"}
        assert {name: it for name, it in objects(new).items() if name not in added} == objects(old)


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


def test_only_the_suspended_backup_job_gets_the_key_of_the_nodes(desk: Workstation) -> None:
    named = objects(desk.run(TEMPLATE))
    jobs = {name: it for name, it in named.items() if "Job/tenure-backup" in name}
    assert len(jobs) == 2
    assert "tls.key" not in str(jobs)
    assert "secretName" not in str(jobs)
    assert named["CronJob/tenure-rescue"]["spec"]["suspend"] is True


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
    install = "".join(commands.partition("kubectl apply -k .")[:2])
    desk.run("kubectl create -f namespace.yaml --save-config")
    assert "statefulset.apps/tenure" in desk.run(f"{install} --dry-run=server")
    desk.run("kubectl create --dry-run=server -f backup.yaml")
