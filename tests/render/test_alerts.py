"""What the repository ships for Prometheus, read and tried by its own tool, and the dashboard for Grafana."""

import itertools
import json
import re
import subprocess
from pathlib import Path

import yaml

from k8s_core.machine.report import metrics
from tests.support import COMMAND_TIMEOUT_S, ROOT

RULES = ROOT / "monitoring/kubernetes_controller.rules.yaml"
DASHBOARD = json.loads((ROOT / "monitoring/dashboard.json").read_text())
ALERTS = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]


def promtool(*words, text=None):
    done = subprocess.run(
        ["promtool", *map(str, words)], check=False, input=text, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_the_alerts_fire_for_their_faults_and_are_silent_on_a_healthy_cluster():
    promtool("check", "rules", RULES)
    promtool("test", "rules", ROOT / "tests/render/alerts.yaml", ROOT / "tests/render/alerts_of_days.yaml")


def test_each_alert_has_a_fault_that_fires_it_and_a_row_in_the_docs():
    names = {rule["alert"] for rule in ALERTS}
    assert set(re.findall(r'alertname="(\w+)"', (ROOT / "tests/render/alerts.yaml").read_text())) == names
    rows = re.findall(r"^\| `(\w+)` \| (\w+) \|", (ROOT / "docs/monitoring.md").read_text(), re.M)
    assert dict(rows) == {rule["alert"]: rule["labels"]["severity"] for rule in ALERTS}


def test_the_alerts_ask_for_metrics_that_are_there():
    asked = set(re.findall(rf"\b{metrics.PREFIX}_(\w+)", "\n".join(rule["expr"] for rule in ALERTS)))
    assert asked <= set(metrics.HELP)


def test_prometheus_accepts_the_scrape_configuration(tmp_path):
    text = (ROOT / "monitoring/prometheus.yaml").read_text().replace("/etc/prometheus", str(tmp_path))
    (tmp_path / RULES.name).write_text(RULES.read_text())
    for path in set(re.findall(r"\S+/kubernetes_controller/\S+", text)):
        Path(path).parent.mkdir(exist_ok=True)
        Path(path).touch()
    (tmp_path / "prometheus.yaml").write_text(text)
    assert f"{len(ALERTS)} rules found" in promtool("check", "config", tmp_path / "prometheus.yaml")


def test_formula_accepts_the_monitoring_pillar_of_the_docs(resolve):
    """And it leads to what the scrape configuration asks: the port of etcd's metrics, and the certificate on the master."""
    blocks = re.findall(r"^```yaml\n(.*?)^```", (ROOT / "docs/monitoring.md").read_text(), re.M | re.S)
    declared = [yaml.safe_load(block).get("kubernetes_controller") for block in blocks]
    etcd, pki = (resolve(one, node=node) for one, node in zip(filter(None, declared), ("controller-1", None), strict=True))
    assert "errors" not in etcd, etcd
    assert "http://10.8.0.101:2381" in etcd["components"]["etcd"]["settings"]["listen-metrics-urls"]
    assert "errors" not in pki, pki
    (row,) = [one for one in pki["pki"]["certificates"] if one["name"] == "monitoring"]
    assert (row["minion"], row["organization"]) == (None, "system:monitoring")
    assert row["path"].endswith("/admin/monitoring.crt")


def test_the_dashboard_counts_these_alerts_and_no_others_of_the_same_prometheus():
    (panel,) = [panel for panel in DASHBOARD["panels"] if panel["title"] == "Alerts"]
    names = re.compile(re.search(r'alertname=~"(.+?)"', panel["targets"][0]["expr"])[1])
    assert all(names.fullmatch(rule["alert"]) for rule in ALERTS)
    assert not names.fullmatch("Watchdog")


def test_the_metrics_are_in_the_format_of_prometheus():
    told = [metrics.Metric(name, {"check": 'a "strange"\nname\\'}, 1.0) for name in metrics.HELP]
    promtool("check", "metrics", text=metrics.formatted(told))


def test_the_dashboard_has_the_form_that_grafana_reads():
    """Its fields were compared with the types of Grafana 13 when it was written; this holds on to what a later edit can break."""
    assert {"title", "uid", "schemaVersion", "time", "templating", "panels"} <= set(DASHBOARD)
    (source,) = DASHBOARD["templating"]["list"]
    assert (source["type"], source["query"]) == ("datasource", "prometheus")
    panels, taken = DASHBOARD["panels"], {}
    assert len({panel["id"] for panel in panels}) == len({panel["title"] for panel in panels}) == len(panels)
    for panel in panels:
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        assert x + width <= 24, panel["title"]
        for place in itertools.product(range(x, x + width), range(y, y + height)):
            assert taken.setdefault(place, panel["title"]) == panel["title"]
        if panel["type"] != "row":
            assert panel["datasource"] == {"type": "prometheus", "uid": f"${{{source['name']}}}"}
            assert [target["refId"] for target in panel["targets"]] == list("ABC"[: len(panel["targets"])])


def test_the_dashboard_asks_what_prometheus_understands(tmp_path):
    """Whether there are such metrics is asked of a real one: tests/system/test_bare_monitoring.py."""
    asked = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]
    rules = [{"record": f"panel:{number}", "expr": re.sub(r"\$__\w+", "5m", expr)} for number, expr in enumerate(asked)]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}))
    assert f"{len(rules)} rules found" in promtool("check", "rules", tmp_path / "rules.yaml")
    assert set(re.findall(rf"\b{metrics.PREFIX}_(\w+)", "\n".join(asked))) <= set(metrics.HELP)


def test_the_dashboard_counts_a_pod_that_waits_once(tmp_path):
    """The schedulers that do not lead have it in their queues, too."""
    (panel,) = [panel for panel in DASHBOARD["panels"] if panel["title"] == "Pods that wait for a node"]
    rule = {"record": "waiting", "expr": panel["targets"][0]["expr"]}
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "panel", "rules": [rule]}]}))
    series = {}
    for node, (leads, queue) in enumerate([(0, "active"), (1, "unschedulable"), (0, "active")], 1):
        where = f'job="kube-scheduler", instance="10.8.0.10{node}:10259"'
        series |= {
            f'scheduler_pending_pods{{queue="{queue}", {where}}}': "4x5",
            f"leader_election_master_status{{{where}}}": f"{leads}x5",
        }
    told = [{"expr": "waiting", "eval_time": "5m", "exp_samples": [{"labels": 'waiting{queue="unschedulable"}', "value": 4}]}]
    test = {"input_series": [{"series": name, "values": values} for name, values in series.items()], "promql_expr_test": told}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": [test]}))
    promtool("test", "rules", tmp_path / "test.yaml")


def test_node_exporters_of_controllers_and_workers_are_scraped():
    jobs = yaml.safe_load((ROOT / "monitoring/prometheus.yaml").read_text())["scrape_configs"]
    assert [job["job_name"] for job in jobs if ":9100" in job["static_configs"][0]["targets"][0]] == ["controller", "worker"]
