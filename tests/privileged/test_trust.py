"""Promise 3: what a new generation writes or signs, every live one already accepts. Real keys, certificates and files."""

import contextlib
import json
import re
import shutil
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization as s

from k8s_core.machine.clients import etcdctl, neighbours, readiness
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import adoption, build, store
from k8s_core.machine.preflight import published, trust
from k8s_core.model.pki import pem
from k8s_core.system import pillar

A, C, S = "kube-apiserver", "kube-controller-manager", "kube-scheduler"
PKI = "kubernetes_controller_pki"
OTHERS = {"controller-2": Neighbour(serves=True), "controller-3": Neighbour(serves=True)}


def keys(*names, kind="secretbox", resources=("secrets",), plain=True):
    providers = [{kind: {"keys": list(names)}}] if names else []
    return {"encryption": [{"resources": list(resources), "providers": [*providers, *([{"identity": {}}] if plain else [])]}]}


class Cluster:
    """This node as it is live, and the other two with what they published; etcd is a dictionary."""

    def __init__(self, minion, components):
        self.minion, self.components, self.etcd, self.down = minion, components, {}, None
        minion.fake(etcdctl.get, self.get)
        minion.fake(etcdctl.put, lambda component, key, value: self.etcd.update({key: value}))
        minion.fake(neighbours.neighbours, return_value=OTHERS)
        minion.fake(readiness.serves, return_value=True)
        minion.fake(adoption.adopted, return_value={})

    def get(self, component, prefix, directory=None):
        if self.down:
            from salt.exceptions import CommandExecutionError

            raise CommandExecutionError(self.down)
        return {key: value for key, value in self.etcd.items() if key.startswith(prefix)}

    def live(self, *layers):
        for component in self.components(*layers).values():
            store.promote(component["home"], self.minion.run(store.prepare, component))

    def published(self, minion="controller-2", *layers, **pillar):
        """Let another controller have published what the present pillar and these layers make it accept."""
        resolved = self.components(*layers)
        with self.drafted(resolved) as drafts:
            record = trust.accepts(resolved, drafts)
        self.etcd[f"/kubernetes_controller/accepts/{minion}"] = json.dumps(record | pillar)

    @contextlib.contextmanager
    def drafted(self, resolved):
        drafts = {}
        try:
            for name, component in resolved.items():
                drafts[name] = self.minion.run(build.draft, component)
            yield drafts
        finally:
            for directory in drafts.values():
                shutil.rmtree(directory)

    def all_published(self, *layers):
        for minion in OTHERS:
            self.published(minion, *layers)

    def refusals(self, *layers, names=(A, C, S, "etcd"), others=OTHERS):
        resolved = {name: component for name, component in self.components(*layers).items() if name in names}
        with self.drafted(resolved) as drafts:
            return self.minion.run(published.not_accepted, resolved, others, drafts)


@pytest.fixture
def cluster(node, components):
    return Cluster(node, components)


def test_in_the_steady_state_nothing_is_asked(cluster):
    cluster.live()
    cluster.down = "no etcd"
    assert cluster.refusals() == []
    assert cluster.refusals({"apiserver": {"settings": {"v": 3}}}) == []


HELD = {  # by clients: no secrets
    "issuers": ["https://kubernetes.default.svc.cluster.local"],
    "audiences": ["https://kubernetes.default.svc.cluster.local"],
    "service-cidr": ["10.32.0.0/16"],
    "pod-cidr": ["10.200.0.0/16"],
}


def test_nothing_but_fingerprints_is_published_and_only_what_changed(cluster, node, material, components):
    cluster.live()
    assert node.run(published.publish, components()) is True
    ((key, text),) = cluster.etcd.items()
    assert key == "/kubernetes_controller/accepts/controller-1"
    record = json.loads(text)
    assert {kind: record.pop(kind) for kind in HELD} == HELD
    assert {kind: len(found) for kind, found in record.items()} == {
        "encryption": 2, "service-account": 1, "client-ca": 2, "front-proxy-ca": 1, "etcd-ca": 1, "serving-ca": 1,
    }  # fmt: skip
    for found in record.values():
        assert all(re.fullmatch(r"(secrets )?([0-9a-f]{64}|identity)", one) for one in found)
    for name, secret in material.items():
        assert secret.strip() not in text, name
    asked = node.fake(etcdctl.get, cluster.get)
    wrote = node.fake(etcdctl.put)
    node.run(published.publish, components())
    asked.assert_not_called()
    cluster.live(keys("encryption-key2", "encryption-key1"))
    node.run(published.publish, components())
    assert (asked.call_count, wrote.call_count) == (1, 1)


def test_published_record_is_checked_hourly_and_on_request(cluster, node, components):
    cluster.live()
    node.run(published.publish, components())
    memory = next(iter(components().values())) and f"{components()[A]['home']}/published.json"
    cluster.etcd.clear()
    node.run(published.publish, components())
    assert cluster.etcd == {}
    with open(memory, encoding="utf-8") as handle:
        known = json.load(handle)
    with open(memory, "w", encoding="utf-8") as handle:
        json.dump(known | {"at": known["at"] - 4000}, handle)
    node.run(published.publish, components())
    assert len(cluster.etcd) == 1
    cluster.etcd.clear()
    node.fake(pillar.load, return_value={"components": components()})
    assert node.modules["k8s_preflight.publish"]() is True
    assert len(cluster.etcd) == 1


def test_record_of_an_older_formula_is_published_again_at_once(cluster, node, components):
    cluster.live()
    node.run(published.publish, components())
    memory = f"{components()[A]['home']}/published.json"
    with open(memory, encoding="utf-8") as handle:
        known = json.load(handle)
    del known["edition"]
    with open(memory, "w", encoding="utf-8") as handle:
        json.dump(known, handle)
    (key,) = cluster.etcd
    cluster.etcd[key] = "{}"
    node.run(published.publish, components())
    assert json.loads(cluster.etcd[key])["issuers"] == HELD["issuers"]


def test_a_node_without_an_api_server_publishes_nothing(cluster, node, components):
    assert node.run(published.publish, components()) is False
    assert cluster.etcd == {}


# -- encryption -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("theirs", "new", "refused"),
    [
        (keys("encryption-key1"), keys("encryption-key2", "encryption-key1"), True),
        (keys("encryption-key1", "encryption-key2"), keys("encryption-key2", "encryption-key1"), False),
        (keys("encryption-key1"), keys("encryption-key1", "encryption-key2"), False),
        (keys("encryption-key1"), keys("encryption-key1", kind="aesgcm"), True),
        (keys("encryption-key1"), keys("encryption-key1", resources=["secrets", "configmaps"]), True),
        (keys("encryption-key1", resources=["*.*"]), keys("encryption-key1", resources=["secrets", "configmaps"]), False),
        (keys("encryption-key1", resources=["*."]), keys("encryption-key1", resources=["secrets", "apps.x"]), True),
        (
            keys("encryption-key1", resources=["*.apps", "secrets"]),
            keys("encryption-key1", resources=["secrets", "x.apps"]),
            False,
        ),
        (keys("encryption-key1"), keys(), False),
        (keys("encryption-key1", plain=False), keys(), True),
        (
            keys("encryption-key1", plain=False),
            {"encryption": [], "apiserver": {"settings": {"encryption-provider-config": None}}},
            True,
        ),
    ],
)
def test_the_key_that_a_node_writes_with_must_be_known_to_all(cluster, theirs, new, refused):
    cluster.live(keys("encryption-key1"))
    cluster.all_published(theirs)
    found = [line for line in cluster.refusals(new, names=[A])]
    assert bool(found) is refused, found
    for line in found:
        assert line.startswith("kubernetes_controller:encryption: ")
        assert "is not known to controller-2, controller-3 yet" in line
        assert "orchestrate.rotate_encryption" in line
        assert '{"ignore": ["overlap"]}' in line


def kms(name, version="v2", endpoint="unix:///a"):
    one = {"kms": {"apiVersion": version, "name": name, "endpoint": endpoint}}
    return {"encryption": [{"resources": ["secrets"], "providers": [one, {"identity": {}}]}]}


@pytest.mark.parametrize(
    ("new", "refused"), [(kms("two"), True), (kms("one", "v1"), True), (kms("one", endpoint="unix:///b"), False)]
)
def test_a_kms_is_its_name_and_version(cluster, new, refused):
    cluster.live(kms("one"))
    cluster.all_published(kms("one"))
    assert bool(cluster.refusals(new, names=[A])) is refused


def test_a_key_exchanged_under_its_name_is_another_key(cluster, node, material):
    cluster.live()
    cluster.published("controller-2")
    node.opts["pillar"][PKI]["encryption-key1"] = material["encryption-key2"]
    cluster.published("controller-3")
    (line,) = cluster.refusals(names=[A])
    assert "the first key for secrets (secretbox encryption-key1) is not known to controller-2 yet" in line
    assert material["encryption-key2"] not in line
    assert cluster.refusals({"rollout": {"ignore": ["overlap"]}}, names=[A]) == []


@pytest.mark.parametrize("garbage", ["garbage", "[1]", "resources: '", "\udcff"])
def test_unreadable_live_configuration_does_not_block_its_repair(cluster, node, components, garbage):
    """A reload of garbage, and the node died before the way back: the pillar is right again, and its key is judged anew."""
    cluster.live()
    cluster.all_published()
    live = Path(components()[A]["home"], "live/encryption.yaml")
    live.write_bytes(garbage.encode(errors="surrogateescape"))
    assert node.problems(components()[A]) == {"errors": [], "warnings": []}
    assert cluster.refusals() == []
    assert "secretbox encryption-key2" in cluster.refusals(keys("encryption-key2"), names=[A])[0]
    node.run(published.publish, components())
    assert json.loads(cluster.etcd["/kubernetes_controller/accepts/controller-1"])["encryption"] == []


# -- service account keys and CAs -------------------------------------------------------------------------------------


@pytest.fixture
def other_key(new_authority):
    """Another service account key pair, as the pillar has it."""
    key = new_authority("sa").issue("sa").key
    public = s.load_pem_private_key(key.encode(), None).public_key()
    return key, public.public_bytes(s.Encoding.PEM, s.PublicFormat.SubjectPublicKeyInfo).decode()


def test_a_signing_key_must_be_known_to_all_first(cluster, node, other_key, material):
    cluster.live()
    cluster.published("controller-2")
    both = {"service-account.pub": material["service-account.pub"] + other_key[1]}
    node.opts["pillar"][PKI] |= both
    cluster.published("controller-3")
    assert cluster.refusals() == []
    node.opts["pillar"][PKI] |= {"service-account.key": other_key[0]}
    (line,) = cluster.refusals()
    assert line.startswith(
        "kubernetes_controller:pki: the key with which kube-apiserver signs service account tokens and the key"
    )
    assert "is not known to controller-2 yet" in line
    assert "verify with the new public key beside the present one first" in line
    assert len(cluster.refusals(names=[C])) == 1
    cluster.published("controller-2")
    assert cluster.refusals() == []


ISSUER = HELD["issuers"][0]


def issuers(*listed):
    return {"apiserver": {"settings": {"service-account-issuer": list(listed)}}}


def test_an_issuer_signs_once_all_accept_it(cluster):
    cluster.live()
    cluster.all_published()
    assert cluster.refusals(issuers(ISSUER, "https://new")) == [], "it signs nothing yet"
    (line,) = cluster.refusals(issuers("https://new", ISSUER))
    assert line.startswith(
        "kubernetes_controller:apiserver:settings:service-account-issuer: the issuer of service account tokens (https://new) is "
        "not known to controller-2, controller-3 yet"
    )
    assert "Leave the present one in the list, behind it, and run `salt-run k8s_rollout.rotate_issuer`" in line
    cluster.live(issuers(ISSUER, "https://new"))
    cluster.published("controller-2", issuers(ISSUER, "https://new"))
    (line,) = cluster.refusals(issuers("https://new", ISSUER))
    assert "is not known to controller-3 yet" in line
    cluster.published("controller-3", issuers(ISSUER, "https://new"))
    assert cluster.refusals(issuers("https://new", ISSUER)) == []


def test_what_an_older_formula_published_of_issuers_is_not_known(cluster):
    cluster.live()
    cluster.all_published()
    key = "/kubernetes_controller/accepts/controller-3"
    cluster.etcd[key] = json.dumps({kind: found for kind, found in json.loads(cluster.etcd[key]).items() if kind not in HELD})
    assert cluster.refusals() == []
    refused, unknown = cluster.refusals(issuers("https://new", ISSUER))
    assert "is not known to controller-2 yet" in refused
    assert unknown.startswith("controller-3 has not published what it accepts, ")
    assert "accepts the issuer of service account tokens (https://new)." in unknown


def test_a_public_key_may_be_in_a_file_of_its_own(cluster, node, other_key, material):
    layer = {
        "apiserver": {
            "files": {"other.pub": {"text": other_key[1]}},
            "settings": {"service-account-key-file": ["{live}/service-account.pub", "{live}/other.pub"]},
        }
    }
    cluster.live(layer)
    assert len(trust.accepts(cluster.components(layer))["service-account"]) == 2
    cluster.all_published(layer)
    node.opts["pillar"][PKI] |= {"service-account.key": other_key[0]}
    assert cluster.refusals(layer) == []


def test_a_signing_key_that_the_own_api_server_does_not_take_is_refused(cluster, node, other_key):
    cluster.live()
    cluster.all_published()
    node.opts["pillar"][PKI] |= {"service-account.key": other_key[0]}
    (line,) = cluster.refusals()
    assert "is not known to this controller (controller-1) yet" in line


def test_a_single_controller_is_asked_what_it_takes_itself(cluster, node, other_key, new_authority):
    alone = {"controllers": {"controller-2": None, "controller-3": None}}
    assert cluster.refusals(alone) == [], "a first rollout"
    cluster.live(alone)
    pair = new_authority("alien").issue("system:kube-scheduler")
    alien = {"service-account.key": other_key[0], "apiserver-kubelet-client.crt": pair.crt, "scheduler.crt": pair.crt}
    node.opts["pillar"][PKI] |= {**alien, "scheduler.key": pair.key}
    (line,) = cluster.refusals(alone)
    assert "is not known to this controller (controller-1) yet" in line


@pytest.mark.parametrize(
    ("authority", "certificates", "says"),
    [
        ("kubernetes", ["controller-manager", "scheduler"], "the certificate of kube-controller-manager (kubeconfig) and"),
        ("kubernetes", ["apiserver"], "the certificate of kube-apiserver (tls-cert-file)"),
        ("front-proxy", ["front-proxy-client"], "the certificate of kube-apiserver (proxy-client-cert-file)"),
        ("etcd", ["apiserver-etcd-client", "etcd-server", "etcd-peer"], "the certificate of kube-apiserver (etcd-certfile)"),
    ],
)
def test_a_new_ca_must_be_trusted_by_all_first(cluster, node, new_authority, material, authority, certificates, says):
    cluster.live()
    cluster.all_published()
    new, name = new_authority(f"new-{authority}"), f"{authority}-ca.crt"
    node.opts["pillar"][PKI][name] = material[name] + new.crt
    assert cluster.refusals() == []
    for one in certificates:
        pair = new.issue(one, ["clientAuth"])
        node.opts["pillar"][PKI] |= {f"{one}.crt": pair.crt, f"{one}.key": pair.key}
    (line,) = cluster.refusals()
    assert says in line
    assert "is not known to controller-2, controller-3 yet" in line
    assert "trust the new CA beside the present one first" in line
    cluster.all_published()
    assert cluster.refusals() == []


def test_an_external_etcd_may_take_clients_of_another_ca(cluster, node, new_authority):
    external = {"etcd": {"managed": False, "servers": ["https://10.8.0.1:2379"]}}
    cluster.live(external)
    cluster.all_published(external)
    pair = new_authority("clients-ca").issue("kube-apiserver", ["clientAuth"])
    node.opts["pillar"][PKI] |= {"apiserver-etcd-client.crt": pair.crt, "apiserver-etcd-client.key": pair.key}
    assert cluster.refusals(external) == []


def test_a_ca_renewed_with_its_key_is_the_same(authorities, material):
    assert pem.authorities(material["kubernetes-ca.crt"]) != pem.authorities(material["etcd-ca.crt"])
    assert (
        pem.signed_by(material["scheduler.crt"], ["garbage", material["kubernetes-ca.crt"]])
        == (pem.authorities(material["kubernetes-ca.crt"])[0])
    )
    assert pem.signed_by(material["scheduler.crt"], [material["etcd-ca.crt"]]) is None


# -- who counts -------------------------------------------------------------------------------------------------------


def test_serving_controller_without_a_published_record_is_refused(cluster):
    cluster.live()
    cluster.published("controller-2", keys("encryption-key2"))
    (line,) = cluster.refusals(keys("encryption-key2"), names=[A])
    assert line.startswith("controller-3 has not published what it accepts, ")
    assert "accepts the first key for secrets (secretbox encryption-key2)" in line
    assert "Apply the formula there first, or run `salt controller-3 k8s_preflight.publish`" in line
    assert cluster.refusals(keys("encryption-key2"), {"rollout": {"adopt": True}}, names=[A]) == []
    silent = {**OTHERS, "controller-3": Neighbour(message="refused")}
    assert cluster.refusals(keys("encryption-key2"), names=[A], others=silent) == []


def test_one_that_is_down_counts_by_its_record(cluster):
    cluster.live()
    cluster.all_published()
    silent = {minion: Neighbour(message="refused") for minion in OTHERS}
    assert len(cluster.refusals(keys("encryption-key2"), names=[A], others=silent)) == 1


def test_a_first_install_asks_nobody_and_a_node_that_joins_does(cluster, monkeypatch):
    silent = {minion: Neighbour(message="refused") for minion in OTHERS}
    cluster.down = "no etcd"
    assert cluster.refusals(others=silent) == []
    cluster.down = None
    cluster.all_published(keys("encryption-key2"))
    (line,) = cluster.refusals()
    assert "secretbox encryption-key1" in line
    assert cluster.refusals(keys("encryption-key2")) == []


def test_without_etcd_it_refuses_while_something_serves_and_never_otherwise(cluster, node):
    cluster.live()
    cluster.down = "context deadline exceeded"
    (line,) = cluster.refusals(keys("encryption-key2"), names=[A])
    assert "the other controllers accept: context deadline exceeded. This step needs a response from etcd" in line
    assert "To override this" not in line
    silent = {minion: Neighbour(message="refused") for minion in OTHERS}
    assert len(cluster.refusals(keys("encryption-key2"), names=[A], others=silent)) == 1
    node.fake(readiness.serves, return_value=False)
    assert cluster.refusals(keys("encryption-key2"), names=[A], others=silent) == []


# -- what is taken over -----------------------------------------------------------------------------------------------


@pytest.fixture
def taken_over(cluster, node, material, tmp_path):
    """Return a function: why an API server may not take the place of one with these flags and keys, while others are like it."""

    def refusals(*layers, encrypts=True, **flags):
        former = {"service-account-issuer": HELD["issuers"][0], "service-account-key-file": str(tmp_path / "sa.pub"), **flags}
        (tmp_path / "sa.pub").write_text(material["service-account.pub"])
        if encrypts:
            keys = [{"name": "key1", "secret": material["encryption-key1"]}]
            entry = {"resources": ["secrets"], "providers": [{"aescbc": {"keys": keys}}, {"identity": {}}]}
            (tmp_path / "former.yaml").write_text(json.dumps({"kind": "EncryptionConfig", "resources": [entry]}))
            former["encryption-provider-config"] = str(tmp_path / "former.yaml")
        node.opts["pillar"][PKI]["key1"] = material["encryption-key1"]
        node.fake(adoption.adopted, side_effect=lambda component: former if component["adopt"] and component["name"] == A else {})
        adopt = {"rollout": {"adopt": True}}
        component = cluster.components(adopt, *layers)[A]
        lost = [line for line in node.problems(component)["errors"] if "of the live configuration" in line]
        return [*lost, *cluster.refusals(adopt, *layers, names=[A])]

    return refusals


def test_the_encryption_of_a_cluster_that_is_taken_over_stays(taken_over):
    assert taken_over(keys("key1", kind="aescbc")) == []
    lost, unread = taken_over()
    assert "encryption: aescbc key key1 of the live configuration is not declared any more for secrets" in lost
    assert "(secretbox encryption-key1) is not known to controller-2, controller-3 yet" in unread


def test_a_cluster_without_encryption_is_taken_over_before_it_gets_some(taken_over):
    (line,) = taken_over(encrypts=False)
    assert "(secretbox encryption-key1) is not known to controller-2, controller-3 yet" in line
    assert taken_over(keys(), encrypts=False) == []
    behind = [{"identity": {}}, {"secretbox": {"keys": ["encryption-key1"]}}]
    assert taken_over({"encryption": [{"resources": ["secrets"], "providers": behind}]}, encrypts=False) == []


def test_the_others_of_a_cluster_that_is_taken_over_accept_its_tokens(taken_over):
    (line,) = taken_over(issuers("https://new", ISSUER), keys("key1", kind="aescbc"))
    assert "(https://new) is not known to controller-2, controller-3 yet" in line
    unreadable = {"service-account-key-file": "/nowhere"}
    assert taken_over(keys("key1", kind="aescbc"), **unreadable) == [], "what cannot be told is not refused"


def test_undeclared_adoption_is_refused_with_the_setting_to_use(cluster, monkeypatch):
    monkeypatch.setattr(published, "TIMEOUT_S", 0)
    first, *_ = cluster.refusals()
    assert "has not published what it accepts" in first
    assert first.endswith("""run this with pillar='{"kubernetes_controller": {"rollout": {"adopt": true}}}'.""")


def test_a_controller_accepts_the_serving_ca_while_only_its_api_server_is_adopted(node, components):
    resolved = components()
    node.fake(adoption.adopted, return_value={"secure-port": "10257"})
    store.promote(resolved[A]["home"], node.run(store.prepare, resolved[A]))
    assert trust.accepts(resolved)["serving-ca"] == trust.accepts({A: resolved[A]})["serving-ca"] != []
