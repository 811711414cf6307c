"""A lab with disks, its operator and its clients, and what must be true of them."""

import contextlib
import json
import re
import shlex
import shutil
import signal
import sys
import time
from collections import Counter
from functools import partial

from kclab import binaries, host, master
from kclab.lab import CHECKOUT, Lab

from tests.support.prepare import PREVIOUS_RELEASE

from . import durability, history, workers
from .clients import KEYS, Clients, Connector
from .process import Process

RUNNER = "k8s_rollout."
HOMES = {
    "etcd": "var/lib/kubernetes-etcd",
    "kube-apiserver": "var/lib/kubernetes",
    "kube-controller-manager": "var/lib/kube-controller-manager",
    "kube-scheduler": "var/lib/kube-scheduler",
}
PROBES = {
    "kube-apiserver": (6443, "/readyz"),
    "kube-controller-manager": (10257, "/healthz"),
    "kube-scheduler": (10259, "/healthz"),
}
PRINTED_COMMAND = re.compile(r"(?:Next|To roll out): (salt.*)|`(salt-run k8s_rollout\.[^`]*)`")
FORMULA_TRACEBACK = re.compile(r"Traceback .*\n(?:  .*\n)*  File .*k8s_")
ATTEMPTS = 8


class World:
    def __init__(self, lab, artifacts):
        self.lab, self.artifacts = lab, artifacts
        self.connector, self.checker = Connector(lab), history.build_checker(artifacts)
        self.clients, self.pillar, self.counts = None, {}, Counter()
        self.backup = None  # the last one that can be restored with the present pillar
        self.losses, self.load = [], None

    def log(self, text):
        line = f"{time.strftime('%T')}  {text}"
        print(line, flush=True)
        with open(self.artifacts / "sequence.txt", "a") as file:
            print(line, file=file)

    def wait_for(self, what, condition, timeout_s=300):
        deadline = time.monotonic() + timeout_s
        while not condition():
            assert time.monotonic() < deadline, f"{what}: not within {timeout_s} s"
            time.sleep(1)

    # The operator

    def declare(self, path, value):
        """Set a key of the pillar, such as ``scheduler:settings:v``."""
        *parents, key = path.split(":")
        section = self.pillar
        for parent in parents:
            section = section.setdefault(parent, {})
        section[key] = value
        self.lab.pillar(json.dumps({"kubernetes_controller": self.pillar}))

    def start(self, words):
        self.counts["runs"] += 1
        return Process(self.lab, words, self.artifacts / f"{self.counts['runs']:04}.txt")

    def run(self, words):
        process = self.start(words)
        self.ended(process)
        return process

    def ended(self, process):
        status = process.wait()
        self.log(f"    {process.output_path.name}: {shlex.join(process.words)}: exit status {status}")
        is_killed = status < 0 or status > 128
        is_full = "No space left on device" in process.output  # Salt then prints tracebacks of its own
        has_traceback = FORMULA_TRACEBACK.search(process.output) if is_full else "Traceback" in process.output
        assert is_killed or not has_traceback, f"{process.output_path} has a traceback"

    def problems(self):
        output = self.run(["salt-run", f"{RUNNER}status", "timeout_s=60", "--out=json"]).output
        return json.JSONDecoder().raw_decode(output, output.index("{\n"))[0]["problems"]

    def obey(self, command):
        """Run a command that the product has printed, and confirm it if it asks."""
        if command.startswith("kubectl"):  # the lab's master has none
            self.lab.kubectl(*shlex.split(command)[1:], check=False)
            command = "true"
        process = self.run(shlex.split(command))
        if not process.succeeded and "confirm=True" in process.output and "confirm=True" not in command:
            process = self.run([*process.words, "confirm=True"])
        return process

    def recover(self):
        """Do what the status says, until it has no problem. Return the commands that succeeded."""
        successes = []
        for _ in range(ATTEMPTS):
            if not (problems := self.problems()):
                return successes
            self.log(f"    {problems[0]['cause']}: {problems[0]['message'][:200]}")
            process = self.obey(problems[0]["next"])
            successes += [process] if process.succeeded else []
            if process.words[0] != "salt-run":  # it only looks: what it shows may pass
                time.sleep(10)
        raise AssertionError(f"The printed commands do not solve {problems}")

    def finish(self, words):
        """Run a command until it succeeds, with nothing in between but the commands that the product prints."""
        for _ in range(ATTEMPTS):
            process = self.run(words)
            if process.succeeded:
                return process
            printed = ["".join(match) for match in PRINTED_COMMAND.findall(process.output)]
            others = [command for command in printed if shlex.split(command) not in (words, ["salt-run", f"{RUNNER}status"])]
            if not (others and self.obey(others[0]).succeeded and others[0].startswith("salt-run")):
                runs = self.counts["runs"]
                if repeats := [success for success in self.recover() if success.words == words]:
                    return repeats[-1]
                is_explained = printed or self.counts["runs"] > runs + 1
                assert is_explained, f"The command fails, and the status has no problem: {process.output_path}"
        raise AssertionError(f"{shlex.join(words)} does not finish: {process.output_path}")

    # The machines

    def cut_power(self, nodes, process=None):
        """Cut the power, and note in ``losses`` what ``process`` had reported as done and the disks have lost."""
        for node in nodes:
            node.freeze()
        before = {node.name: durability.files(node) for node in nodes}
        for node in nodes:
            (node.root / "root/unflushed").write_text(control := str(time.time()))
            before[node.name]["control"] = control
        self.lab.cut_power([node.name for node in nodes])
        self.counts["power cuts"] += 1
        for node in nodes:
            path, control = node.root / "root/unflushed", before[node.name].pop("control")
            self.counts["cuts that kept an unflushed file"] += path.exists() and path.read_text() == control
            errors = durability.losses(before[node.name], durability.files(node), process.reported_at if process else 0)
            errors += self._lost_generations(node, process.steps if process else [])
            for error in errors:
                self.log(f"    LOST on {node.name}: {error}")
            self.losses += [f"{node.name}: {error}" for error in errors]

    def _lost_generations(self, node, steps):
        promoted, reported = {}, {}
        for step in (step for step in steps if step.node == node.name and step.component in HOMES):
            if step.name == "promote":
                promoted[step.component] = step.text.split()[-1]
            reported[step.component] = step.name == "done"
        links = {
            node.root / HOMES[name] / link: digest
            for name, digest in promoted.items()
            if reported[name]
            for link in ("live", "good")
        }
        return [f"{link} does not lead to {digest}" for link, digest in links.items() if link.resolve().name != digest]

    def serves(self, node, component):
        if component == "etcd":
            return node.exec(["systemctl", "is-active", "--quiet", "etcd"], check=False).returncode == 0
        port, path = PROBES[component]
        return self.connector.get(node.address, path, port)[0] == 200

    def wait_until_serving(self, places=None):
        """Wait for each (name of a node, component) of ``places``, or for all. Nothing is sent through Salt."""
        for name, component in [(node.name, name) for node in self.lab.nodes for name in HOMES] if places is None else places:
            self.wait_for(f"{component} on {name}", partial(self.serves, self.lab.node(name), component))

    def wait_for_minions(self):
        master.wait_for_minions(self.lab.master, self.lab.minions, 600)

    # The clients

    def start_clients(self):
        if self.lab.workers:
            self.load = workers.Load(self.lab, workers.serve(self.lab)).__enter__()
            self.wait_for("the Service", self.load.is_whole)
        self.clients = Clients(self.lab, self.connector)
        self.clients.start()

    def record(self, kind, call):
        """Add a backup or a restore, which ends now, to the clients' history."""
        for key in KEYS:
            self.clients.history.add(kind, key, call, history.now())

    def check(self):
        """Clients write and watch, and each API server reads every key."""
        clients = self.clients
        writes, events = clients.history.count("write"), clients.watch_events
        self.wait_for("a write", lambda: clients.history.count("write") > writes)
        self.wait_for("an event of a watch", lambda: clients.watch_events > events)
        for node in self.lab.nodes:
            self.wait_for(f"reads through {node.name}", lambda node=node: self._read_all(node))
        assert not clients.errors, clients.errors[0]
        if self.load:
            self.wait_for("the Service", self.load.is_whole)
            assert not self.load.errors, f"Requests to the Service failed: {self.load.errors[:5]}"

    def check_history(self):
        error = self.clients.history.error(self.checker, self.artifacts / "history.html")
        assert not error, error

    def _read_all(self, node):
        with contextlib.suppress(OSError, ValueError), contextlib.closing(self.connector.connect(node.address)) as connection:
            return all(self.clients.read(connection, key) for key in KEYS)

    def summary(self):
        counts = dict(self.counts)
        if self.clients:
            counts |= {f"{kind}s": self.clients.history.count(kind) for kind in ("read", "write")}
            counts["watch events"] = self.clients.watch_events
        if self.load:
            counts |= {
                "requests to the Service": self.load.count,
                "of them failed in a fault or restore": self.load.excused_failures,
            }
        return ", ".join(f"{count} {name}" for name, count in counts.items())


@contextlib.contextmanager
def bare_world(name, filesystem, upgrades, keep=False, with_workers=False):
    """Yield a new lab of three bare controllers. After a failure, its journals are in ``artifacts/NAME``."""
    host.check()
    for number in (signal.SIGINT, signal.SIGTERM):  # a background job would pass on to the commands that it ignores Ctrl-C
        signal.signal(number, signal.default_int_handler)
    lab, artifacts = Lab(name), CHECKOUT / "artifacts" / name
    shutil.rmtree(artifacts, ignore_errors=True)
    artifacts.mkdir(parents=True)
    releases = [PREVIOUS_RELEASE if upgrades else master.RELEASE]
    binaries.ensure(kubernetes=releases, workers=releases if with_workers else ())
    lab.down()
    world = None
    try:
        lab.boot_with_mirror(disk=filesystem, workers=len(workers.NAMES) if with_workers else 0)
        if with_workers:
            workers.declare(lab)
        world = World(lab, artifacts)
        yield world
        assert not world.losses, f"Power cuts lost what was reported as done: {world.losses[0]} ({len(world.losses)} in all)"
    except Exception:
        lab.evidence(artifacts)
        print(f"The sequence, the output of each command and the journals are in {artifacts}", file=sys.stderr)
        raise
    finally:
        if world:
            world.log(world.summary())
            if world.load:
                world.load.__exit__()
            if world.clients:
                world.clients.stop()
                (artifacts / "history.json").write_text(json.dumps(world.clients.history.events))
        if not keep:
            lab.down()
