"""The alerts and the dashboard, with a real Prometheus."""

import json
import re
import subprocess
from urllib.parse import urlencode
from urllib.request import urlopen

from conftest import ROOT
from harness.ports import free_address
from harness.waiting import wait_for

FILES = ROOT / "scripts/observability"
ALERTS = (FILES / "alerts.yml").read_text()
DASHBOARD = (FILES / "dashboard.json").read_text()


def test_each_alert_has_a_case_that_fires_and_one_that_is_silent():
    subprocess.run(["promtool", "check", "rules", "alerts.yml"], cwd=FILES, check=True)
    subprocess.run(["promtool", "test", "rules", "alerts.test.yml"], cwd=FILES, check=True)
    tested = re.findall(r"alertname: (\w+)", (FILES / "alerts.test.yml").read_text())
    assert sorted(tested) == sorted(re.findall(r"alert: (\w+)", ALERTS) * 2)


def test_all_metrics_exist_all_panels_have_data_and_dead_nodes_raise_alerts(dev):
    cluster = dev("--secure")
    assert cluster.run("quota", "set", "mail", "--records", "10").returncode == 0
    cluster.client.once("mail", "k", lambda: None)
    credential = cluster.folder / "monitoring"
    created = cluster.run("credential", "create", "--role", "monitoring", "--out", str(credential))
    assert created.returncode == 0, created
    job = {
        "job_name": "tenure",
        "scheme": "https",
        "tls_config": {"ca_file": cluster.access["ca"]},
        "authorization": {"credentials_file": str(credential)},
        "static_configs": [{"targets": [node["http"] for node in cluster.nodes.values()]}],
    }
    often = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config = {"global": often, "scrape_configs": [job], "rule_files": [str(FILES / "alerts.yml")]}
    (cluster.folder / "config").write_text(json.dumps(config))
    address = free_address()
    cluster.start(
        "prometheus",
        "--config.file=config",
        "--storage.tsdb.path=tsdb",
        f"--web.listen-address={address}",
    )

    def query(text):
        text = re.sub(r"\$__\w+", "1m", text).replace("$job", "tenure")
        try:
            with urlopen(f"http://{address}/api/v1/query?{urlencode({'query': text})}") as answer:
                return json.load(answer)["data"]["result"]
        except OSError:
            return None

    def has_data(text):
        return wait_for(lambda: query(text), text)

    for name in set(re.findall(r"tenure_\w+", ALERTS + DASHBOARD)):
        has_data(name)
    for panel in json.loads(DASHBOARD)["panels"]:
        for target in panel["targets"]:
            has_data(target["expr"])
    assert query("ALERTS{alertname=~'TenureNo.*'}") == []
    for node, alert in zip(cluster.roles()[1:], ["NoQuorumMargin", "NoLeader"]):
        cluster.kill(node)
        has_data(f"ALERTS{{alertname='Tenure{alert}'}}")
