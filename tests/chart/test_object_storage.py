"""Backups to S3 with rclone, and a restore from there after the namespace is lost."""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterator

import pytest

from control_plane import HOST, eventually
from workstation import Workstation, example_file, manual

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
