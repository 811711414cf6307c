"""Promises 2 and 3 on a real cluster: what cannot work, or what the others would not accept, is refused untouched."""

import json
import re

import pytest

from k8s_core.machine.generation import disk

NODE = "controller-1"
PREFLIGHT = "kubernetes_controller.preflight"
HOME = "/var/lib/kubernetes"


@pytest.fixture(autouse=True)
def untouched(cluster):
    """Whatever is refused: every process is the one of before, and so is what the cluster knows of them."""
    cluster.wait_for("endpoints and leaders", cluster.settled)
    before, registered = cluster.processes(), cluster.registered()
    yield
    cluster.pillar(None)
    assert not cluster.renewed(before)
    assert cluster.processes() != before or cluster.registered() == registered
    for node in cluster.nodes:
        assert not node.exec(["sh", "-c", "ls -d /run/kubernetes-controller-draft*"], check=False).stdout


def refused(cluster, target=NODE):
    """Apply the preflight; return the sentences of the one state that failed."""
    answer = cluster.apply(sls=PREFLIGHT, target=target)[target]
    (failure,) = answer.failures
    assert not answer.changes
    *sentences, last = failure.splitlines()
    assert last == "Nothing was touched."
    return sentences


def test_all_settings_that_the_binaries_refuse_are_reported_at_once(cluster):
    cluster.pillar(
        {
            "apiserver": {
                "settings": {
                    "feature-gates": {"WachList": True},
                    "enable-admission-plugins": ["NodeRestriction", "PodSecurtiy"],
                    "audit-log-maxage": "forty",
                }
            },
            "controller_manager": {"settings": {"controllers": ["*", "nope"]}},
            "scheduler": {"config": {"parallelsm": 3}},
            "etcd": {"settings": {"heartbeat-interval": "fast"}},
        }
    )
    said = refused(cluster)
    for part in (
        "apiserver:settings:feature-gates: kube-apiserver 1.37.2 has no feature gate WachList (nearest: WatchList)",
        "enable-admission-plugins: kube-apiserver 1.37.2 has no admission plugin PodSecurtiy (nearest: PodSecurity)",
        'apiserver:settings:audit-log-maxage: kube-apiserver 1.37.2 refuses it: invalid argument "forty"',
        'controller_manager:settings:controllers: kube-controller-manager 1.37.2 refuses it: "nope" is not in the list',
        'scheduler:config: kube-scheduler 1.37.2 refuses it: strict decoding error: unknown field "parallelsm"',
        'etcd:settings:heartbeat-interval: etcd 3.7.3 refuses it: invalid value "fast"',
    ):
        assert len([line for line in said if part in line]) == 1, (part, said)
    assert len(said) == 6, said


def test_key_that_other_controllers_have_not_published_is_refused(cluster):
    assert set(cluster.salt("k8s_preflight.publish").values()) == {True}
    records = published(cluster)
    assert set(records) == {node.name for node in cluster.nodes}
    assert len({json.dumps(record, sort_keys=True) for record in records.values()}) == 1
    assert {kind: len(found) for kind, found in records[NODE].items()} == {
        "encryption": 2, "service-account": 1, "client-ca": 2, "front-proxy-ca": 1, "etcd-ca": 1, "serving-ca": 1,
        "issuers": 1, "audiences": 1, "pod-cidr": 1, "service-cidr": 1,
    }  # fmt: skip
    first = [
        {
            "resources": ["secrets"],
            "providers": [{"secretbox": {"keys": ["encryption-key9", "encryption-key1"]}}, {"identity": {}}],
        }
    ]
    cluster.pillar({"encryption": first})
    cluster.make_pki()
    (said,) = refused(cluster)
    assert "the first key for secrets (secretbox encryption-key9) is not known to controller-2, controller-3 yet" in said
    assert '"ignore": ["overlap"]' in said
    once = 'pillar={"kubernetes_controller": {"rollout": {"ignore": ["overlap"]}}}'
    assert cluster.apply(once, "test=True", sls=PREFLIGHT, target=NODE)[NODE].ok


def published(cluster):
    node = cluster.nodes[0]
    flags = disk.flags(str(node.root / HOME.lstrip("/")))
    names = {"ENDPOINTS": "etcd-servers", "CACERT": "etcd-cafile", "CERT": "etcd-certfile", "KEY": "etcd-keyfile"}
    words = [f"ETCDCTL_{name}={flags[flag]}" for name, flag in names.items()]
    said = node.exec(["env", *words, "/usr/local/bin/etcdctl", "get", "--prefix", "/kubernetes_controller/accepts/"]).stdout
    lines = said.splitlines()
    return {key.rpartition("/")[2]: json.loads(value) for key, value in zip(lines[::2], lines[1::2], strict=True)}


WRONG_CLOCK = "/var/tmp/wrong-clock"
SHIFTED = "import time\n\n_right = time.time\ntime.time = lambda: _right() + 60\n"


def test_a_node_whose_clock_is_wrong_is_refused(cluster):
    """The nodes have one kernel and so one clock; here it is Python's time, by which the preflight judges, that is another."""
    node, others = cluster.nodes[0], cluster.nodes[1:]
    node.write(f"{WRONG_CLOCK}/sitecustomize.py", SHIFTED)
    call = ["env", f"PYTHONPATH={WRONG_CLOCK}", "salt-call", "--out=json", "state.apply", PREFLIGHT]
    try:
        cluster.pillar({"scheduler": {"settings": {"v": 3}}})
        told = node.exec(call, check=False)
        cluster.pillar({"scheduler": {"settings": {"v": 3}}, "rollout": {"preflight": {"max_clock_skew_s": 90}}})
        allowed = node.exec(call, check=False)
    finally:
        node.exec(["rm", "-r", WRONG_CLOCK])
    assert told.returncode != 0
    for other in others:
        sentence = (
            rf"the clock of {node.name} is (59|60|61) s ahead of that of {other.name} \(at most 5 s, kubernetes_controller:roll"
        )
        assert re.search(sentence, told.stdout), told.stdout
    assert "Nothing was touched." in told.stdout
    assert allowed.returncode == 0, allowed.stdout
