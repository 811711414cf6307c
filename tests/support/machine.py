"""
A virtual machine with the lab's root file system, Debian's kernel and the usual services, emulated by QEMU.

Its network leads nowhere, or into a lab. Commands reach it through QEMU's guest agent, on a serial port.
"""

import base64
import contextlib
import fcntl
import functools
import hashlib
import json
import os
import secrets
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from kclab import binaries, host, image, master, network
from kclab.shell import LabError, run, say

from tests.support import ROOT

DIRECTORY = Path("/var/lib/kubernetes-controller-kernel")
ARTIFACTS = ROOT / "artifacts/kernel"
NAME, ADDRESS, INTERFACE = "controller-1", "10.8.0.101", "eth0"
MIRROR = "http://127.0.0.1:8080"
BOOT_S, COMMAND_S, AGENT_S, WAIT_S = 600, 300, 120, 900
TOOLS = {"qemu-system-x86_64": "qemu-system-x86", "mkfs.ext4": "e2fsprogs"}
PACKAGES = (
    "linux-image-cloud-amd64", "initramfs-tools", "zstd", "udev", "kmod", "e2fsprogs", "apparmor", "apparmor-profiles", "chrony",
    "cron", "logrotate", "rsyslog", "openssh-server", "libpam-systemd", "qemu-guest-agent",
)  # fmt: skip
FILES = {
    "etc/hostname": "{name}\n",
    "etc/hosts": "127.0.0.1 localhost\n{address} {name}\n",
    "etc/fstab": "/dev/vda / ext4 errors=remount-ro 0 1\n",
    "etc/systemd/network/lab.network": (
        "[Match]\nName={interface}\n[Network]\nAddress={address}/24\nLinkLocalAddressing=no\n{route}"
    ),
    "etc/chrony/chrony.conf": "driftfile /var/lib/chrony/chrony.drift\n",  # without servers
}
# The lab masks what a container does not need. Only apt's timers stay masked: there is no archive to ask.
UNMASKED = [unit for unit in image.MASKED if not unit.startswith("apt-")]
# Runs in a mount namespace of its own. Its arguments are the lower layers, a work directory, the mirror, the disk,
# and the releases that the machine serves to itself.
MAKE_DISK = f"""\
mount -t overlay overlay -o "lowerdir=$1,upperdir=$2/upper,workdir=$2/work" "$2/merged"
cd "$2/merged"
(cd etc/systemd/system && rm {" ".join(UNMASKED)})
systemctl --quiet --root=. enable systemd-networkd.service
systemd-machine-id-setup --root="$PWD"
for release in $5; do
  systemctl --quiet --root=. enable mirror.service
  mkdir -p srv/mirror/$release
  mount --bind -o ro "$3/$release" srv/mirror/$release
done
mkfs.ext4 -q -d . "$4" 8G
"""


class Machine:
    """A machine that outlives this process until its power is cut. With ``netns``, it is plugged into that lab's bridge."""

    def __init__(self, name: str = NAME, address: str = ADDRESS, netns: str = "") -> None:
        self.name, self.address, self.netns = name, address, netns
        self.directory, self.artifacts = DIRECTORY / name, ARTIFACTS / name
        self.disk = self.directory / "disk.img"
        self.pid_file = self.directory / "qemu.pid"
        self.agent_socket = self.directory / "agent.sock"

    def create(self, files: Path | None = None) -> None:
        """Make the disk, with a copy of the tree ``files``, unless there is one. Installs and builds what is missing for that."""
        if self.disk.exists():
            return
        host.check()
        if binaries.ARCH != "amd64" or image.SUITE == "noble":
            raise LabError("The emulated machine runs Debian on amd64, and needs a host of that architecture.")
        host.require(TOOLS)
        base = image.ensure()
        digest = hashlib.sha256(repr((base.name, PACKAGES)).encode()).hexdigest()[:12]
        layer = image.once(base.with_name(f"kernel-{digest}"), functools.partial(_build_layer, base))
        mirror = binaries.ensure(kubernetes=[master.RELEASE], etcd=[master.ETCD_RELEASE])
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in ("vmlinuz", "initrd.img"):
            shutil.copyfile(max(layer.glob(f"boot/{name}-*")), self.directory / name)
        with tempfile.TemporaryDirectory(dir=self.directory) as temporary:
            work = Path(temporary)
            for name in ("upper", "work", "merged"):
                (work / name).mkdir()
            if files:
                shutil.copytree(files, work / "upper", symlinks=True, dirs_exist_ok=True)
            route = f"Gateway={network.GATEWAY}\n" if self.netns else ""  # or no process of a worker would reach a Service
            for name, text in FILES.items():
                (work / "upper" / name).parent.mkdir(parents=True, exist_ok=True)
                (work / "upper" / name).write_text(
                    text.format(name=self.name, address=self.address, interface=INTERFACE, route=route)
                )
            releases = "" if self.netns else f"v{master.RELEASE} etcd/v{master.ETCD_RELEASE}"
            arguments = [f"{layer}:{base}", work, mirror, work / "disk.img", releases]
            run(["unshare", "--mount", "sh", "-ec", MAKE_DISK, "sh", *arguments])
            (work / "disk.img").rename(self.disk)

    def remove(self) -> None:
        self.cut_power()
        shutil.rmtree(self.directory, ignore_errors=True)

    @property
    def running(self) -> bool:
        # QEMU locks this file for as long as it lives, so the number in it cannot be another process's.
        try:
            with self.pid_file.open("r+") as file:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except FileNotFoundError:
            return False
        except (BlockingIOError, PermissionError):
            return True
        return False

    def power_on(self) -> None:
        """Start the emulator unless it runs, and wait until the machine takes commands."""
        if not self.running:
            self.artifacts.mkdir(parents=True, exist_ok=True)
            launcher, cable = [], "user,restrict=on,ipv6=off,net=10.8.0.0/24"
            if self.netns:
                launcher, cable = (
                    ["nsenter", f"--net={network.NETNS / self.netns}"],
                    f"tap,ifname={self.name},script=no,downscript=no",
                )
            run([
                *launcher, "qemu-system-x86_64", "-nodefaults", "-display", "none", "-daemonize", "-pidfile", self.pid_file,
                # With ERMS the guest copies and clears memory a byte at a time. A second CPU mostly spins on a busy host.
                "-machine", "q35", "-accel", "tcg", "-cpu", "max,la57=off,erms=off", "-smp", "1", "-m", "4096",
                "-kernel", self.directory / "vmlinuz", "-initrd", self.directory / "initrd.img",
                # On a busy host the kernel would give up the TSC for a clock that is much slower to emulate.
                # Its defences against speculative execution only cost time on an emulated processor.
                "-append", "root=/dev/vda ro console=ttyS0 net.ifnames=0 tsc=reliable no_timer_check mitigations=off",
                "-drive", f"file={self.disk},format=raw,if=virtio",
                "-nic", f"{cable},model=virtio-net-pci",
                "-device", "virtio-rng-pci",
                "-chardev", f"file,id=console,path={self.artifacts}/console.log,append=on", "-serial", "chardev:console",
                "-chardev", f"socket,id=agent,path={self.agent_socket},server=on,wait=off",
                "-device", "virtio-serial-pci", "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
            ])  # fmt: skip
            if self.netns:
                run(["ip", "-n", self.netns, "link", "set", self.name, "master", network.BRIDGE, "up"])
        self._wait_for_boot()

    def cut_power(self) -> None:
        """Kill the emulator. What the guest's kernel has not written to its disk is lost."""
        if self.running:
            run(["kill", "-KILL", self.pid_file.read_text().strip()])
        deadline = time.monotonic() + AGENT_S
        while self.running:
            if time.monotonic() > deadline:
                raise LabError(f"The emulator still runs {AGENT_S} s after it was killed.")
            time.sleep(0.1)

    def reboot(self) -> None:
        boot_id = self.boot_id()
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")  # after the agent has answered
        self._wait_for_boot(previous=boot_id)

    def boot_id(self) -> str:
        return self.run("cat /proc/sys/kernel/random/boot_id").stdout

    def apparmor_denials(self) -> list[str]:
        messages = self.run("journalctl _TRANSPORT=kernel _TRANSPORT=audit | grep apparmor=").stdout.splitlines()
        assert any('operation="profile_load"' in line for line in messages)  # so its messages do reach the journal
        return [line for line in messages if 'apparmor="DENIED"' in line]

    def run(
        self, script: str, stdin: bytes = b"", check: bool = True, timeout_s: float = COMMAND_S
    ) -> subprocess.CompletedProcess:
        """Run a shell script as root. Its output is returned without the last line break."""
        process = self.wait(self.start(script, stdin), timeout_s)
        if check and process.returncode:
            raise LabError(f"`{script}` ended with status {process.returncode}:\n{process.stdout}\n{process.stderr}")
        return process

    def succeeds(self, script: str) -> bool:
        return self.run(script, check=False).returncode == 0

    def start(self, script: str, stdin: bytes = b"") -> int:
        """Start a shell script, and return the process id to ``wait`` for."""
        arguments = {"path": "/bin/sh", "arg": ["-ec", script], "capture-output": True}
        arguments["env"] = ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"]
        if stdin:
            arguments["input-data"] = base64.b64encode(stdin).decode()
        return self._request("guest-exec", arguments)["pid"]

    def wait(self, pid: int, timeout_s: float) -> subprocess.CompletedProcess:
        deadline, interval_s = time.monotonic() + timeout_s, 0.2
        while not (status := self._request("guest-exec-status", {"pid": pid}))["exited"]:
            if time.monotonic() > deadline:
                raise LabError(f"Process {pid} of the machine still runs after {timeout_s} s.")
            time.sleep(interval_s)
            interval_s = min(interval_s * 1.5, 5)  # the guest logs each request, which is costly under emulation
        stdout, stderr = (base64.b64decode(status.get(key, "")).decode(errors="replace") for key in ("out-data", "err-data"))
        returncode = status["exitcode"] if "exitcode" in status else -status["signal"]
        return subprocess.CompletedProcess(pid, returncode, stdout.removesuffix("\n"), stderr)

    def write(self, path: str, text: str) -> None:
        """Write a file and flush it."""
        file, directory = shlex.quote(path), shlex.quote(str(Path(path).parent))
        self.run(f"mkdir -p {directory}; cat >{file}; sync {file} {directory}", text.encode())

    def _wait_for_boot(self, previous: str = "") -> None:
        deadline = time.monotonic() + BOOT_S
        while self.running and time.monotonic() < deadline:
            with contextlib.suppress(OSError, LabError):
                self._request("guest-ping", {}, timeout_s=3)
                if self.boot_id() != previous:
                    return
            time.sleep(1)
        raise LabError(f"The machine did not boot; see {self.artifacts}/console.log.")

    def _request(self, command: str, arguments: dict, timeout_s: float = AGENT_S) -> dict:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as responses:
            connection.settimeout(timeout_s)
            connection.connect(str(self.agent_socket))
            # The serial port may still hold parts of an earlier exchange. 0xFF resets the agent's parser.
            token = secrets.randbits(48)
            connection.sendall(b"\xff" + json.dumps({"execute": "guest-sync", "arguments": {"id": token}}).encode())
            if any(str(token).encode() in line for line in responses):
                connection.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
            line = responses.readline()
        if not line:
            raise LabError("The emulator has ended.")
        response = json.loads(line)
        if "error" in response:
            raise LabError(f"{command}: {response['error']['desc']}")
        return response["return"]


@contextlib.contextmanager
def session(machine: Machine, files: Path | None = None) -> Iterator[Machine]:
    """Boot a new machine, and in the end save its journal and remove it. KC_KEEP=1 reuses and leaves the machine."""
    keep, journal = os.environ.get("KC_KEEP") == "1", machine.artifacts / "journal.log"
    if not keep:
        machine.remove()
        shutil.rmtree(machine.artifacts, ignore_errors=True)
    machine.artifacts.mkdir(parents=True, exist_ok=True)
    try:
        machine.create(files)
        machine.power_on()
        yield machine
        try:
            journal.write_text(machine.run("journalctl --output=short-precise | tail -c 15M").stdout)
        except (OSError, LabError) as error:
            journal.write_text(f"The machine did not answer: {error}\n")
    finally:
        if not keep:
            machine.remove()


def wait_until(condition: Callable[[], object], description: str) -> object:
    """Return the first true result of ``condition``."""
    deadline = time.monotonic() + WAIT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"Timed out waiting for {description}."
        time.sleep(5)
    return result


def _build_layer(base: Path, layer: Path) -> None:
    """Install ``PACKAGES`` over the lab's image, and keep what that changes as ``layer``."""
    say("installing Debian's kernel and services over the image, once")
    work = layer.with_name("kernel.building")
    shutil.rmtree(work, ignore_errors=True)
    image.change(work, base, image.IN_LAYER.format(packages=" ".join(PACKAGES)) + "  apt-get clean\n'\n")
    upper = work / "upper"
    for path in ("etc/resolv.conf", "etc/pip.conf"):
        (upper / path).unlink(missing_ok=True)
    for path in ("root", "var/lib/apt/lists"):
        shutil.rmtree(upper / path, ignore_errors=True)
    upper.rename(layer)
    shutil.rmtree(work)


if __name__ == "__main__":
    process = Machine(sys.argv[1]).run(" ".join(sys.argv[2:]), check=False)
    print(process.stdout)
    print(process.stderr, end="", file=sys.stderr)
    sys.exit(process.returncode)
