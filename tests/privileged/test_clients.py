"""Promise 14: what clients hold on to is kept, or its loss is refused. Real generations, certificates and command lines."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from k8s_core.machine.clients import apiserver, etcdctl, neighbours
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import build, cluster_mark, store
from k8s_core.machine.preflight import address as preflight_address
from k8s_core.machine.preflight import capacity, etcd_safety, published, suite, trust, units
from k8s_core.machine.preflight import clients as preflight_clients
from k8s_core.machine.probe import foreign, host, ports, vip
from k8s_core.machine.rollout import balancer
from k8s_core.model.checks import skew
from k8s_core.model.pki import pem
from k8s_core.system import https, link, processes
from k8s_core.system.processes import Process
from tests.support.minion import by_severity

A, C = "kube-apiserver", "kube-controller-manager"
PKI = "kubernetes_controller_pki"
ISSUER = "https://kubernetes.default.svc.cluster.local"
OTHERS = {f"controller-{number}": Neighbour(serves=True) for number in (2, 3)}


def api(**settings):
    return {"apiserver": {"settings": {name.replace("_", "-"): value for name, value in settings.items()}}}


def ignore(*words):
    return {"rollout": {"ignore": list(words)}}


class Clients:
    """This node, with what was good on it."""

    def __init__(self, minion, components):
        self.minion, self.components, self.stored = minion, components, {}
        minion.fake(apiserver.request, self.get)

    def get(self, component, path, **_):
        found = self.stored.get("nodes" if "nodes" in path else path.rpartition("/")[0].rpartition("/")[2])
        whole = found if found and {"items", "metadata"} & set(found) else {"spec": found}
        return {"status": 200 if found else 403, "body": json.dumps(whole)}

    def good(self, *layers, link="good"):
        for component in self.components(*layers).values():
            name = self.minion.run(store.prepare, component)
            for one in {"live", link}:
                store.promote(component["home"], name, one)

    def refused(self, *layers, name=A):
        component = self.components(*layers)[name]
        directory = self.minion.run(build.draft, component)
        try:
            return preflight_clients.refusals(component, directory)
        finally:
            shutil.rmtree(directory)


@pytest.fixture
def clients(node, components):
    return Clients(node, components)


def overrides(sentences):
    return [re.search(r'"ignore": \["([\w-]+)"\]', line)[1] for line in sentences]


# -- tokens -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("before", "after", "refused"),
    [
        ({}, {}, []),
        ({}, api(v=3), []),
        ({}, api(service_account_issuer=[ISSUER, "https://new"]), []),
        ({}, api(service_account_issuer=["https://new", ISSUER]), []),
        (api(service_account_issuer=["https://new", ISSUER]), api(service_account_issuer=[ISSUER, "https://new"]), []),
        (api(service_account_issuer=["https://new", ISSUER]), {}, ["issuers"]),
        ({}, api(service_account_issuer="https://new"), ["issuers"]),
        ({}, api(service_account_issuer=[f"https://new,{ISSUER}"]), ["issuers"]),
        ({}, {"cluster": {"domain": "k8s.local"}}, ["issuers"]),
        ({}, api(api_audiences=[ISSUER, "vault"]), []),
        ({}, api(api_audiences="vault"), ["audiences"]),
        (api(api_audiences=["a", "b"]), api(api_audiences="b"), ["audiences"]),
        (api(api_audiences=["a", "b"]), {}, ["audiences"]),
        (api(api_audiences=["a"]), api(api_audiences=["a"], service_account_issuer="https://new"), ["issuers"]),
        ({}, api(api_audiences="vault", service_account_issuer="https://new"), ["issuers"]),
    ],
    ids=str,
)
def test_an_issuer_or_audience_that_tokens_have_is_not_dropped(clients, before, after, refused):
    clients.good(before)
    found = clients.refused(after)
    assert overrides(found) == refused
    assert clients.refused(after, ignore(*refused)) == []
    assert [line for kind in refused for line in clients.refused(after, ignore(*{"issuers", "audiences"} - {kind}))] == found


def test_refusal_of_an_issuer_names_its_cause_and_the_fix(clients):
    clients.good()
    (line,) = clients.refused({"cluster": {"domain": "k8s.local"}})
    assert line.startswith(
        "kubernetes_controller:cluster:domain, by kubernetes_controller:apiserver:settings:service-account-issuer: issuer "
        f"{ISSUER} is live and not declared any more (declared: https://kubernetes.default.svc.k8s.local), so all "
    )
    both = f"declare [https://kubernetes.default.svc.k8s.local, {ISSUER}] as kubernetes_controller:apiserver:settings:service-acc"
    assert both in line and "run `salt-run k8s_rollout.rotate_issuer`" in line
    assert line.endswith('for one run: pillar=\'{"kubernetes_controller": {"rollout": {"ignore": ["issuers"]}}}\'.')
    (line,) = clients.refused(api(service_account_issuer="https://new"))
    assert line.startswith("kubernetes_controller:apiserver:settings:service-account-issuer: issuer https://kubernetes.default")


def test_only_what_was_good_is_protected(clients, certified):
    certified("10.8.0.101", "10.32.0.1", "10.96.0.1")
    changed = {"cluster": {"domain": "k8s.local", "service_cidr": "10.96.0.0/16", "pod_cidr": "10.201.0.0/16"}}
    assert [clients.refused(changed, name=name) for name in (A, C)] == [[], []], "nothing is there yet"
    clients.good(link="live")
    assert [clients.refused(changed, name=name) for name in (A, C)] == [[], []], "a first one that never passed its gate"
    clients.good()
    assert overrides(clients.refused(changed)) == ["issuers", "service-cidr"]
    assert overrides(clients.refused(changed, name=C)) == ["pod-cidr"]
    assert clients.refused(changed, name="kube-scheduler") == []


def test_the_key_that_signs_is_accepted_until_another_one_signs(clients, node, material, new_authority):
    clients.good()
    pair = new_authority("sa").issue("sa")
    node.opts["pillar"][PKI] |= {"service-account.key": pair.key, "service-account.pub": pair.crt}
    (line,) = clients.refused()
    assert line.startswith(
        "kubernetes_controller:apiserver:settings:service-account-key-file: the key that signs service account"
    )
    assert overrides([line]) == ["service-account-key"]
    assert clients.refused(ignore("service-account-key")) == []
    node.opts["pillar"][PKI]["service-account.pub"] = pair.crt + material["service-account.pub"]
    assert clients.refused() == [], "a rotation's second step"
    clients.good()
    node.opts["pillar"][PKI]["service-account.pub"] = pair.crt
    assert clients.refused() == [], "and its third"


# -- CAs --------------------------------------------------------------------------------------------------------------

SIGNER_OFF = {"pki": {"authorities": {"signer": {"enabled": False}}}}


def trusting(node, **texts):
    node.opts["pillar"][PKI] |= {f"{name.replace('_', '-')}-ca.crt": text for name, text in texts.items()}


def test_a_ca_that_vouches_for_clients_is_not_switched_off(clients):
    assert clients.refused(SIGNER_OFF) == [], "a first rollout"
    clients.good()
    (line,) = clients.refused(SIGNER_OFF)
    assert line.startswith("kubernetes_controller:pki (kube-apiserver): client-ca-file loses CN=signer-ca, serial ")
    assert "kubelet-certificate-authority loses CN=signer-ca, " in line and "requestheader" not in line
    assert "`salt-run k8s_rollout.rotate_ca NAME`" in line and "files:client-ca.crt:pki" in line
    assert overrides([line]) == ["client-ca"]
    assert clients.refused(SIGNER_OFF, ignore("client-ca")) == []


def test_disabled_ca_stays_trusted_with_the_settings_that_the_refusal_names(clients, node, material):
    clients.good()
    node.opts["pillar"][PKI]["former-signer.crt"] = material["signer-ca.crt"]
    row = {"pki": ["kubernetes-ca.crt", "former-signer.crt"]}
    assert clients.refused(SIGNER_OFF, {"apiserver": {"files": {"client-ca.crt": row, "kubelet-ca.crt": row}}}) == []


@pytest.mark.parametrize("name", ["kubernetes", "signer", "front-proxy"])
@pytest.mark.parametrize("subject", ["another", "of the same name"])
def test_another_ca_is_refused_and_each_step_of_its_rotation_is_not(clients, node, material, new_authority, name, subject):
    new = new_authority("another" if subject == "another" else f"{name}-ca").crt
    old = material[f"{name}-ca.crt"]
    clients.good()
    trusting(node, **{name: new})
    assert overrides(clients.refused()) == ["client-ca"]
    assert clients.refused(ignore("client-ca")) == []
    for text in (old + new, new + old):  # trust and sign
        trusting(node, **{name: text})
        assert clients.refused() == []
        clients.good()
    trusting(node, **{name: new})  # drop
    assert overrides(clients.refused()) == ["client-ca"] * (subject == "another")


def test_a_cluster_of_one_is_as_strict_with_its_ca(clients, node, new_authority):
    alone = {"controllers": {"controller-2": None, "controller-3": None}}
    clients.good(alone)
    trusting(node, kubernetes=new_authority("kubernetes-ca").crt)
    assert overrides(clients.refused(alone)) == ["client-ca"]


def test_expired_ca_may_be_dropped(clients, node, material, new_authority):
    expired = new_authority("kubernetes-ca", days=(-9, -1))
    trusting(node, kubernetes=material["kubernetes-ca.crt"] + expired.crt)
    clients.good()
    trusting(node, kubernetes=material["kubernetes-ca.crt"])
    assert clients.refused() == []
    trusting(node, kubernetes=expired.crt)
    assert overrides(clients.refused()) == ["client-ca"]
    trusting(node, kubernetes="garbage", signer="garbage")
    assert clients.refused() == [], "which is told by itself"


def test_no_ca_at_all_is_a_loss_but_for_kubelets(clients):
    clients.good()
    (line,) = clients.refused(api(client_ca_file=None))
    assert "client-ca-file loses CN=kubernetes-ca, serial " in line and " and CN=signer-ca, serial " in line
    assert clients.refused(api(kubelet_certificate_authority=None)) == []


# -- ranges -----------------------------------------------------------------------------------------------------------


def ranges(services="10.32.0.0/16", pods="10.200.0.0/16"):
    own = {"apiserver": {"settings": {"advertise-address": "fd00::1"}}} if services.startswith("fd") else {}  # the same family
    return {"cluster": {"service_cidr": services, "pod_cidr": pods}, **own}


@pytest.mark.parametrize(
    ("before", "after", "refused"),
    [
        ("10.32.0.0/16", "10.32.0.0/16,fd01::/112", False),
        ("10.32.0.0/16", "10.96.0.0/16", True),
        ("10.32.0.0/16", "10.32.0.0/15", True),
        ("10.32.0.0/16", "10.32.0.0/24", True),
        ("10.32.0.0/16,fd01::/112", "10.32.0.0/16", True),
        ("fd01::/112", "fd01:0::/112", False),
        ("fd01::/112", "fd01::/112,10.32.0.0/16", False),
    ],
)
def test_the_service_range_is_kept_and_may_get_a_second_family(clients, before, after, refused):
    clients.good(ranges(before))
    found = clients.refused(ranges(after))
    assert overrides(found) == ["service-cidr"] * refused
    for line in found:
        assert line.startswith(f"kubernetes_controller:cluster:service_cidr: {', '.join(after.split(','))} is declared, ")
        assert "https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/" in line
    assert clients.refused(ranges(after), ignore("service-cidr")) == []


def test_service_range_that_the_cluster_has_stored_may_correct_the_flag(clients):
    clients.good(ranges("10.96.0.0/16"))
    assert overrides(clients.refused()) == ["service-cidr"]
    clients.stored["servicecidrs"] = {"cidrs": ["10.32.0.0/16"]}
    assert clients.refused() == []
    (line,) = clients.refused(ranges("10.97.0.0/16"))
    assert "10.97.0.0/16 is declared, 10.32.0.0/16 is live." in line


def test_a_service_range_that_the_cluster_leaves_may_go_but_not_the_address_in_use(clients, certified):
    certified(*NAMES)
    clients.good()
    spec = {"cidrs": ["10.32.0.0/16"]}
    clients.stored |= {"servicecidrs": {"metadata": {}, "spec": spec}, "services": {"clusterIPs": ["10.32.0.1"]}}
    (line,) = clients.refused(ranges("10.96.0.0/16"))
    assert "begin with `kubectl delete servicecidr kubernetes --wait=false`" in line
    clients.stored["servicecidrs"] = {"metadata": {"deletionTimestamp": "2026-12-18T16:00:00Z"}, "spec": spec}
    assert clients.refused(ranges("10.96.0.0/16")) == []
    certified(*NAMES[:-1], "10.96.0.1")
    (line,) = clients.refused(ranges("10.96.0.0/16"))
    assert "the declared certificate is not valid for 10.32.0.1, so" in line


@pytest.mark.parametrize(
    ("before", "after", "refused"),
    [
        ("10.200.0.0/16", "10.200.0.0/15", False),
        ("10.200.0.0/16", "10.200.0.0/16,fd02::/48", False),
        ("10.200.0.0/16,fd02::/56", "10.200.0.0/16,fd02::/48", False),
        ("10.200.0.0/16", "10.201.0.0/16", True),
        ("10.200.0.0/16", "10.200.0.0/17", True),
        ("10.200.0.0/16", "fd02::/48,10.200.0.0/16", True),
        ("10.200.0.0/16,fd02::/48", "10.200.0.0/16", True),
    ],
)
def test_the_pod_range_still_contains_what_nodes_hold(clients, before, after, refused):
    clients.good(ranges(pods=before))
    found = clients.refused(ranges(pods=after), name=C)
    assert overrides(found) == ["pod-cidr"] * refused
    for line in found:
        assert line.startswith("kubernetes_controller:cluster:pod_cidr: ")
    assert clients.refused(ranges(pods=after), ignore("pod-cidr"), name=C) == []


def test_a_pod_range_that_is_not_handed_out_may_change(clients):
    off = {"controller_manager": {"settings": {"allocate-node-cidrs": False}}}
    clients.good(off)
    assert clients.refused(ranges(pods="10.201.0.0/16"), name=C) == []
    clients.good()
    assert clients.refused(off, ranges(pods="10.201.0.0/16"), name=C) == []


def test_reenabled_pod_range_must_match_the_one_that_nodes_have(clients):
    """In two rollouts: nothing is handed out, and then another range."""
    clients.good({"controller_manager": {"settings": {"allocate-node-cidrs": False}}})
    moved = ranges(pods="10.77.0.0/16")
    assert clients.refused(moved, name=C) == [], "the API server cannot be asked"
    spec = [{}, {"podCIDRs": ["10.200.1.0/24"]}, {"podCIDRs": ["10.200.2.0/24"]}]
    clients.stored["nodes"] = {"items": [{"metadata": {"name": f"worker-{n}"}, "spec": one} for n, one in enumerate(spec)]}
    (line,) = clients.refused(moved, name=C)
    assert "10.77.0.0/16 is declared, 10.200.1.0/24 is what node worker-1 has, and is not within it." in line
    assert overrides([line]) == ["pod-cidr"]
    assert clients.refused(moved, ignore("pod-cidr"), name=C) == []
    assert clients.refused(name=C) == clients.refused(ranges(pods="10.200.0.0/15"), name=C) == []


# -- the port ---------------------------------------------------------------------------------------------------------


def test_a_port_that_clients_ask_at_is_not_left(clients):
    layer = {"apiserver": {"port": 7443}}
    assert clients.refused(layer) == [], "a first rollout"
    clients.good()
    (line,) = clients.refused(layer)
    assert line.startswith("kubernetes_controller:apiserver:port: 7443 is declared, 6443 is live: nothing would listen there")
    assert "load balancer (kubernetes_controller:endpoint) that forwards to both ports" in line
    assert overrides([line]) == ["api-port"]
    assert clients.refused(layer, ignore("api-port")) == []


@pytest.mark.parametrize("everywhere", ["0.0.0.0", "::", None])
def test_addresses_that_nobody_would_hear_at_any_more_are_a_warning(clients, node, everywhere):
    def said(*layers, name=A):
        found = node.problems(clients.components(*layers)[name])
        assert found["errors"] == []
        return found["warnings"]

    assert said() == [], "a first rollout"
    wide = api(bind_address=everywhere)
    clients.good(wide)
    assert said(wide) == said(name=C) == []
    (line,) = said()
    assert line.startswith("kubernetes_controller:apiserver:settings:bind-address: the API server listens at all addresses of")
    assert "only at 10.8.0.101. " in line
    clients.good()
    assert said() == said(wide) == []


# -- names in the certificate -----------------------------------------------------------------------------------------

NAMES = ["kubernetes", "controller-1", "k8s.example.com", "10.8.0.101", "10.32.0.1"]


@pytest.fixture
def certified(node, authorities):
    """A function that declares a certificate of the API server with these names."""

    def declare(*names, name="apiserver", days=(-1, 365)):
        pair = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], names, days)
        node.opts["pillar"][PKI] |= {f"{name}.crt": pair.crt, f"{name}.key": pair.key}

    return declare


def test_the_address_of_the_service_stays_in_the_certificate(clients, certified):
    certified(*NAMES)
    clients.good()
    assert clients.refused() == []
    certified(*NAMES, "10.96.0.1")
    assert clients.refused() == []
    certified(*NAMES[:-1], "10.96.0.1")
    (line,) = clients.refused()
    assert line.startswith(
        "kubernetes_controller:pki:certificates:apiserver:sans (kube-apiserver, tls.crt): the declared certificate is not valid "
        "for 10.32.0.1, so clients would refuse it. Add the names to this list"
    )
    assert "pillar=" not in line, "what cannot be right has no override"
    (line,) = clients.refused(ranges("10.96.0.0/16"), ignore("service-cidr", "names"))
    assert "not valid for 10.32.0.1, so" in line


def test_the_first_certificate_of_a_node_is_valid_for_the_address_at_which_pods_ask(clients, certified, node):
    certified(*NAMES[:-1])
    (line,) = clients.refused()
    assert line.startswith(
        "kubernetes_controller:pki:certificates:apiserver:sans (kube-apiserver, tls.crt): the declared certificate is not valid "
        "for 10.32.0.1, so clients would refuse it. Add the names to this list"
    )
    assert overrides([line]) == ["names"]
    assert clients.refused(ignore("names")) == clients.refused(name=C) == []
    assert clients.refused(api(tls_cert_file=None)) == [], "it makes its own"
    clients.good()
    assert clients.refused(api(v=3)) == [], "a cluster that works without goes on"
    certified(*NAMES)
    assert clients.refused(ranges("10.32.0.0/16,fd01::/112")) == [], "the Service has no address of the second family"
    node.opts["pillar"][PKI]["apiserver.crt"] = "garbage"
    assert clients.refused() == [], "which is told by itself"


def test_it_is_the_cluster_that_knows_the_address_of_the_service(clients, certified):
    certified(*NAMES, "10.96.0.1")
    clients.good(ranges("10.96.0.0/16"))  # the flag was changed, the Service was not
    clients.stored |= {"services": {"clusterIPs": ["10.32.0.1"]}, "servicecidrs": {"cidrs": ["10.32.0.0/16"]}}
    certified(*NAMES)
    assert clients.refused() == [], "10.96.0.1 is nobody's"
    certified(*NAMES[:-1], "10.96.0.1")
    (line,) = clients.refused(ranges("10.96.0.0/16"))
    assert "not valid for 10.32.0.1, so" in line


def test_a_name_that_clients_may_use_is_not_dropped(clients, certified, node):
    certified(*NAMES)
    clients.good()
    certified("kubernetes", "controller-1", "10.8.0.101", "10.32.0.1")
    (line,) = clients.refused()
    assert "not valid for k8s.example.com, so" in line
    assert overrides([line]) == ["names"]
    assert clients.refused(ignore("names")) == []
    certified("KUBERNETES", "controller-1", "*.example.com", *NAMES[3:])
    assert clients.refused() == []
    node.opts["pillar"][PKI]["apiserver.crt"] = "garbage"
    assert clients.refused() == [], "which is told by itself"


def test_missing_certificate_names_are_one_short_error_on_all_controllers(clients, certified):
    """It was three, with up to a dozen names, and each node's own among them."""
    certified(*NAMES, "localhost", "127.0.0.1", "kubernetes.default", "kubernetes.default.svc")
    clients.good()
    certified("api.example.org")
    (line,) = clients.refused()
    assert "not valid for {address}, 10.32.0.1, kubernetes, {id} and 5 more, so clients would refuse it." in line
    assert "controller-1" not in line and "10.8.0.101" not in line
    assert len(line) < 330


def test_the_former_address_of_the_node_is_no_loss(clients, certified):
    certified(*NAMES)
    clients.good()
    certified("kubernetes", "controller-1", "k8s.example.com", "10.8.0.111", "10.32.0.1")
    assert clients.refused({"controllers": {"controller-1": "10.8.0.111"}}) == []


def test_a_name_may_move_to_a_certificate_of_its_own_and_an_address_may_not(clients, certified):
    certified(*NAMES)
    clients.good()
    certified("kubernetes", "controller-1", *NAMES[3:])
    certified("k8s.example.com", name="public")
    files = {"public.crt": {"pki": ["public.crt"]}, "public.key": {"pki": ["public.key"]}}
    own = {"apiserver": {"files": files, "settings": {"tls-sni-cert-key": "{live}/public.crt,{live}/public.key"}}}
    assert clients.refused(own) == []
    certified("kubernetes", "controller-1", "10.8.0.101")
    certified("k8s.example.com", "10.32.0.1", name="public")
    (line,) = clients.refused(own)
    assert "not valid for 10.32.0.1" in line


# -- what is adopted, and what the others have ------------------------------------------------------------------------


@pytest.mark.parametrize("form", ["--{}={}", "--{}\0{}"])
def test_what_is_adopted_is_protected_by_the_flags_of_its_process(clients, node, tmp_path, form):
    flags = {"service-account-issuer": "https://controller-1:6443", "v": "2", "service-cluster-ip-range": "10.32.0.0/24"}
    words = [word for item in flags.items() for word in form.format(*item).split("\0")]
    binary = tmp_path / A
    shutil.copy(os.path.realpath(sys.executable), binary)
    code = ["-c", "import sys, time; print(1, flush=True); time.sleep(60)", *words, "--profiling"]
    with subprocess.Popen([binary, *code], stdout=subprocess.PIPE, env={"PYTHONHOME": sys.base_prefix}) as process:
        process.stdout.readline()
        running = Process("active", process.pid, binary=str(binary))
        unit = node.fake(processes.of_unit, return_value=running)
        try:
            adopt = {"rollout": {"adopt": True}}
            assert clients.refused() == [], "it is not touched"
            assert overrides(clients.refused(adopt)) == ["issuers", "service-cidr"]
            same = [api(service_account_issuer="https://controller-1:6443"), ranges("10.32.0.0/24")]
            assert clients.refused(adopt, *same) == []
            unit.return_value = running._replace(binary="/usr/bin/other")
            assert clients.refused(adopt) == []
        finally:
            process.kill()


@pytest.fixture
def records(clients, node):
    """What the others published: a dictionary in the place of etcd."""
    etcd = {}
    node.fake(etcdctl.get, side_effect=lambda component, prefix, directory=None: etcd)
    node.fake(neighbours.neighbours, return_value=OTHERS)
    of_others = (
        etcd_safety.access,
        published.not_accepted,
        etcd_safety.refusals,
    )
    for function in (
        ports.conflicts,
        capacity.free_space,
        host.masked,
        units.refusals,
        *of_others,
    ):
        node.fake(function, return_value=[])
    node.fake(host.skewed_clocks, return_value=[])
    node.fake(skew.version_refusals, return_value=[])

    def publish(*layers, minions=OTHERS):
        components = clients.components(*layers)
        drafts = {name: node.run(build.draft, component) for name, component in components.items()}
        text = json.dumps(trust.accepts(components, drafts))
        for directory in drafts.values():
            shutil.rmtree(directory)
        etcd.update({f"/kubernetes_controller/accepts/{minion}": text for minion in minions})

    return publish


def checked(clients, *layers, changing=(A, C)):
    components = clients.components(*layers)
    return by_severity(clients.minion.run(suite.check, {name: components[name] for name in changing}, components))["errors"]


def test_a_node_that_joins_has_what_clients_of_the_others_hold_on_to(clients, records):
    changed = [api(service_account_issuer=[ISSUER, "https://old"]), ranges("10.32.0.0/24", "10.201.0.0/16")]
    records(*changed)
    found = checked(clients)
    assert sorted(overrides(found)) == ["issuers", "pod-cidr", "service-cidr"]
    assert all("is live on controller-2" in line for line in found)
    assert checked(clients, *changed) == []
    assert checked(clients, ignore("issuers", "pod-cidr", "service-cidr")) == []
    clients.good()
    assert checked(clients) == [], "its own say what counts"


def rooted(*names):
    """Return the layer in which pods get these CAs."""
    files = {"root-ca.crt": {"pki": list(names)}}
    return {"controller_manager": {"files": files, "settings": {"root-ca-file": "{live}/root-ca.crt"}}}


def test_pods_get_a_ca_that_vouches_for_the_api_server(clients, records):
    strange = rooted("signer-ca.crt")
    for _ in range(2):  # in a first rollout, and on a node that serves
        assert checked(clients, rooted("kubernetes-ca.crt", "signer-ca.crt")) == []
        (line,) = checked(clients, strange)
        assert line.startswith("kubernetes_controller:controller_manager:settings:root-ca-file: pods get this file as the API")
        assert overrides([line]) == ["client-ca"]
        assert checked(clients, strange, ignore("client-ca")) == []
        clients.good()
    assert len(checked(clients, strange, changing=[C])) == 1, "the API server stays as it is"
    clients.good(strange)
    assert checked(clients, strange, {"controller_manager": {"settings": {"v": 3}}}) == [], "a cluster that works so goes on"


def test_root_ca_verifies_a_certificate_served_with_its_intermediate(new_authority):
    root = new_authority("company-root")
    middle = new_authority("company-k8s", root)
    served = middle.issue("kube-apiserver", ["serverAuth"]).crt
    assert pem.vouches(root.crt, served + middle.crt) and pem.vouches(middle.crt, served + middle.crt)
    assert pem.vouches(middle.crt, served) and not pem.vouches(root.crt, served)
    assert pem.vouches("", served) and pem.vouches(root.crt, "garbage"), "which is told by itself"


def test_a_record_of_an_older_formula_refuses_nothing(clients, records, node):
    node.fake(etcdctl.get, side_effect=lambda *_: {"/kubernetes_controller/accepts/controller-2": "{}"})
    assert checked(clients) == []


def test_the_preflight_tells_what_would_be_cut_off_also_in_test_mode(clients, node, records, testmode):
    clients.good()
    node.fake(foreign.process, return_value=None)
    components = clients.components(
        {"cluster": {"domain": "k8s.local", "service_cidr": "10.96.0.0/16", "pod_cidr": "10.201.0.0/16"}}
    )
    ret = node.state("k8s_preflight.passed", "fits together", test=testmode, components=components)
    assert (ret.result, ret.changes) == (False, {})
    lines = ret.comment.splitlines()
    assert sorted(overrides(lines[:-1])) == ["issuers", "pod-cidr", "service-cidr"]
    assert lines[-1] == "Nothing was touched."


@pytest.mark.parametrize(
    ("sans", "lost"), [(["DNS:k8s.example.org"], "{address}, 10.32.0.1, kubernetes, {id}, so"), (["DNS:kubernetes"], "")]
)
def test_dry_run_checks_the_names_of_a_future_certificate_but_not_its_dates(clients, node, records, certified, sans, lost):
    certified("kubernetes", "controller-1", "10.8.0.101", "10.32.0.1", days=(-9, -1))
    clients.good()
    certified("what a refused rollout left")
    node.fake(foreign.process, return_value=None)
    same = [] if lost else ["DNS:controller-1", "IP:10.8.0.101", "IP:10.32.0.1"]
    told = dict.fromkeys(["apiserver.crt", "apiserver.key"], {"sans": [*sans, *same], "key": ""})
    node.opts["pillar"]["kubernetes_controller_coming"] = {"controller-1": told}
    ret = node.state("k8s_preflight.passed", "fits together", test=True, components=clients.components())
    assert ret.result is not bool(lost), ret.comment
    assert f"the declared certificate is not valid for {lost}" in ret.comment or not lost


def test_a_test_run_judges_no_certificate_that_a_refused_first_rollout_left(clients, node, records, certified):
    certified("what a refused rollout left")
    node.fake(foreign.process, return_value=None)
    node.fake(neighbours.neighbours, return_value={})
    sans = [f"{'IP' if name[0] == '1' else 'DNS'}:{name}" for name in NAMES]
    for told, said in (({}, "not valid for {address}, 10.32.0.1"), (dict.fromkeys(["apiserver.crt", "apiserver.key"], sans), "")):
        coming = {name: {"sans": names, "key": ""} for name, names in told.items()}
        node.opts["pillar"]["kubernetes_controller_coming"] = {"controller-1": coming}
        ret = node.state("k8s_preflight.passed", "fits together", test=True, components=clients.components())
        assert said in ret.comment
        assert ("the declared certificate" in ret.comment) is bool(said), ret.comment


# -- the address that the controllers share -----------------------------------------------------------------------------


@pytest.fixture
def shared(node):
    """Return a function: what is said of a port (and other arguments) where the load balancer listens at 6443."""
    node.fake(vip.is_here, return_value=True)

    def asked(port, live=6443, **more):
        return preflight_address.refusals("10.8.0.100", "tap0", [], port, live, **more)

    return asked


def test_the_port_of_the_shared_address_stays_unless_the_operator_says_so(shared):
    (said,) = shared(8443)
    assert "kubernetes_controller:endpoint:port: 8443 is declared, 6443 is live" in said
    assert '"ignore": ["api-port"]' in said
    assert (shared(6443), shared(8443, ignore=["api-port"]), shared(8443, live=None)) == ([], [], [])


def test_a_former_controller_hears_who_has_the_address_until_it_has_none_for_certain(node, disk, components):
    api = components({"controllers": {"controller-3": None}}, binaries=False)["kube-apiserver"]
    place = Path(api["home"], "endpoint/live/endpoint.json")
    place.parent.mkdir(parents=True)

    def written(*left):
        peers = node.run(vip.peers, api, left)
        words = {"id": "controller-1", "controllers": {"controller-1": "10.8.0.101"}, "peers": peers, "interface": "tap0"}
        made = node.run(balancer.contents, api, {**words, "address": "10.8.0.100", "port": 6443, "api_port": 6443})
        assert all(f"        {peer}\n" in made["keepalived.conf"].text for peer in peers)
        place.write_text(made[place.name].text)
        return peers

    assert written() == ["10.8.0.102"]
    place.write_text(place.read_text().replace('"10.8.0.102"', '"10.8.0.102", "10.8.0.103"'))
    assert written() == written() == ["10.8.0.102", "10.8.0.103"]
    assert written("10.8.0.103") == written() == ["10.8.0.102"]


@pytest.mark.parametrize(("owner", "free"), [("10.8.0.103", True), ("10.8.0.77", False)])
def test_former_controller_may_hold_the_address_but_a_stranger_is_refused(node, owner, free):
    known = ("10.8.0.102", "10.8.0.103", "10.8.0.77")
    macs = {address: {f"02:{address[-2:]}"} for address in known}
    node.fake(vip.is_here, return_value=False)
    node.fake(link.route, return_value={"dev": "tap0", "prefsrc": "10.8.0.101"})
    node.fake(link.claimants, return_value={**macs, "10.8.0.100": macs[owner]})
    said = preflight_address.refusals("10.8.0.100", "tap0", ["10.8.0.102", "10.8.0.103"], 6443, None)
    assert said == [] if free else "`salt MINION state.apply kubernetes_controller.clean`" in said[0]


def test_a_new_controller_is_not_unwell_while_it_waits_to_share_the_address(node, components):
    node.fake(processes.of_unit, return_value=Process("inactive", pid=0, started=0.0))
    api = components(binaries=False)["kube-apiserver"]
    for place, ok in (("10.8.0.101", False), ("10.8.0.109", True)):
        node.fake(cluster_mark.mark, return_value={"state": "founded", "nodes": {"controller-1": place}})
        assert node.run(vip.probe, {"address": "10.8.0.100", "port": 6443}, api).ok is ok


@pytest.mark.parametrize(("ignore", "here", "ok"), [([], False, False), (["api-port"], False, True), (["api-port"], True, False)])
def test_while_the_port_moves_only_the_node_that_has_the_address_is_asked_there(node, components, ignore, here, ok):
    node.fake(processes.of_unit, return_value=Process("active", pid=1, started=1.0))
    node.fake(vip.is_here, return_value=here)

    def request(address, *_, **__):
        if address != "127.0.0.1":
            raise https.NoAnswer("Connection refused")
        return {"status": 200}

    node.fake(https.request, side_effect=request)
    api = components({"rollout": {"ignore": ignore}}, binaries=False)["kube-apiserver"]
    assert node.run(vip.probe, {"address": "10.8.0.100", "port": 8443}, api).ok is ok
