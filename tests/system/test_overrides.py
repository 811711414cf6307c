"""What the pillar overrides is what changes, on that node and in that component, and nothing else."""

import json
import re
import stat
import uuid

import pytest
from cryptography import x509

from tests.support.nodes.variants import SHORT_REHEARSAL, UNREHEARSED, merge

KEYS = {
    "etcd": "etcd",
    "kube-apiserver": "apiserver",
    "kube-controller-manager": "controller_manager",
    "kube-scheduler": "scheduler",
}
CIPHERS = ",".join(
    f"TLS_ECDHE_{key}_WITH_{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in ("AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305_SHA256")
)
# Per component: a flag that is new, one that is another, and one that is taken away, of every type.
FLAGS = {
    "etcd": (
        {"heartbeat-interval": 120, "tls-min-version": "TLS1.3", "cipher-suites": None},
        {
            "cipher-suites": {"old": CIPHERS, "new": None},
            "heartbeat-interval": {"old": None, "new": "120"},
            "tls-min-version": {"old": "TLS1.2", "new": "TLS1.3"},
        },
    ),
    "kube-apiserver": (
        {
            "runtime-config": {"api/beta": False, "api/alpha": False},
            "enable-admission-plugins": ["NodeRestriction", "AlwaysPullImages"],
            "audit-log-maxage": 40,
            "audit-log-maxsize": 1,
            "watch-cache": False,
            "goaway-chance": None,
        },
        {
            "audit-log-maxage": {"old": "30", "new": "40"},
            "audit-log-maxsize": {"old": "100", "new": "1"},
            "enable-admission-plugins": {"old": "NodeRestriction", "new": "NodeRestriction,AlwaysPullImages"},
            "goaway-chance": {"old": "0.001", "new": None},
            "runtime-config": {"old": None, "new": "api/alpha=false,api/beta=false"},
            "watch-cache": {"old": None, "new": "false"},
        },
    ),
    "kube-controller-manager": (
        {"bind-address": "0.0.0.0", "node-monitor-period": "6s", "terminated-pod-gc-threshold": 12000, "profiling": None},
        {
            "bind-address": {"old": "10.8.0.102", "new": "0.0.0.0"},
            "node-monitor-period": {"old": None, "new": "6s"},
            "profiling": {"old": "false", "new": None},
            "terminated-pod-gc-threshold": {"old": "12500", "new": "12000"},
        },
    ),
    "kube-scheduler": (
        {"v": 2, "profiling": True, "requestheader-allowed-names": None},
        {
            "profiling": {"old": "false", "new": "true"},
            "requestheader-allowed-names": {"old": "front-proxy-client", "new": None},
            "v": {"old": None, "new": "2"},
        },
    ),
}
LEVELS = [
    {"level": "None", "users": ["nobody"]},
    {"level": "RequestResponse", "resources": [{"group": "", "resources": ["configmaps"]}]},
]
FILES = {
    "apiserver": {"files": {"audit-policy.yaml": {"yaml": {"rules": LEVELS}}}},
    "scheduler": {"config": {"percentageOfNodesToScore": 40}, "files": {"kubeconfig": {"kubeconfig": {"embed": False}}}},
}
CHANGED_FILES = {
    "kube-apiserver": ["audit-policy.yaml"],
    "kube-scheduler": ["kubeconfig", "kubeconfig.authority", "kubeconfig.certificate", "kubeconfig.key", "scheduler.yaml"],
}


class Story:
    """What one override did on one node: said by the test run, by the run, by a second run, and found afterwards."""

    def __init__(self, cluster, node, declared):
        self.cluster, self.node = cluster, node
        self.before = cluster.processes()
        cluster.pillar(declared)
        self.pending = cluster.apply("test=True", target=node.name)[node.name]
        self.touched = cluster.renewed(self.before)
        self.real = cluster.apply(target=node.name)[node.name]
        self.renewed, self.after = cluster.renewed(self.before), cluster.processes()
        self.again = cluster.apply(target=node.name)[node.name]
        self.stirred = cluster.renewed(self.after)

    def check(self, *renewed):
        """Expect that exactly ``renewed`` is new on the node, and that each run told the truth."""
        assert self.real.ok, self.real.failures
        assert self.pending.ok and self.pending.pending, self.pending.failures
        assert not self.touched, "a test run touched something"
        assert self.pending.changes == self.real.changes
        assert list(self.real.changes) == [f"{name} runs as declared" for name in renewed]
        assert self.renewed == {(self.node.name, name) for name in renewed}
        assert self.again.ok and not self.again.changes, self.again.failures
        assert not self.stirred, "a second run touched something"

    def changes(self, name):
        return self.real.changes[f"{name} runs as declared"]

    def arguments(self, name):
        """Return the flags of the running process."""
        pid = self.node.exec(["systemctl", "show", "--value", "-p", "MainPID", name]).stdout.strip()
        words = self.node.exec(["cat", f"/proc/{pid}/cmdline"]).stdout.split("\0")[1:-1]
        return dict(word.removeprefix("--").partition("=")[::2] for word in words)


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    """Nothing is changed back, so each story has a node of its own."""
    return disposable_shared


@pytest.fixture(scope="module")
def story(cluster):
    """Flags and files of all components are overridden at once."""
    flags = {KEYS[name]: {"settings": settings} for name, (settings, _) in FLAGS.items()}
    return Story(cluster, cluster.nodes[1], merge(flags, FILES, SHORT_REHEARSAL))


# -- flags ------------------------------------------------------------------------------------------------------------


def test_flags_of_all_components_change_on_one_node_and_a_second_run_is_quiet(story):
    story.check(*FLAGS)


@pytest.mark.parametrize("name", FLAGS)
def test_exactly_the_overridden_flags_and_files_change(story, name):
    changes, flags, files = story.changes(name), FLAGS[name][1], CHANGED_FILES.get(name, [])
    assert (changes["flags"], list(changes.get("files", []))) == (flags, files)
    assert set(changes) - {"files"} == {"generation", "flags", "process"}
    reasons = [*(f"flag {flag}" for flag in flags), *(f"file {file}" for file in files)]
    assert changes["process"] == f"restart ({', '.join(reasons)})"
    assert changes["generation"] == {
        side: processes[story.node.name, name][0].removeprefix("generations/")
        for side, processes in (("old", story.before), ("new", story.after))
    }


@pytest.mark.parametrize("name", FLAGS)
def test_the_process_has_the_overridden_flags(story, name):
    arguments = story.arguments(name)
    for flag, change in FLAGS[name][1].items():
        assert arguments.get(flag) == change["new"]


# -- files, addresses, configuration ----------------------------------------------------------------------------------


def test_no_change_shows_a_key(story):
    said = json.dumps([story.pending.answer, story.real.answer])
    assert story.changes("kube-scheduler")["files"]["kubeconfig"] == "changed (secret, not shown)"
    assert story.changes("kube-scheduler")["files"]["kubeconfig.key"] == "added"
    assert "PRIVATE KEY" not in said
    assert "client-key-data" not in said


def test_an_audit_policy_of_ones_own_decides_what_is_logged(story):
    cluster, marker = story.cluster, uuid.uuid4().hex
    words = ["create", "configmap", f"audited-{marker[:6]}", "--dry-run=server", f"--from-literal=said={marker}"]
    cluster.kubectl("--server", f"https://{story.node.address}:6443", *words)
    log = story.node.root / "var/log/kubernetes/kube-apiserver/audit.log"
    (line,) = [json.loads(line) for line in log.read_text().splitlines() if marker in line]
    assert line["level"] == "RequestResponse"


def test_audit_log_rotates_at_its_size_and_keeps_the_old_entries(story, tmp_path):
    """CIS 1.2.19. A megabyte here; request and answer of each of these objects are logged in full."""
    (tmp_path / "large").write_text("x" * 200_000)
    words = ["create", "configmap", "large", "--dry-run=server", f"--from-file={tmp_path}/large"]
    for _ in range(8):
        story.cluster.kubectl("--server", f"https://{story.node.address}:6443", *words)
    directory = story.node.root / "var/log/kubernetes/kube-apiserver"
    log = directory / "audit.log"
    kept = sorted(path for path in directory.iterdir() if re.fullmatch(r"audit-.*\.log", path.name))
    assert len(kept) > 1
    for path in [*kept, log]:
        assert (stat.S_IMODE(path.stat().st_mode), path.stat().st_uid) == (0o600, log.stat().st_uid)
    # The oldest was written before this limit was declared, and is as large as it was then.
    for path in [*kept[1:], log]:
        assert path.stat().st_size <= 1024 * 1024


def test_a_component_that_binds_all_addresses_is_healthy_at_the_nodes_own(story):
    sockets = story.node.exec(["ss", "-Hltn", "sport = :10257"]).stdout.split()
    assert sockets[3] in ("*:10257", "0.0.0.0:10257")
    health = story.cluster.salt("k8s_health.status", target=story.node.name)[story.node.name]
    assert health["kube-controller-manager"].startswith(f"ok  https://{story.node.address}:10257")


def test_the_scheduler_uses_the_configuration_of_the_pillar(story):
    admin = story.cluster.lab.master.root / "srv/kubernetes_controller/pki/admin"
    identity = ["--cert", str(admin / "admin.crt"), "--key", str(admin / "admin.key")]
    status, body = story.cluster.get(story.node, "/configz", *identity, port=10259)
    assert status == 200, body
    assert json.loads(body)["componentconfig"]["percentageOfNodesToScore"] == 40


def test_a_kubeconfig_may_name_its_credentials_instead_of_holding_them(story):
    live = story.node.root / "var/lib/kube-scheduler/live"
    text = (live / "kubeconfig").read_text()
    assert "client-key: /var/lib/kube-scheduler/live/kubeconfig.key" in text
    assert "-data" not in text
    assert oct((live / "kubeconfig.key").stat().st_mode & 0o777) == "0o640"


# -- units ------------------------------------------------------------------------------------------------------------


def test_an_option_of_a_unit_restarts_that_component_only(cluster):
    one = Story(cluster, cluster.nodes[0], {"scheduler": {"unit": {"Service": {"LimitNOFILE": 4096}}}, **UNREHEARSED})
    one.check("kube-scheduler")
    assert "+LimitNOFILE=4096" in one.changes("kube-scheduler")["unit"]
    assert one.changes("kube-scheduler")["process"] == "restart (unit)"
    pid = one.node.exec(["systemctl", "show", "--value", "-p", "MainPID", "kube-scheduler"]).stdout.strip()
    limits = one.node.exec(["cat", f"/proc/{pid}/limits"]).stdout
    assert next(line for line in limits.splitlines() if line.startswith("Max open files")).split()[3:5] == ["4096", "4096"]


# -- certificates -----------------------------------------------------------------------------------------------------

RENEWED = {
    "apiserver": ("kube-apiserver", "tls.crt", 6443),
    "controller-manager-server": ("kube-controller-manager", "tls.crt", 10257),
    "scheduler-server": ("kube-scheduler", "tls.crt", 10259),
    "etcd-server": ("etcd", "server.crt", 2379),
}


@pytest.fixture(scope="module")
def renewed(cluster):
    """New serving certificates for all components of one node: what was served before, and what the run said."""
    cluster.pillar(UNREHEARSED)
    node = cluster.nodes[2]
    share = cluster.lab.master.root / "srv/kubernetes_controller/pki/hosts" / node.name / "kubernetes_controller_pki"
    serials = {name: cluster.serial(node, port) for name, (_, _, port) in RENEWED.items()}
    for name in RENEWED:
        (share / f"{name}.crt").unlink()
    done = cluster.orchestrate(sls=["state.orchestrate", "kubernetes_controller.orchestrate.pki"])
    assert done.returncode == 0, done.stdout
    assert "8 files were made." in done.stdout
    new = {name: x509.load_pem_x509_certificate((share / f"{name}.crt").read_bytes()).serial_number for name in RENEWED}
    before = cluster.processes()
    return node, before, serials, new, cluster.apply(target=node.name)[node.name]


@pytest.mark.parametrize("name", RENEWED)
def test_a_renewed_serving_certificate_is_served_without_a_restart(cluster, renewed, name):
    node, before, serials, new, answer = renewed
    component, file, port = RENEWED[name]
    assert answer.ok, answer.failures
    changes = answer.changes[f"{component} runs as declared"]
    assert changes["process"] == f"reload (file {file}, file {file.replace('.crt', '.key')})"
    assert f"serial {new[name]:x}" in changes["files"][file]["new"]
    after = cluster.processes()[node.name, component]
    assert after[0] != before[node.name, component][0]
    assert after[1:] == before[node.name, component][1:]
    assert serials[name] != new[name] == cluster.serial(node, port)


# -- one component alone ----------------------------------------------------------------------------------------------


def test_a_phase_renews_its_component_and_no_other(cluster):
    node, component, before = cluster.nodes[2], "kube-controller-manager", cluster.processes()
    pending = {key: {"settings": {"heartbeat-interval": 120} if key == "etcd" else {"v": 1}} for key in KEYS.values()}
    cluster.pillar({**pending, **UNREHEARSED})
    answer = cluster.apply(sls="kubernetes_controller.controller_manager", target=node.name)[node.name]
    assert answer.ok, answer.failures
    assert list(answer.changes) == [f"{component} runs as declared"]
    assert cluster.renewed(before) == {(node.name, component)}
    old, new = before[node.name, component], cluster.processes()[node.name, component]
    assert not set(old) & set(new), "generation, process and start time are new"
