"""The sandbox: what makes the copy of the data ready loses against what serves. systemd alone is stood in for."""

import functools
import os
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import snapshot
from k8s_core.machine.rehearsal import sandbox, scratch
from k8s_core.model.etcd.types import State
from k8s_core.system import confined, processes, run

SCOPE = """echo "$@" >> {told}
while [ "$1" != -- ]; do shift; done; shift
exec "$@"
"""
NETNS = 'shift 3; exec "$@"\n'


@pytest.fixture
def place(node, tmp_path, monkeypatch):
    """A directory with programs in the place of systemd's, ip's and etcd's; ``told`` is what systemd-run was asked for."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(sandbox, "PLACE", str(tmp_path))
    monkeypatch.setattr(scratch, "WHERE", str(tmp_path))
    program(tmp_path / "systemd-run", SCOPE.replace("{told}", str(tmp_path / "told")))
    node.fake(sandbox.inside, lambda function, *arguments, **options: function(*arguments, **options))
    program(tmp_path / "ip", NETNS)
    program(tmp_path / "systemctl", "exit 0\n")
    for name in ("adj", "environment"):  # notes of several accounts
        (tmp_path / name).touch()
        (tmp_path / name).chmod(0o666)
    return tmp_path


def program(path, script):
    path.write_text("#!/bin/sh\n" + script)
    path.chmod(0o755)


def component(place):
    return {"etcdctl": str(place / "etcdctl"), "user": "root", "group": "root", "address": "10.8.0.101"}


def restore(place):
    shutil.rmtree(place / "copy", ignore_errors=True)
    (place / "snapshot.db").touch()
    return sandbox.restore(component(place), str(place / "snapshot.db"), "default")


def leave_out(place):
    access = {"ETCDCTL_ENDPOINTS": "http://x"}
    return sandbox.leave_out(access, str(place / "etcdctl"), "/registry", ["a/b"])


DELETED = '{"Response": {"response_delete_range": {"header": {"revision": 42}, "deleted": 2}}}'
ANSWER = f"""echo '{{"header": {{"revision": 42}}, "responses": [{DELETED}]}}'\n"""
NOTE = "cat /proc/self/oom_score_adj >> {place}/adj\n"


def test_the_bounds_are_written_in_a_section_that_systemd_reads(place, tmp_path, monkeypatch):
    monkeypatch.setattr(sandbox, "UNITS", str(tmp_path))
    sandbox.bound(777)
    text = (tmp_path / "kubernetes_rehearsal.slice").read_text()
    assert text.endswith("[Slice]\nCPUWeight=20\nIOWeight=20\nMemoryMax=777M\nMemorySwapMax=0\n")


def test_copy_is_restored_and_edited_within_the_limits_of_the_sandbox(node, place):
    for name in ("etcdutl", "etcdctl"):
        program(place / name, NOTE.format(place=place) + f'echo "$ETCDCTL_ENDPOINTS" >> {place}/environment\n{ANSWER}')
    assert restore(place) == str(place / "copy/data")
    assert leave_out(place) == 41
    asked = (place / "told").read_text().splitlines()
    assert len(asked) == 1 + 3
    assert all("--scope --quiet --collect --slice=kubernetes_rehearsal.slice" in line for line in asked)
    assert all("--property=CPUWeight=20 --property=IOWeight=20 -- choom -n 900 --" in line for line in asked)
    assert (place / "adj").read_text().split() == ["900"] * 4
    assert (place / "environment").read_text().split() == ["http://x"] * 3
    assert not (place / "snapshot.db").exists()


def test_the_copy_takes_the_room_of_the_snapshot_while_it_is_made(place):
    """Both lie in memory. 8 MiB are copied slowly; at the end nothing of the snapshot is left, and the copy is whole."""
    data = os.urandom(8 << 20)
    program(
        place / "etcdutl",
        f"""mkdir -p data/member/snap && exec 4<"$3" 5>data/member/snap/db
for part in 1 2 3 4 5 6 7 8; do head -c 1048576 <&4 >&5; sleep 0.1; done
stat -c %b {place}/snapshot.db > {place}/left\n""",
    )
    shutil.rmtree(place / "copy", ignore_errors=True)
    (place / "snapshot.db").write_bytes(data)
    made = sandbox.restore(component(place), str(place / "snapshot.db"), "default")
    assert Path(made, "member/snap/db").read_bytes() == data
    assert int((place / "left").read_text()) * 512 < len(data) / 4


def test_components_find_few_configmaps_and_secrets_also_where_that_takes_too_long(node, place):
    program(
        place / "etcdctl",
        f'echo "$1" >> {place}/asked; cat >> {place}/asked\ngrep -q -- --range {place}/asked && exit 1\n{ANSWER}',
    )
    assert leave_out(place) == 41
    deletions = [line for line in (place / "asked").read_text().splitlines() if line.startswith("del ")]
    assert deletions[0] == "del --prefix '/registry/validatingwebhookconfigurations/'"
    assert deletions[5:] == [
        "del --prefix '/registry/leases/a/b'",
        "del --range '/registry/configmaps/' '/registry/configmaps/kube-system/'",
        "del --range '/registry/configmaps/kube-system0' '/registry/configmaps0'",
        "del --range '/registry/secrets/' '/registry/secrets/kube-system/'",
        "del --range '/registry/secrets/kube-system0' '/registry/secrets0'",
    ]


def test_a_component_may_take_as_long_to_start_as_its_rehearsal(components):
    """Its own unit has 90 s, and with less of the processors than what serves it may need more."""
    api = components({"rollout": {"rehearsal": {"timeout_s": 300}}}, binaries=False)["kube-apiserver"]
    assert sandbox._low_priority(api)["TimeoutStartSec"] > 300


def test_error_quotes_the_program_and_a_kill_counts_as_out_of_memory(node, place):
    program(place / "etcdutl", "echo some; echo 'Error: no space' >&2; exit 3\n")
    with pytest.raises(CommandExecutionError, match="^.*/etcdutl snapshot restore .*: Error: no space$"):
        restore(place)
    assert sandbox.out_of_memory() == []
    program(place / "etcdutl", "kill -KILL $$\n")
    with pytest.raises(CommandExecutionError, match="/etcdutl snapshot restore .*: it was killed by SIGKILL"):
        restore(place)
    assert sandbox.out_of_memory() == ["etcdutl"]
    sandbox.clear()
    assert sandbox.out_of_memory() == []


def test_a_snapshot_is_saved_and_verified_with_little_weight(node, place):
    status = '[{"Status": {"dbSize": 1}}]'
    program(place / "etcdctl", NOTE.format(place=place) + f"[ $3 = endpoint ] && echo '{status}' || touch $5\n")
    program(place / "etcdutl", NOTE.format(place=place) + "echo '{\"totalKey\": 3}'\n")
    node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": "http://x"})
    kept = {**component(place), "snapshots": {"directory": str(place / "kept"), "keep": 1}}
    path = Path(snapshot.keep(kept, "etcd-3.7.3"))
    assert path.parent == place / "kept"
    assert path.stat().st_mode & 0o777 == 0o600
    asked = (place / "told").read_text().splitlines()
    assert ["--slice=system.slice --property=CPUWeight=20 --property=IOWeight=20" in line for line in asked] == [True] * 2
    assert (place / "adj").read_text().split()[-2:] == ["900"] * 2


def test_a_snapshot_that_memory_did_not_suffice_for_is_not_called_damaged(node, place):
    status = '[{"Status": {"dbSize": 1}}]'
    program(place / "etcdctl", f"[ $3 = endpoint ] && echo '{status}' || touch $5\n")
    program(place / "etcdutl", "kill -KILL $$\n")
    node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": "http://x"})
    kept = {**component(place), "snapshots": {"directory": str(place / "kept"), "keep": 1}}
    with pytest.raises(CommandExecutionError) as told:
        snapshot.keep(kept, "etcd-3.7.3")
    assert "could not be verified: it was killed by SIGKILL (is this machine out of memory?). Run this again." in str(told.value)
    program(place / "etcdctl", f"[ $3 = endpoint ] && echo '{status}' || kill -KILL $$\n")
    with pytest.raises(CommandExecutionError, match="snapshot of etcd: .*/etcdctl: it was killed by SIGKILL"):
        snapshot.keep(kept, "etcd-3.7.3")


def test_data_are_restored_as_the_components_account_without_a_chown(place):
    """The data may be somebody's who took etcd over; and what root gives away by its path could have been exchanged."""
    program(place / "etcdutl", "mkdir data && id -un > data/who && ln -s /etc/shadow data/member\n")
    before = os.stat("/etc/shadow")
    shutil.rmtree(place / "copy", ignore_errors=True)
    (place / "snapshot.db").write_text("data")
    (place / "snapshot.db").chmod(0o600)
    data = Path(sandbox.restore({**component(place), "user": "daemon"}, str(place / "snapshot.db"), "default"))
    assert ((data / "who").read_text(), data.owner()) == ("daemon\n", "daemon")
    assert os.stat("/etc/shadow") == before


def test_a_snapshot_is_saved_as_nobody_and_is_roots_then(node, place):
    status = '[{"Status": {"dbSize": 1}}]'
    node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": "http://x"})
    program(place / "etcdctl", f"[ $3 = endpoint ] && echo '{status}' || id -u > $5\n")
    (place / "kept").mkdir(mode=0o700)
    path = Path(snapshot.save(component(place), str(place / "kept/a.db")))
    assert (path.read_text(), path.owner(), path.stat().st_mode & 0o777) == ("65533\n", "root", 0o600)
    program(place / "etcdctl", f"[ $3 = endpoint ] && echo '{status}' || ln -s /etc/shadow $5\n")
    with pytest.raises(OSError):
        snapshot.save(component(place), str(place / "kept/b.db"))
    assert [path.name for path in (place / "kept").iterdir()] == ["a.db"]


def test_the_member_of_this_node_is_asked_first_however_its_address_is_written(node, place):
    program(place / "etcdctl", f"echo $ETCDCTL_ENDPOINTS >> {place}/environment; exit 1\n")
    servers = ["https://[fd00::2]:2379", "https://[FD00:0::1]:2379"]
    node.fake(etcdctl.reach, return_value={"state": State.ANSWERS, "reason": ""})
    node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": ",".join(servers)})
    with pytest.raises(CommandExecutionError):
        snapshot.save({**component(place), "address": "fd00::1"}, str(place / "a.db"))
    assert (place / "environment").read_text().split() == servers[::-1]


@pytest.fixture
def network():
    """Return a function that makes a network namespace; it returns the path."""
    holders = []

    def make():
        holders.append(subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep 60"], stdout=subprocess.PIPE))
        holders[-1].stdout.readline()
        return f"/proc/{holders[-1].pid}/ns/net"

    yield make
    for one in holders:
        one.kill()
        one.communicate()


def test_a_port_that_the_node_gives_to_all_accounts_can_be_bound_in_the_sandbox(node, place, network, monkeypatch):
    """A node with net.ipv4.ip_unprivileged_port_start=443, so that an API server without privileges has that port."""
    of_node, of_sandbox, path = network(), network(), Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")
    confined.in_network(of_node, path.write_text, "443")
    node.fake(sandbox.inside, side_effect=functools.partial(confined.in_network, of_sandbox))
    node.fake(sandbox.clear)
    (place / "sandbox").mkdir()
    monkeypatch.setattr(sandbox, "PLACE", str(place / "sandbox/of"))
    monkeypatch.setattr(sandbox, "UNITS", str(place / "units"))
    program(place / "ip", "exit 0\n")
    confined.in_network(of_node, sandbox.build, ["10.8.0.101"], 1)
    sandbox.leave()
    assert confined.in_network(of_sandbox, path.read_text) == "443\n"


def test_the_thousands_of_addresses_of_kube_proxy_cost_one_process(node, place, monkeypatch):
    """In its mode ipvs, kube-proxy gives each node the address of every Service."""
    node.fake(sandbox.inside)
    node.fake(sandbox.clear)
    monkeypatch.setattr(sandbox, "PLACE", str(place / "of"))
    monkeypatch.setattr(sandbox, "UNITS", str(place / "units"))
    program(place / "ip", f'echo "$*." >>{place}/asked; [ "$3" != -batch ] || cp "$4" {place}/batch\n')
    addresses = [f"10.32.{number // 250}.{number % 250 + 1}" for number in range(5000)]
    sandbox.build([*addresses, "fd00::1"], 1)
    sandbox.leave()
    assert len((place / "asked").read_text().splitlines()) == 3
    added = (place / "batch").read_text().splitlines()
    assert added == [*(f"addr add {address}/32 dev lo" for address in addresses), "addr add fd00::1/128 dev lo"]


def test_nobody_else_reads_the_units_of_a_rehearsal(place, monkeypatch):
    """They have what the real ones have, whose `Environment` may be somebody's secret."""
    monkeypatch.setattr(sandbox, "UNITS", str(place / "units"))
    sandbox.bound(100)
    assert [path.stat().st_mode & 0o777 for path in (place / "units").iterdir()] == [0o600]


def test_nobody_else_can_hold_the_lock_of_the_sandbox(tmp_path, monkeypatch):
    monkeypatch.setattr(sandbox, "PLACE", str(tmp_path / "place"))
    monkeypatch.setattr(sandbox, "UNITS", str(tmp_path))
    (tmp_path / "place.lock").touch(0o644)  # as a former release left it
    sandbox.sweep()
    tried = run.program(["flock", "--nonblock", str(tmp_path / "place.lock"), "true"], account=run.NOBODY)
    assert "Permission denied" in tried.stderr


def test_the_data_have_a_file_system_of_their_own_in_memory_or_on_a_disk(node, tmp_path, monkeypatch):
    monkeypatch.setattr(scratch, "WHERE", str(tmp_path / "data"))
    node.fake(processes.available_mib, return_value=4000)
    assert "Options=mode=0711,size=2000M,nosuid,nodev\nType=tmpfs\nWhat=tmpfs\n" in scratch.unit("")
    left = tmp_path / "disk/kubernetes-rehearsal/left"  # by a rehearsal during which the machine went down
    left.mkdir(parents=True)
    text = scratch.unit(str(tmp_path / "disk"))
    assert f"Options=bind\nType=none\nWhat={tmp_path}/disk/kubernetes-rehearsal\n" in text
    assert not left.exists()
    (tmp_path / scratch.UNIT).write_text(text)
    assert scratch.clear(str(tmp_path)) is True
    assert list((tmp_path / "disk").iterdir()) == []
    assert scratch.clear(str(tmp_path)) is False


def test_two_gigabytes_need_room_once_and_a_disk_is_the_way_out(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=2500 << 20))
    assert snapshot._refuse_too_large(2048, str(tmp_path), 2560) is None
    with pytest.raises(
        CommandExecutionError, match=r"2500 MiB free, too little for .* \(kubernetes_controller:rollout:rehearsal:directory\)"
    ):
        snapshot._refuse_too_large(2200, str(tmp_path), 2560)
    with pytest.raises(CommandExecutionError, match="too little for a copy of etcd's 2048 MiB.$"):
        snapshot._refuse_too_large(2048, str(tmp_path), None)
