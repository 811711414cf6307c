"""A first rollout behind a firewall that drops VRRP, on IPv6."""

import vrrp
from kclab import packages

ADDRESS = "fd10:8::100"


def test_first_rollout_fails_until_vrrp_passes(bare):
    packages.offer(bare.lab, ["haproxy", "keepalived"])
    bare.pillar(
        {
            "controllers": {node.name: node.ipv6 for node in bare.nodes},
            "cluster": {"pod_cidr": "fd10:200::/48", "service_cidr": "fd10:32::/112"},
            "endpoint": {"managed": True, "address": ADDRESS},
        }
    )
    try:
        for node in bare.nodes:
            vrrp.block(node, "output")
        result = bare.orchestrate(sls=["k8s_rollout.deploy"])
        assert result.returncode == 1
        assert "IP protocol 112" in " ".join(result.stdout.split())
        status, table = bare.health(tries=1)
        assert status == 1
        assert all(f"{ADDRESS} has 3 holders" in checks["endpoint"] for checks in table.values()), table
    finally:
        for node in bare.nodes:
            vrrp.allow(node)
    assert bare.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    status, table = bare.health()
    assert status == 0, table
    assert sum("this node has it" in checks["endpoint"] for checks in table.values()) == 1
