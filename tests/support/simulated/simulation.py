"""
A simulated cluster, on which the real workflows run through the real engine, with the master's real files in a directory.

It stands in for the transport. Its nodes do what they are told, and have no restart lock and no quorum check. So the order of
the steps alone has to be safe, and ``Cluster.violations`` lists where it was not. It proves nothing about real nodes.
``simulated_data`` has what etcd stores, and what nodes do in backups and restores. ``simulated_nodes`` has the kubelets,
and ``simulated_workloads`` the workloads that a test adds.
"""

import contextlib
import copy
import datetime
import functools
import itertools
import json
import os
import shutil
import time
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock

from k8s_core import errors
from k8s_core.machine.operations import takeover
from k8s_core.master.backup import making, transfer
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.engine import basis, loop
from k8s_core.master.engine.step import Run, refusal
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import handout, material
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model.backups import restore
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.schema import API, CONTROL_PLANE, ORDER, PILLAR, VERSION, file_fingerprint
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.controllers.status import SCHEDULED_BACKUPS
from k8s_core.model.etcd import bootstrap, transition
from k8s_core.model.etcd.types import State
from k8s_core.model.keys import configuration, succession
from k8s_core.model.pki import pem
from k8s_core.model.runs.request import OVERRIDES, Request, Workflow, with_ignored
from k8s_core.model.runs.result import Outcome
from k8s_core.model.util import messages
from k8s_core.system.pki import expiry, fingerprints, issue
from tests.support import calls, master_settings
from tests.support.simulated import (
    simulated_age,
    simulated_data,
    simulated_dns,
    simulated_keys,
    simulated_leftovers,
    simulated_manifests,
    simulated_nodes,
    simulated_pillar,
    simulated_workloads,
    watcher,
)
from tests.support.simulated.simulated_data import Etcd
from tests.support.simulated.simulated_nodes import Kubelet, public_keys

BUNDLES = ("kubernetes-ca.crt", "signer-ca.crt", "etcd-ca.crt", "front-proxy-ca.crt", "service-account.pub")  # the first signs
NO_PODS = {group: {"count": 0, "names": []} for group in ("restart", "wait", "recreate")} | {"until": ""}
RESPONSES = {  # that do not depend on the node, by function
    "test.ping": True,
    "k8s_controller.trust": {"accepts": {}, "signs": []},
    "k8s_api.key_users": [NO_PODS, "2026-01-01T00:00:00Z"],
    "k8s_controller.kubelets": {},
    "k8s_api.privileged": {},
    "k8s_operation.journals": {"versions": {}, "journals": {}, "missing": []},
    "k8s_api.api_usage": {"release": "1.37.2", "apis": {}, "kubelets": {}},
    "k8s_api.migrate": {"migrated": ["secrets"], "rewritten": [], "warnings": [], "errors": []},
    "k8s_adoption.purge": True,
    "k8s_adoption.proxy_server": "",
    "k8s_node.connect": "",
    "k8s_operation.reboot_problems": [],
    "k8s_operation.settle": True,
}
HARMFUL = "disable-admission-plugins"  # a flag of the API server with which the rehearsal finds a loss
PILLAR_VIEW = {"source": "pillar"}
REAL_TIME, REAL_GMTIME = time.time, time.gmtime
trusted_keys = functools.cache(lambda text: sorted(fingerprints.of_public_keys(text)))


def address(node):
    return f"10.8.0.{node[1:]}" if node.startswith("c") else f"10.8.{1 + int(node[1:]) // 250}.{int(node[1:]) % 250}"


def _names(directory):
    try:
        return os.listdir(directory)
    except (FileNotFoundError, NotADirectoryError):
        return []


def _text(path):
    """Read a file without Python's layers, which take most of the time: all shares are read after each step."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        data = b""
        while piece := os.read(descriptor, 65536):
            data += piece
    finally:
        os.close(descriptor)
    return data.decode()


@functools.lru_cache(maxsize=256)
def _exposed(*files):
    """Return the keys in a share. Of a CA that does not sign yet, a machine has only what is public."""
    return {key for name, text in files for key in public_keys(text)[: 1 if name in BUNDLES else None]}


@contextlib.contextmanager
def _fast():
    """Without flushes, and without a debug message for each file that does not exist yet."""
    with (
        mock.patch("os.fsync", lambda descriptor: None),
        mock.patch.object(loop, "flush", lambda config: None),
        mock.patch.object(errors.log, "disabled", True),
    ):
        yield


@contextlib.contextmanager
def _calendar(age):
    """Let certificates be issued and judged so much later."""

    class Later(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.datetime.now(tz) + age

    with contextlib.ExitStack() as stack:
        for module in (issue, expiry, pem, material) if age else ():
            stack.enter_context(mock.patch.object(module, "datetime", SimpleNamespace(**vars(datetime) | {"datetime": Later})))
        yield


class Generation(NamedTuple):
    release: str
    settings: str
    files: dict


@dataclass
class Machine:
    live: dict = field(default_factory=dict)  # generations by component
    running: set = field(default_factory=set)
    responds: bool = True
    is_minion: bool = True
    is_on: bool = True  # its kubelet runs, whether or not its minion responds
    kubelet: Kubelet = field(default_factory=Kubelet)
    is_adopted: bool = False  # and can still be given back
    leftovers: dict = field(default_factory=dict)  # by path
    untrusted: tuple = ()  # errors about its directories
    is_expiring: bool = False  # the certificates that its components run with
    boots: int = 0
    on_reboot: str = "boot"  # "hang": it boots and is silent; "stay": it is only drained; "stay silent": and is silent
    requires_reboot: bool | None = None  # None: always
    patches: int = 0  # how often it got an SLS of the operator's
    patch_version: str = ""  # of the last one
    data: int | None = None  # the index of the etcd whose data it has
    damaged: bool = False  # these data
    note: dict = field(default_factory=dict)  # of the last restore
    snapshots: dict = field(default_factory=dict)  # by the name of a backup or restore, the writes in them
    prepared: dict = field(default_factory=dict)  # by the name of a restore, the data that it makes
    aside: dict = field(default_factory=dict)  # and those that it has moved aside
    deployed: dict = field(default_factory=dict)  # its own copies of the pillar, by component
    pinned: tuple = field(default=(None, None), compare=False)  # the name of a deploy, and the copy with which it began
    settings: dict = field(default_factory=dict)  # the keys of the pillar that the SLS objects and backups have applied
    backup_keys: str = ""  # the digest of its copy of the master's part of backups


class Refused(Exception):
    """A state fails on a node."""


class Killed(BaseException):
    """The master's process ends at once."""


class Interruption(NamedTuple):
    """
    After so many steps, or at the first step of a class: ``stop`` as by Ctrl-C, ``kill``, ``fail``: the next state run fails,
    ``silence``: the minion of ``node`` takes no more jobs, or ``crash``: it dies in the middle of the next one.

    ``after`` may also name a function, such as ``k8s_api.evict``. Then the moment is right after the first such job.
    """

    kind: str
    after: int | str
    node: str = ""


@dataclass
class Trace:
    """The engine's observer. ``outcome`` is None after a kill."""

    interruption: Interruption | None
    after_master_step: object
    steps: list = field(default_factory=list)
    results: list = field(default_factory=list)
    outcome: object = None
    advice: list = field(default_factory=list)
    runs: list = field(default_factory=list)
    said: list = field(default_factory=list)  # the lines of progress
    jobs: set = field(default_factory=set)  # their functions
    is_killed: bool = False

    def is_due(self, kind):
        if not self.interruption or self.interruption.kind != kind:
            return False
        after = self.interruption.after
        if isinstance(after, int):
            return len(self.results) >= after
        return after in self.jobs or after in [type(step).__name__ for step in self.steps]

    def planning(self, plan):
        pass

    def started(self, step):
        self.steps.append(step)
        if self.is_due("kill"):
            self.steps.pop()
            self._kill()

    def sent(self, function):
        self.jobs.add(function)
        if self.interruption and self.interruption[:2] == ("kill", function):
            self._kill()

    def _kill(self):
        self.is_killed = True
        self.runs[0].undo.clear()
        raise Killed

    def advise(self, warnings):
        self.advice += warnings

    def ended(self, step, result):
        self.results.append(result)
        if not isinstance(step, Apply) and step.part not in ("nodes", "drain"):
            self.after_master_step()

    def skipped(self, steps):
        pass

    @property
    def errors(self):
        return [(messages.for_runner(result.message), result.responses) for result in self.results if not result.passed]

    @property
    def text(self):
        """What the operator reads at the end."""
        texts = [[*result.warnings, result.summary if result.passed else result.message] for result in self.results]
        return messages.for_runner("\n".join(filter(None, [*itertools.chain(*texts), *self.advice])))


class Cluster:
    def __init__(self, directory, nodes, pillar=None):
        self.directory = directory
        self.pillar = with_overrides({"release": "1.37.2", "interface": "tap0", "etcd": {"managed": True}}, pillar or {})
        self.machines, self.etcds, self.ids = {}, [], itertools.count(1)
        self.lacks_rbac, self.writes_backups, self.backups, self.offset_s = False, False, 0, 0
        self.leader, self.etcd_full, self.rejected = None, False, set()
        self.responses, self.backup_error = dict(RESPONSES), ""
        self.replacement_s, self.replaced_at = 0, 0  # how long evicted pods take to be ready again, and when they are
        self.rebuild_s, self.rebuilt_at = 0, 0  # likewise for replicated storage, which only a site's condition notices
        self.sls_versions = {}  # for an edited SLS of the operator's, the SLS that it acts as; None if it does not render
        self.budgets, self.update_s = [], 0  # PodDisruptionBudgets, and how long the update of a node takes
        self.workloads, self.watcher = simulated_workloads.Workloads(), watcher.Watcher()
        self.policies = []  # the namespaces in which a NetworkPolicy denies all traffic
        self.dns, self.test_pod_error, self.denied = simulated_nodes.DNS, "", []  # the last has minions with a denied key
        self.network_installers = []  # DaemonSets
        self.add_on = simulated_manifests.AddOn()
        self.coredns = simulated_dns.DnsApi()
        self.exposed = {}  # by machine: the keys that its pillar ever had, and those of their CAs
        self.shares, self.violations, self.jobs = {}, [], []
        self.silent, self.alive = set(), set()
        self.view, self.running_config, self.is_renewal = PILLAR_VIEW, None, False  # of the present run
        self.is_unrendered = False  # a file of the pillar has a syntax error
        self.name = None  # of the cluster on its master
        self.age = datetime.timedelta()  # by which its certificates have grown older; ``wait`` does not age them
        self.identity = master_settings.write(self.config_dir)
        self.declare(nodes)

    # -- the operator

    def declare(self, nodes=None, **pillar):
        self.nodes = list(nodes or self.nodes)
        self.pillar = with_overrides(self.pillar, pillar)
        self.machines |= {node: Machine() for node in self.nodes if node not in self.machines}
        place = {"controllers": {node: address(node) for node in self.nodes}, "pki": {"directory": str(self.directory)}}
        place["backups"] = {"sets": str(self.state / "sets")}
        if self.name:
            place = with_overrides(place, {"pki": {"file_tree": str(self.directory)}, "rollout": {"record_dir": str(self.state)}})
        self.whole_pillar = {PILLAR: with_overrides(self.pillar, place), "site": {"password": "open-sesame"}}
        self.config = copy.deepcopy(simulated_pillar.resolved(self.whole_pillar[PILLAR]))

    def run(self, workflow, interruption=None, ignore=(), **arguments):
        request, trace = Request(Workflow(workflow), **arguments), Trace(interruption, self._read_shares)
        request = replace(request, pillar=with_ignored(request.pillar, ignore))
        self.state.mkdir(exist_ok=True)
        self.trace, self.rehearsed, self.shares, self.silenced = trace, {}, {}, False
        self.silent, self.alive, self.is_renewal = set(), set(), request.is_renewal
        keys = {"_list": lambda opts: self.salt_keys, "reject": lambda opts, node: self.rejected.add(node)}
        make = making.make if self.writes_backups and workflow == "backup" else self._back_up
        with (
            mock.patch.multiple(minion_keys, **keys),
            mock.patch.object(making, "make", make),
            mock.patch.multiple(transfer, **simulated_data.TRANSFER),
            simulated_age.installed(),
            _fast(),
            simulated_pillar.cached(),
            simulated_keys.cached(),
            simulated_data.movable_part(self.directory),
            self.clock(),
            _calendar(self.age),
        ):
            try:
                trace.outcome = self._perform(request, trace)
            except Killed:
                trace.outcome = None
            finally:
                self.view, self.running_config = PILLAR_VIEW, None
        assert not (bugs := [message for message, _ in trace.errors if message.startswith("Internal error")]), bugs
        return trace

    def _perform(self, request, trace):
        try:
            declaration, config, chosen = basis.choose(request, simulated_pillar.Pillar(self), self)
        except errors.FormulaError as exc:
            trace.steps.append(step := refusal(loop.VALID_PILLAR, str(exc)))
            trace.results.append(step.result)
            return step.result.outcome
        run = Run(request, config, declaration, self, lambda: trace.is_due("stop"), trace.said.append, basis=chosen)
        self.running_config = lambda: run.config
        trace.runs.append(run)
        self.watcher.begin(self, request.workflow.value, request.skip)
        with run.cleanup:
            outcome = loop.perform(WORKFLOWS[request.workflow].phases, run, trace)
        if outcome is Outcome.OK and not request.is_preview:
            self.kubelets.advance()
            self.watcher.succeeds(self)
        return outcome

    def add(self, *arguments, **fields):
        """Start a ``Workload``, and return it."""
        self.kubelets.advance()
        return self.workloads.add(simulated_workloads.Workload(*arguments, **fields), self.now())

    def apply_states(self, nodes):
        """Run `state.apply kubernetes_controller` on one controller after another, of which the master learns nothing."""
        self.rehearsed, self.served, self.shares = dict.fromkeys(self.controllers), False, {}
        for node in nodes:
            self._apply([node], "", {})

    def forget_deployed(self):
        """Leave the cluster as release 1.3.0 does, which stores no configuration."""
        handout.withdraw(self.config["pki"])
        for machine in self.machines.values():
            machine.deployed = {}

    def snapshot(self):
        """Return the state of the machines, for a comparison."""
        return copy.deepcopy(self.machines)

    def copy(self, directory):
        """Return the same cluster, whose master has a copy of the files."""
        other = copy.copy(self)
        other.directory = directory
        shutil.copytree(self.directory, directory, symlinks=True)
        shutil.copytree(self.state, other.state)
        shutil.copytree(self.config_dir, other.config_dir)
        other.identity = master_settings.write(other.config_dir)
        for name in ("machines", "etcds", "rejected", "responses", "exposed", "violations", "jobs", "budgets", "coredns"):
            setattr(other, name, copy.deepcopy(getattr(self, name)))
        other.add_on, other.sls_versions = copy.copy(self.add_on), dict(self.sls_versions)
        other.workloads, other.watcher = copy.deepcopy((self.workloads, self.watcher))
        simulated_pillar.move(other, self.directory)
        other.declare()
        return other

    def now(self):
        return REAL_TIME() + self.offset_s

    def wait(self, seconds):
        self.offset_s += seconds
        self.kubelets.advance()

    def time_left(self):
        """Return for how long the first certificate of a controller's components is still valid."""
        texts = {text for node in self.members for live in self.machines[node].live.values() for text in live.files.values()}
        ends = [pem.certificates(text)[0].not_valid_after_utc for text in texts if "BEGIN CERTIFICATE" in text]
        return min(ends) - datetime.datetime.now(datetime.timezone.utc) - self.age

    def reach_last_day(self):
        """Let the certificates grow old, until the first one has twelve hours left."""
        self.age += self.time_left() - datetime.timedelta(hours=12)

    def clock(self):
        return mock.patch.multiple(
            time, time=self.now, monotonic=self.now, sleep=self.wait, gmtime=lambda at=None: REAL_GMTIME(at or self.now())
        )

    def boot(self, node):
        """systemd starts whatever is live. etcd ends without data that it can use."""
        machine = self.machines[node]
        self.lacks_rbac &= API in machine.running or API not in machine.live  # an API server restores them at its start
        machine.running = {name for name in machine.live if name != "etcd" or machine.data is not None and not machine.damaged}

    # -- what there is

    @property
    def opts(self):
        return {"id": "master", "cachedir": str(self.state / "cache"), "conf_file": str(self.config_dir / "master")}

    @property
    def in_force(self):
        """The master's configuration in the present run, and otherwise the pillar's."""
        return self.running_config() if self.running_config else self.config

    @property
    def controllers(self):
        return [*self.in_force["controllers"]]

    @property
    def kubelets(self):
        return simulated_nodes.Nodes(self, address)

    @property
    def salt_keys(self):
        minions = [node for node, machine in self.machines.items() if machine.is_minion and node not in self.rejected]
        return {"minions": minions, "minions_rejected": [*self.rejected], "minions_denied": self.denied}

    @property
    def config_dir(self):
        """The directory of the master's settings, with the identity of its backups."""
        return self.directory.with_name(f"{self.directory.name}-config")

    @property
    def state(self):
        """The master's directory of records, with that of backups in it."""
        return self.directory.with_name(f"{self.directory.name}-state")

    @property
    def etcd(self):
        """The one whose data most controllers run with, or have."""

        def weight(index):
            holders = [node for node in self.etcds[index].members if self.machines[node].data == index]
            return self._is_quorate(index), len(holders), index

        return self.etcds[max(range(len(self.etcds)), key=weight)] if self.etcds else Etcd({})

    @property
    def members(self):
        """The ids by node."""
        return self.etcd.members

    @property
    def serves(self):
        return any(self.serving(node) for node in self.machines)

    def serving(self, node):
        return API in self.machines[node].running and self.has_quorum()

    def _is_quorate(self, index, without=()):
        members = self.etcds[index].members
        voters = [node for node in members.keys() & self.running("etcd") - {*without} if self.machines[node].data == index]
        return len(voters) > len(members) // 2

    def share(self, node):
        if node not in self.shares:
            home = f"{self.directory}/hosts/{node}"
            kinds = ["kubernetes_controller_pki"] if node.startswith("c") else _names(home)
            self.shares[node] = {name: _text(f"{home}/{kind}/{name}") for kind in kinds for name in _names(f"{home}/{kind}")}
        return dict(self.shares[node])

    def running(self, component):
        return {node for node, machine in self.machines.items() if component in machine.running}

    def has_quorum(self, without=()):
        return not self.in_force["etcd"]["managed"] or any(self._is_quorate(index, without) for index in range(len(self.etcds)))

    def declared(self, node, overrides=None):
        """Return the generations that a node is to run."""
        share, generations = self.share(node), {}
        for key, name in CONTROL_PLANE.items():
            config = with_overrides(simulated_pillar.config(self, node, name), overrides or {})
            more = [config["encryption"], config["controllers"]] if name == API else None
            keys = succession.names(configuration.flat(config["encryption"])) if name == API else ()
            files = {file: text for file, text in share.items() if file in keys or "-----BEGIN " in text}
            if name != "etcd" or config["etcd"]["managed"]:
                release = config[key].get("release", config["release"])
                generations[name] = Generation(release, json.dumps([config[key]["settings"], more]), files)
        return generations

    def due(self, node):
        machine = self.machines[node]
        return [
            name
            for name, generation in self.declared(node).items()
            if machine.live.get(name) != generation or name not in machine.running or (name == "etcd" and self.etcd_full)
        ]

    def _read_shares(self):
        self.shares = {}
        for node in self.machines.keys() - self.rejected:
            if share := self.share(node):
                self.exposed.setdefault(node, set()).update(_exposed(*share.items()))

    # -- etcd

    def _etcd(self):
        """Return the members as ``machine.etcd.survey`` finds them."""
        members, asked = [], {}
        for node, member in self.members.items():
            client, runs = f"https://{address(node)}:2379", node in self.running("etcd")
            urls = {"peer_urls": [f"https://{address(node)}:2380"], "client_urls": [client]}
            members.append({"id": member, "name": node, "learner": False, "started": True, **urls})
            state = State.ANSWERS if runs else State.REFUSES
            asked[client] = {"state": state, "healthy": runs, "leads": node == self.leader, "reason": ""}
        return {"members": members, "asked": asked}

    def _back_up(self, run, prune=True, scan="without majority"):
        """Only `backup` writes a file, and only with ``writes_backups``."""
        nodes, warnings = making.sources(run.config, run.cluster)
        self.backups += 1
        if self.backup_error:
            raise errors.FormulaError(self.backup_error)
        return making.WrittenBackup("/backups/kubernetes.tar.age", nodes[0], warnings, [], str(self.identity))

    def _member_changes(self, lost=()):
        known = bootstrap.traces(bootstrap.parsed((self.directory / bootstrap.FILE).read_text()))
        return transition.changes(self.in_force["controllers"], self._etcd(), known, lost)

    def _change_member(self, change):
        if reason := transition.hindrance(change, self._etcd()):
            raise Refused(f"{change}: {reason}")
        if change.how == "add":
            self.members[change.minion] = f"{next(self.ids):x}"
        else:
            del self.members[change.minion]
            self.machines[change.minion].running.discard("etcd")

    def _join(self, node, lost):
        for change in self._member_changes(lost):
            if change.minion == node:
                self._change_member(change)
                if change.how == "add":
                    self.machines[node].data = self.etcds.index(self.etcd)
                    return
        raise Refused(f"{node} is a member, and has no data")

    # -- the transport

    def limited(self, seconds):
        return contextlib.nullcontext()

    def _begin_job(self, nodes):
        """Return the nodes that take a job, and the one that dies in it."""
        if self.trace.is_killed:
            raise Killed
        victim = self.trace.interruption and self.trace.interruption.node
        if self.silenced or victim not in self._responding(nodes):
            return self._responding(nodes), None
        self.silenced, takers = self.trace.is_due("silence") or self.trace.is_due("crash"), self._responding(nodes)
        self.machines[victim].responds = not self.silenced
        return (takers, victim) if self.trace.is_due("crash") else (self._responding(nodes), None)

    def _responding(self, nodes):
        return [node for node in nodes if node in self.machines and node not in self.rejected and self.machines[node].responds]

    ask, environment = Transport.ask, {}

    @calls.serving
    def call(self, nodes, function, *arguments, meanwhile=lambda: None, **keywords):
        meanwhile()
        takers, victim = self._begin_job([*nodes])
        self.jobs += [function] * bool(takers)
        handlers = {
            **simulated_leftovers.handlers(self),
            **simulated_dns.handlers(self),
            "k8s_adoption.finish": lambda node, *_: setattr(self.machines[node], "is_adopted", False) or [],
            "file.directory_exists": lambda node, path, **_: bool(self.machines[node].live),
            "service.status": lambda node, name, **_: name in self.machines[node].running,
            "k8s_operation.start": lambda node, **_: self.boot(node) or [],
            "k8s_controller.survey": self._survey,
            "k8s_controller.keep": lambda node, **_: simulated_pillar.keep(self, node, ORDER) or True,
            "k8s_api.manifests": functools.partial(simulated_manifests.work, self),
            "k8s_controller.refusals": lambda node, *_, **__: self._unknown_flags(node),
            "k8s_adoption.inspect": self._inspect,
            "k8s_node.boot_status": lambda node, **_: {"boot_id": str(self.machines[node].boots), "pending": False},
            "k8s_operation.resume": lambda node, **_: self.boot(node) or True,
            "k8s_operation.reboot": self._reboot,
            "k8s_node.fingerprint": self._fingerprint,
            "k8s_node.needs_reboot": lambda node, **_: self.machines[node].requires_reboot is not False,
            "k8s_controller.diagnose": self._diagnose,
            "k8s_controller.issuers": lambda node, *_, **__: self._live_settings(node)[0].get("service-account-issuer"),
            "k8s_controller.encryption": self._live_encryption,
            "k8s_backup.expect_part": lambda node, *_: {"receiver": {}, "encryption": self._live_encryption(node)},
            "k8s_operation.move_data_aside": self._move_data_aside,
            "k8s_operation.restart_apiserver": lambda node, **_: setattr(self, "lacks_rbac", False) or "restarted",
            "file.is_link": lambda node, path, **_: bool(self.machines[node].live),
            "k8s_controller.report": lambda node, **_: {"kube_system": "uid", "members": self._declared_members()},
        } | {name: lambda *_, response=response, **__: response for name, response in self.responses.items()}
        self.silent |= {node for node in nodes if node not in takers and node.startswith("w")}
        module, _, name = function.partition(".")
        if function in handlers:
            handler = handlers[function]
        elif module == "k8s_backup":
            handler = functools.partial(simulated_data.step, self, name, victim)
        else:
            handler = functools.partial(self.kubelets.call, name)
        keywords = {key: value for key, value in keywords.items() if key not in ("give_up", "activity", "timeout_s")}
        responses = {node: handler(node, *arguments, **keywords) for node in takers}
        self.trace.sent(function)
        return {node: response for node, response in responses.items() if node != victim}

    def _fingerprint(self, node, sls, known, **_):
        """The states differ after each patch, as with Jinja that reads the kernel's release."""
        versions = {f"salt://{name}": self.sls_versions.get(name, name) for name in sls}
        states = "" if None in versions.values() else f"{versions} after {self.machines[node].patches}"
        return {"files": {url: str(version) for url, version in versions.items()}, "listing": "", "pillar": "", "states": states}

    def _inspect(self, node, recipient, **_):
        machine = self.machines[node]
        predecessors = {API: {"flags": {}, "sources": {"/manifest": {"text": "kind: Pod"}}}} if machine.is_adopted else {}
        nothing = {"files": {}, "large": [], "server": "", "errors": [], "addresses": []}
        facts = {"installed": [name for name in machine.live if name in ORDER], "leftovers": [*machine.leftovers.values()]}
        return takeover.seal({**nothing, **facts, "components": predecessors}, recipient)

    def _unknown_flags(self, node):
        settings = simulated_pillar.config(self, node, "kube-scheduler")["scheduler"]["settings"]
        return ["kube-scheduler has no such flag."] if "no-such-flag" in settings else []

    def _live_settings(self, node):
        return json.loads(self.machines[node].live[API].settings) if API in self.machines[node].live else [{}, [[], {}]]

    def _live_encryption(self, node, **_):
        providers, declared = self._live_settings(node)[1][0], simulated_pillar.config(self, node, API)["encryption"]
        return {
            "serves": self.serving(node),
            "providers": configuration.flat(providers),
            "declared": configuration.named(declared),
        }

    def _member_fault(self, node):
        machine = self.machines[node]
        if "etcd" not in machine.live or not self.has_quorum(without=[node]):
            return None
        if machine.damaged or machine.data is None and node in self.members:
            return Cause.MEMBER_DAMAGED
        return Cause.MEMBER_REMOVED if machine.data is not None and self.etcds[machine.data] is not self.etcd else None

    def _diagnose(self, node, *_, **__):
        machine, fault = self.machines[node], self._member_fault(node)
        stopped = [name for name in self.declared(node) if name not in machine.running and not (fault and name == "etcd")]
        findings = [Finding(Cause.STOPPED, f"{name} is stopped.", name, name) for name in stopped]
        findings += [Finding(cause) for cause in (fault, self.lacks_rbac and self.serving(node) and Cause.RBAC_DEFAULTS) if cause]
        if self.has_quorum() and self.members.keys() != {*self.controllers}:
            findings.append(Finding(Cause.STOPPED, "The members are not the declared controllers."))
        member = {"role": "follower", "has_leader": self.has_quorum() and not fault, "size": 1, "quota": 2}
        names = [other.kubelet.name or name for name, other in self.machines.items()]
        kubelets = {"nodes": self.kubelets.call("listed", node, None, names), "dns": self.dns} if self.serving(node) else {}
        kubelets |= {"restricted": [*self.policies], "coredns": simulated_dns.state(self)} if kubelets else {}
        kubelets |= {"files": simulated_manifests.status(self)} if kubelets else {}
        kubelets["releases"] = {name: generation.release for name, generation in machine.live.items()}
        return {
            "version": VERSION,
            "findings": findings,
            "edits": simulated_pillar.edits(self, node),
            "restore": machine.note,
            "leftovers": [*machine.leftovers.values()],
            **kubelets,
            **({"etcd": member} if "etcd" in machine.running else {}),
        }

    def _move_data_aside(self, node, **_):
        if not self._member_fault(node):
            return "This member is not broken any more."
        machine = self.machines[node]
        machine.data, machine.damaged = None, False
        machine.running.discard("etcd")
        return ["/var/lib/etcd.before-repair"]

    def keys(self, node):
        files = self.machines[node].live[API].files if API in self.machines[node].live else {}
        return {"encryption": {}, "trusted": {name: trusted_keys(files[name]) for name in BUNDLES if name in files}}

    def pending(self, node):
        live, declared = self.machines[node].live, self.declared(node)
        flags = {name: [json.loads(generation.settings)[0] for generation in (live[name], declared[name])] for name in live}
        changes = {name: [flag for flag in old | new if old.get(flag) != new.get(flag)] for name, (old, new) in flags.items()}
        return {name: [{"kind": "flag", "name": flag} for flag in names] for name, names in changes.items() if names}

    def _reboot(self, node, boot_id, overrides, **_):
        if down := [other for other in self.controllers if other not in self._responding(self.running(API))]:
            self.violations.append(f"{node} was rebooted while {down} did not serve")
        machine = self.machines[node]
        machine.responds = machine.on_reboot in ("boot", "stay")
        if machine.on_reboot.startswith("stay"):
            machine.running.clear()
        else:
            self.kubelets.boot(node)
            machine.boots += 1
            machine.requires_reboot = machine.requires_reboot and False
        return True

    def _declared_members(self):
        return {node: member for node, member in self.members.items() if node in self.controllers}

    def _survey(self, node, known=None, lost=(), compare=None, pending=False, **_):
        if errors := simulated_pillar.errors(self, node):
            return {"code": {}, "errors": errors, "saltenv": "base"}
        machine, due = self.machines[node], self.due(node)
        live = {name: machine.live[name].release for name in (API, "etcd") if name in machine.live}
        changes = self._member_changes(lost) if known and self.running("etcd") else []
        changes = [{"how": change.how, "minion": change.minion, "said": str(change)} for change in changes]
        certificates = {API: {"tls.crt": {"days": 3, "until": "soon"}}} if machine.is_expiring else {}
        return {
            **{"code": {}, "errors": [], "notes": [], "test": False, "saltenv": "base"},
            **({"converged": True} if compare is not None and not due and not self._differing_settings(node, compare) else {}),
            "controllers": simulated_pillar.config(self, node, API)["controllers"],
            "is_kept": simulated_pillar.is_kept(self, node),
            **({"edits": simulated_pillar.edits(self, node)} if self.view["source"] == "deployed" else {}),
            "files": {name: file_fingerprint(text) for name, text in self.share(node).items()},
            "runs": [name for name in live if name in machine.running],
            "missing": [name for name in due if name not in machine.live],
            "stopped": [name for name in machine.live if name not in machine.running],
            "live": live,
            "good": [*live],
            "data": machine.data is not None,
            "keys": self.keys(node),
            "backup_keys": machine.backup_keys,
            "restore": dict(machine.note),
            "adoption": dict.fromkeys(machine.live if machine.is_adopted else (), "adopted"),
            **({"pending": self.pending(node), "untrusted": [*machine.untrusted]} if pending else {}),
            **({"undeployed": self._undeployed(node)} if pending else {}),
            "member": {"leads": node == self.leader, "full": self.etcd_full, "ended": False, "changes": changes},
            "due": due,
            "health": {"serving": API in machine.running if API in live else None, "certificates": certificates},
        }

    def apply(self, nodes, sls, pillar, test):
        state = {"result": True, "changes": {}, "comment": ""}
        takers, _ = self._begin_job(nodes)
        self.served = self.has_quorum() and bool(self.running(API) & {*self.controllers})
        if any(self.sls_versions.get(name, name) is None for name in sls):
            return {node: ["Rendering SLS failed"] for node in takers}
        try:
            if self.trace.is_due("fail") and not self.trace.errors:
                raise Refused("the injected failure")
            for name in () if test else sls:
                if name.startswith("kubernetes_controller"):
                    self._apply(takers, name.partition(".")[2], pillar)
                for node in () if name.startswith("kubernetes_controller") else takers:
                    self.machines[node].patches += 1
                    self.machines[node].patch_version = self.sls_versions.get(name, name)
                    self.kubelets.patch(node, self.machines[node].patch_version)
        except Refused as exc:
            state |= {"result": False, "comment": str(exc)}
        return {node: {"state": state} if self._responding([node]) else None for node in nodes}

    # -- the SLS

    def _apply(self, nodes, sls, pillar):
        for node in nodes if sls == "runtime" else ():
            self.machines[node].kubelet.prepared = True
            self.machines[node].kubelet.facts.pop("disabled", None)
        if sls in ("binaries", "runtime"):
            return
        if any(restore.is_held(self.machines[node].note) for node in nodes):
            raise Refused("a restore is unfinished")
        overrides = pillar.get(OVERRIDES, {})
        rollout = with_overrides(self.in_force, overrides)["rollout"]
        declared = {node: self.declared(node, overrides) for node in nodes}
        first = [node for node in nodes if API not in self.machines[node].live]
        if sls == "rehearsal":
            if unknown := [error for node in nodes for error in self._unknown_flags(node)]:
                raise Refused(unknown[0])
            if any(self.machines[node].untrusted for node in nodes):
                raise Refused("a directory is open to another account")
            if "overlap" not in rollout["ignore"]:
                self._check_trust(declared)
            if any(self._harms(node, declared[node]) for node in nodes) and "workloads" not in rollout["ignore"]:
                raise Refused("This change would harm 1 workload")
            self.rehearsed |= {} if pillar.get("kubernetes_controller_preview") else declared
        elif sls == "renewal":
            for node in nodes:
                machine = self.machines[node]
                machine.is_expiring = False
                machine.live = {name: live._replace(files=declared[node][name].files) for name, live in machine.live.items()}
        elif sls in ("", "switch", *CONTROL_PLANE):
            for component in [CONTROL_PLANE[sls]] if sls in CONTROL_PLANE else ORDER:
                generations = {node: declared[node][component] for node in nodes if component in declared[node]}
                self._promote(component, generations, rollout, start=sls != "switch")
                for node in generations if rollout["mode"] == "automatic" and sls != "switch" else ():
                    simulated_pillar.keep(self, node, [component], overrides)
        elif sls == "members":
            for change in self._member_changes(rollout["replace"]):
                if change.how == "remove" or (change.how == "release" and pillar.get("kubernetes_controller_release")):
                    self._change_member(change)
        elif sls == "clean":
            for change in self._member_changes() if self.members else ():
                if change.minion in nodes:
                    self._change_member(change)
            self.machines |= {node: Machine(kubelet=self.machines[node].kubelet) for node in nodes}
        for node, key in itertools.product(nodes, ("objects", "backups")):
            if sls in ("", key) and key in self._differing_settings(node, pillar, is_first=node in first):
                self.machines[node].settings[key] = simulated_pillar.config(self, node, API)[key]
        if sls in ("", "health") and not all(self.machines[node].running >= {*declared[node]} for node in nodes):
            raise Refused("not every component serves")
        if sls in ("", "health") and self.members and self.members.keys() != {*self.controllers}:
            raise Refused("the members are not the declared controllers")

    def _differing_settings(self, node, pillar, is_first=False):
        """Return which of the SLS objects and backups have something to apply."""
        config, mode = simulated_pillar.config(self, node, API), pillar.get(OVERRIDES, {}).get("rollout", {}).get("mode")
        if not is_first and (mode not in (None, "automatic") or simulated_pillar.is_assumed(self, node, API)):
            return []
        return [key for key in ("objects", "backups") if self.machines[node].settings.get(key) != config[key]]

    def _undeployed(self, node):
        changes = {name: text for name, text in self.pending(node).items() if simulated_pillar.is_assumed(self, node, name)}
        backups = self.machines[node].settings.get("backups")
        if simulated_pillar.is_assumed(self, node, API) and backups not in (
            None,
            simulated_pillar.config(self, node, API)["backups"],
        ):
            changes[SCHEDULED_BACKUPS] = [{"kind": "other", "name": "settings"}]
        return changes

    def _harms(self, node, declared):
        live = self.machines[node].live
        return self.serves and API in live and HARMFUL in declared[API].settings and HARMFUL not in live[API].settings

    def _check_trust(self, declared):
        """As the preflight does: running components and new generations accept each other's signatures."""
        running = [self.machines[node].live[name] for node in self.controllers for name in self.machines[node].running]
        for generations, live, name in itertools.product(declared.values(), running, BUNDLES):
            new, present = public_keys(generations[API].files[name]), public_keys(live.files[name])
            if new[0] not in present or present[0] not in new:
                raise Refused(f"{name} does not overlap")

    def _promote(self, component, generations, rollout, start):
        live = {node: self.machines[node].live.get(component) for node in generations}
        for node, generation in generations.items():
            if rollout["mode"] != "automatic" and live[node] and live[node][:2] != generation[:2]:
                generations[node] = live[node]._replace(files=generation.files)
        changed = [node for node, generation in generations.items() if generation != live[node]]
        if changed:
            self._check_order(component, changed, interrupts=start)
        if component == "etcd" and generations and not self.etcds:
            self.etcds.append(Etcd({node: f"{next(self.ids):x}" for node in generations}))
            for node in generations:
                self.machines[node].data = 0
        for node in sorted(generations, key=lambda node: self.machines[node].data is None):
            machine = self.machines[node]
            if component == "etcd" and start and (machine.damaged or self._member_fault(node) is Cause.MEMBER_REMOVED):
                raise Refused(f"etcd cannot use its data on {node}")
            if component == "etcd" and start and machine.data is None:
                self._join(node, rollout["replace"])
            machine.live[component] = generations[node]
            if start:
                machine.running.add(component)
            elif node in changed:
                machine.running.discard(component)
        self.etcd_full &= component != "etcd"
        if start and generations and not self.has_quorum():
            raise Refused("etcd has no quorum")

    def _check_order(self, component, nodes, interrupts):
        if not any(self.machines[node].live for node in self.controllers):
            self.rehearsed = dict.fromkeys(self.controllers)  # the first rollout has nothing to rehearse on
        # A renewal leaves out a controller that an interrupted deploy has not installed.
        waiting = {node for node in self.controllers if self.is_renewal and self.machines[node].live.keys() < {*ORDER}}
        if missing := [node for node in self.controllers if node not in {*self.rehearsed, *(waiting - {*nodes})}]:
            self.violations.append(f"{component} changed on {nodes} before the rehearsal of {missing}")
        elif stale := [
            node for node in nodes if self.rehearsed[node] and self._pem(self.rehearsed[node]) != self._pem(self.declared(node))
        ]:
            self.violations.append(f"{component} changed on {stale}, which rehearsed with other files")
        if not (interrupts and self.served):
            return
        # Of one or two members, none can restart without an interruption.
        unavoidable = len(nodes) == 1 and len(self.members) < 3 and self.members.keys() <= self.running("etcd")
        if component == "etcd" and not self.has_quorum(without=nodes) and not unavoidable:
            self.violations.append(f"etcd lost its quorum when {nodes} restarted")
        if component == API and len(self.controllers) > 1 and self.running(API) & {*self.controllers} <= {*nodes}:
            self.violations.append(f"no API server was left when {nodes} restarted")

    @staticmethod
    def _pem(generations):
        return {name: text for name, text in generations[API].files.items() if "-----BEGIN " in text}
