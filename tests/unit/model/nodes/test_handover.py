"""What the takeover of another installer's kubelet reports, and when it drains."""

import json
from types import SimpleNamespace

import pytest

from k8s_core.machine.kubelet import incumbent
from k8s_core.master.nodes import changes
from k8s_core.model.config.derive import workers
from k8s_core.model.config.node_schema import UPSTREAM_RESOLVER
from k8s_core.model.formats import systemd
from k8s_core.model.nodes import handover, inventory, node_files


@pytest.fixture
def target(resolve):
    def make(minion="w1", **worker):
        config = resolve({"workers": {"w1": "10.8.0.201"}, "worker": worker}, node=None)
        return inventory.Target(config, workers.declared(config)[minion], "1.36.3")

    return make


def machine(running=(), **facts):
    settings = {key: json.dumps(value) for key, value in {"--config": "/config.yaml", **dict(running)}.items()}
    return {"foreign": "kubelet.service", "foreign_settings": settings, "foreign_server": "", "foreign_options": {}, **facts}


def test_gained_settings_are_named(target):
    declared = target(files={"kubelet.yaml": {"maxPods": 30, "syncFrequency": "5s", "port": 10250}}, flags={"root-dir": "/data"})
    text = handover.report(declared, machine({"syncFrequency": "0s"}))
    assert "would gain" in text and "maxPods, syncFrequency, --root-dir, which" in text


def test_pillar_that_reaches_other_nodes_says_so(target):
    running = machine({"maxPods": 30})
    assert "all nodes" not in handover.report(target(), running)
    assert "apply to all nodes." in handover.report(target(on_controllers=True), running)
    assert "pools:\n    controllers:" in handover.report(target("controller-1", on_controllers=True), running)


def test_advice_to_use_another_pool_keeps_the_taint_of_a_controller(target):
    running = machine({"providerID": "a"})
    assert workers.CONTROL_PLANE_TAINT in handover.report(target("controller-1", on_controllers=True), running)
    assert "taint" not in handover.report(target(on_controllers=True), running)


@pytest.mark.parametrize(
    ("running", "flags", "drains"),
    [
        ({}, {"root-dir": "/data"}, True),
        ({"--root-dir": "/data"}, {}, True),
        ({"--root-dir": "/data"}, {"root-dir": "/data"}, False),
        ({"cgroupDriver": "cgroupfs"}, {"cgroup-driver": "systemd"}, True),
        ({"cgroupDriver": "systemd"}, {"cgroup-driver": "systemd"}, False),
        ({"cgroupDriver": "systemd", "containerRuntimeEndpoint": "", "cgroupsPerQOS": True, "maxPods": 30}, {}, False),
    ],
)
def test_other_container_settings_drain(target, running, flags, drains):
    node = SimpleNamespace(api={"release": "1.36.3"})
    assert changes._change(node, target(flags=flags), machine(running, runtime={"managed": False}), True).drains is drains


def test_stopped_kubelet_has_unknown_settings_and_keeps_its_balancer(target, tmp_path, monkeypatch):
    (tmp_path / "kubelet.conf").write_text("server: https://localhost:6443")
    monkeypatch.setattr(incumbent, "USUAL_KUBECONFIG", str(tmp_path / "kubelet.conf"))
    monkeypatch.setattr(incumbent.installer, "running", lambda name: [])
    stopped = machine(foreign_settings=incumbent.settings(), foreign_server=incumbent.server())
    assert "Start it first" in handover.report(target(), stopped) and handover.loses_balancer(target(), stopped)


@pytest.mark.parametrize("has_stub", [True, False])
@pytest.mark.parametrize("is_upstream", [True, False])
def test_resolver_is_named_unless_the_unit_chooses_the_same(target, tmp_path, monkeypatch, has_stub, is_upstream):
    (tmp_path / "resolv.conf").write_text(f"nameserver {'127.0.0.53' if has_stub else '10.0.0.2'}\n")
    for module in (handover, incumbent):
        monkeypatch.setattr(module, "RESOLVER", str(tmp_path / "resolv.conf"))
    settings = {"resolvConf": UPSTREAM_RESOLVER if is_upstream else handover.RESOLVER}
    monkeypatch.setattr(incumbent, "installer", SimpleNamespace(kubelet_flags=dict, kubelet_settings=lambda: settings))
    assert ("resolv" in handover.report(target(), machine(foreign_settings=incumbent.settings()))) is (has_stub != is_upstream)


def test_other_address_is_named_and_the_certificate_directory_is_not_kept(target):
    text = handover.report(target(), machine({"--node-ip": "192.168.1.5", "--cert-dir": "/ssl"}))
    assert "10.8.0.201, and no longer 192.168.1.5" in text and "cert-dir" not in text


def test_no_part_of_a_value_passes_for_a_name():
    assert systemd.variable_names(r""""A=Authorization=Basic c2U==" B="x\" c2U=" 'C=x c2U=' "D=open c2U=""") == [*"ABCD"]
    text = "# it's X=1\nA=Basic c2U==\n B = \"x\\\"\nc2U=\"\nC='x\nc2U='\nD=x\\\nc2U=\nE=it's\nF=\nG=\"open\nc2U="
    assert systemd.variable_names_in_file(text) == [*"ABCDEFG"]


@pytest.mark.parametrize(
    ("name", "old", "new"), [("providerID", "x://1", "x://2"), ("podCIDR", "10.200.1.0/24", "10.200.2.0/24")]
)
def test_changed_setting_of_one_node_is_named(target, name, old, new):
    declared = target(files={"kubelet.yaml": {name: new}})
    assert f'{name} from "{old}" to "{new}"' in handover.report(declared, machine({name: old}))
    assert name not in handover.report(declared, machine({name: new}))


def test_replaced_secret_is_named_without_its_value(target):
    declared = target(files={"kubelet.yaml": {"staticPodURL": "https://pods.example/sesame"}})
    text = handover.report(declared, machine({"staticPodURL": node_files.HIDDEN}))
    assert "the declared staticPodURL" in text and "sesame" not in text
