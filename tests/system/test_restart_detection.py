"""``Cluster.renewed``, on which every "nothing was touched" rests, reports crashes and forgives only a lost lease."""

SCHEDULER = "kube-scheduler"


def signal(node, component, name):
    node.exec(["systemctl", "kill", "--kill-whom=main", f"--signal={name}", component])


def wait_for_restart(cluster, before, place):
    cluster.wait_for("the restart", lambda: (now := cluster.processes()[place]) != before[place] and "MainPID=0" not in now)
    cluster.wait_for("health", lambda: cluster.health()[0] == 0)


def leader(cluster):
    words = ["get", "lease", "-n", "kube-system", SCHEDULER, "-o", "jsonpath={.spec.holderIdentity}"]
    return cluster.kubectl(*words).stdout.partition("_")[0]


def test_crash_is_reported(cluster):
    node, before = cluster.nodes[2], cluster.processes()
    for component in ("etcd", SCHEDULER):
        signal(node, component, "KILL")
        wait_for_restart(cluster, before, (node.name, component))
    assert cluster.renewed(before) == {(node.name, "etcd"), (node.name, SCHEDULER)}


def test_lost_lease_is_forgiven(cluster):
    cluster.wait_for("leaders", cluster.settled)
    node, before = cluster.lab.node(leader(cluster)), cluster.processes()
    signal(node, SCHEDULER, "STOP")
    try:
        cluster.wait_for("another leader", lambda: leader(cluster) not in ("", node.name))
    finally:
        signal(node, SCHEDULER, "CONT")
    wait_for_restart(cluster, before, (node.name, SCHEDULER))
    assert cluster.renewed(before) == set()
