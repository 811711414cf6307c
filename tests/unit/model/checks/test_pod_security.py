"""Which admission configuration a pillar leads to, and what enforcement would refuse. test_manifests.py checks the rules."""

import pytest

from k8s_core.errors import ConfigError
from k8s_core.model.checks import pod_security
from k8s_core.model.checks.impact import Subject
from k8s_core.model.config.derive.pod_security import FILE, FLAG, document

OWN = {"settings": {FLAG: "{live}/own.yaml"}, "files": {"own.yaml": {"pillar": "site:admission"}}}
DISABLED = {"settings": {"disable-admission-plugins": ["LimitRanger", "PodSecurity"]}}
AGENT = {"spec": {"hostNetwork": True, "containers": [{"securityContext": {"privileged": True}}]}}


@pytest.mark.parametrize(("section", "file"), [({}, FILE), (OWN, "own.yaml"), (DISABLED, None), ({"pod_security": "none"}, None)])
def test_formulas_configuration_gives_way_to_the_pillar(resolve, section, file):
    api = resolve({"apiserver": section})["components"]["kube-apiserver"]
    assert api["settings"].get(FLAG) == (file and f"{api['home']}/live/{file}")
    assert (FILE in api["files"]) is (file == FILE)


@pytest.mark.parametrize("section", [OWN, DISABLED])
def test_enforcement_that_would_have_no_effect_is_an_error(resolve, section):
    with pytest.raises(ConfigError, match=f"pod_security: enforce has no effect .*settings:{next(iter(section['settings']))}"):
        resolve({"apiserver": {**section, "pod_security": "enforce"}})


def test_only_workloads_that_enforcement_would_refuse_are_listed():
    pods = {Subject("DaemonSet", namespace, "agent"): AGENT for namespace in ("monitoring", "kube-system", "labelled")}
    pods |= {Subject("Deployment", "monitoring", "web"): {"spec": {"containers": [{}]}}, Subject("Pod", "shop", "bare"): {}}
    (warning,) = pod_security.describe_unenforced(pods.items(), {"labelled": "privileged", "monitoring": ""})
    assert warning.splitlines()[1:-1] == ["- in monitoring: DaemonSet agent (hostNetwork, privileged)"]
    assert pod_security.describe_unenforced(pods.items(), dict.fromkeys(("labelled", "monitoring"), "privileged")) == []


@pytest.mark.parametrize("spec", [None, [], {"containers": "a", "volumes": [None]}, {"containers": [{"ports": 1}, "b"]}])
def test_malformed_pod_is_left_to_the_api_server(spec):
    assert pod_security.beyond_baseline({"metadata": {"annotations": []}, "spec": spec}) == []


@pytest.mark.parametrize(("is_enforced", "exempt"), [(True, ["kube-system"]), (False, [])])
def test_cluster_that_only_warns_keeps_the_level_that_a_label_gives_kube_system(is_enforced, exempt):
    (plugin,) = document(is_enforced)["plugins"]
    assert plugin["configuration"]["exemptions"] == {"namespaces": exempt}
