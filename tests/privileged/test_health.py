"""What the gate asks, and where, by the generation that is live."""

import http.server
import json
import os
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import apiserver, etcdctl, neighbours, readiness
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import live as generation_live
from k8s_core.machine.generation import service, store
from k8s_core.machine.probe import consensus, gate
from k8s_core.machine.report import health
from k8s_core.model.controllers.causes import Cause, Check, Finding, failed
from k8s_core.system import pillar, processes
from k8s_core.system.pki import expiry
from k8s_core.system.processes import Process

ALONE = {"controllers": {"controller-2": None, "controller-3": None}}  # several need a leader


def live(node, component):
    store.promote(component["home"], node.run(store.prepare, component))
    return component


@pytest.mark.parametrize("section", ["controller_manager", "scheduler"])
def test_rolled_back_generation_is_checked_for_its_own_lease(node, components, section):
    name = section.replace("_", "-")
    live(node, components({section: {"settings": {"leader-elect-resource-name": "mine"}}})[f"kube-{name}"])
    declared = components({section: {"settings": {"leader-elect": False}}, **ALONE})[f"kube-{name}"]
    assert generation_live.lease(declared) == "kube-system/mine"
    live(node, declared)
    assert generation_live.lease(declared) == ""


def test_lease_is_read_from_the_live_or_the_rehearsed_configuration(node, components):
    component = live(
        node, components({"scheduler": {"config": {"leaderElection": {"leaderElect": False}}}, **ALONE})["kube-scheduler"]
    )
    declared = components()["kube-scheduler"]
    assert generation_live.lease(declared) == ""
    generation = node.run(store.prepare, declared)
    assert generation_live.lease(component, f"generations/{generation}") == "kube-system/kube-scheduler"
    staged = {**declared, "home": component["home"], "stands_for": "/var/lib/kube-scheduler"}
    assert generation_live.lease(staged) == ""
    assert generation_live.lease({**declared, "probe": {"lease": "a/mine"}}) == "a/mine"


@pytest.mark.parametrize(
    ("urls", "address", "asked"),
    [
        ("https://0.0.0.0:2379", "10.8.0.101", ["https://10.8.0.101:2379"]),
        ("https://[::]:2379", "10.8.0.101", ["https://10.8.0.101:2379"]),
        ("https://[::]:2379", "fd00::101", ["https://[fd00::101]:2379"]),
        ("https://127.0.0.1:2379,https://0.0.0.0:12379", "10.8.0.101", ["https://127.0.0.1:2379", "https://10.8.0.101:12379"]),
        ("https://0.0.0.0:2379,https://[::]:2379", "10.8.0.101", ["https://10.8.0.101:2379"]),
    ],
)
def test_a_member_that_listens_at_all_addresses_is_asked_at_the_nodes_own(node, components, urls, address, asked):
    declared = components({"etcd": {"settings": {"listen-client-urls": urls}}})["etcd"]
    component = live(node, {**declared, "address": address})
    assert etcdctl.environment(component)["ETCDCTL_ENDPOINTS"] == ",".join(asked)
    node.fake(processes.of_unit, return_value=Process("active", pid=1, started=1.0))
    node.fake(service.replaced, return_value=False)
    answer = node.run(gate.probe, component)
    assert answer.message.startswith(f"{asked[0]}: "), answer


def test_an_api_server_that_cannot_be_told_from_others_is_sent_nothing(node, components):
    """Secrets that are written anew are sent in clear: whoever held the port would get them."""
    component = live(node, components()["kube-apiserver"])
    flags = {flag: value for flag, value in generation_live.flags(component).items() if flag != "tls-cert-file"}
    node.fake(generation_live.flags, return_value=flags)
    with pytest.raises(CommandExecutionError, match="cannot verify the API server"):
        apiserver.request(component, "/version")


@pytest.mark.parametrize(("days", "serves"), [((-9, 9), True), ((-9, -1), False)])
def test_an_api_server_whose_certificate_has_ended_serves_nobody(node, components, https_server, authorities, days, serves):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    pair = authorities["kubernetes"].issue("server", ["serverAuth"], ["127.0.0.1"], days)
    port = https_server(Handler, pair, authorities["kubernetes"], required=False)
    declared = components({"apiserver": {"port": port, "settings": {"bind-address": "127.0.0.1"}}})
    assert readiness.serves(live(node, declared["kube-apiserver"])) is serves


# -- the exit status ----------------------------------------------------------------------------------------------------


PARTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]


@pytest.fixture
def status(node, components, resolve, monkeypatch):
    """Return a function: (exit status, table) of the health command, where these say NOT OK and are asked in this order."""
    context = node.modules.pack["__context__"]

    def probe(component, sick):
        context["retcode"] = int(component["name"] in sick)  # as each command that Salt itself runs does
        return (failed if component["name"] in sick else Check)("as said")

    def asked(sick=(), order=PARTS, ending=None, members=(), declared=None):
        resolved = declared or components(binaries=False)
        cfg = resolve({"backups": {"schedule": False}})
        cfg |= {"components": {name: resolved[name] for name in order}, "pki": {"days_warning": 60}}
        node.fake(pillar.load, return_value=cfg)
        node.fake(expiry.expiry, return_value=ending or {})
        node.fake(gate.probe, side_effect=lambda component: probe(component, sick))
        node.fake(
            consensus.findings,
            lambda *_, **__: context.update(retcode=0) or [Finding(Cause.MEMBERS, fault) for fault in members],
        )
        said = node.modules["k8s_health.status"]()
        return context["retcode"], said

    return asked


@pytest.mark.parametrize("order", [PARTS[turn:] + PARTS[:turn] for turn in range(4)], ids=lambda order: order[0])
@pytest.mark.parametrize("sick", [(), *((part,) for part in PARTS), tuple(PARTS)], ids=lambda sick: "-".join(sick) or "none")
def test_the_exit_status_is_that_of_the_whole_table_in_whichever_order(status, sick, order):
    code, table = status(sick, order)
    assert code == int(bool(sick))
    assert {name: said.startswith("NOT OK") for name, said in table.items()} == {name: name in sick for name in order}


@pytest.mark.parametrize(
    "other", [{"ending": {"etcd": {"peer.crt": {"days": 9, "until": "x", "subject": "y"}}}}, {"members": ["a learner"]}]
)
def test_certificates_that_end_and_members_that_differ_are_an_exit_status(status, other):
    code, table = status(**other)
    assert code == 1
    assert [said for said in table.values() if said.startswith("NOT OK")]


@pytest.mark.parametrize(
    ("key", "name", "off"),
    [
        ("etcd", "etcd", {"managed": False, "servers": ["https://10.8.0.101:2379"]}),
        ("scheduler", "kube-scheduler", {"enabled": False}),
    ],
)
def test_certificates_of_a_disabled_but_running_component_are_checked(node, resolve, authorities, tmp_path, key, name, off):
    home = tmp_path / "home"
    (home / "live").mkdir(parents=True)
    (home / "live/server.crt").write_text(authorities["etcd"].issue("etcd", days=(-300, 9)).crt)
    cfg = {**resolve({key: {**off, "conf_dir": str(home)}}), "pki": {"days_warning": 60}}
    running = node.fake(processes.of_unit, return_value=Process("inactive"))
    assert health._expiring_certificates(cfg) == {}, "it was stopped"
    with subprocess.Popen(["sleep", "60"]) as other:
        running.return_value = Process("active", other.pid)
        assert health._expiring_certificates(cfg) == {}, "another one runs"
        other.kill()
    command = [sys.executable, "-c", "import time; print(1, flush=True); time.sleep(60)", f"--cert-file={home}/live/server.crt"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as own:
        own.stdout.readline()
        running.return_value = Process("active", own.pid)
        found = health._expiring_certificates(cfg)
        own.kill()
    assert found[name]["server.crt"]["days"] == 8


@pytest.mark.parametrize(("behind_s", "wrong"), [(0, False), (-3600, True), (3600, True), (None, False)])
def test_wrong_clock_is_reported_even_without_a_pending_change(status, node, behind_s, wrong):
    other = Neighbour(clock=None if behind_s is None else 10000.0 - behind_s, here=10000.0, serves=True)
    asked = node.fake(neighbours.neighbours, return_value={"controller-2": other, "controller-3": Neighbour()})
    code, table = status()
    assert (code, list(table)) == (int(wrong), PARTS + ["clock"] * wrong)
    assert asked.call_count == 1
    if wrong:
        way = "ahead of" if behind_s > 0 else "behind"
        assert table["clock"].startswith(f"NOT OK  the clock of controller-1 is 3600 s {way} that of controller-2 (at most 5 s, ")
        assert "pillar=" not in table["clock"], "nothing is refused"


# -- an external etcd -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("clusters", "fault"),
    [([1, 1, 1], False), ([1, 1, 2], True), ([1, 2, None], True), ([1, None, None], False), ([None] * 3, False)],
)
def test_servers_of_an_external_etcd_that_are_several_clusters_are_a_fault(node, components, tmp_path, clusters, fault):
    """Each of three servers was a cluster of its own: all was green, and clients got one answer or the other."""
    servers = [socket.create_server(("127.0.0.1", 0)) for _ in clusters]
    urls = [f"https://127.0.0.1:{one.getsockname()[1]}" for one in servers]
    component = components({"etcd": {"managed": False, "servers": urls}})["kube-apiserver"]
    said = [{"Endpoint": url, "Status": {"header": {"cluster_id": id_}}} for url, id_ in zip(urls, clusters, strict=True) if id_]
    (tmp_path / "etcdctl").write_text(f"#!/bin/sh\necho '{json.dumps(said)}'\nexit 1\n")
    (tmp_path / "etcdctl").chmod(0o755)
    component["etcdctl"] = str(tmp_path / "etcdctl")
    assert node.run(consensus.findings, {"kube-apiserver": component}) == [], "no API server is live"
    found = [
        finding.detail
        for finding in node.run(consensus.findings, {"kube-apiserver": live(node, component)})
        if finding.cause is Cause.MEMBERS_DIFFER
    ]
    for one in servers:
        one.close()
    assert len(found) == fault
    assert all("different clusters" in one and f"{urls[0]}: cluster 1" in one.replace(f", {urls[1]}", "") for one in found)


# -- disks --------------------------------------------------------------------------------------------------------------


@pytest.fixture
def leave_free(monkeypatch):
    """Return a function that leaves so many MiB free on every disk."""

    def leave(free_mib):
        stat = SimpleNamespace(f_bavail=free_mib * 256, f_frsize=4096, f_files=10**6, f_favail=10**5)
        monkeypatch.setattr(os, "statvfs", lambda _: stat)

    return leave


@pytest.mark.parametrize(("free_mib", "code"), [(0, 1), (199, 1), (200, 0)])
def test_full_disk_is_reported_while_etcd_still_responds(status, leave_free, components, free_mib, code):
    """All was green at 0 bytes free; etcd ended when it needed the next file of its log."""
    leave_free(free_mib)
    declared = components({"rollout": {"preflight": {"min_free_mib": 200}}}, binaries=False)
    found, table = status(declared=declared)
    assert found == code
    assert table["etcd"].startswith("ok")
    assert table.get("disk", "").startswith("NOT OK") is bool(code)
    assert not code or f"{next(iter(declared['etcd']['directories']))}" in table["disk"]
    assert not code or f": {free_mib} MiB free, expected at least 200 " in table["disk"]


def test_unreadable_disk_is_unhealthy_and_hides_no_other_result(status, monkeypatch):
    def statvfs(path):
        raise OSError(5, "Input/output error", path)

    monkeypatch.setattr(os, "statvfs", statvfs)
    code, table = status()
    assert (code, list(table)) == (1, [*PARTS, "disk"])
    assert "Input/output error" in table["disk"]
