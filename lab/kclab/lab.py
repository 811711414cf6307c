"""A lab: three bare nodes, a salt-master with a mirror, and the cable between them."""

import contextlib
import fcntl
import json
import os
import re
import shutil
import subprocess
import threading
import time
from pathlib import Path

from . import addons, binaries, image, master, network, packages, saved, tasks
from .cgroup import Cgroup
from .disk import FILESYSTEMS
from .node import Node, mounts, power_off, unmount
from .shell import LabError, run, say, shared_with_commands
from .worker import Worker

STATE = Path("/var/lib/kubernetes-controller-lab")
LOCKS = Path("/run/kubernetes-controller-lab")
CHECKOUT = Path(__file__).resolve().parents[2]
NODE_NAME = r"(?:(?:controller|worker)-\d+|salt-master)"
# A lab called like another lab's node would share its network namespace.
LAB_NAME = re.compile(rf"(?!.*-{NODE_NAME}$)[a-z0-9](?:[a-z0-9-]{{0,29}}[a-z0-9])?")
MAX_NODES = 9


class Lab:
    """
    The lab called ``name``, as it is now. Making the object starts nothing.

    ``nodes`` are the controllers, ``workers`` run pods, ``master`` is the salt-master; ``node(name)`` finds any of them.
    """

    controller = Node

    def __init__(self, name="lab"):
        if not LAB_NAME.fullmatch(name):
            raise LabError(
                f"{name!r} is not a lab name: use up to 31 lower-case letters, digits and hyphens, and no node's name."
            )
        self.name, self.netns, self.directory = name, f"kclab-{name}", STATE / name
        self.saved = STATE / f"{name}.saved"
        mirror = binaries.default_cache().absolute() / "mirror"
        self.master = Node(self, master.NAME, master.ADDRESS, [(CHECKOUT, master.CHECKOUT), (mirror, "/srv/mirror")])

    @property
    def record(self):
        """Return what the lab was made with, or {} where there is none."""
        try:
            return json.loads((self.directory / "lab.json").read_text())
        except (FileNotFoundError, ValueError):
            return {}

    @property
    def nodes(self):
        """Return the controllers."""
        return self._controllers(self.record.get("nodes", 0))

    def _controllers(self, count):
        kind = Worker if self.record.get("kubelets") else self.controller
        return [kind(self, f"controller-{i}", f"10.8.0.{100 + i}") for i in range(1, count + 1)]

    @property
    def workers(self):
        """Return the workers, which are minions, too."""
        return self._workers(self.record.get("workers", 0))

    def _workers(self, count):
        return [Worker(self, f"worker-{i}", f"10.8.0.{200 + i}") for i in range(1, count + 1)]

    @property
    def minions(self):
        """Return the controllers and the workers."""
        return [*self.nodes, *self.workers]

    @property
    def machines(self):
        """Return the minions and the salt-master."""
        return [*self.minions, self.master]

    def node(self, name):
        """Return the node called ``name``."""
        found = {node.name: node for node in [*self.minions, self.master]}
        if name not in found:
            raise LabError(f"Lab {self.name} has no node {name!r}; it has {', '.join(found) if self.record else 'none'}.")
        return found[name]

    @contextlib.contextmanager
    def _alone(self):
        """
        Hold the lab's lock: two verbs that change a lab go one after the other.

        It dies with its holder and the last command of that.
        """
        LOCKS.mkdir(parents=True, exist_ok=True)
        path, told = LOCKS / self.name, False
        while True:
            with open(path, "w", encoding="utf-8") as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    if not told:
                        say(f"another command changes lab {self.name}; waiting for it")
                    told = True
                    time.sleep(0.2)
                    continue
                # `down` removes the file: a lock on a removed file protects from nobody.
                if path.exists() and os.fstat(lock.fileno()).st_ino == path.stat().st_ino:
                    with shared_with_commands(lock):
                        yield path
                    return

    # Life

    def boot(self, count=None, workers=None, timeout=300, disk=None, kubelets=None):
        """
        Boot what does not run yet, and return when all minions answer.

        A lab that a kill left half-made is removed first. Twice is fine. Another number of ``workers`` than there are adds some,
        or takes the last ones away. With ``disk``, a file system, each machine of a new lab gets a disk of its own. With
        ``kubelets``, controllers may run pods, too; a change of that boots them again.
        """
        with self._alone():
            if (count or 1) not in range(1, MAX_NODES + 1) or (workers or 0) not in range(MAX_NODES + 1):
                raise LabError(f"A lab has 1 to {MAX_NODES} nodes, and up to {MAX_NODES} workers.")
            if disk and disk not in FILESYSTEMS:
                raise LabError(f"--disk takes {' or '.join(FILESYSTEMS)}, not {disk!r}.")
            if disk and self.record and disk != self.record.get("disk"):
                raise LabError(f"Lab {self.name} has no disks with {disk}. Take it down first, or use another --name.")
            for what, asked in {"nodes": count, "suite": image.ASKED, "salt": image.ASKED_MINION_SALT}.items():
                has = self.record.get(what, asked)
                if asked and asked != has:
                    raise LabError(
                        f"Lab {self.name} has {has} nodes; to have {asked}, take it down first,"
                        " or start a second lab with another --name."
                    )
            if not self.record:
                self._remove()
                self._create(count or 3, disk)
            self._reshape(workers, kubelets)
            self._start([*self.minions, self.master])
            master.link_formula(self.master)
            self.master.flush()
            master.compile_formula(self.master)
            if not tasks.is_installed(self.master):
                tasks.install(self.master)
            master.wait_for_minions(self.master, self.minions, timeout)
        of_them = f", {len(self.workers)} workers" if self.workers else ""
        say(f"lab {self.name}: {len(self.nodes)} nodes{of_them} and the salt-master are up")

    def remove_kubelets(self):
        """Remove the workers, and power off controllers that may run pods. They are plain controllers from their next boot on."""
        with self._alone():
            self._reshape(0, False)

    def _reshape(self, workers, kubelets):
        if workers is not None:
            self._have_workers(workers)
        if kubelets is not None and kubelets != bool(self.record.get("kubelets")):
            for node in self.nodes:
                node.kill()
            self.note(kubelets=kubelets)

    def _create(self, count, disk):
        """Make all files of a new lab; the record comes last and says that they are complete."""
        base, master_base = image.ensure(salt=image.MINION_SALT), image.ensure()
        controllers = self._controllers(count)
        self.directory.mkdir(parents=True)
        keys = self.directory / "keys"
        master.make_keys(base, keys, [master.NAME, *(node.name for node in controllers)])
        for node in controllers:
            self._furnish(node, base, controllers, disk)
        self._furnish(self.master, master_base, controllers, disk)
        images = {"image": str(base), "master_image": str(master_base)}
        self.note(nodes=count, suite=image.SUITE, salt=image.MINION_SALT, checkout=str(CHECKOUT), disk=disk, **images)

    def _image(self, node):
        """Return the image of ``node``. Minions may have another release of Salt than the master."""
        return self.record.get("master_image" if node.name == master.NAME else "image", self.record["image"])

    def note(self, **facts):
        """Add to the record."""
        fresh = self.directory / "lab.json.new"
        fresh.write_text(json.dumps(self.record | facts))
        fresh.rename(self.directory / "lab.json")

    def _have_workers(self, count):
        """Make the workers that are missing, and remove those beyond ``count``."""
        self.master.create(self._image(self.master))
        there, keys = len(self.workers), self.directory / "keys"
        gone, new = self.workers[count:], self._workers(count)[there:]
        for node in gone:
            node.kill()
            node.wipe()
            network.remove(node.netns)
        master.forget(self.master, gone)
        if gone:
            master.declare_workers(self.master, None)
        master.make_keys(self.record["image"], keys, [node.name for node in new])
        for node in new:
            self._furnish(node, self.record["image"], self.nodes)
        master.accept(self.master, keys, new)
        self.note(workers=count)

    def _furnish(self, node, base, controllers, disk=None):
        """Write what makes a bare node this one."""
        node.prepare_storage(disk or self.record.get("disk"))
        node.create(base)
        names = [(node.address, node.name) for node in controllers] + [(master.ADDRESS, f"{master.NAME} salt")]
        lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost", *(" ".join(pair) for pair in names)]
        node.identify("".join(f"{line}\n" for line in lines))
        keys = self.directory / "keys"
        if not node.name.startswith("worker-"):  # backups need it, and a lab has no source of packages unless it is asked to
            packages.install(node, base, "age")
        if node.name == master.NAME:
            master.prepare_master(node, keys, controllers)
            master.write_pillar(node, controllers)
        else:
            master.prepare_minion(node, keys)
        node.flush()

    def _start(self, nodes):
        """Start ``nodes`` all at once and wait until each takes orders."""
        network.make_bridge(self.netns)
        for node in nodes:
            if node.pid and not network.attached(self.netns, node.netns, node.name):
                node.kill()
            if not node.pid:
                node.create(self._image(node))
                for source, _ in node.binds:
                    source.mkdir(parents=True, exist_ok=True)
                node.start()
        for node in nodes:
            node.wait()

    def restart(self, name):
        """Boot a node again that has shut down for a reboot, unless it was removed meanwhile."""
        with self._alone():
            if self.record:
                self._start([node for node in [*self.minions, self.master] if node.name == name])

    def cut_power(self, names=()):
        """
        Cut the power of these machines, or of all, at the same moment. They stay off until ``power_on`` or ``boot``.

        Their disks lose what was not flushed, and their peers are not told that the connections are gone.
        """
        if not self.record.get("disk"):
            raise LabError(f"Lab {self.name} has no disks that could lose data. Make a lab with `up --disk ext4`.")
        nodes = [node for node in [self.node(name) for name in names] or self.machines if node.pid]
        with self._alone():
            for node in nodes:
                node.freeze()
            for node in nodes:
                node.disk.shut_down()
                node.disconnect()
            for node in nodes:
                node.kill()
                node.unmount()
            for node in nodes:
                node.disk.wait_until_released()
                node.create(self._image(node))

    def power_on(self, names=()):
        """Boot these machines, or all, without waiting for Salt."""
        with self._alone():
            self._start([self.node(name) for name in names] or self.machines)

    def save(self, target=None):
        """Save the files of all machines, which keep running. Without a ``target``, the copy is removed with the lab."""
        with self._alone():
            saved.save(self.directory, self.machines, target or self.saved)

    def load(self, timeout=300, source=None):
        """Replace all machines by their saved copies, and return when the minions answer."""
        source = source or self.saved
        if not source.exists():
            raise LabError(f"Lab {self.name} has no saved copy; `lab --name {self.name} save` makes it.")
        with self._alone():
            self._remove()
            record = json.loads((source / "lab.json").read_text())
            self.directory.mkdir()
            run(["cp", "--archive", source / "keys", self.directory])
            for node in [*self._controllers(record["nodes"]), *self._workers(record.get("workers", 0)), self.master]:
                saved.load(source, node, record.get("disk"))
                node.flush()
            self.note(**record | {"checkout": str(CHECKOUT)})
            self._start(self.machines)
            master.wait_for_minions(self.master, self.minions, timeout)
        say(f"lab {self.name}: booted from its saved copy")

    def remove_machines(self):
        """Remove all machines, but keep the saved copy. ``boot`` makes new ones."""
        with self._alone():
            self._remove()

    def down(self):
        """Remove the lab: no process, mount, network namespace, cgroup or file of it is left."""
        with self._alone() as lock:
            self._remove()
            for directory in STATE.glob(f"{self.saved.name}*"):
                shutil.rmtree(directory)
            lock.unlink()  # STATE and LOCKS stay: another lab may be about to use them

    def _remove(self):
        """Remove whatever there is, found by what the kernel shows: a record may be missing after a kill."""
        pattern = re.compile(rf"{re.escape(self.netns)}(-{NODE_NAME})?")
        for name in Cgroup.matching(pattern):
            power_off(name)
        for path in reversed(mounts()):
            if path.is_relative_to(self.directory):
                unmount(path)
        for name in network.names(pattern):
            network.remove(name)
        if self.directory.exists():
            shutil.rmtree(self.directory)

    def reset(self, names=(), timeout=120):
        """
        Make the controllers bare again and let the master forget the cluster. The master keeps running.

        With ``names`` only those are bare, as after a new installation, and the master forgets nothing.
        """
        if not self.record:
            raise LabError(f"There is no lab {self.name}; `lab --name {self.name} boot` makes it.")
        nodes = [self.node(name) for name in names] or self.minions
        with self._alone():
            for node in nodes:
                node.kill()
            for node in nodes:
                node.wipe()
                network.remove(node.netns)  # addresses, routes and firewall rules would outlive the node there
                self._furnish(node, self._image(node), self.nodes)
            if not names:  # before they boot: a minion ends when its key is rejected
                self.master.create(self._image(self.master))
                master.forget_cluster(self.master, self.directory / "keys", self.minions)
                self.note(packages=False)
            self._start([*nodes, self.master])
            if not names:
                tasks.install(self.master)
            if self.record.get("packages"):
                packages.offer(self, [])
            master.wait_for_minions(self.master, nodes, timeout)
        say(f"lab {self.name}: {', '.join(node.name for node in nodes) if names else f'{len(nodes)} nodes'} bare again")

    def fill_mirror(self, workers=0):
        """Fill the mirror with the releases that the lab's pillar declares, and with what ``workers`` run, if there are any."""
        releases = [master.RELEASE]
        mirror = binaries.ensure(kubernetes=releases, etcd=[master.ETCD_RELEASE], workers=releases if workers else ())
        if workers:
            addons.flanneld()
            addons.kube_router()
        return mirror

    def boot_with_mirror(self, count=None, workers=None, disk=None, kubelets=None):
        """Boot while the mirror is being filled."""
        failures = []

        def fill():
            try:
                self.fill_mirror(workers or self.workers or kubelets)
            except LabError as exc:
                failures.append(exc)

        filling = threading.Thread(target=fill, daemon=True)
        filling.start()
        self.boot(count, workers, disk=disk, kubelets=kubelets)
        if filling.is_alive():
            say("the nodes are up; waiting for the mirror to be filled")
        filling.join()
        if failures:
            raise failures[0]

    # Use

    def salt(self, *args, **kw):
        """Run ``salt`` on the master; keywords as for ``Node.exec``."""
        return self.master.exec(["salt", *args], **kw)

    def salt_run(self, *args, **kw):
        """Run ``salt-run`` on the master; keywords as for ``Node.exec``."""
        return self.master.exec(["salt-run", *args], **kw)

    def pillar(self, text, source="the overlay"):
        """Lay the YAML ``text`` over the lab's pillar; None takes it away."""
        master.lay_over(self.master, text, source)

    def kubectl_command(self, *args):
        """Return the words that run kubectl on this machine's files, in the lab's network, as the operator."""
        kubectl = self.fill_mirror() / f"v{master.RELEASE}/bin/linux/{binaries.ARCH}/kubectl"
        kubeconfig = self.master.root / master.KUBECONFIG.lstrip("/")
        if not kubeconfig.exists():
            raise LabError(f"Lab {self.name} has no kubeconfig of an operator yet; `lab --name {self.name} up` makes it.")
        inside = ["nsenter", f"--net={network.NETNS / self.netns}", "env", f"KUBECONFIG={kubeconfig}"]
        return [*inside, str(kubectl), *args]

    def kubectl(self, *args, check=True, **kw):
        """Run kubectl as the operator and return the finished process."""
        return run(self.kubectl_command(*args), check=check, **kw)

    def status(self):
        """Return what the lab consists of and what of it runs."""
        nodes = [*self.minions, self.master] if self.record else []
        return {
            "name": self.name,
            "netns": self.netns,
            "master": master.ADDRESS,
            "nodes": {node.name: node.address for node in self.nodes},
            "workers": {node.name: node.address for node in self.workers},
            "running": [node.name for node in nodes if node.pid],
        }

    def evidence(self, directory):
        """Write the journals of all nodes, Salt's logs, consoles and the pillar in use to ``directory``."""
        directory = Path(directory)
        directory.mkdir(parents=True, exist_ok=True)
        for node in [*self.minions, self.master]:
            with contextlib.suppress(LabError), open(directory / f"{node.name}.journal", "wb") as out:
                subprocess.run(node.journal("-o", "short-precise"), stdout=out, stderr=out, check=False)
            files = {"console": node.console}
            files |= {path.name: path for path in (node.root / "var/log/salt").glob("*")}
            files |= {path.name: path for path in (node.root / "srv/pillar").glob("*.sls")}
            for name, path in files.items():
                with contextlib.suppress(OSError):
                    shutil.copyfile(path, directory / f"{node.name}.{name}")
