"""
The three ways to install, word for word from docs/install.md: from accepted minions to a control plane, on to the next release,
and from a clone on to pods. Then the pillar of docs/production.md, and its removal by docs/uninstall.md. The master runs as the
user salt, has settings of its own, and cannot see the checkout. Root's umask is 077.
"""

import json
import re
import shutil
import tarfile

import pytest
import yaml
from kclab import binaries, network, packages, worker
from kclab import master as lab_master

from tests.support.nodes import installation, new_master
from tests.support.nodes.installation import FILES, NEXT, install_kubectl
from tests.support.nodes.variants import UNREHEARSED, merge

KUBECONFIG = "/srv/kubernetes_controller/pki/admin/kubeconfig"
DESTINATION = "/mnt/backups"
MAY_STAY = (
    "/var/cache", "/var/lib/systemd", "/var/log/journal", "/var/log/salt",
    "/var/lib/apt", "/var/lib/dpkg", "/var/log/apt", "/var/log/dpkg.log", "/var/log/alternatives.log",
    "/etc/alternatives", "/etc/hosts.allow", "/etc/hosts.deny",  # made by the scripts of packages that stay
    "/srv/pillar/offline.sls",  # of adapt_to_lab
)  # fmt: skip


@pytest.fixture
def site(bare, code_blocks):
    with installation.site(bare, code_blocks) as site:
        yield site


def roll_out(site):
    """Declare the cluster and roll it out, and check the cluster and the master's own settings."""
    installation.declare(site)
    installation.roll_out(site)
    status, table = site.cluster.health()
    assert (status, len(table)) == (0, 3), table
    kubeconfig = (site.master.root / KUBECONFIG.lstrip("/")).read_text()
    ready = site.cluster.nodes[0].exec(["kubectl", "--kubeconfig=/dev/stdin", "get", "--raw=/readyz"], input=kubeconfig)
    assert ready.stdout == "ok"

    def call(*words):
        return site.cluster.salt(*words, target="controller-1")["controller-1"]

    assert {"site", "external"} < set(call("pillar.ls"))
    assert [call("cp.get_file_str", f"salt://motd?saltenv={saltenv}") for saltenv in ("base", "dev")] == ["kept", "kept"]
    assert site.run("salt-run site.hello").strip() == "kept"
    assert sorted(json.loads(site.run("salt-run --out=json fileserver.envs"))) == ["base", "dev"]
    assert (site.master.root / "srv/pillar").stat().st_uid == 0


def served_version(site):
    defaults = site.cluster.salt("cp.get_file_str", "salt://kubernetes_controller/defaults.yaml", target="controller-1")
    return yaml.safe_load(defaults["controller-1"])["version"]


def finish_update(site):
    """The first command after an update is a dry run, and already has the new code."""
    assert served_version(site) == NEXT
    plan = site.master.exec(["salt-run", "k8s_rollout.plan"], check=False)
    print(plan.stdout, plan.stderr)
    assert "Not known yet" in plan.stdout and "WARNING" not in plan.stderr
    before = site.cluster.processes()
    assert "it changed backups on" in site.run("salt-run k8s_rollout.deploy")  # whose program is a part of the formula
    assert not site.cluster.renewed(before)
    assert set(site.cluster.salt("k8s_formula.stale").values()) == {False}


def offer_images(lab, directory):
    """Let each node import stand-ins for the manual's images when its containerd starts."""
    server = "mkdir /www; echo 'Welcome to the stand-in' >/www/index.html; exec httpd -f -h /www"
    commands = {"nginx:1.29": ["sh", "-c", server], "busybox:1.37": ["sh"]}
    images = {f"docker.io/library/{name}": {"Cmd": command, "Env": ["PATH=/bin"]} for name, command in commands.items()}
    with tarfile.open(binaries.default_cache() / worker.CACHED_IMAGES / "busybox.tar") as tar:
        worker.save(directory / "manual.tar", tar.extractfile("layer.tar").read(), images)
    for node in lab.minions:
        shutil.copy(directory / "manual.tar", node.root / "root")
        unit = "[Service]\nExecStartPost=/usr/bin/ctr --namespace k8s.io images import --digests=false /root/manual.tar\n"
        node.write("/etc/systemd/system/containerd.service.d/manual.conf", unit)
        node.write("/etc/resolv.conf", f"nameserver {network.GATEWAY}\n")  # as real machines have one


def adapt_to_lab(site, *layers):
    """Assign a further pillar file, which has what the lab's nodes need, and saves the time of a rehearsal."""
    offline = {
        "worker": {
            "containerd": {"plugins": {"io.containerd.grpc.v1.cri": worker.CONTAINERD}},
            "files": yaml.safe_load(lab_master.PILLAR.format(controllers=""))["kubernetes_controller"]["worker"]["files"],
        },
        "flannel": {"mirror": worker.FLANNEL_MIRROR, "kube_router": {"mirror": worker.ROUTER_MIRROR}},
        "coredns": {"image": worker.COREDNS_IMAGE},
    }
    site.master.write("/srv/pillar/offline.sls", yaml.safe_dump({"kubernetes_controller": merge(offline, UNREHEARSED, *layers)}))
    assign(site, "offline")


def assign(site, name):
    """Add a file to the last entry of the pillar's top.sls."""
    site.master.write("/srv/pillar/top.sls", (site.master.root / "srv/pillar/top.sls").read_text() + f"    - {name}\n")


def run_pods(site):
    """Do the section "Run pods"."""
    master, path = site.master, "/srv/pillar/kubernetes_controller.sls"
    kubectl = install_kubectl(site)
    adapt_to_lab(site)
    master.write(
        path, (master.root / path[1:]).read_text() + site.blocks["pods: pillar"].removeprefix("kubernetes_controller:\n")
    )
    *serve, fetch = site.blocks["pods: commands"].splitlines(keepends=True)
    site.run(kubectl + "".join(serve))
    # So the client has to run on another node than the server.
    site.run(kubectl + "kubectl cordon $(kubectl get pods --selector=app=hello -o jsonpath={.items[0].spec.nodeName})")
    assert "Welcome to the stand-in" in site.run(kubectl + fetch)


@pytest.fixture
def machines(bare, tmp_path):
    """The lab has two workers, and its controllers may run pods."""
    bare.lab.boot_with_mirror(workers=2, kubelets=True)
    packages.offer(bare.lab, [*worker.PACKAGES, "haproxy", "keepalived"])
    offer_images(bare.lab, tmp_path)
    yield
    bare.lab.remove_kubelets()


def test_clone(site):
    installation.configure(site)
    roll_out(site)
    site.run("salt-run saltutil.sync_all")  # as many masters do; the synced runner now hides that of runner_dirs
    release = site.next_release()
    assert f"{release} Release {NEXT}" in site.run(site.blocks["clone: releases"])
    site.run(site.blocks["clone: update"], release)
    finish_update(site)


def test_pods(machines, site):
    installation.configure(site)
    roll_out(site)
    run_pods(site)


def run_production_pillar(site):
    """Follow "A complete pillar", with a directory in the place of the bucket, until there are a pod and a proven backup."""
    master = site.master
    site.run("apt-get -qq update; chown salt /srv/pillar")
    for machine in (master, *site.cluster.nodes):
        machine.exec(["install", "-d", f"--owner={'salt' if machine is master else 'root'}", DESTINATION])
    master.write("/srv/pillar/kubernetes_controller.sls", site.blocks["production: pillar"])
    master.write("/srv/pillar/top.sls", FILES["/srv/pillar/top.sls"] + site.steps[3].removeprefix("base:\n"))
    mirrors = {"binaries": {"mirror": new_master.MIRROR}, "etcd": {"mirror": f"{new_master.MIRROR}/etcd"}}
    adapt_to_lab(site, mirrors, {"backups": {"destination": DESTINATION, "remotes": {"offsite": None}}})
    # The lab's mirror is plain HTTP, so the deploy would refuse any download that this does not pin.
    site.run("salt-run k8s_release.pin verify=False path=/srv/pillar/kubernetes_pins.sls")
    assign(site, "kubernetes_pins")
    site.run(site.blocks["production: deploy"])
    site.run(install_kubectl(site) + "".join(site.blocks["pods: commands"].splitlines(keepends=True)[1:]))
    site.run("salt-run k8s_rollout.backup; salt-run k8s_rollout.drill")
    site.cluster.nodes[0].exec(["systemctl", "start", "kubernetes-backup.service"])
    assert "No problems" in site.run("salt-run k8s_rollout.status")


def inventory(machine):
    """Return a machine's accounts, groups and paths, without the files of packages and what may stay."""

    def lines(command):
        return set(machine.exec(["bash", "-c", command]).stdout.splitlines())

    paths = lines("find /etc /opt /root /srv /usr/local /usr/libexec /var -xdev -ignore_readdir_race")
    paths -= lines("cat /var/lib/dpkg/info/*.list")
    kept = {path for path in paths if path.startswith(MAY_STAY) and not re.search("k8s_|kube", path)}
    return (paths - kept) | lines("cut -d: -f1 /etc/passwd /etc/group")


def reboot(site, machines, block):
    """Run a block that ends with a reboot, and wait for the machines."""
    before = {machine.name: machine.pid for machine in machines}
    for machine in machines:
        machine.exec(["bash", "-euc", block], check=False)  # the reboot may end the shell
    site.cluster.wait_for("the reboots", lambda: all(machine.pid not in (None, before[machine.name]) for machine in machines))
    for machine in machines:
        machine.wait()


def test_production_pillar_runs_and_uninstalling_leaves_nothing(machines, site):
    lab, blocks = site.cluster.lab, site.blocks
    packages.offer(lab, ["age", "rclone"])
    for machine in lab.nodes:
        machine.exec(["mkdir", "-p", "/var/lib/prometheus/node-exporter"])  # as the node exporter's package does
    site.run("mkdir -p ~/.kube")  # which may have an operator's other clusters
    before = {machine.name: inventory(machine) for machine in lab.machines}
    installation.configure(site)
    run_production_pillar(site)

    site.run(blocks["uninstall: control plane"])
    reboot(site, lab.minions, blocks["uninstall: kubelet"])
    for machine in lab.minions:
        new_master.run(machine, blocks["uninstall: node"])
    for machine in lab.nodes:
        new_master.run(machine, blocks["uninstall: controller"])
    site.master.write("/srv/pillar/top.sls", FILES["/srv/pillar/top.sls"])
    site.run(blocks["uninstall: master"])
    lab_master.wait_for_minions(lab.master, lab.minions, 120)
    site.run(blocks["uninstall: caches"])

    left = {machine.name: sorted(inventory(machine) - before[machine.name]) for machine in lab.machines}
    assert left == {machine.name: [] for machine in lab.machines}
    for machine in lab.machines:
        assert machine.exec(["pgrep", "-l", "^(kube|etcd|flanneld|containerd|haproxy|keepalived)"], check=False).stdout == ""
        assert machine.exec(["grep", "-rl", "PRIVATE KEY-----", "/var/cache/salt"], check=False).stdout == ""
    assert "kubernetes_" not in site.run("salt '*' pillar.ls")
    assert site.run("salt-run site.hello").strip() == "kept"


def test_gitfs(site):
    site.run(site.blocks["gitfs: install"])
    site.run(site.blocks["identity: confirm"])
    roll_out(site)
    version, release = served_version(site), site.next_release()
    site.run("salt-run fileserver.update")
    assert served_version(site) == version
    site.run(site.blocks["gitfs: install"], release)
    finish_update(site)
    shutil.rmtree(site.master.root / "var/cache/salt/master/extmods")  # as on a master that has never synced
    site.run("salt-run state.orchestrate kubernetes_controller.orchestrate.deploy")


def test_spm(site):
    site.run(site.blocks["spm: build"])
    site.run(site.blocks["spm: install"])
    site.run(site.blocks["identity: confirm"])
    home = site.master.root / "srv/spm/salt"
    assert {path.name for path in home.iterdir()} == {
        "kubernetes_controller",
        "_modules",
        "_pillar",
        "_runners",
        "_states",
        "_utils",
    }
    for name in ("docs/runbook.md", "docs/runbook-etcd.md", "monitoring/kubernetes_controller.rules.yaml"):
        assert (home / "kubernetes_controller" / name).is_file()
    roll_out(site)
    site.run(site.blocks["spm: build"], site.next_release())
    assert len(list(site.master.root.glob("srv/spm_build/*.spm"))) == 2
    site.run(site.blocks["spm: update"])
    finish_update(site)
