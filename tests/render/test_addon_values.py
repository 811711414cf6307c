"""The Helm values of docs/add-ons.md fit the defaults, and the README has the same ones."""

import ipaddress
import re
from collections.abc import Iterator

import pytest
import yaml

from tests.support import ROOT

PAGE = (ROOT / "docs/add-ons.md").read_text()
VALUES = {name: yaml.safe_load(text) for name, text in re.findall(r"^```yaml values=(\S+)\n(.*?)^```", PAGE, re.M | re.S)}


def assignments(value: object, *path: str) -> Iterator[str]:
    """Yield values as Helm's ``--set`` takes them."""
    if isinstance(value, dict):
        for key, part in value.items():
            yield from assignments(part, *path, key)
    elif isinstance(value, list):
        yield f"{'.'.join(path)}={{{','.join(value)}}}"
    else:
        yield f"{'.'.join(path)}={str(value).lower() if isinstance(value, bool) else value}"


@pytest.mark.parametrize("name", ["flannel", "coredns"])
def test_readme_installs_the_same_chart_and_values(name):
    (line,) = re.findall(rf"^helm install {name} .*", (ROOT / "README.md").read_text().replace("\\\n", ""), re.M)
    command, *options = (part.strip(" '") for part in line.split("--set"))
    assert f"{command} -f {name}.yaml" in PAGE
    assert sorted(options) == sorted(assignments(VALUES[name]))


def test_values_fit_the_defaults(resolve):
    config, calico = resolve(), VALUES["calico"]["installation"]["calicoNetwork"]
    assert VALUES["flannel"]["podCidr"] == calico["ipPools"][0]["cidr"] == config["cluster"]["pod_cidr"]
    assert VALUES["coredns"]["service"]["clusterIP"] == str(ipaddress.ip_network(config["cluster"]["service_cidr"])[10])
    assert calico["linuxDataplane"].lower() == config["worker"]["files"]["kube-proxy.yaml"]["mode"]
    for key, certificate in {"kubeScheduler": "scheduler-server", "kubeControllerManager": "controller-manager-server"}.items():
        name = VALUES["kube-prometheus-stack"][key]["serviceMonitor"]["serverName"]
        assert name in config["pki"]["certificates"][certificate]["sans"]
