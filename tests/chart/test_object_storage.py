"""Backups to S3 with rclone, their failures, a drill, and a restore after the namespace is lost."""

import json
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from container import decoded
from control_plane import HOST, eventually
from kubelet import Kubelet
from workstation import UPGRADE, Workstation, example_file, manual

pytestmark = pytest.mark.skipif("not config.getoption('--object-storage')", reason="slow")
PORT = 8333
RCLONE = "rclone --config rclone.conf"


@pytest.fixture
def bucket(desk: Workstation) -> Iterator[None]:
    """SeaweedFS with the manual's keys and bucket."""
    config = example_file("Object storage").replace("https://s3.example", f"http://{HOST}:{PORT}")
    (desk.folder / "rclone.conf").write_text(config)
    keys = {"accessKey": "KEY_ID", "secretKey": "SECRET_KEY"}
    identity = {"name": "tenure", "credentials": [keys], "actions": ["Admin"]}
    (desk.folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = (
        f"weed server -dir=. -ip={HOST} -ip.bind={HOST} -master.telemetry=false"
        " -master.volumeSizeLimitMB=8 -volume.minFreeSpace=0 -volume.max=20"
        f" -s3 -s3.port={PORT} -s3.config=s3.json"
    )
    with (
        (desk.folder / "weed.log").open("w") as log,
        subprocess.Popen(command.split(), cwd=desk.folder, stdout=log, stderr=log) as server,
    ):
        try:
            eventually("S3 listens", lambda: socket.create_connection((HOST, PORT))).close()
            desk.run(f"{RCLONE} mkdir s3,no_check_bucket=false:backups")
            yield
        finally:
            server.kill()


@pytest.mark.usefixtures("bucket")
def test_a_result_outlives_the_namespace(desk: Workstation) -> None:
    def stored() -> list[str]:
        return desk.run(f"{RCLONE} lsf s3:backups/tenure").split()

    def reinstall(values: str) -> None:
        objects = "pvc,secret,configmap -l app.kubernetes.io/instance=tenure"
        desk.run(f"helm uninstall tenure --wait; kubectl delete {objects}")
        desk.run(f"helm install tenure ./chart -f values.yaml {values}")

    desk.run(f"{manual('Install')} --wait-for-jobs --set replicas=1,backup.keep=1")
    desk.connect()
    token = desk.client("acquire pay order-1 --attempt a --lease 1h")["token"]
    desk.client(f"complete pay order-1 --token {token} --text paid")
    desk.run(f"{manual('Object storage')}\n{manual('Backups')}")
    [first] = stored()
    desk.run(f"{manual('Backups')}\nhelm get values tenure -o yaml > values.yaml")
    [good] = stored()
    assert good > first

    reinstall("")
    desk.wait_for_log("tenure-0", "backups of an earlier cluster")
    desk.run(manual("Restore"))
    desk.connect()
    assert desk.client("get pay order-1")["state"] == "complete"

    # An empty cluster neither deletes that backup, nor passes its own off as the latest.
    reinstall("--set bootstrap=ignoreBackups --wait --wait-for-jobs")
    desk.run(manual("Backups"))
    assert stored()[0] == good
    desk.run(manual("Restore").partition(" --wait --wait-for-jobs")[0])
    desk.wait_for_log("tenure-restore", "refused to choose the latest backup")


class WithoutDelete(BaseHTTPRequestHandler):
    """The bucket, as a key that may not delete sees it. SeaweedFS's `Write` includes deletes."""

    def do_DELETE(self) -> None:
        self.send_error(403)

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with closing(HTTPConnection(HOST, PORT)) as server:
            server.request(self.command, self.path, body or None, dict(self.headers))
            response = server.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name != "Transfer-Encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_PUT(self) -> None:
        self.do_GET()


def in_bucket(desk: Workstation) -> list[str]:
    return desk.run(f"{RCLONE} lsf s3:backups/tenure").split()


def on_volume(desk: Workstation) -> list[str]:
    return sorted(file.name for file in desk.volume("tenure-backup").glob("*.backup"))


def has_succeeded(desk: Workstation, job_prefix: str) -> bool:
    jobs = [
        job
        for job in desk.get("jobs", "apis/batch/v1")["items"]
        if job["metadata"]["name"].startswith(job_prefix)
    ]
    return any(job["status"].get("succeeded") for job in jobs)


def configure(desk: Workstation, edit: str = "") -> None:
    """Gives the jobs the manual's `rclone.conf`, after this sed command."""
    secret = f"secret generic tenure-rclone --from-file=rclone.conf=<(sed '{edit}' rclone.conf)"
    desk.run(f"kubectl create {secret} --dry-run=client -o yaml | kubectl apply -f -")


def install(desk: Workstation, options: str) -> None:
    remote = "backup.rclone.remote=s3:backups/tenure,backup.rclone.secret=tenure-rclone"
    desk.run(f"helm install tenure ./chart --set image.repository=t,replicas=1,{remote},{options}")


@pytest.mark.usefixtures("bucket")
def test_backups_survive_a_bad_key_and_a_full_volume(desk: Workstation) -> None:
    configure(desk, "s/SECRET_KEY/EXPIRED/")
    install(desk, "backup.keep=2")
    desk.wait_for_log("tenure-backup", "403")
    # A scheduled job must not vouch for a bucket that it has not listed.
    desk.run("kubectl create job early --from=cronjob/tenure-backup")
    desk.wait_for_log("early", "no backup was saved")
    assert "volume.backups" not in desk.get("configmaps/tenure-state")["data"]
    desk.run("kubectl delete job early --cascade=foreground")
    configure(desk)
    # A pod that has failed stays, so only the Job tells of a success.
    eventually("the first backup", lambda: has_succeeded(desk, "tenure-backup"))

    configure(desk, "s/SECRET_KEY/EXPIRED/")
    desk.run("kubectl create job expired --from=cronjob/tenure-backup")
    desk.wait_for_log("expired", "StatusCode: 403")
    assert (len(on_volume(desk)), len(in_bucket(desk))) == (2, 1)
    desk.run("kubectl delete job expired --cascade=foreground")

    with ThreadingHTTPServer((HOST, 0), WithoutDelete) as front:
        threading.Thread(target=front.serve_forever, daemon=True).start()
        configure(desk, f"s/{PORT}/{front.server_port}/")
        desk.run(f"{manual('Backups')}\n{manual('Backups')}")
        front.shutdown()
    assert "cannot be deleted" in desk.log("backup-now")
    assert (len(on_volume(desk)), len(in_bucket(desk))) == (2, 4)

    configure(desk)
    volume, before = desk.volume("tenure-backup"), on_volume(desk)
    desk.run(f"cp -r {volume} saved; mount -t tmpfs -o size=1m full {volume}; cp saved/* {volume}")
    try:
        assert "No space" in desk.refused(f"head -c 1M /dev/zero > {volume}/filler")
        desk.run(f"{UPGRADE} --set backup.keep=1\n{manual('Backups')}")
        [newest] = on_volume(desk)
        assert newest not in before
        assert in_bucket(desk) == [newest]
    finally:
        desk.run(f"umount --lazy {volume}")


@pytest.mark.usefixtures("bucket")
def test_a_drill_leaves_production_and_its_backups_alone(desk: Workstation) -> None:
    def pay(order: str) -> None:
        desk.run(f"tenure run --scope pay --key {order} -- true\n{manual('Backups')}")

    configure(desk)
    install(desk, "backup.keep=2 --wait --wait-for-jobs")
    desk.connect()
    (desk.folder / "teams.toml").write_text(example_file("Declare teams"))
    desk.run(manual("Declare teams"))
    # As an earlier release has named its backups.
    old = "tenure-20200101T000000Z.backup"
    desk.run(f"tenure backup save {old}; {RCLONE} copy {old} s3:backups/tenure")
    pay("before")
    before = in_bucket(desk)
    as_drill = "drill=true,backup.existingClaim=copy"
    assert "a drill must be a new release" in desk.hook(f"replicas=1,{as_drill}")

    (folder := desk.folder / "drill").mkdir()
    with closing(Kubelet(desk.kubelet.api, "drill", folder)) as kubelet:
        desk.run(manual("Restore drill"))
        drill = Workstation(kubelet, folder)
        admin = decoded(drill.get("secrets/tenure-admin"))["credential"]
        (folder / "exports").write_text(f"TENURE_CREDENTIAL={admin}")
        assert drill.client("get pay before")["state"] == "complete"
        assert on_volume(drill) == before[-1:]
        assert in_bucket(desk) == before
        assert "keep drill=true" in drill.hook("replicas=1")
        pay("during")

    # The namespace is lost.
    before = in_bucket(desk)
    assert before[0] == old
    desk.run("helm uninstall tenure --wait; kubectl delete job,secret,pvc --all")
    desk.run("kubectl delete configmap tenure-state")
    configure(desk)
    restore, start = manual("Restore").splitlines()[-2:]
    desk.run(restore)
    assert "apply.secrets are missing: payments" in desk.refused(start)
    desk.run(f"{manual('Declare teams').splitlines()[1]}\n{start} --set backup.keep=1")
    desk.connect()
    assert desk.client("get pay during")["state"] == "complete"
    # A later incarnation deletes only its own backups.
    desk.run(f"{manual('Backups')}\n{manual('Backups')}")
    assert in_bucket(desk)[:-1] == before
