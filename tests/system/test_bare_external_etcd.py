"""
An etcd cluster that somebody else runs: three members with TLS and a CA that the formula never sees the key of.

Then its data move to members that the formula manages, by the commands of the docs.
"""

import re

UNIT, PORT = "somebody-elses-etcd", 12379
BROUGHT = "/srv/kubernetes_controller/pki/brought"
OWN = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"]


def test_a_control_plane_stands_on_an_etcd_that_somebody_else_runs(bare_shared, external_etcd, new_authority):
    ca, certificates = new_authority("somebody-else"), {}
    for node in bare_shared.nodes:
        pair = ca.issue("member", ["serverAuth", "clientAuth"], [node.address])
        pem = {"ca": ca.crt, "server": pair.crt, "server_key": pair.key, "peer": pair.crt, "peer_key": pair.key}
        certificates[node.name] = pem
    servers = external_etcd(bare_shared, PORT, certificates)
    bare_shared.pillar({"etcd": {"managed": False, "servers": servers}})

    # What is not brought yet is asked for by name and place.
    refused, name = bare_shared.steps(), "apiserver-etcd-client.crt"
    assert not refused.ok
    assert (
        f"{name} is declared as brought, but missing. Put it at {BROUGHT}/controller-1/{name} or {BROUGHT}/{name}."
        in refused.comments
    )

    client = ca.issue("kube-apiserver")
    bare_shared.brought({"etcd-ca.crt": ca.crt, name: client.crt, "apiserver-etcd-client.key": client.key})
    done = bare_shared.orchestrate()
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-2000:]
    status, table = bare_shared.health()
    assert status == 0, table
    for node in bare_shared.nodes:
        assert list(table[node.name]) == [*OWN, *(f"etcd {server}" for server in servers)]
        assert not (node.root / "etc/systemd/system/etcd.service").exists()
        assert not (node.root / "var/lib/kubernetes-etcd").exists()
        assert node.exec(["pgrep", "-x", "etcd"]).stdout.split() == [main_pid(node)]
    assert not list((bare_shared.lab.master.root / "srv/kubernetes_controller/pki/authorities").glob("etcd-ca*"))
    bare_shared.kubectl("create", "configmap", "kept-outside")

    # A change is rehearsed on a copy of its data, by an etcd of the formula's own binaries.
    bare_shared.pillar({"etcd": {"managed": False, "servers": servers}, "scheduler": {"settings": {"v": 3}}})
    changed = bare_shared.orchestrate(sls=["k8s_rollout.deploy"])
    assert changed.returncode == 0, changed.stdout[-3000:] + changed.stderr[-2000:]
    passed = "kube-scheduler passed on a copy of the data, with kube-apiserver, kube-controller-manager as live"
    assert changed.stdout.count(passed) == len(bare_shared.nodes)
    assert not [node for node in bare_shared.nodes if (node.root / "run/kubernetes-rehearsal").exists()]

    # One member goes: the control plane serves on, and health names the one that is gone.
    bare_shared.nodes[2].exec(["systemctl", "stop", UNIT])
    status, table = bare_shared.health(tries=1)
    assert status != 0
    for said in table.values():
        assert [who for who, line in said.items() if not line.startswith("ok")] == [f"etcd {servers[2]}"], said
    assert "kept-outside" in bare_shared.kubectl("get", "configmap", "kept-outside").stdout


def test_its_data_move_to_members_that_the_formula_manages(bare_shared, code_blocks):
    blocks = {words: text for words, text in code_blocks("docs/external-etcd.md") if "external:" in words}
    node, *_ = bare_shared.nodes
    master = bare_shared.lab.master
    for one in bare_shared.nodes:
        one.exec(["bash", "-ec", blocks["bash external: every controller, stop"]])
    node.exec(["bash", "-ec", blocks["bash external: one controller, snapshot"]])
    (master.root / "root/etcd.db").write_bytes((node.root / "root/etcd.db").read_bytes())
    master.exec(["bash", "-ec", "cd /root\n" + blocks["bash external: master, file"]])
    for one in bare_shared.nodes:
        one.exec(["systemctl", "stop", UNIT], check=False)
    bare_shared.pillar({"etcd": {"managed": True}})
    command = blocks["bash external: master"].split()
    asked = bare_shared.orchestrate(sls=command[1:])
    assert asked.returncode == 0
    done = bare_shared.orchestrate(sls=[*command[1:], re.search(r"confirm=\w+", asked.stdout)[0]])
    assert done.returncode == 0
    assert "kept-outside" in bare_shared.kubectl("get", "configmap", "kept-outside").stdout
    status, table = bare_shared.health()
    assert status == 0, table
    assert all("etcd" in said for said in table.values())


def main_pid(node):
    return node.exec(["systemctl", "show", "--value", "-p", "MainPID", UNIT]).stdout.strip()
