"""A pillar gives the files that it seems to, or gets one message with its key and the cause."""

import re
from pathlib import Path

import pytest
import yaml

from k8s_core.errors import ConfigError
from k8s_core.machine.kubelet import verification
from k8s_core.model.config import node_schema, resolve
from k8s_core.model.config.advice import proxies
from k8s_core.model.config.derive import runtime, workers
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.sections import TABLE
from k8s_core.model.nodes import node_check
from tests.support import ROOT
from tests.support.authority import Authority

CASES = yaml.safe_load(Path(__file__).with_name("meanings.yaml").read_text())
DEFAULTS = TABLE.completed(yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text()))
LOGIN = {"username": "nodes", "password": {"pillar": "password"}}
FIRST, SECOND = (Authority(name).crt for name in ("first", "second"))


def load(pillar, controller="c1", on_node=True):
    pillar = yaml.safe_load(pillar) if isinstance(pillar, str) else pillar
    worker = {"address": "10.8.0.201", **({"pool": "p"} if "p" in pillar.get("pools", {}) else {})}
    base = {"controllers": {controller: "10.8.0.101"}, "etcd": {"managed": True}, "workers": {"w1": worker}}
    node = {"id": controller, "arch": "amd64", "interfaces": {"tap0": ["10.8.0.101"]}}
    return resolve.resolve(DEFAULTS, base | pillar, node if on_node else None)


def notes(pillar, controller="c1"):
    return load(pillar, controller)["notes"]


def errors(pillar, controller="c1"):
    with pytest.raises(ConfigError) as raised:
        load(pillar, controller, on_node=False)
    return raised.value.errors


def files(pillar, minion="w1"):
    cfg = load(pillar, on_node=False)
    return workers.generation(cfg, workers.declared(cfg)[minion], "1.37.2", {"password": "sesame"})


def advised(message):
    return yaml.safe_load(re.search(r"`(workers: \{.*?)`", message)[1])


@pytest.mark.parametrize("typed", CASES["silent"])
def test_correct_input_gets_no_note(typed):
    assert notes(typed) == []


@pytest.mark.parametrize(("typed", "words"), CASES["notes"].items())
def test_input_that_misleads_gets_one_note(typed, words):
    (note,) = notes(typed)
    assert words in note


@pytest.mark.parametrize(("typed", "words"), CASES["errors"].items())
def test_input_that_cannot_be_meant_gets_one_error(typed, words):
    (error,) = errors(typed)
    assert words in error and "Quote it" not in error


@pytest.mark.parametrize("proxy", ["None", "none", "false", "{url: None}"])
def test_word_for_no_proxy_is_not_a_host(proxy):
    assert node_schema.RUNTIME_PROXY not in files(f"{{worker: {{proxy: p}}, pools: {{p: {{proxy: {proxy}}}}}}}")


@pytest.mark.parametrize("containerd", [{"metrics": {"address": "{address}:1338"}}, '[metrics]\naddress = "{address}:1338"'])
def test_containerd_gets_the_placeholders_of_its_node(containerd):
    assert '"10.8.0.201:1338"' in files({"worker": {"containerd": containerd}})[node_schema.RUNTIME_CONFIG]


def test_pool_from_nowhere_else_in_the_manual_never_falls_back():
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/runtime.md").read_text(), re.S)
    first, pool = (yaml.safe_load(block)["kubernetes_controller"] for block in blocks if "registries:" in block)
    for pillar in (pool, with_overrides(first, pool)):
        cfg = load(pillar, on_node=False)
        texts = runtime.texts(cfg, cfg["pools"]["mirrored"], {}, "")
        assert {*re.findall(r'https://[^"]+', "".join(texts[name] for name in texts if "hosts" in name))} == {
            "https://registry.example.com"
        }
        assert notes(pillar) == []


@pytest.mark.parametrize(
    "text",
    [
        FIRST.rstrip() + SECOND,
        FIRST + "".join(f"  {line}" for line in SECOND.splitlines(keepends=True)),
        f"{FIRST}\ufeff{SECOND}".replace("\n", "\r\n"),
        FIRST + SECOND,
    ],
    ids=["joined", "indented", "from Windows", "correct"],
)
def test_containerd_gets_each_certificate_of_a_ca(text):
    pillar = {"worker": {"registries": {"m.example": {"ca": text}}}}
    assert (files(pillar)["m.example@ca.pem"], notes(pillar)) == (FIRST + SECOND, [])


def test_ca_that_containerd_reads_keeps_its_comments():
    text = f"# first\n{FIRST}\n# second\n{SECOND}"
    assert files({"worker": {"registries": {"m.example": {"ca": text}}}})["m.example@ca.pem"] == text


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (Authority("old", days=(-9, -1)).crt, "expired on"),
        (FIRST + SECOND.replace("CERTIFICATE", "TRUSTED CERTIFICATE"), "only 1 of its 2"),
    ],
    ids=["expired", "trusted"],
)
def test_ca_that_is_of_no_use_gets_a_note(text, words):
    (note,) = notes({"worker": {"registries": {"m.example": {"ca": text}}}})
    assert words in note


def test_node_names_a_ca_file_that_containerd_cannot_use(tmp_path):
    (tmp_path / "good.pem").write_text(FIRST)
    paths = {"a.example": tmp_path, "b.example": tmp_path / "absent.pem", "c.example": tmp_path / "good.pem", "d.example": FIRST}
    texts = files({"worker": {"registries": {host: {"ca": str(path)} for host, path in paths.items()}}})
    directory, missing = verification._authorities(texts, {})
    assert "is a directory" in directory["text"] and "is missing" in missing["text"] and missing["verdict"] == "invalid"
    assert {entry["verdict"] for entry in verification._authorities(texts, texts)} == {"unchecked"}


@pytest.mark.parametrize("release", ["", "2.3.9"])
def test_login_of_a_node_leaves_room_for_that_of_a_pod(release):
    worker = {"runtime": {"release": release}, "registries": {"docker.io": "m.example", "m.example": LOGIN}}
    texts = files({"worker": worker | {"sandbox_image": "m.example/pause:3.10"}})
    assert "Authorization" not in texts["m.example@hosts.toml"] and '"m.example"."auth"' in texts[node_schema.RUNTIME_CONFIG]
    assert "Authorization" in texts["docker.io@hosts.toml"]  # a pod's login would be for Docker Hub


@pytest.mark.parametrize("own", [{"adopt": True}, {"release": "2.7.0"}])
def test_pause_image_gets_the_login_from_any_containerd(own):
    worker = {"runtime": own, "registries": {"m.example": LOGIN}, "sandbox_image": "m.example/pause:3.10"}
    assert "Authorization" in files({"worker": worker})["m.example@hosts.toml"]


@pytest.mark.parametrize("minion", ["Controller-1", f"ip-10-8-0-101.{'a' * 36}.example.com", "A" * 60])
def test_advice_on_a_name_keeps_the_taint_of_a_controller(minion):
    pillar = {"worker": {"on_controllers": True}}
    (error,) = errors(pillar, minion)
    pillar |= advised(error.replace("NAME", "first"))
    assert workers.declared(load(pillar, minion))[minion].marks["taints"] == [workers.CONTROL_PLANE_TAINT]
    assert notes(pillar, minion) == []


def test_advice_on_a_second_address_keeps_the_taint_of_a_controller():
    pillar = {"worker": {"on_controllers": True}, "workers": {}, "cluster": {"pod_cidr": "10.200.0.0/16,fd00::/56"}}
    (note,) = notes(pillar)
    pillar |= advised(note.replace("ADDRESS", '"fd10:8::101"'))
    assert (workers.declared(load(pillar))["c1"].marks["taints"], notes(pillar)) == ([workers.CONTROL_PLANE_TAINT], [])


def test_minion_id_that_no_certificate_has_room_for_is_named_with_a_way_out():
    minion = f"c1.{'a' * 60}.example.com"
    assert [minion in error and '"{address}"' in error for error in errors({}, minion)] == [True, True]
    certificates = dict.fromkeys(("etcd-server", "etcd-peer"), {"common_name": "{address}"})
    assert load({"pki": {"certificates": certificates}}, minion, on_node=False)


def test_what_pools_inherit_counts_for_the_size_limit():
    registries = {f"r{number}.example": "m.example" for number in range(500)}
    (error,) = errors({"worker": {"registries": registries}, "pools": {f"p{number}": {} for number in range(2000)}})
    assert "pools: 2,000 pools would inherit more than" in error


@pytest.mark.parametrize(
    ("entry", "url", "is_bypassed"),
    [
        ("example.com", "https://example.com", True),
        ("example.com", "https://a.example.com", True),
        ("example.com", "https://anexample.com", False),
        ("*.example.com", "https://example.com", False),
        (".example.com:5000", "http://a.example.com:5000", True),
        ("a.example.com:80", "https://a.example.com", False),
        ("10.8.0.1/24", "http://10.8.0.5:5000", True),
        ("[fd00::5]:443", "https://[fd00::5]", True),
        ("10.*", "https://10.8.0.5", False),
    ],
)
def test_no_proxy_is_read_as_go_reads_it(entry, url, is_bypassed):
    assert proxies.is_bypassed(url, [entry]) is is_bypassed


def test_login_for_an_ipv6_address_is_in_no_name_of_a_table():
    texts = files({"worker": {"registries": {"[fd00::5]:5000": LOGIN}}})
    assert "fd00" not in texts[node_schema.RUNTIME_CONFIG] and "Authorization" in texts["[fd00::5]:5000@hosts.toml"]


def test_another_note_does_not_hide_the_lost_thresholds():
    settings = {"evictionHard": {"memory.available": "200Mi"}, "maxPod": 5}
    assert "turns off the default thresholds" in "".join(notes({"worker": {"files": {"kubelet.yaml": settings}}}))


def test_duration_that_the_kubelet_refuses_is_traced_to_its_field():
    declared = "{syncFrequency: null, shutdownGracePeriod: 1m30s, imageMaximumGCAge: 7d}"
    (complaint,) = node_check.of_kubernetes("kubelet.yaml", declared, 1, 'Error: time: unknown unit "d" in duration "7d"', True)
    assert (complaint["verdict"], complaint["path"]) == ("invalid", ["imageMaximumGCAge"])
