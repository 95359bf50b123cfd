"""The manual's procedures with the Helm chart, on a real kubelet."""

import json
import re
import subprocess

from manual import NEW, OLD, ROOT, blocks, kubernetes, version

# One node of two cores, which would not hold the default requests.
VALUES = "spread.hosts=preferred,resources.requests.cpu=100m,resources.requests.memory=256Mi"
SEND = "tenure run --scope mail --key order-1 -- echo"


def commands(heading):
    return "".join(blocks("kubernetes.md", heading))


def unpack(operator, packages):
    """Builds the image of a release, and makes its chart the current one."""
    folder = operator.folder / packages.name
    folder.mkdir(mode=0o755)
    operator.run(f"tar -xf {packages}/*.tar.gz -C {folder} --strip-components=1")
    subprocess.run([operator.script, "image", operator.folder, folder], check=True)
    operator.run(f"ln -sfn {folder}/chart chart")


def connect(operator):
    # The Service's name is resolved here, so it needs no port-forward.
    connection = commands("Connect").replace("localhost", "tenure.default.svc")
    operator.profile = ""
    operator.until(f"{connection}declare -p ${{!TENURE_@}} > exports")
    operator.profile = "source ./exports\n"


def assert_replays(operator):
    operator.until(f"{SEND} twice | grep -x sent")


def store_admin(operator, file):
    update = commands("Replace a skipped admin credential").split("\n", 1)[1]
    operator.run(f"cp {file} credential\n{update}")


def test_install_upgrade_and_restore():
    with kubernetes() as operator:
        unpack(operator, OLD)
        install = commands("Install").replace("registry.example", "local").rstrip()
        operator.run(f"{install} --set {VALUES}")
        connect(operator)
        operator.until(f"{SEND} sent")
        operator.until("tenure cluster health --strict")

        unpack(operator, NEW)
        upgrade, finalize = commands("Upgrade").splitlines()
        operator.run(upgrade)
        operator.until(finalize)
        assert operator.run("tenure cluster status").count(version(NEW)) == 3
        assert_replays(operator)

        a_failed_backup_keeps_its_log(operator)
        a_leaked_secret_stays_invalid(operator)


def test_three_sites_are_one_cluster():
    regions = ("eu", "us", "ap")
    functions, install, retire_founder = blocks("sites.md", "Install three sites")
    values = (ROOT / "docs/operate/sites.md").read_text().split("```")[1].removeprefix("yaml")
    values = values.replace("registry.example", "local")
    with kubernetes() as operator:
        unpack(operator, NEW)
        requests = "resources: { requests: { cpu: 100m, memory: 256Mi } }"
        (operator.home / "sites.yaml").write_text(values + requests)
        for region in regions:
            operator.run(
                f"kubectl create namespace {region}\n"
                f"kubectl config set-context {region} --cluster=c --user=u --namespace={region}"
            )
        operator.profile = functions + "".join(blocks("sites.md", "Connect"))
        operator.run(install)
        operator.until("tenure cluster health --strict")
        operator.run(retire_founder)
        status = json.loads(operator.run("tenure cluster status -o json"))
        voters = [it["region"] for it in status["members"] if it["role"] != "learner"]
        assert sorted(voters) == sorted(regions)
        for region in regions:
            only = f"TENURE_ENDPOINTS=tenure-0.{region}.tenure.example.com:7601"
            assert operator.run(f"{only} TENURE_REGION={region} {SEND} {region}").startswith("eu")


def test_the_plain_manifests_create_a_cluster_once_and_not_after_its_loss():
    with kubernetes() as operator:
        unpack(operator, NEW)
        operator.run(f"cp {operator.folder}/{NEW.name}/kubernetes/* .")
        settings, nodes = operator.home / "kustomization.yaml", operator.home / "nodes.yaml"
        text = settings.read_text().replace("newName: tenure", "newName: local/tenure")
        settings.write_text(text.replace("newTag: latest", f"newTag: {version(NEW)}"))
        one_machine = re.sub(r"      affinity:\n(        .*\n)+", "", nodes.read_text())
        nodes.write_text(
            one_machine.replace("500m", "100m").replace("memory: 1Gi", "memory: 256Mi")
        )
        commands = "\n".join(re.findall(r"(?m)^#   (.*)", text))
        install, create = commands.split("kubectl --namespace tenure port-forward")
        operator.run(install)
        wait = "kubectl -n tenure logs tenure-0 | grep 'waits for `tenure cluster create`'"
        operator.until(wait)
        operator.run(f"trap 'kill $!' EXIT\nkubectl --namespace tenure port-forward{create}")
        operator.profile = (
            "export TENURE_CA=cluster/ca.crt TENURE_CREDENTIAL_FILE=cluster/admin.credential\n"
            "export TENURE_ENDPOINTS=tenure-0.tenure-nodes.tenure.svc:7601\n"
        )
        operator.until(f"{SEND} sent")

        operator.run("kubectl -n tenure delete statefulset,pvc,pod --all --grace-period=1")
        operator.run("kubectl apply -k .")
        operator.until("tenure cluster health | grep 'restore a backup'")


def a_failed_backup_keeps_its_log(operator):
    """Leaves the admin's secret rotated, and the old one in the file `leaked`."""
    operator.run(
        'echo "$TENURE_CREDENTIAL" > leaked\n'
        "tenure credential rotate $(cut -d _ -f 2 leaked) --overlap 0s --out current\n"
        "kubectl create job failing --from=cronjob/tenure-backup\n"
        """kubectl patch job failing --patch '{"spec": {"backoffLimit": 0}}'\n"""
        "kubectl wait --for=condition=Failed job/failing --timeout=3m"
    )
    assert "credential" in operator.run("kubectl logs job/failing")
    operator.run("kubectl delete job failing")


def a_leaked_secret_stays_invalid(operator):
    store_admin(operator, "current")
    operator.run(commands("Backups"))
    store_admin(operator, "leaked")
    *restore, start = commands("Restore").splitlines()
    operator.run("\n".join(restore))
    warning = operator.run("kubectl logs -l app.kubernetes.io/component=restore --tail=-1")
    assert "the Secret tenure-admin" in warning
    assert "tenure admin-credential" in warning
    operator.run(start)
    operator.until("TENURE_CREDENTIAL=$(cat current) tenure cluster health")
    assert operator.attempt("tenure cluster status")[0] == 12

    operator.run(commands("Replace a skipped admin credential"))
    connect(operator)
    assert_replays(operator)
    operator.run(commands("Backups"))
