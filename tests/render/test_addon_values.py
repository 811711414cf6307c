"""The Helm values of docs/add-ons.md fit the defaults."""

import re

import yaml

from tests.support import ROOT

PAGE = (ROOT / "docs/add-ons.md").read_text()
VALUES = {name: yaml.safe_load(text) for name, text in re.findall(r"^```yaml values=(\S+)\n(.*?)^```", PAGE, re.M | re.S)}


def test_values_fit_the_defaults(resolve):
    config, calico = resolve(), VALUES["calico"]["installation"]["calicoNetwork"]
    assert calico["ipPools"][0]["cidr"] == config["cluster"]["pod_cidr"]
    assert calico["linuxDataplane"].lower() == config["worker"]["files"]["kube-proxy.yaml"]["mode"]
    for key, certificate in {"kubeScheduler": "scheduler-server", "kubeControllerManager": "controller-manager-server"}.items():
        name = VALUES["kube-prometheus-stack"][key]["serviceMonitor"]["serverName"]
        assert name in config["pki"]["certificates"][certificate]["sans"]
