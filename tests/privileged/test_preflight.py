"""What the preflight finds on a node: real certificates and sockets, and small binaries that answer in odd ways."""

import base64
import grp
import json
import os
import resource
import shutil
import socket
import stat
import sys
import time
from pathlib import Path

import pytest

from k8s_core.machine.clients import etcdctl, neighbours, readiness
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import build, disk, store
from k8s_core.machine.preflight import accepted, capacity, etcd_safety, suite, units
from k8s_core.machine.probe import foreign, host, ports
from k8s_core.machine.rehearsal import stamps, steps
from k8s_core.system import confined, deployed, processes, run
from k8s_core.system.pki import kubeconfig
from k8s_core.system.processes import Process
from tests.support import TIMEOUT_S
from tests.support.minion import by_severity

PKI = "kubernetes_controller_pki"


def live(minion, component):
    """Do what a run does that prepared and promoted the component's generation."""
    name = minion.run(store.prepare, component)
    store.promote(component["home"], name)
    return Path(component["home"]) / "live"


def problems(minion, component):
    answer = minion.problems(component)
    assert answer["warnings"] == []
    return answer["errors"]


def set_pillar(minion, name, text):
    minion.opts["pillar"][PKI][name] = text


def assert_no_secrets(text, material):
    for name, secret in material.items():
        if not name.endswith((".crt", ".pub")):
            lines = [line for line in secret.splitlines() if "-----" not in line]
            forms = [secret, *lines, base64.b64encode(secret.encode()).decode()]
            assert not [form for form in forms if form in text], name


@pytest.fixture(autouse=True)
def nothing_is_left_on_run():
    before = set(Path("/run").glob(f"kubernetes-controller-draft-{os.getpid()}-*"))
    yield
    assert set(Path("/run").glob(f"kubernetes-controller-draft-{os.getpid()}-*")) == before


# -- certificates and keys --------------------------------------------------------------------------------------------


def test_a_declaration_that_fits_has_no_problems(node, components):
    for component in components().values():
        assert node.problems(component) == {"errors": [], "warnings": []}


def test_each_problem_names_pillar_key_and_file(node, components, material, authorities):
    set_pillar(node, "apiserver.key", material["admin.key"])
    set_pillar(node, "apiserver-etcd-client.crt", authorities["kubernetes"].issue("x").crt)
    components()
    component = components({"apiserver": {"settings": {"audit-log-maxage": None, "aduit-log-maxage": 40}}})["kube-apiserver"]
    found = problems(node, component)
    assert "kubernetes_controller_pki:apiserver.crt (kube-apiserver, tls.crt): the key belongs to another certificate." in found
    assert any(
        line.startswith("kubernetes_controller_pki:apiserver-etcd-client.crt (kube-apiserver, etcd-client.crt): no CA ")
        for line in found
    )
    flag = "kubernetes_controller:apiserver:settings:aduit-log-maxage: "
    said = "kube-apiserver 1.37.2 has no such flag (nearest: audit-log-maxage)."
    assert any(line.startswith(flag + said) for line in found), found


def test_keys_may_come_from_any_other_key_of_the_pillar(node, components, resolve, material):
    """As Salt's external pillars for Vault and the like have them: the master neither makes nor needs such a file."""
    node.opts["pillar"]["vault"] = {"crt": material["apiserver.crt"], "key": material["apiserver.key"]}
    files = {f"tls.{part}": {"pki": None, "pillar": f"vault:{part}"} for part in ("crt", "key")}
    layer = {"apiserver": {"files": files}}
    assert problems(node, components(layer)["kube-apiserver"]) == []
    pki = resolve(layer, node=None)["pki"]
    assert "apiserver" not in {row["name"] for row in pki["certificates"]} | {row["name"] for row in pki["deliveries"]}
    node.opts["pillar"]["vault"]["key"] = material["admin.key"]
    (said,) = problems(node, components(layer)["kube-apiserver"])
    where = "kubernetes_controller:apiserver:files:tls.crt (kube-apiserver, tls.crt)"
    assert said == f"{where}: the key belongs to another certificate."


def test_a_brought_pair_that_passes_as_the_api_servers_is_warned_of(node, components, authorities):
    component = components()["kube-scheduler"]
    pair = authorities["kubernetes"].issue("kube-scheduler", ["serverAuth"], [component["address"]])
    set_pillar(node, "scheduler-server.crt", pair.crt)
    set_pillar(node, "scheduler-server.key", pair.key)
    found = node.problems(component)
    (said,) = found["warnings"]
    assert (found["errors"], "kube-scheduler could pass as the API server of this controller" in said) == ([], True)


def test_the_certificate_inside_a_kubeconfig_is_checked(node, components, authorities):
    set_pillar(node, "scheduler.crt", authorities["kubernetes"].issue("x", days=(-5, -1)).crt)
    (key, dates) = sorted(problems(node, components()["kube-scheduler"]), key=len, reverse=True)
    for line in (key, dates):
        assert line.startswith("kubernetes_controller_pki:scheduler.crt (kube-scheduler, kubeconfig): ")


def test_a_kubeconfig_can_name_files_beside_it(node, components, material):
    component = components({"scheduler": {"files": {"kubeconfig": {"kubeconfig": {"embed": False}}}}})["kube-scheduler"]
    directory = live(node, component)
    assert (directory / "kubeconfig.key").read_text() == material["scheduler.key"]
    assert f"client-key: {component['home']}/live/kubeconfig.key" in (directory / "kubeconfig").read_text()
    assert problems(node, component) == []


def test_pods_that_get_an_intermediate_alone_are_warned_of(node, components, new_authority):
    root = new_authority("company-root")
    middle = new_authority("company-k8s", root)
    set_pillar(node, "kubernetes-ca.crt", middle.crt)
    (said,) = node.problems(components()["kube-controller-manager"])["warnings"]
    key = "kubernetes_controller_pki:kubernetes-ca.crt (kube-controller-manager, ca.crt)"
    assert said.startswith(f"{key}: CN=company-k8s is an intermediate.")
    assert (
        "brought/root-ca.pem, and add root-ca.pem to the end of kubernetes_controller:controller_manager:files:ca.crt:pki" in said
    )
    set_pillar(node, "kubernetes-ca.crt", middle.crt + root.crt)
    assert node.problems(components()["kube-controller-manager"])["warnings"] == []


@pytest.mark.parametrize(
    ("layer", "says"),
    [
        (
            {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": ["encryption-key2"]}}]}]},
            "is not declared any more",
        ),
        ({"encryption": [{"resources": ["secrets"], "providers": [{"identity": {}}]}]}, "is not declared any more"),
        (
            {"apiserver": {"settings": {"encryption-provider-config": None}, "files": {"encryption.yaml": None}}},
            "is not declared any more",
        ),
        ({}, "is replaced by another under the same name"),
    ],
    ids=["other key", "identity only", "no encryption at all", "same name, other key"],
)
def test_an_encryption_key_in_use_is_not_lost_by_a_declaration(node, components, material, layer, says):
    live(node, components()["kube-apiserver"])
    if not layer:
        set_pillar(node, "encryption-key1", material["encryption-key2"])
    found = [line for line in problems(node, components(layer)["kube-apiserver"]) if "encryption" in line]
    assert len(found) == 1, found
    assert found[0].startswith("kubernetes_controller:encryption: secretbox key encryption-key1 of the live configuration ")
    assert says in found[0]
    assert "Put it back." in found[0]
    assert "drop_encryption_keys" not in found[0], "a way to lose data is not offered"
    assert_no_secrets(found[0], material)
    allowed = components(layer, {"rollout": {"drop_encryption_keys": True}})["kube-apiserver"]
    assert problems(node, allowed) == []


def kms(name, version="v2", endpoint="unix:///a"):
    one = {"kms": {"apiVersion": version, "name": name, "endpoint": endpoint}}
    return {"encryption": [{"resources": ["secrets"], "providers": [one, {"identity": {}}]}]}


@pytest.mark.parametrize(
    ("layer", "says"),
    [
        ({"encryption": [{"resources": ["secrets"], "providers": [{"identity": {}}]}]}, "is not declared any more"),
        (kms("two"), "is not declared any more"),
        (kms("one", "v1"), "is replaced by another under the same name"),
        (kms("one", endpoint="unix:///b"), None),
    ],
    ids=["dropped", "renamed", "v2 to v1", "endpoint only"],
)
def test_a_kms_in_use_is_not_lost_by_a_declaration(node, components, layer, says):
    live(node, components(kms("one"))["kube-apiserver"])
    found = [line for line in problems(node, components(layer)["kube-apiserver"]) if "encryption" in line]
    assert len(found) == bool(says), found
    for line in found:
        assert line.startswith(f"kubernetes_controller:encryption: kms key one of the live configuration {says} for secrets")


def test_an_encryption_key_more_is_fine(node, components):
    live(node, components()["kube-apiserver"])
    keys = [{"secretbox": {"keys": ["encryption-key2", "encryption-key1"]}}, {"identity": {}}]
    component = components({"encryption": [{"resources": ["secrets"], "providers": keys}]})["kube-apiserver"]
    assert problems(node, component) == []


def encrypted(*entries):
    """Return the layer in which each entry is resources, separated by spaces, and names of keys."""
    return {
        "encryption": [
            {"resources": resources.split(), "providers": [{"secretbox": {"keys": list(keys)}}, {"identity": {}}]}
            for resources, *keys in entries
        ]
    }


ONE, TWO = "encryption-key1", "encryption-key2"


@pytest.mark.parametrize(
    ("before", "after", "lost"),
    [
        ([("secrets configmaps", ONE)], [("secrets", TWO), ("configmaps", ONE)], "secrets"),
        ([("secrets configmaps", ONE)], [("secrets", ONE)], "configmaps"),
        ([("*.*", ONE)], [("secrets", TWO), ("*.*", ONE)], "secrets"),
        ([("*.*", ONE)], [("*.apps", TWO), ("*.*", ONE)], "*.apps"),
        ([("*.*", ONE)], [("secrets", ONE)], "*.*"),
        ([("*.", ONE)], [("*.apps", ONE)], "*."),
        ([("deployments.apps", ONE)], [("*.apps", TWO), ("*.", ONE)], "deployments.apps"),
        ([("secrets", ONE)], [("*.*", ONE)], None),
        ([("secrets configmaps", ONE)], [("*.", TWO, ONE)], None),
        ([("deployments.apps", ONE), ("*.*", TWO)], [("*.apps", TWO, ONE), ("*.*", TWO)], None),
    ],
)
def test_an_encryption_key_is_not_lost_for_one_resource_while_another_keeps_it(node, components, before, after, lost):
    live(node, components(encrypted(*before))["kube-apiserver"])
    found = [line for line in problems(node, components(encrypted(*after))["kube-apiserver"]) if "encryption" in line]
    said = f"secretbox key {ONE} of the live configuration is not declared any more for {lost}: "
    assert [line.startswith(f"kubernetes_controller:encryption: {said}") for line in found] == [True] * bool(lost), found


ENCRYPTED = "resources:\n- resources: [secrets]\n  providers:\n  - secretbox:\n      keys:\n      - name: encryption-key1\n"
OWN = {"encryption": None, "pillar": "kubernetes_controller_pki:own"}


@pytest.mark.parametrize("text", ["{0}\tsecret: {1}\n", "{0}        secret: '{1}\n", "{1}\n", "[{1}]\n"])
def test_invalid_encryption_configuration_is_reported_once_among_other_errors(node, components, material, text):
    """The whole state as an operator sees it: its comment goes to the events and the job cache."""
    live(node, components()["kube-apiserver"])
    node.fake(foreign.process, return_value=None)
    node.fake(processes.of_unit, return_value=Process())
    node.fake(neighbours.neighbours, return_value={})
    for function in (ports.conflicts, host.unfit, units.refusals):
        node.fake(function, return_value=[])
    node.fake(capacity.free_space, return_value=["the disk is full"])
    node.fake(etcd_safety.access, return_value=[])
    set_pillar(node, "own", text.format(ENCRYPTED, material["encryption-key1"]))
    resolved = components({"apiserver": {"files": {"encryption.yaml": OWN}}})
    ret = node.state("k8s_preflight.passed", "fits together", components=resolved)
    assert ret.result is False
    said = "kubernetes_controller:apiserver:files:encryption.yaml is not an EncryptionConfiguration"
    lines = ret.comment.splitlines()
    assert [line.startswith(said) for line in lines].count(True) == 1, ret.comment
    assert "the disk is full" in lines
    assert_no_secrets(f"{ret.comment} {ret.changes}", material)
    assert material["encryption-key1"][:8] not in ret.comment


def test_invalid_kubeconfig_is_reported_without_its_key(node, components, material):
    text = kubeconfig.render(
        "https://x", "c", "me", *(material[name] for name in ("kubernetes-ca.crt", "scheduler.crt", "scheduler.key"))
    )
    set_pillar(node, "own", text.replace("    client-key-data", "\tclient-key-data"))
    component = components({"scheduler": {"files": {"kubeconfig": {"kubeconfig": None, "pillar": OWN["pillar"]}}}})[
        "kube-scheduler"
    ]
    (line, *_) = problems(node, component)
    said = "kubernetes_controller:scheduler:files:kubeconfig (kube-scheduler, kubeconfig): not a kubeconfig with a client's"
    assert line.startswith(said)
    assert base64.b64encode(material["scheduler.key"].encode()).decode()[:20] not in line


def test_draft_is_private_and_refers_to_its_own_files(node, components, material):
    component = components({"scheduler": {"files": {"kubeconfig": {"kubeconfig": {"embed": False}}}}})["kube-scheduler"]
    leftover = Path("/run/kubernetes-controller-draft-999999999-x")
    leftover.mkdir()
    directory = Path(node.run(build.draft, component))
    try:
        assert not leftover.exists()
        group = grp.getgrnam(component["group"]).gr_gid
        for path, mode in ((directory, 0o750), *((path, 0o640) for path in directory.iterdir())):
            there = path.stat()
            assert (there.st_mode & 0o7777, there.st_uid, there.st_gid) == (mode, 0, group)
        assert (directory / "kubeconfig.key").read_text() == material["scheduler.key"]
        for name in ("kubeconfig", "scheduler.yaml"):
            assert f"{directory}/kubeconfig" in (directory / name).read_text()
            assert "/live/" not in (directory / name).read_text()
    finally:
        for path in directory.iterdir():
            path.unlink()
        directory.rmdir()


# -- etcd's ports -----------------------------------------------------------------------------------------------------


def etcd_ports(minion, components, layer, *, everything=None, **rollout):
    found = problems(minion, components({"etcd": layer, "rollout": rollout}, everything or {})["etcd"])
    return [line.split(": ")[0].rpartition(":")[2] for line in found]


def go_live(minion, components, layer):
    for name in ("etcd", "kube-apiserver"):
        live(minion, components({"etcd": layer})[name])


def conflicts(component):
    return [finding.detail for finding in ports.conflicts(component)]


def test_a_live_url_that_is_none_is_passed_over(node, components):
    go_live(node, components, {})
    declared = components({"etcd": {"settings": {"listen-metrics-urls": "http://127.0.0.1:2381"}}})["etcd"]
    strange = "http://127.0.0.1:99999,https://[::1:2379,https://10.8.0.101:2379"
    node.fake(disk.flags, return_value={"listen-client-urls": strange, "listen-peer-urls": strange})
    assert conflicts({**declared, "settings": {}}) == []
    said = problems(node, declared)
    assert [line for line in said if "where it would not listen any more" in line] == []


BOTH = {"listen-client-urls": ["https://{address}:2379", "https://{address}:12379"]}


def test_refusal_of_a_changed_etcd_port_names_the_steps_and_the_override(node, components):
    assert etcd_ports(node, components, {"client_port": 12379}) == [], "nothing is live yet"
    go_live(node, components, {})
    client, peer = problems(node, components({"etcd": {"client_port": 12379, "peer_port": 12380}})["etcd"])
    assert "clients connect to etcd at https://10.8.0.101:2379, where it would not listen any more" in client
    assert "(declared: https://10.8.0.101:12379). Move it in three rollouts" in client
    assert "the other members know this one at https://10.8.0.101:2380" in peer
    assert "`etcdctl member update ID --peer-urls=URL`" in peer
    for line in (client, peer):
        assert line.endswith('pillar=\'{"kubernetes_controller": {"rollout": {"ignore": ["etcd-ports"]}}}\'.')
    assert etcd_ports(node, components, {"client_port": 12379, "peer_port": 12380}, ignore=["etcd-ports"]) == []


def test_the_client_port_moves_in_the_three_steps_that_the_refusal_names(node, components):
    go_live(node, components, {})
    assert etcd_ports(node, components, {"settings": BOTH}) == []
    live(node, components({"etcd": {"settings": BOTH}})["etcd"])
    assert etcd_ports(node, components, {"client_port": 12379}) == ["client_port"], "the API server still asks the old one"
    second = {"client_port": 12379, "settings": BOTH}
    assert etcd_ports(node, components, second) == []
    assert components({"etcd": second})["kube-apiserver"]["settings"]["etcd-servers"].startswith("https://10.8.0.101:12379,")
    go_live(node, components, second)
    assert etcd_ports(node, components, {"client_port": 12379}) == []


@pytest.mark.parametrize(
    ("layer", "refused"),
    [
        ({"settings": {"listen-peer-urls": ["https://{address}:2380", "https://{address}:12380"]}}, []),
        ({"settings": {"listen-peer-urls": "https://{address}:12380"}}, ["peer_port"]),
        ({"settings": {"initial-advertise-peer-urls": "https://{address}:12380"}}, ["peer_port"]),
        ({"settings": {"listen-peer-urls": "https://0.0.0.0:2380", "listen-client-urls": "https://0.0.0.0:2379"}}, []),
        ({"settings": {"listen-client-urls": "http://{address}:2379"}}, ["client_port"]),
    ],
)
def test_only_urls_by_which_etcd_would_be_lost_are_refused(node, components, layer, refused):
    go_live(node, components, {})
    assert etcd_ports(node, components, layer) == refused


def test_a_single_member_may_change_its_peer_port(node, components):
    only = {"controllers": {"controller-2": None, "controller-3": None}}
    go_live(node, components, {})
    assert etcd_ports(node, components, {"peer_port": 12380}) == ["peer_port"]
    assert etcd_ports(node, components, {"peer_port": 12380}, everything=only) == []


# -- what a binary says -----------------------------------------------------------------------------------------------

HELP = """\
[ "$1" = --version ] && exit 0
if [ "$1" = --help ]; then
  for flag in {flags}; do echo "      --$flag string   What it does."; done
  echo "      --old-one string   DEPRECATED: gone soon."
  echo "      --feature-gates mapStringBool   A set of key=value pairs. Options are:"
  echo "                kube:WatchList=true|false (BETA - default=true)"
  echo "                kube:SizeMemory=true|false (ALPHA - default=false)"
  echo "      --enable-admission-plugins strings   On top of the defaults."
  echo "                Comma-delimited list of admission plugins: NodeRestriction, PodSecurity. Order is of no matter."
  exit 0
fi
"""


@pytest.fixture
def scheduler(components):
    """Return a function: the scheduler with these settings, with a binary that does ``script`` when it starts."""

    def made(script="", layer=None, help=HELP):
        component = components({"scheduler": {"settings": layer or {}}})["kube-scheduler"]
        known = [flag for flag in component["settings"] if flag not in ("old-one", "feature-gates", "enable-admission-plugins")]
        Path(component["binary"]).write_text("#!/bin/sh\n" + help.replace("{flags}", " ".join(known)) + script)
        return component

    return made


def patience(monkeypatch, seconds):
    monkeypatch.setattr(confined, "TIMEOUT_S", seconds)


@pytest.mark.parametrize(("rehearsed_in", "run", "asked"), [("a", "a", 0), ("a", "b", 1), ("a", None, 1), (None, None, 1)])
def test_binary_is_asked_about_a_generation_once_in_each_deploy(node, components, rehearsed_in, run, asked):
    def in_deploy(name):
        node.fake(deployed.view, return_value={"source": "pillar", "run": name})

    resolved, name = components(), "kube-scheduler"
    generation, other = node.run(store.prepare, resolved[name]), components({"scheduler": {"settings": {"v": 7}}})[name]
    problems = node.fake(accepted.problems, return_value=[])
    in_deploy(rehearsed_in)
    node.run(stamps.record, resolved, {name: generation}, [name], None)
    in_deploy(run)
    for component in (resolved[name], other):
        node.run(suite.problems, component, f"{component['home']}/generations/{generation}")
    assert problems.call_count == asked + 1


def test_help_is_read_as_data(scheduler):
    said = accepted.options(scheduler()["binary"])
    assert said["gates"] == ["WatchList", "SizeMemory"]
    assert said["plugins"] == ["NodeRestriction", "PodSecurity"]
    assert said["flags"]["old-one"] == {"type": "string", "help": "DEPRECATED: gone soon."}
    assert [name for name, flag in said["flags"].items() if accepted.DEPRECATED.search(flag["help"])] == ["old-one"]


def test_what_help_says_of_a_deprecated_flag_is_quoted_whole(node, scheduler):
    said = "How many files. Deprecated in v3.6 and gone in v3.8."
    component = scheduler("", {"old-one": 1}, HELP.replace("DEPRECATED: gone soon.", said))
    (warning,) = node.problems(component)["warnings"]
    assert warning.endswith(f"calls the flag deprecated: {said}")


def arguments(pid):
    """Return the arguments of a process, or "" where it has ended."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""


@pytest.mark.parametrize("at", ["at --help", "when it starts"])
def test_a_binary_that_hangs_does_not_hang_the_preflight(node, scheduler, monkeypatch, at):
    patience(monkeypatch, 0.5)
    nap = f"{2 * TIMEOUT_S}.{os.getpid()}"  # a length of its own: others on this machine sleep, too
    hang = f"sleep {nap} & sleep {nap}\n"
    component = scheduler(hang, help=HELP if at == "when it starts" else hang)
    started = time.monotonic()
    (found,) = problems(node, component)
    assert time.monotonic() - started < TIMEOUT_S
    assert found.startswith(f"kube-scheduler 1.37.2: {component['binary']} ")
    assert found.endswith("did not finish: timed out after 0.5 s (is the machine busy, or out of memory?). Run this again.")
    deadline = time.monotonic() + TIMEOUT_S  # what was killed goes when it gets a processor
    while left := [pid for pid in os.listdir("/proc") if pid.isdigit() and f"sleep\0{nap}" in arguments(pid)]:
        assert time.monotonic() < deadline, left
        time.sleep(0.1)


@pytest.mark.parametrize(
    "content", [b"", b"\0" * 100, b"\x7fELF" + b"\0" * 100, b"#!/bin/sh\nexit 0\n", b"#!/bin/sh\nkill -SEGV $$\n"], ids=range(5)
)
def test_error_about_a_damaged_binary_names_file_and_release(node, components, content):
    component = components()["kube-scheduler"]
    Path(component["binary"]).write_bytes(content)
    (found,) = problems(node, component)
    assert found.startswith(f"kube-scheduler 1.37.2: {component['binary']} ")
    assert f"damaged? Remove {component['binary']}, and the next run fetches it again." in found


def test_a_binary_that_is_not_managed_is_not_said_to_be_fetched(node, components):
    component = {**components()["kube-scheduler"], "binary_managed": False}
    Path(component["binary"]).write_bytes(b"")
    assert "the formula does not manage it (kubernetes_controller:binaries:names)" in problems(node, component)[0]


@pytest.mark.parametrize("at", ["at --help", "when it starts"])
def test_binary_killed_by_the_kernel_is_not_called_damaged(node, scheduler, at):
    killed = "kill -KILL $$\n"
    (found,) = problems(node, scheduler(killed, help=HELP if at == "when it starts" else killed))
    assert found.endswith("did not finish: it was killed by SIGKILL (is the machine busy, or out of memory?). Run this again.")


def test_a_node_that_can_start_nothing_is_no_fault_of_the_binary(node, scheduler, monkeypatch):
    component = scheduler()
    monkeypatch.setattr("subprocess.Popen", lambda *_, **__: (_ for _ in ()).throw(OSError(12, "Cannot allocate memory")))
    (found,) = problems(node, component)
    assert "--help did not finish: Cannot allocate memory (is the machine busy" in found
    assert "Remove" not in found


@pytest.mark.parametrize(
    "script", ["exit 0\n", "[ $1 = --version ] && echo Kubernetes v1.36.3\n" + HELP], ids=["no flags", "other"]
)
@pytest.mark.parametrize("link", ["live", "good"])
def test_the_file_that_a_generation_starts_from_is_not_said_to_be_removed(node, components, link, script):
    component = components()["kube-scheduler"]
    Path(component["binary"]).write_text("#!/bin/sh\n" + script)
    store.promote(component["home"], node.run(store.prepare, component), link=link)
    (found,) = problems(node, component)
    assert f"Keep the file: {component['home']}/{link} starts from it, and it has not changed since. Run this again." in found
    assert "Remove" not in found
    Path(component["binary"]).write_text("#!/bin/sh\n" + script + "\n")
    assert f"Remove {component['binary']}, and the next run fetches it again." in problems(node, component)[0]


@pytest.mark.parametrize("at", ["at --help", "when it starts"])
def test_binary_with_endless_output_is_stopped_at_the_limit(node, scheduler, at):
    endless, before = "exec yes and on and on\n", resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    (found,) = problems(node, scheduler(endless, help=HELP if at == "when it starts" else endless))
    assert found.endswith(" output exceeded 4 MiB.")
    assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before < 30 << 10, "in KiB"


@pytest.mark.parametrize("namespaces", [True, False])
def test_a_question_loses_against_what_serves(scheduler, monkeypatch, namespaces):
    """Its place in line is what its --help says here, as flags."""
    looks = 'echo "  --adj-$(cat /proc/self/oom_score_adj)-nice-$(nice)-core-$(ulimit -c)-file-$(ulimit -f) string   one"\n'
    if not namespaces:
        monkeypatch.setattr(confined, "LIBC", Refusing)
    (flag,) = accepted.options(scheduler(help=looks)["binary"])["flags"]
    assert flag == f"adj-900-nice-{min(os.nice(0) + 10, 19)}-core-0-file-131072"


def klog(text):
    return f'echo \'E1124 20:44:33.15 28801 run.go:72] "command failed" err="{text}"\' >&2; exit 1\n'


@pytest.mark.parametrize(
    ("script", "says"),
    [
        ("exit 0\n", None),
        (klog("failed to create listener: failed to listen on 1.2.3.4:1: bind: cannot assign requested address"), None),
        (klog("Get x: dial tcp 10.8.0.101:6443: connect: network is unreachable"), None),
        (
            'echo \'Error: invalid argument "x" for "-v, --v" flag: no number\'; exit 1\n',
            ":settings:v: kube-scheduler 1.37.2 refuses",
        ),
        (
            klog("--leader-elect and --profiling do not go together"),
            ":settings:leader-elect: kube-scheduler 1.37.2 refuses",
        ),
        (klog("leader elect cannot be configured"), ":settings:leader-elect: kube-scheduler 1.37.2 refuses"),
        (klog("something else entirely"), ":settings: kube-scheduler 1.37.2 refuses it: something else entirely."),
        ("echo 'panic: oh no'; exit 2\n", ":settings: kube-scheduler 1.37.2 refuses it: panic: oh no."),
        ('echo \'{"level":"fatal","error":"no"}\'; exit 2\n', ":settings: kube-scheduler 1.37.2 refuses it: no."),
    ],
)
def test_complaint_of_a_binary_is_one_error_with_its_pillar_key(node, scheduler, script, says):
    found = problems(node, scheduler(script, {"v": 2, "leader-elect": True}))
    assert len(found) == (0 if says is None else 1), found
    for line in found:
        assert line.startswith(f"kubernetes_controller:scheduler{says}")


GATES = """\
for word; do case $word in
  *Nope=*) echo 'E1 run.go:72] "command failed" err="unrecognized feature gate: Nope"'; exit 1;;
  *WachList=*) echo 'E1 run.go:72] "command failed" err="unrecognized feature gate: WachList"'; exit 1;;
esac; done
"""


def test_unknown_gates_and_plugins_are_errors_and_old_gates_are_warnings(node, scheduler):
    layer = {"feature-gates": {"WachList": True, "Nope": False, "WatchList": True}, "enable-admission-plugins": ["PodSecurty"]}
    found = problems(node, scheduler(GATES, layer))
    key, who = "kubernetes_controller:scheduler:settings", "kube-scheduler 1.37.2"
    assert sorted(found) == [
        f"{key}:enable-admission-plugins: {who} has no admission plugin PodSecurty (nearest: PodSecurity). Remove it.",
        f"{key}:feature-gates: kube-scheduler 1.37.2 has no feature gate Nope. Remove it.",
        f"{key}:feature-gates: kube-scheduler 1.37.2 has no feature gate WachList (nearest: WatchList). Remove it.",
    ]
    component = scheduler(
        "echo 'Flag --v has been deprecated, use another'\n", {"feature-gates": {"Locked": True}, "v": 2, "old-one": 1}
    )
    answer = node.problems(component)
    assert answer["errors"] == []
    assert answer["warnings"] == [
        f"{key}:old-one: kube-scheduler 1.37.2 calls the flag deprecated: gone soon.",
        f"{key}:v: Flag --v has been deprecated, use another",
        f"{key}:feature-gates: kube-scheduler 1.37.2 does not list Locked any more, and a later release will refuse it.",
    ]


@pytest.mark.parametrize(
    ("kind", "help", "refused"), [("string", "One.", True), ("strings", "Some.", False), ("string", "Comma-separated.", False)]
)
def test_a_list_for_a_flag_of_one_value_is_refused_by_what_help_says(node, scheduler, kind, help, refused):
    lines = HELP.replace('echo "      --old', f'echo "      --mine {kind}   {help}"\n  echo "      --old').replace("{flags}", "v")
    component = scheduler("", {"mine": ["a", "b"]}, lines)
    component["settings"] = {"mine": component["settings"]["mine"]}
    key = "kubernetes_controller:scheduler:settings:mine"
    said = f"{key}: kube-scheduler 1.37.2 takes one value, found several. It would read them as a single value, so give only one."
    assert problems(node, component) == [said] * refused
    assert problems(node, {**component, "joined": []}) == []


ETCD_HELP = """\
[ "$1" = --help ] && cat <<'END'
  --listen-client-urls 'http://localhost:2379'
    List of URLs to listen on for client traffic.
  --cipher-suites ''
    Comma-separated list of supported TLS cipher suites.
  --auth-token 'simple'
    Specify a v3 authentication token type and its options ('simple' or 'jwt').
  --data-dir '${name}.etcd'
    Path to the data directory.
END
exit 0
"""


@pytest.mark.parametrize(
    ("flag", "refused"), [("listen-client-urls", False), ("cipher-suites", False), ("auth-token", False), ("data-dir", True)]
)
def test_list_flags_of_etcd_are_recognized_by_their_help_text(node, components, flag, refused):
    component = components()["etcd"]
    Path(component["binary"]).write_text(f"#!/bin/sh\n{ETCD_HELP}")
    found = problems(node, {**component, "settings": {flag: "a,b"}, "joined": [flag], "pairs": {}, "files": {}})
    said = f"kubernetes_controller:etcd:settings:{flag}: etcd 3.7.3 takes one value, found several. "
    assert found == [f"{said}It would read them as a single value, so give only one."] * refused


def test_a_binary_of_another_release_is_told(node, scheduler):
    component = scheduler(help='[ "$1" = --version ] && { echo Kubernetes v1.36.3; exit; }\n' + HELP)
    (found,) = problems(node, component)
    assert found.startswith(f"{component['binary']} says that it is release 1.36.3, not 1.37.2. Remove ")


def test_a_dry_run_can_reach_and_bind_nothing(node, scheduler, tmp_path):
    """The binary looks around: no interface but the loopback, no listener of this machine, no file to write, no secret."""
    os.mkfifo(told := tmp_path / "told")
    told.chmod(0o666)
    heard = os.open(told, os.O_RDONLY | os.O_NONBLOCK)
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        script = f"""\
(exec 3<>/dev/tcp/127.0.0.1/{port}) 2>/dev/null && echo reached > {told}
for directory in {tmp_path} /run /tmp /dev/shm /etc; do echo > $directory/written; done
echo "$@" > {told}; cat /proc/net/dev > {told}
"""
        component = scheduler(script, {"bind-address": "0.0.0.0"})
        Path(component["binary"]).write_text(Path(component["binary"]).read_text().replace("#!/bin/sh", "#!/bin/bash"))
        assert problems(node, component) == []
        server.settimeout(0.2)
        with pytest.raises(TimeoutError):
            server.accept()
    arguments, *devices = os.read(heard, 1 << 16).decode().splitlines()
    os.close(heard)
    assert [line.split(":")[0].strip() for line in devices if ":" in line] == ["lo"]
    assert arguments != "reached"
    assert not [one for one in (str(tmp_path), "/run", "/tmp", "/dev/shm", "/etc") if os.path.exists(f"{one}/written")]  # noqa: S108
    assert "--bind-address=192.0.2.1" in arguments
    assert component["home"] not in arguments


class Refusing:
    """A C library where no namespace is to be had."""

    prctl = staticmethod(lambda *_: 0)
    unshare = staticmethod(lambda *_: 1)


@pytest.mark.parametrize("kind", ["fifo", "device"])
@pytest.mark.parametrize("form", ["{}", "stderr,{}", "file://{}", "a={}", "a=/dev/null,b={}"])
def test_no_flag_makes_a_dry_run_write_to_a_pipe_or_a_device(node, scheduler, tmp_path, kind, form):
    """Nor does it wait there for a reader. The file that has its place is the binary's to write."""
    path = tmp_path / "special"
    os.mknod(path, 0o666 | (stat.S_IFIFO if kind == "fifo" else stat.S_IFCHR), os.makedev(1, 7))  # full: an error for who writes
    (tmp_path / "link").symlink_to(path)
    script = f"""
for word; do case $word in *place*)
  echo leaked > "/${{word#*/}}" && echo 'Error: written, not there'
esac; case $word in *{tmp_path}*|*dev/null/*) echo Error: told; esac; done
"""
    script = script.replace('"/${word#*/}"', '"$(echo "$word" | sed "s,.*[=:/]/*run/,/run/,")"')
    for named in (path, tmp_path / "link"):
        component = scheduler(script, {"log-dir": form.format(named)})
        (found,) = problems(node, component)
        assert found.endswith(f"{component['name']} 1.37.2 refuses it: written, not there."), found


def test_a_dry_run_tells_nobody_who_listens_and_opens_no_device(node, scheduler, tmp_path):
    """Not who starts services, nor any other socket of this machine: a log, a bus, a container engine."""
    os.mknod(tmp_path / "device", 0o666 | stat.S_IFCHR, os.makedev(1, 3))
    script = f"""
import glob, os, socket
seen = []
for kind, path in ((socket.SOCK_STREAM, "{tmp_path}/stream"), (socket.SOCK_DGRAM, "{tmp_path}/datagrams")):
    try:
        socket.socket(socket.AF_UNIX, kind).connect(path)
        seen.append(path)
    except OSError:
        pass
for path in ("{tmp_path}/device", "/dev/null", "/dev/urandom"):
    try:
        os.close(os.open(path, os.O_RDWR))
        seen.append(path)
    except OSError:
        pass
seen += glob.glob("/run/systemd/*") + glob.glob("/run/dbus/*")
print("Error: saw", *seen)
"""
    python = shutil.which("python3", path=run.PATH) or sys.executable  # a home directory may have the other, closed to nobody
    component = scheduler(f"exec {python} - <<'END'\n{script}\nEND\n")
    with socket.socket(socket.AF_UNIX) as stream, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as datagrams:
        stream.bind(str(tmp_path / "stream"))
        stream.listen()
        datagrams.bind(str(tmp_path / "datagrams"))
        (found,) = problems(node, component)
    assert found.endswith("refuses it: saw /dev/null /dev/urandom."), found


RIGHTS = '$(grep -E "^(Uid|Gid|Groups|CapPrm|NoNewPrivs):" /proc/self/status | xargs)'
NO_RIGHTS = "Uid: 65533 65533 65533 65533 Gid: {0} {0} {0} {0} Groups: CapPrm: 0000000000000000 NoNewPrivs: 1"


def test_what_was_fetched_is_not_asked_as_root(node, scheduler):
    """It is nobody, with the component's group, which reads the files that its flags name."""
    key = """$(head -n 1 "$(echo "$@" | grep -o '/run/[^ ]*/tls.key')")"""
    (found,) = problems(node, scheduler(f'echo "Error: {RIGHTS}, {key}"\n'))
    assert found.endswith(f"refuses it: {NO_RIGHTS.format(grp.getgrnam('daemon').gr_gid)}, -----BEGIN PRIVATE KEY-----."), found
    component = scheduler(help=f'[ "$1" = --version ] && {{ echo "Kubernetes v1.0.0-$(id -u)"; exit; }}\n{HELP}')
    assert "says that it is release 1.0.0-65533" in problems(node, component)[0]


def test_where_no_namespace_can_be_had_the_binary_is_not_started(node, scheduler, tmp_path, monkeypatch):
    component = scheduler(f"touch {tmp_path}/started\n")
    monkeypatch.setattr(confined, "LIBC", Refusing)
    answer = node.problems(component)
    assert answer["errors"] == []
    assert "this controller cannot create namespaces" in answer["warnings"][0]
    assert not (tmp_path / "started").exists()


# -- disk and ports ---------------------------------------------------------------------------------------------------


def test_a_disk_with_too_little_room_is_named_with_its_directories(components):
    assert capacity.free_space(components()) == []
    wanting = components({"rollout": {"preflight": {"min_free_mib": 10**9}}})
    (found,) = (finding.detail for finding in capacity.free_space(wanting))
    for component in wanting.values():
        assert component["home"] in found
        assert os.path.dirname(component["binary"]) in found
        assert all(directory in found for directory in component["directories"])
    assert "MiB free, expected at least 1000000000 (kubernetes_controller:rollout:preflight:min_free_mib)." in found
    assert found.endswith(
        'To override this for one run: pillar=\'{"kubernetes_controller": {"rollout": {"preflight": {"min_free_mib": 0}}}}\'.'
    )


@pytest.mark.parametrize(
    ("least", "data", "due", "wanted"),
    [
        (10**9, 100, {"etcd": "0123"}, 10**9 + 200),
        (1, 10**9, {"etcd": "0123"}, 1 + 2 * 10**9),
        (10**9, 100, {}, None),
        (0, 10**9, {"etcd": "0123"}, None),
        (1, 0, {"etcd": "0123"}, None),
    ],
    ids=["little", "much data", "nothing to rehearse", "not looked at", "enough"],
)
def test_memory_is_asked_for_where_something_is_to_be_rehearsed(node, components, least, data, due, wanted):
    node.fake(steps.data_mib, return_value=data)
    found = capacity.memory(components({"rollout": {"preflight": {"min_available_memory_mib": least}}}), due)
    if wanted is None:
        assert found == []
        return
    (line,) = found
    assert f"expected at least {wanted} for the rehearsal of etcd: {least} (kubernetes_controller:rollout:preflight:" in line
    once = '{"kubernetes_controller": {"rollout": {"preflight": {"min_available_memory_mib": 0}}}}'
    assert line.endswith(f"To override this for one run: pillar='{once}'.")


def test_one_answer_of_etcd_says_how_large_the_data_are(node, components, tmp_path):
    component = components({"rollout": {"rehearsal": {"data": "snapshot"}}})["kube-apiserver"]
    live(node, component)
    component["etcdctl"] = str(tmp_path / "etcdctl")
    statuses = [{"Endpoint": "https://10.8.0.101:2379", "Status": {"dbSize": 543162368}}]
    Path(component["etcdctl"]).write_text(f"#!/bin/sh\necho '{json.dumps(statuses)}'\n")
    os.chmod(component["etcdctl"], 0o755)
    assert steps.data_mib({component["name"]: component}) == 518
    for other in ({"data": "empty"}, {"directory": "/var/tmp"}):
        assert steps.data_mib({component["name"]: {**component, "rehearsal": {**component["rehearsal"], **other}}}) == 0
    Path(component["etcdctl"]).write_text("#!/bin/sh\nexit 1\n")
    assert steps.data_mib({component["name"]: component}) == 0


@pytest.mark.parametrize("directory", ["", "x", "not/there", "/not/there", "//not/there"])
def test_the_room_of_any_path_is_found(components, directory):
    component = components()["kube-scheduler"] | {"directories": {directory: "0750"}}
    assert capacity.free_space({"kube-scheduler": component}) == []


@pytest.fixture
def bound(node, components):
    """Return a function: what is said of the scheduler's port, for an address, while this process listens there."""
    holders = [0]
    node.fake(processes.of_unit, side_effect=lambda name: Process("active", holders[-1]))

    def asked(listening, declared, own=False, port=None):
        with socket.create_server((listening, 0), family=socket.AF_INET6 if ":" in listening else socket.AF_INET) as server:
            holders.append(os.getpid() if own else 0)
            settings = {"bind-address": declared, "secure-port": port or server.getsockname()[1]}
            component = components({"scheduler": {"settings": settings}}, binaries=False)["kube-scheduler"]
            return server.getsockname()[1], conflicts(component)

    return asked


@pytest.mark.parametrize("address", ["127.0.0.1", "0.0.0.0"])
def test_a_port_that_another_process_holds_is_named_with_pid_and_binary(bound, address):
    port, (found,) = bound("127.0.0.1", address)
    where = "127.0.0.1" if address == "127.0.0.1" else "all addresses"
    held = f"port {port} of {where} is held by process {os.getpid()} ({os.readlink('/proc/self/exe')})"
    assert found.startswith(f"kubernetes_controller:scheduler:settings:secure-port: {held}")
    assert found.endswith("Stop that process, or choose another port by kubernetes_controller:scheduler:port.")


@pytest.mark.parametrize(("address", "own"), [("127.0.0.1", True), ("127.0.0.2", False)], ids=["its own", "another address"])
def test_a_port_of_its_own_process_or_of_another_address_is_fine(bound, address, own):
    assert bound("127.0.0.1", address, own)[1] == []


@pytest.mark.parametrize("address", ["::1", "::", "0.0.0.0"])
def test_a_port_that_another_process_holds_at_an_ipv6_address_is_named(bound, address):
    """With either of the last two, a component listens at all addresses of both IP families."""
    port, (found,) = bound("::1", address)
    where = "::1" if address == "::1" else "all addresses"
    assert f"port {port} of {where} is held by process {os.getpid()} " in found


def test_an_address_that_the_node_has_not_is_named(bound):
    _, (found,) = bound("127.0.0.1", "192.0.2.7", port=10259)
    assert "kube-scheduler cannot bind 192.0.2.7:10259 here (Cannot assign requested address)." in found


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_all_ports_of_etcd_are_looked_at(node, components, scheme):
    node.fake(processes.of_unit, return_value=Process())
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        urls = {f"listen-{kind}-urls": f"{scheme}://127.0.0.1:{port}" for kind in ("client", "peer", "metrics")}
        found = conflicts(components({"etcd": {"settings": urls}}, binaries=False)["etcd"])
    assert [line.split(": ")[0].rpartition(":")[2] for line in found] == [*urls]


# -- from an external etcd to a managed one ---------------------------------------------------------------------------


@pytest.fixture
def moving(node, components):
    """A function: what the preflight has against a managed etcd with restored data, where an external one was good."""
    for function in (ports.conflicts, capacity.free_space, capacity.memory, host.masked, host.unfit, units.refusals):
        node.fake(function, return_value=[])
    node.fake(accepted.problems, return_value=[])
    node.fake(etcdctl.closed, return_value="Connection refused")
    mark = {"state": "founded", "since": "then", "at": 1, "kube_system": "uid"}
    node.opts["pillar"]["kubernetes_controller_pki"]["cluster.json"] = json.dumps(mark)
    node.fake(etcdctl.reach, return_value={"state": "refuses", "reason": "Connection refused"})
    external = {"etcd": {"managed": False, "servers": ["https://10.9.9.9:2379"]}}
    for component in components(external).values():
        name = node.run(store.prepare, component)
        for link in ("live", "good"):
            store.promote(component["home"], name, link)
    home = Path(components(external)["kube-apiserver"]["home"])
    (home / "identity.json").write_text(json.dumps({"kube_system": "uid", "etcd_cluster": "of-the-external-one"}))

    def errors(serves, data=True):
        resolved = components()
        wal = Path(resolved["etcd"]["settings"]["data-dir"]) / "member/wal"
        wal.mkdir(parents=True, exist_ok=True)
        (wal / "0.wal").touch() if data else (wal / "0.wal").unlink(missing_ok=True)
        others = {"controller-2": Neighbour(serves=serves)}
        node.fake(neighbours.neighbours, return_value=others)
        node.fake(readiness.serves, return_value=serves)
        changing = {name: resolved[name] for name in ("etcd", "kube-apiserver")}
        return by_severity(node.run(suite.check, changing, resolved))["errors"]

    return errors


def test_restored_etcd_replaces_an_external_one_only_without_api_servers(moving):
    assert moving(serves=False) == []
    assert any(line.startswith("kubernetes_controller:etcd:servers: 0 of 3 accept") for line in moving(serves=True))


def test_empty_managed_etcd_never_replaces_an_external_one(moving, node):
    node.opts["file_client"] = "remote"
    try:
        (line,) = moving(serves=False, data=False)
    finally:
        node.opts["file_client"] = "local"
    assert "controller-1 has no data in " in line and "but this cluster exists (since then)" in line
