"""The Corefile and the objects of CoreDNS follow from the pillar."""

import re

import pytest
import yaml

from k8s_core.model.config import resolve
from k8s_core.model.config.derive import coredns
from k8s_core.model.nodes import displacement, dns_change, dns_objects, drain
from tests.support import ROOT
from tests.support.simulated.simulated_pillar import DEFAULTS


def config(**pillar):
    return resolve.resolve(DEFAULTS, {"controllers": {"c1": "10.8.0.1"}, "etcd": {"managed": True}, **pillar})


def lines(**settings):
    return [line.strip() for line in coredns.corefile(config(coredns={"managed": True, **settings})).splitlines()]


def test_key_is_off_by_default_and_forwards_like_the_node():
    assert config()["coredns"]["managed"] is False
    assert "forward . /etc/resolv.conf {" in lines()


def test_spelling_and_order_restart_no_pod():
    one = lines(forwarders=["10.0.0.1", "[fd00::1]:5353"], zones={"a.test": ["10.0.0.2"], "b.test": {"forwarders": "10.0.0.3"}})
    other = lines(forwarders="10.0.0.1:53 [FD00:0::1]:5353", zones={"B.test.": "10.0.0.3", "a.test": "10.0.0.2"})
    assert one == other and "forward . 10.0.0.1 [fd00::1]:5353 {" in one


def test_zone_above_the_domain_does_not_hide_services():
    assert "cluster.local:53 {" in lines(zones={"local": "10.0.0.2"})
    assert "cluster.local:53 {" not in lines(zones={"ster.local": "10.0.0.2"})


@pytest.mark.parametrize(
    ("zone", "ranges"),
    [
        ("10.in-addr.arpa", "10.32.0.0/16 10.200.0.0/14"),
        ("In-Addr.Arpa.", "10.32.0.0/16 10.200.0.0/14"),
        ("arpa", "10.32.0.0/16 fd00:1::/112 10.200.0.0/14 fd00:2::/56"),
        ("7.32.10.in-addr.arpa", "10.32.0.0/16"),
        ("203.10.in-addr.arpa", "10.200.0.0/14"),
        ("d.f.ip6.arpa", "fd00:1::/112 fd00:2::/56"),
        ("2.0.0.0.0.0.d.f.ip6.arpa", "fd00:2::/56"),
        *((zone, "") for zone in ("204.10.in-addr.arpa", "8.10.in-addr.arpa", "0-25.0.32.10.in-addr.arpa", "home.arpa", "10")),
    ],
)
@pytest.mark.parametrize("content", ["10.0.0.2", {"text": "forward . 10.0.0.2"}])
def test_reverse_zone_answers_for_the_ranges_of_the_cluster_in_it(zone, ranges, content):
    cluster = {"service_cidr": "10.32.0.0/16,fd00:1::/112", "pod_cidr": "10.200.0.0/14,fd00:2::/56"}
    text = coredns.corefile(config(cluster=cluster, coredns={"managed": True, "zones": {zone: content}}))
    assert re.findall(r"kubernetes cluster.local (.*) \{", text)[1:] == ([ranges] if ranges else [])


def test_copied_block_keeps_its_own_plugin_for_errors():
    assert lines(zones={"corp.test": {"text": "errors\ncache 30\nforward . 10.0.0.2"}}).count("errors") == 2


def test_pillar_knows_the_objects_that_it_must_not_declare_twice():
    server = coredns.server(config())
    documents = [*dns_objects.access(), dns_objects.service(server), dns_objects.budget(2), dns_objects.deployment({}, 2)]
    versions = {(own["kind"], own["metadata"].get("namespace"), own["metadata"]["name"]): own["apiVersion"] for own in documents}
    assert versions == coredns.OWN_OBJECTS


def test_service_has_the_address_and_families_of_the_cluster():
    ranges = {"service_cidr": "10.96.0.0/16,fd00:1::/112", "pod_cidr": "10.200.0.0/16,fd00:2::/56"}
    single, dual = (dns_objects.service(coredns.server(config(cluster=cluster)))["spec"] for cluster in ({}, ranges))
    assert (single["clusterIP"], single.get("ipFamilyPolicy")) == ("10.32.0.10", None)
    assert (dual["clusterIP"], dual["ipFamilyPolicy"]) == ("10.96.0.10", "PreferDualStack")


def test_leftover_test_pod_counts_for_no_budget_and_no_drain():
    template = dns_objects.template(coredns.server(config()))
    metadata, selector = dns_objects.test_pod(template, 60)["metadata"], dns_objects.budget(2)["spec"]["selector"]
    assert displacement.matches(selector, template["metadata"]["labels"]) and not displacement.matches(
        selector, metadata["labels"]
    )
    assert drain.is_test_pod({"metadata": metadata | {"namespace": coredns.NAMESPACE}})


def test_example_of_the_manual_is_checked_by_the_names_that_it_promises():
    example = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/dns.md").read_text(), re.S)[1]
    cfg = config(**yaml.safe_load(example)["kubernetes_controller"])
    assert {name: answer.name for name, answer in dns_change.questions(cfg, ["cluster.local"]).items()} == {
        **dict.fromkeys(["kubernetes.default.svc.cluster.local", "1.0.32.10.in-addr.arpa", "example.com"], "ADDRESS"),
        **dict.fromkeys(["db.corp.example.com", "db.lab.example.com"], "ADDRESS"),
        **dict.fromkeys(["corp.example.com", "secure.example.com"], "NEGATIVE"),
    }
