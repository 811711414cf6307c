"""The control plane on a kernel that really boots. The tests run in order; each after the rollout can be repeated alone."""

import json
import re
import uuid

import pytest

from tests.support.machine import ADDRESS, wait_until

pytestmark = pytest.mark.system

HOMES = {
    "etcd": "/var/lib/kubernetes-etcd",
    "kube-apiserver": "/var/lib/kubernetes",
    "kube-controller-manager": "/var/lib/kube-controller-manager",
    "kube-scheduler": "/var/lib/kube-scheduler",
}
SERVICES = ["apparmor", "chrony", "cron", "dbus", "rsyslog", "ssh", "systemd-logind", "systemd-networkd", "systemd-udevd"]
SLICE = "/sys/fs/cgroup/kubernetes_rehearsal.slice"
REHEARSAL = "This controller's generations passed their rehearsal"
MIB = 1 << 20


def main_pid(machine, unit):
    pid = int(machine.run(f"systemctl show --value --property=MainPID {unit}").stdout)
    assert pid, f"{unit} does not run"
    return pid


def running_flag(machine, unit, flag):
    """Return the value of a numeric flag in the unit's process, or 0."""
    match = re.search(rf"\0--{flag}=(\d+)\0", machine.run(f"cat /proc/{main_pid(machine, unit)}/cmdline").stdout)
    return int(match[1]) if match else 0


def generations(machine):
    """Return where the links ``live`` and ``good`` lead, and the checksums of all files behind them."""
    links = " ".join(f"{home}/{link}" for home in HOMES.values() for link in ("live", "good"))
    return machine.run(f"readlink -e {links}; find -H {links} -type f -exec sha256sum {{}} + | sort").stdout.splitlines()


def create_secret(controller):
    name = f"kernel-{uuid.uuid4().hex[:8]}"
    controller.kubectl("create", "secret", "generic", name, "--from-literal=key=value")
    return name


def assert_back_without_salt(controller, secret):
    machine = controller.machine
    wait_until(lambda: machine.succeeds(f"curl -fsk https://{ADDRESS}:6443/readyz"), "the API server")
    assert controller.kubectl("get", "secret", secret, "--output=go-template={{.data.key | base64decode}}") == "value"
    boot_time = machine.run('date --utc --date="$(uptime --since)" +%FT%T').stdout
    leases = ["--namespace=kube-system", "get", "lease", "kube-controller-manager", "kube-scheduler"]
    acquire_times = "--output=jsonpath={.items[*].spec.acquireTime}"
    wait_until(lambda: min(controller.kubectl(*leases, acquire_times).split()) > boot_time, "new leaders")
    assert machine.run("systemctl is-active salt-minion", check=False).stdout == "inactive"


def assert_healthy(machine):
    def healthy_status():
        result = machine.run("salt-call --local --out=json k8s_health.status", check=False)
        print(result.stdout)
        return result.returncode == 0 and result.stdout

    # While a new leader fills its caches, the one emulated core may answer a request too late.
    status = json.loads(wait_until(healthy_status, "a healthy controller"))["local"]
    assert set(HOMES) <= set(status)
    assert {name: row for name, row in status.items() if not row.startswith("ok")} == {}


def test_machine_boots_with_usual_services(machine):
    assert "Debian" in machine.run("uname --kernel-version").stdout
    assert machine.run("systemd-detect-virt").stdout == "qemu"
    state = machine.run("systemctl is-system-running --wait", check=False).stdout
    assert state == "running", machine.run("systemctl --failed").stdout
    assert machine.run(f"systemctl is-active {' '.join(SERVICES)}").stdout.split() == ["active"] * len(SERVICES)


def test_cgroup_v2_has_controllers(machine):
    assert machine.run("stat --file-system --format=%T /sys/fs/cgroup").stdout == "cgroup2fs"
    assert {"cpu", "io", "memory", "pids"} <= set(machine.run("cat /sys/fs/cgroup/cgroup.controllers").stdout.split())
    assert int(machine.run("cat /sys/fs/cgroup/system.slice/memory.current").stdout) > 0


def test_apparmor_enforces_profiles(machine):
    assert machine.run("aa-enabled").stdout == "Yes"
    assert machine.run(f"cat /proc/{main_pid(machine, 'chrony')}/attr/current").stdout == "/usr/sbin/chronyd (enforce)"


def test_first_rollout(controller, machine):
    controller.apply("kubernetes_controller.certificates").check()
    controller.apply(found=True).check()
    assert controller.kubectl("get", "--raw", "/readyz") == "ok"
    assert_healthy(machine)


@pytest.mark.parametrize("unit", HOMES)
def test_unit_limits_are_in_effect(machine, unit):
    pid = main_pid(machine, unit)
    status = dict(re.findall(r"^(\w+):\t(.*)$", machine.run(f"cat /proc/{pid}/status").stdout, re.M))
    assert "0" not in status["Uid"].split()
    assert (status["NoNewPrivs"], status["Seccomp"], int(status["CapBnd"], 16)) == ("1", "2", 0)
    assert "ro" in machine.run(f"findmnt --task {pid} --noheadings --output VFS-OPTIONS /").stdout.split(",")
    assert machine.run(f"cat /proc/{pid}/cgroup").stdout == f"0::/system.slice/{unit}.service"
    assert int(machine.run(f"cat /sys/fs/cgroup/system.slice/{unit}.service/memory.current").stdout) > MIB
    hard_limits = dict(re.findall(r"^Max (.+?)  +\S+ +(\S+)", machine.run(f"cat /proc/{pid}/limits").stdout, re.M))
    assert hard_limits["core file size"] == "0"
    if unit in ("etcd", "kube-apiserver"):
        assert hard_limits["open files"] == "65536"
    assert machine.run(f"cat /proc/{pid}/oom_score_adj").stdout == ("-999" if unit == "etcd" else "-998")


def test_flag_change_is_rehearsed_within_limits(controller, machine):
    days = running_flag(machine, "kube-apiserver", "audit-log-maxage") + 1
    etcd_pid = main_pid(machine, "etcd")
    controller.declare_flag("apiserver", "audit-log-maxage", days)
    salt_call = controller.start_apply()
    processes = f"{SLICE}/kubernetes-rehearsal-kube-apiserver.service/cgroup.procs"
    wait_until(lambda: machine.succeeds(f"grep -q . {processes} || [ ! -e /proc/{salt_call} ]"), "the rehearsal")
    limits = machine.run(f"cd {SLICE}; cat memory.max memory.swap.max cpu.weight", check=False)
    controller.finish_apply(salt_call).check()
    memory_max, swap_max, cpu_weight = map(int, limits.stdout.split())
    assert 2048 * MIB < memory_max < 2200 * MIB  # with four times the data
    assert (swap_max, cpu_weight) == (0, 20)
    assert running_flag(machine, "kube-apiserver", "audit-log-maxage") == days
    assert main_pid(machine, "etcd") == etcd_pid
    assert not machine.succeeds(f"test -e {SLICE}")


@pytest.mark.parametrize(
    ("limit_mib", "victim"), [(100, "etcdutl"), (200, r"kubernetes-rehearsal-\S+\.service")], ids=["restore", "component"]
)
def test_rehearsal_hits_memory_limit(controller, machine, limit_mib, victim):
    days = running_flag(machine, "kube-apiserver", "audit-log-maxage")
    pids = {unit: main_pid(machine, unit) for unit in HOMES}
    before = generations(machine)
    kills = "journalctl --dmesg | grep -c 'CONSTRAINT_MEMCG.*oom_memcg=/kubernetes_rehearsal.slice' || true"
    earlier_kills = int(machine.run(kills).stdout)
    controller.declare_flag("apiserver", "audit-log-maxage", days + 1)
    try:
        result = controller.apply(rehearsal={"memory_max_mib": limit_mib})
    finally:
        controller.declare_flag("apiserver", "audit-log-maxage", days)
    assert result.returncode != 0
    message = f"{victim} ran out of memory and was killed: the rehearsal may use {limit_mib} MiB"
    assert re.search(message, result.errors[REHEARSAL])
    assert int(machine.run(kills).stdout) > earlier_kills
    assert {unit: main_pid(machine, unit) for unit in pids} == pids
    assert generations(machine) == before
    assert controller.kubectl("get", "--raw", "/readyz") == "ok"
    assert not machine.succeeds(f"test -e {SLICE}")


def test_reboot(controller, machine):
    secret, before, boot_id = create_secret(controller), generations(machine), machine.boot_id()
    machine.reboot()
    assert machine.boot_id() != boot_id
    assert_back_without_salt(controller, secret)
    assert generations(machine) == before
    assert_healthy(machine)


def test_power_cut_keeps_what_was_done(controller, machine):
    verbosity = 2 if running_flag(machine, "kube-scheduler", "v") == 1 else 1
    controller.declare_flag("scheduler", "v", verbosity)
    # Otherwise the kernel writes everything back within 30 s, long before an emulated rollout ends, and hides a missing flush.
    machine.run("sync; sysctl vm.dirty_writeback_centisecs=0 vm.dirty_expire_centisecs=360000")
    controller.apply(rehearsal={"enabled": False}).check()
    # Not earlier: the rollout flushes the whole file system.
    control = f"/var/lib/unflushed-{uuid.uuid4().hex[:8]}"
    machine.run(f"echo unflushed >{control}")
    before = generations(machine)
    secret = create_secret(controller)
    machine.cut_power()

    machine.power_on()
    assert not machine.succeeds(f"test -s {control}"), "The cut lost nothing, so it proves nothing."
    assert generations(machine) == before
    assert_back_without_salt(controller, secret)
    assert running_flag(machine, "kube-scheduler", "v") == verbosity
    assert controller.apply().check().changes == {}


def test_apparmor_denied_nothing(machine):
    assert machine.apparmor_denials() == []
