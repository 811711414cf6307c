"""What the units and the preflight assume about the kernel and systemd, checked on a node."""

import pytest


def test_listen_queues_are_as_long_as_the_kernel_allows(cluster):
    node = cluster.nodes[0]
    limit = node.exec(["cat", "/proc/sys/net/core/somaxconn"]).stdout.strip()
    sockets = [line.split() for line in node.exec(["ss", "-Hltn"]).stdout.splitlines()]
    queues = {int(local.rpartition(":")[2]): queue for _, _, queue, local, *_ in sockets if local.startswith(f"{node.address}:")}
    print(queues)
    assert int(limit) > 128
    assert queues == dict.fromkeys((2379, 2380, 6443, 10257, 10259), limit)


def test_etcd_has_no_start_timeout(cluster):
    assert cluster.nodes[0].exec(["systemctl", "show", "--value", "-p", "TimeoutStartUSec", "etcd"]).stdout.strip() == "infinity"


def test_preflight_refuses_another_source_address(cluster):
    node, source = cluster.nodes[0], "10.8.0.211"
    cluster.pillar({"etcd": {"settings": {"log-level": "warn"}}})
    node.exec(["ip", "address", "add", f"{source}/32", "dev", "tap0"])
    try:
        assert cluster.apply(sls="kubernetes_controller.preflight", target=node.name)[node.name].ok
        node.exec(["ip", "route", "add", cluster.nodes[2].address, "dev", "tap0", "src", source])
        (failure,) = cluster.apply(sls="kubernetes_controller.preflight", target=node.name)[node.name].failures
    finally:
        node.exec(["ip", "route", "delete", cluster.nodes[2].address], check=False)
        node.exec(["ip", "address", "delete", f"{source}/32", "dev", "tap0"])
        cluster.pillar(None)
    print(failure)
    assert f"controller-3 from {source}" in failure
    assert "controller-2" not in failure


@pytest.mark.parametrize(
    ("nameserver", "systemd_cgroup", "config", "flags"),
    [
        ("10.8.0.1", "false", "", []),
        ("127.0.0.53", "false", "", ["--resolv-conf=/run/systemd/resolve/resolv.conf"]),
        ("127.0.0.53", "true", "", ["--resolv-conf=/run/systemd/resolve/resolv.conf", "--cgroup-driver=systemd"]),
        ("127.0.0.53", "true", "resolvConf: /etc/pods.conf\ncgroupDriver: systemd\n", []),
    ],
    ids=["plain", "resolved", "resolved and systemd cgroups", "declared"],
)
def test_kubelet_unit_follows_the_machine(cluster, defaults, nameserver, systemd_cgroup, config, flags):
    """Real systemd runs the unit; kubelet and containerd are scripts."""
    node = cluster.nodes[0]
    node.write("/opt/kubelet-test/kubelet", '#!/bin/sh\necho "$@" >/opt/kubelet-test/arguments\n', 0o755)
    node.write("/opt/kubelet-test/containerd", f"#!/bin/sh\necho '  SystemdCgroup = {systemd_cgroup}'\n", 0o755)
    node.write("/opt/kubelet-test/resolv.conf", f"nameserver {nameserver}\n")
    node.write("/opt/kubelet-test/kubelet.yaml", config)
    unit = defaults["worker"]["files"]["kubelet.service"].replace("Restart=always", "Type=oneshot")
    for path in ("/etc/resolv.conf", "/etc/kubernetes/kubelet.yaml"):
        unit = unit.replace(path, f"/opt/kubelet-test/{path.rpartition('/')[2]}")
    node.write("/opt/kubelet-test/kubelet-test.service", unit)
    script = """
        trap 'rm -rf /opt/kubelet-test /run/kubelet.env /usr/local/bin/kubelet /usr/local/bin/containerd \
            /run/systemd/system/kubelet-test.service' EXIT
        cd /opt/kubelet-test; cp kubelet containerd /usr/local/bin; cp *.service /run/systemd/system
        systemctl daemon-reload; systemctl start kubelet-test; cat /opt/kubelet-test/arguments
    """
    arguments = node.exec(["sh", "-ec", script]).stdout.split()
    assert arguments[arguments.index("--node-ip={address}") + 1 :] == flags
