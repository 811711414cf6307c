"""What the formula did not make keeps its owner, mode and content, and root runs nothing that others can replace."""

import hashlib
import os
import shutil
from pathlib import Path

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import transfer
from k8s_core.machine.etcd import exchange, snapshot
from k8s_core.machine.generation import adoption, binaries, owners, service, store
from k8s_core.machine.kubelet import containerd, flannel, layout, lifecycle
from k8s_core.machine.operations import takeover
from k8s_core.machine.preflight import directories, suite, way_back
from k8s_core.machine.probe import host, installer, triage
from k8s_core.machine.rehearsal import sandbox
from k8s_core.machine.rollout import predecessor, promotion
from k8s_core.master.backup import catalog
from k8s_core.model.config import node_schema
from k8s_core.system import processes, run
from k8s_core.system.processes import Process

API = "kube-apiserver"


def give(path, owner, mode):
    shutil.chown(path, owner, owner)
    path.chmod(mode)
    return path


def write(path, owner="root", mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("theirs")
    return give(path, owner, mode)


def access(*paths):
    return [(path.owner(), path.group(), path.stat().st_mode & 0o7777) for path in paths]


def promote(node, component):
    store.promote(component["home"], node.run(store.prepare, component))
    owners.fix_ownership(component)


@pytest.mark.parametrize("name", [API, "etcd"])
def test_promotion_takes_only_the_components_files(node, components, name):
    component = components()[name]
    directory = Path(*component["directories"])
    paths = [write(directory / "web/access.log", "games"), write(directory / "snapshot.db"), write(Path(component["home"], "ca"))]
    before = access(*paths)
    promote(node, component)
    assert access(*paths) == before


@pytest.mark.parametrize(
    ("name", "owner", "mode", "is_refused"),
    [
        ("web.log", "games", 0o600, True),
        ("page", "root", 0o644, True),
        ("note", "root", 0o600, False),
        ("audit.log.1", "games", 0o600, False),
    ],
)
def test_directory_that_others_use_is_refused(components, name, owner, mode, is_refused):
    api = components()[API]
    path = write(Path(*api["directories"], name), owner, mode)
    assert (str(path) in "".join(directories.refusals(api))) is is_refused


def test_directory_that_others_use_is_refused_before_a_restore(node, components):
    resolved = {API: components()[API]}
    path = write(Path(*resolved[API]["directories"], "web.log"), "games")
    node.fake(host.unfit, return_value=[])
    node.fake(triage.find_outages, return_value={})
    assert str(path) in "".join(node.run(suite.early_refusals, resolved, resolved, False))


def test_open_parent_of_a_home_is_refused_without_a_change(node, components, tmp_path):
    parent = give(write(tmp_path / "open/file").parent, "games", 0o755)
    node.fake(suite.compare, return_value=({}, [], []))
    result = node.state("k8s_preflight.passed", "preflight", components=components({"conf_dir": f"{parent}/kubernetes"}))
    assert result.result is False and f"chown root {parent} " in result.comment


def test_pillar_that_would_delete_audit_logs_is_refused(node, components):
    api = components()[API]
    flags = {"audit-log-path": str(write(Path(api["settings"]["audit-log-path"]))), "audit-log-maxbackup": "5"}
    node.fake(adoption.adopted, return_value=flags)
    (error,) = way_back.lost_audit_logs(api)
    assert "audit-log-maxage: 30 would delete" in error and "Set it to null" in error


@pytest.fixture
def records(node, tmp_path, monkeypatch):
    """Let an API server be recorded and given back without systemd."""
    monkeypatch.setattr(adoption, "HOME", str(tmp_path / "records"))
    monkeypatch.setattr(service, "UNITS", str(tmp_path))
    running = {"unit": "", "flags": {}, "mounts": {}, "sources": {}}
    node.fake(takeover.inspect, return_value={"errors": [], "components": {API: running}})
    node.fake(way_back.obstacles, return_value=[])
    node.fake(promotion.revert, predecessor.restore)
    for function in (processes.systemctl, predecessor._start_units, predecessor._wait):
        node.fake(function)


def test_abandon_puts_back_owners_and_modes(node, components, records):
    api = components()[API]
    directory, home = Path(*api["directories"]), Path(api["home"])
    paths = [write(directory / "audit.log", "bin"), write(directory / "audit-1.log", "games", 0o400), write(directory / "note")]
    paths += [write(home / "ca.pem"), *(give(path, "bin", 0o770) for path in (home, directory, directory.parent))]
    before = access(*paths)
    for _ in range(2):  # the second time as a resumed run
        takeover.record({API: api}, [api["log_dir"]])
        directory.parent.chmod(0o771)
    promote(node, api)
    rotated = write(directory / "audit-2.log", "daemon")
    node.run(takeover.revert, api, False)
    assert access(*paths) == before and rotated.owner() == "bin"


def test_abandon_works_with_a_record_of_release_1_1(node, components, records):
    api = components()[API]
    directory = Path(*api["directories"])
    log, other = write(directory / "audit.log"), write(directory / "web/access.log", "games")
    adoption.save(API, {"unit": "", "sources": {}, "owners": {str(directory): [0, 0, 0o755]}, "finishing": False})
    promote(node, api)
    node.run(takeover.revert, api, False)
    assert [path.owner() for path in (directory, log, other)] == ["root", "root", "games"]


def test_manifests_come_back_with_their_owners_and_links(tmp_path):
    manifest, link = write(tmp_path / "etcd.yaml", "games", 0o640), tmp_path / "link.yaml"
    link.symlink_to(write(tmp_path / "target"))
    for path, source in installer._sources([str(manifest), str(link)]).items():
        os.unlink(path)
        predecessor._put_back(path, source)
    assert access(manifest) == [("games", "games", 0o640)] and link.is_symlink()


def test_copy_of_a_generation_is_not_pruned(node, components):
    api = components()[API]
    promote(node, api)
    copy = write(Path(api["home"], "generations/before-upgrade/start"))
    store.prune(api["home"], 0)
    assert copy.exists()


def test_removal_deletes_only_the_write_ahead_log(node, components, records, tmp_path):
    rollout = {"delete_data": True, "snapshots": {"directory": str(tmp_path / "snapshots")}}
    declared = components({"etcd": {"settings": {"wal-dir": str(tmp_path / "wal")}}, "rollout": rollout})
    promote(node, declared["etcd"])
    node.fake(processes.systemctl)
    log, other = write(tmp_path / "wal/0-0.wal"), write(tmp_path / "wal/snapshot.db")
    assert node.state("k8s_etcd.erased", "erased", components=declared).result
    assert other.exists() and not log.exists()


def test_rehearsal_gets_no_live_directory_of_systemd(node, components):
    scheduler = components({"scheduler": {"unit": {"Service": {"LogsDirectory": "a b", "RuntimeDirectory": "c"}}}})[
        "kube-scheduler"
    ]
    start = node.fake(sandbox._start_unit)
    sandbox.start({**scheduler, "stands_for": scheduler["home"], "unit_name": "rehearsal"})
    _, unit = start.call_args.args
    assert "LogsDirectory" not in unit and "RuntimeDirectory" not in unit
    assert all(f"{path}:mode=1777" in unit for path in ("/var/log/a", "/var/log/b", "/run/c"))


@pytest.fixture
def download(mirror, tmp_path):
    mirror.files |= {"/tool": b"tool", "/tool.sha512": hashlib.sha512(b"tool").hexdigest().encode()}
    write(tmp_path / "opt/etcd/archive.tar.gz", "games")
    links = {str(tmp_path / "tool"): str(tmp_path / "opt/etcd/1/bin/tool")}
    return {**mirror.row("tool", tmp_path / "opt/etcd/1/bin"), "release_dir": str(tmp_path / "opt/etcd"), "links": links}


def test_adoption_gives_root_the_directory_of_releases(node, apply, download, testmode):
    directory = give(Path(download["release_dir"]), "games", 0o775)
    result = apply(testmode, node, "k8s_binary.installed", "tool", row={**download, "adopt": True})
    assert result.changes[str(directory)] == {"old": "games:games 0775", "new": "writable only by root"}
    assert testmode or access(directory, directory / "archive.tar.gz") == [("root", "games", 0o755), ("games", "games", 0o644)]


@pytest.mark.parametrize(("name", "adopt"), [("opt", True), ("opt/etcd", False), ("opt/etcd/1", True)])
@pytest.mark.parametrize(("owner", "mode"), [("games", 0o755), ("root", 0o777)])
def test_nothing_is_installed_where_others_can_write(node, download, tmp_path, name, adopt, owner, mode):
    (tmp_path / name).mkdir(exist_ok=True)
    directory = give(tmp_path / name, owner, mode)
    result = node.state("k8s_binary.installed", "tool", row={**download, "adopt": adopt})
    assert (result.result, result.changes) == (False, {}) and f"chown root {directory} " in result.comment


def test_root_runs_no_program_that_others_can_replace(tmp_path):
    program = shutil.copy("/bin/true", give(write(tmp_path / "etcd/file").parent, "games", 0o755))
    with pytest.raises(run.ProgramError, match="lets another account replace"):
        run.program([program], account=run.Credentials(0, 0))
    with pytest.raises(run.ProgramError, match="lets another account replace"):
        run.program(["true"], {"PATH": f"{tmp_path}/etcd:/usr/bin"})


def test_uninstalling_leaves_files_and_links_of_others(node, download, tmp_path):
    node.state("k8s_binary.installed", "tool", row=download)
    others = [write(tmp_path / "opt/etcd/1/bin/own-build"), write(tmp_path / "tool.new"), write(tmp_path / "packaged")]
    (tmp_path / "opt/etcd/current").symlink_to("1")
    (tmp_path / "tool").symlink_to("packaged")
    binaries.link(download)
    binaries.uninstall([download])
    assert all(path.exists() for path in (*others, tmp_path / "opt/etcd/current"))
    assert os.listdir(download["directory"]) == ["own-build"] and os.readlink(tmp_path / "tool") == "packaged"


@pytest.fixture
def worker(node, tmp_path, monkeypatch):
    """Put a worker's files below a directory, with the unit of another installer's kubelet."""
    for module, names in {layout: "CONFIG UNITS STATE RUNTIME_CONFIG HOME TRUST", lifecycle: "HOME KUBECONFIG"}.items():
        for name in names.split():
            monkeypatch.setattr(module, name, f"{tmp_path}{getattr(module, name)}")
    unit, drop_in = (write(Path(layout.UNITS, name)) for name in ("kubelet.service", "kubelet.service.d/proxy.conf"))
    node.fake(processes.of_unit, return_value=Process("active", 7, 1.0, unit=str(unit), drop_ins=(str(drop_in),)))
    node.fake(processes.systemctl)
    node.fake(run.program)
    return unit, drop_in


def test_only_root_reads_the_configuration_of_containerd(worker):
    texts, path = {"containerd.toml": 'password = "made up"'}, Path(layout.RUNTIME_CONFIG)
    layout.put(texts)
    assert access(path) == [("root", "root", 0o600)]
    store.promote(layout.HOME, layout.keep(texts))
    path.chmod(0o644)
    assert layout.exposed() == [str(path)]
    assert (layout.put(texts), layout.exposed()) == ([], [])


def test_masked_drop_in_is_kept_for_root(worker):
    lifecycle._flatten_unit()
    copy = Path(f"{worker[1]}.before-adoption")
    assert copy.read_text() == "theirs" and access(copy) == [("root", "root", 0o600)]


def test_removal_leaves_the_kubelet_of_another_installer(node, worker):
    certificate = write(Path(layout.STATE, "pki/kubelet-client-current.pem"))
    node.run(lifecycle.remove)
    assert worker[0].exists() and certificate.exists()


def test_removal_leaves_no_key_or_password_of_a_node(node, worker, tmp_path, monkeypatch):
    monkeypatch.setattr(node_schema, "REGISTRIES", str(tmp_path / "certs.d"))
    monkeypatch.setattr(node_schema, "RUNTIME_PATHS", {node_schema.RUNTIME_CONFIG: layout.RUNTIME_CONFIG})
    monkeypatch.setattr(lifecycle, "FORMER", str(tmp_path / "former.json"))
    node.fake(containerd.stop_containers)
    node.fake(flannel.remove_bridge)
    texts = {"containerd.toml": 'password = "made up"', "kubelet.yaml": "made up"}
    layout.put({**texts, "kubelet.key": "made up"})
    store.promote(layout.HOME, layout.keep(texts))
    copies = [
        f"{layout.RUNTIME_CONFIG}.edited",
        f"{layout.CONFIG}/kubelet.yaml.edited",
        f"{lifecycle.KUBECONFIG}.before-adoption",
    ]
    for path in (*copies, f"{node_schema.REGISTRIES}/registry.test/hosts.toml.edited"):
        write(Path(path)).write_text("made up")
    theirs = write(Path(layout.CONFIG, "notes.txt"))
    node.run(lifecycle.remove)
    assert [path for path in tmp_path.rglob("*") if path.is_file() and b"made up" in path.read_bytes()] == []
    assert theirs.exists()


def test_repair_moves_only_etcds_files_aside(tmp_path):
    (tmp_path / "etcd/member").mkdir(parents=True)
    (tmp_path / "etcd/snapshot.db").touch()
    (aside,) = exchange.move_aside({"settings": {"data-dir": str(tmp_path / "etcd")}}, "repair")
    assert (os.listdir(aside), os.listdir(tmp_path / "etcd")) == (["member"], ["snapshot.db"])


def test_repair_saves_all_files_of_a_directory_that_etcd_will_delete(tmp_path):
    write(tmp_path / "wal/copy.bak")
    (aside,) = exchange.move_aside({"settings": {"wal-dir": str(tmp_path / "wal")}}, "repair")
    assert os.listdir(aside) == ["copy.bak"]


def test_pruning_leaves_the_operators_snapshots(tmp_path, monkeypatch):
    others = {"etcd-1-before-upgrade.db", "restore-me.db"}
    ours = ("etcd-20200101T000000Z-before-x.db", "restore-20200101T000000Z.db.gz", transfer.partial_path(str(tmp_path), "a" * 64))
    for name in (*others, *ours):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (0, 0))
    monkeypatch.setattr(snapshot, "save", lambda component, target, verified: (tmp_path / target).touch())
    path = snapshot.keep({"snapshots": {"directory": str(tmp_path), "keep": 1}}, "y")
    transfer.sweep(str(tmp_path))
    assert {*os.listdir(tmp_path)} == {*others, os.path.basename(path)}


def test_shared_directory_is_not_closed_for_backups(tmp_path):
    (tmp_path / "report.txt").touch()
    for path in (tmp_path, tmp_path / "report.txt"):
        path.chmod(0o755)
    with pytest.raises(FormulaError, match="backups:sets: .* report.txt"):
        catalog.provide(str(tmp_path))
    assert tmp_path.stat().st_mode & 0o777 == 0o755
