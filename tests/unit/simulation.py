"""
A simulated cluster, on which the real workflows run through the real engine, with the master's real files in a directory.

It stands in for the transport. Its nodes do what they are told, and have no restart lock and no quorum check. So the order of
the steps alone has to be safe, and ``Cluster.violations`` lists where it was not. It proves nothing about real nodes.
"""

import contextlib
import copy
import functools
import itertools
import json
import shutil
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock

import yaml

from k8s_core import errors
from k8s_core.master import engine, minion_keys
from k8s_core.master.backup import making
from k8s_core.master.step import Plan, Run
from k8s_core.master.steps.nodes import Apply
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model import bootstrap
from k8s_core.model.config import resolve
from k8s_core.model.config.schema import API, CONTROL_PLANE, ORDER
from k8s_core.model.etcd import transition
from k8s_core.model.etcd.types import State
from k8s_core.model.pki import pem
from k8s_core.model.request import OVERRIDES, Request, Workflow, with_overrides
from k8s_core.model.status import file_fingerprint

DEFAULTS = yaml.safe_load((Path(__file__).parents[2] / "kubernetes_controller/defaults.yaml").read_text())
BUNDLES = ("kubernetes-ca.crt", "signer-ca.crt", "etcd-ca.crt", "front-proxy-ca.crt", "service-account.pub")  # the first signs
FORMULA = SimpleNamespace(saltenv="base", matches=lambda digests: True, install=lambda transport, nodes: [])
NO_PODS = {group: {"count": 0, "names": []} for group in ("restart", "wait", "recreate")} | {"until": ""}
RESPONSES = {  # that do not depend on the node, by function
    "test.ping": True,
    "k8s_controller.trust": {"accepts": {}, "signs": []},
    "k8s_controller.pods": {"now": "2026-01-01T00:00:00Z", "dependents": NO_PODS},
    "k8s_controller.kubelets": {},
    "k8s_review.listed": {},
    "k8s_upgrade.usage": {"release": "1.37.2", "apis": {}, "kubelets": {}},
    "k8s_upgrade.migrate": {"migrated": ["secrets"], "rewritten": [], "warnings": [], "errors": []},
    "k8s_reboot.problems": [],
    "k8s_reboot.required": True,
    "k8s_reboot.settle": True,
}
public_keys = functools.cache(pem.public_keys)


def address(node):
    return f"10.8.0.{node[1:]}" if node.startswith("c") else f"10.8.1.{node[1:]}"


@contextlib.contextmanager
def _fast():
    """Without flushes, and without a debug message for each file that does not exist yet."""
    with mock.patch("os.fsync", lambda descriptor: None), mock.patch.object(errors.log, "disabled", True):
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
    boots: int = 0
    on_reboot: str = "boot"  # "hang": it boots and is silent; "stay": it is only drained; "stay silent": and is silent


class Refused(Exception):
    """A state fails on a node."""


class Killed(BaseException):
    """The master's process ends at once."""


class Interruption(NamedTuple):
    """After so many steps: ``stop`` as by Ctrl-C, ``kill``, or ``fail``: the next state run fails."""

    kind: str
    after: int


@dataclass
class Trace:
    """The engine's observer. ``outcome`` is None after a kill."""

    interruption: Interruption | None
    after_master_step: object
    steps: list = field(default_factory=list)
    results: list = field(default_factory=list)
    outcome: object = None

    def is_due(self, kind):
        return bool(self.interruption) and self.interruption.kind == kind and len(self.results) >= self.interruption.after

    def started(self, step):
        if self.is_due("kill"):
            raise Killed
        self.steps.append(step)

    def ended(self, step, result):
        self.results.append(result)
        if not isinstance(step, Apply):
            self.after_master_step()

    def skipped(self, steps):
        pass

    @property
    def errors(self):
        return [(result.message, result.responses) for result in self.results if not result.passed]


class Cluster:
    def __init__(self, directory, nodes, pillar=None):
        self.directory = directory
        self.pillar = with_overrides({"release": "1.37.2", "interface": "tap0", "etcd": {"managed": True}}, pillar or {})
        self.machines, self.members, self.ids = {}, {}, itertools.count(1)  # members: ids by node
        self.leader, self.etcd_full, self.rejected = None, False, set()
        self.responses, self.backup_error = dict(RESPONSES), ""
        self.exposed = {}  # by machine: the keys that its pillar ever had, and those of their CAs
        self.shares, self.violations = {}, []
        self.opts, self.silent, self.alive = {"id": "master"}, set(), set()
        self.declare(nodes)

    # -- the operator

    def declare(self, nodes=None, **pillar):
        self.nodes = list(nodes or self.nodes)
        self.pillar = with_overrides(self.pillar, pillar)
        self.machines |= {node: Machine() for node in self.nodes if node not in self.machines}
        place = {"controllers": {node: address(node) for node in self.nodes}, "pki": {"directory": str(self.directory)}}
        self.config = resolve.resolve(DEFAULTS, with_overrides(self.pillar, place), master_id="master")

    def run(self, workflow, interruption=None, **arguments):
        request, trace = Request(Workflow(workflow), **arguments), Trace(interruption, self._read_shares)
        declaration = SimpleNamespace(formula=FORMULA, record_dir=lambda cluster: str(self.directory))
        run = Run(request, self.config, declaration, self, lambda: trace.is_due("stop"))
        plan = Plan("The workflow is planned", lambda _: WORKFLOWS[request.workflow].steps(self.config, request))
        self.trace, self.rehearsed = trace, {}
        keys = {"_list": lambda opts: self.salt_keys, "reject": lambda opts, node: self.rejected.add(node)}
        with mock.patch.multiple(minion_keys, **keys), mock.patch.object(making, "make", self._back_up), _fast():
            try:
                trace.outcome = engine.execute([plan], run, trace)
            except Killed:
                trace.outcome = None
        assert [message for message, _ in trace.errors if message.startswith("Internal error")] == []
        return trace

    def copy(self, directory):
        """Return the same cluster, whose master has a copy of the files."""
        shutil.copytree(self.directory, directory, symlinks=True)
        other = copy.copy(self)
        for name in ("machines", "members", "rejected", "responses", "exposed", "violations"):
            setattr(other, name, copy.deepcopy(getattr(self, name)))
        other.directory = directory
        other.declare()
        return other

    # -- what there is

    @property
    def salt_keys(self):
        return {"minions": [node for node in self.machines if node not in self.rejected], "minions_rejected": [*self.rejected]}

    def share(self, node):
        if node not in self.shares:
            self.shares[node] = {path.name: path.read_text() for path in (self.directory / "hosts" / node).glob("*/*")}
        return dict(self.shares[node])

    def running(self, component):
        return {node for node, machine in self.machines.items() if component in machine.running}

    def has_quorum(self, without=()):
        voters = self.members.keys() & self.running("etcd") - {*without}
        return not self.config["etcd"]["managed"] or len(voters) > len(self.members) // 2

    def declared(self, node, overrides=None):
        """Return the generations that a node is to run."""
        config, files = with_overrides(self.config, overrides or {}), self.share(node)
        files.pop(bootstrap.FILE, None)
        more = {API: [config["encryption"], config["controllers"]]}
        return {
            name: Generation(
                config[key].get("release", config["release"]), json.dumps([config[key]["settings"], more.get(name)]), files
            )
            for key, name in CONTROL_PLANE.items()
            if name != "etcd" or config["etcd"]["managed"]
        }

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
            for name, text in self.share(node).items():  # of a CA that does not sign yet, a machine has only what is public
                self.exposed.setdefault(node, set()).update(public_keys(text)[: 1 if name in BUNDLES else None])

    # -- etcd

    def _etcd(self):
        """Return the members as ``node.etcd.survey`` finds them."""
        members, asked = [], {}
        for node, member in self.members.items():
            client, runs = f"https://{address(node)}:2379", node in self.running("etcd")
            urls = {"peer_urls": [f"https://{address(node)}:2380"], "client_urls": [client]}
            members.append({"id": member, "name": node, "learner": False, "started": True, **urls})
            state = State.ANSWERS if runs else State.REFUSES
            asked[client] = {"state": state, "healthy": runs, "leads": node == self.leader, "said": ""}
        return {"members": members, "asked": asked}

    def _back_up(self, run, resume, prune=True):
        """The simulated etcd has no data, so no file is written."""
        nodes, warnings = making.sources(run.config, run.cluster)
        if self.backup_error:
            raise errors.FormulaError(self.backup_error)
        return making.Backup("/backups/kubernetes.tar", nodes[0], warnings, [])

    def _member_changes(self, lost=()):
        known = bootstrap.traces(bootstrap.parsed((self.directory / bootstrap.FILE).read_text()))
        return transition.changes(self.config["controllers"], self._etcd(), known, lost)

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
                    return
        raise Refused(f"{node} is a member, and has no data")

    # -- the transport

    def _responding(self, nodes):
        return [node for node in nodes if node in self.salt_keys["minions"] and self.machines[node].responds]

    def call(self, nodes, function, *arguments, **keywords):
        handlers = {
            "file.directory_exists": lambda node, path, **_: bool(self.machines[node].live),
            "service.status": lambda node, name, **_: name in self.machines[node].running,
            "k8s_component.start": lambda node, **_: self.machines[node].running.update(self.machines[node].live) or [],
            "k8s_controller.survey": self._survey,
            "k8s_reboot.status": lambda node, **_: {"boot_id": str(self.machines[node].boots), "pending": False},
            "k8s_reboot.start": lambda node, **_: self.machines[node].running.update(self.machines[node].live) or True,
            "k8s_reboot.begin": self._reboot,
            "k8s_controller.report": lambda node, **_: {"kube_system": "uid", "members": self._declared_members()},
        } | {name: lambda *_, response=response, **__: response for name, response in self.responses.items()}
        return {node: handlers[function](node, *arguments, **keywords) for node in self._responding(nodes)}

    def _reboot(self, node, boot_id, overrides, **_):
        if down := [other for other in self.nodes if other not in self._responding(self.running(API))]:
            self.violations.append(f"{node} was rebooted while {down} did not serve")
        machine = self.machines[node]
        machine.responds = machine.on_reboot in ("boot", "stay")
        if machine.on_reboot.startswith("stay"):
            machine.running.clear()
        else:
            machine.boots += 1
        return True

    def _declared_members(self):
        return {node: member for node, member in self.members.items() if node in self.nodes}

    def _survey(self, node, known=None, lost=(), compare=None, **_):
        machine, due = self.machines[node], self.due(node)
        live = {name: machine.live[name].release for name in (API, "etcd") if name in machine.live}
        changes = self._member_changes(lost) if known and self.running("etcd") else []
        changes = [{"how": change.how, "minion": change.minion, "said": str(change)} for change in changes]
        return {
            **{"code": {}, "errors": [], "notes": [], "test": False, "saltenv": "base"},
            **({"converged": True} if compare is not None and not due else {}),
            "controllers": self.config["controllers"],
            "files": {name: file_fingerprint(text) for name, text in self.share(node).items()},
            "runs": [name for name in live if name in machine.running],
            "live": live,
            "good": [*live],
            "data": "etcd" in live,
            "keys": {"encryption": {}, "trusted": {}},
            "member": {"leads": node == self.leader, "full": self.etcd_full, "ended": False, "changes": changes},
            "due": due,
            "health": {"serving": API in machine.running if API in live else None},
        }

    def apply(self, nodes, sls, pillar, test):
        state = {"result": True, "changes": {}, "comment": ""}
        self.served = self.has_quorum() and bool(self.running(API) & {*self.nodes})
        try:
            if self.trace.is_due("fail") and not self.trace.errors:
                raise Refused("the injected failure")
            for name in () if test else sls:
                self._apply(self._responding(nodes), name.partition(".")[2], pillar)
        except Refused as exc:
            state |= {"result": False, "comment": str(exc)}
        return {node: {"state": state} if self._responding([node]) else None for node in nodes}

    # -- the SLS

    def _apply(self, nodes, sls, pillar):
        overrides = pillar.get(OVERRIDES, {})
        rollout = with_overrides(self.config, overrides)["rollout"]
        declared = {node: self.declared(node, overrides) for node in nodes}
        if sls == "rehearsal":
            if "overlap" not in rollout["ignore"]:
                self._check_trust(declared)
            self.rehearsed |= declared
        elif sls in ("", "switch", *CONTROL_PLANE):
            for component in [CONTROL_PLANE[sls]] if sls in CONTROL_PLANE else ORDER:
                generations = {node: declared[node][component] for node in nodes if component in declared[node]}
                self._promote(component, generations, rollout, start=sls != "switch")
        elif sls == "members":
            for change in self._member_changes(rollout["replace"]):
                if change.how == "remove" or (change.how == "release" and pillar.get("kubernetes_controller_release")):
                    self._change_member(change)
        elif sls == "clean":
            for change in self._member_changes() if self.members else ():
                if change.minion in nodes:
                    self._change_member(change)
            self.machines |= {node: Machine() for node in nodes}
        if sls in ("", "health") and not all(self.machines[node].running >= {*declared[node]} for node in nodes):
            raise Refused("not every component serves")
        if sls in ("", "health") and self.members and self.members.keys() != {*self.nodes}:
            raise Refused("the members are not the declared controllers")

    def _check_trust(self, declared):
        """As the preflight does: running components and new generations accept each other's signatures."""
        running = [self.machines[node].live[name] for node in self.nodes for name in self.machines[node].running]
        for generations, live, name in itertools.product(declared.values(), running, BUNDLES):
            new, present = public_keys(generations[API].files[name]), public_keys(live.files[name])
            if new[0] not in present or present[0] not in new:
                raise Refused(f"{name} does not overlap")

    def _promote(self, component, generations, rollout, start):
        live = {node: self.machines[node].live.get(component) for node in generations}
        for node, generation in generations.items():
            if rollout["mode"] != "automatic" and live[node] and live[node][:2] != generation[:2]:
                generations[node] = live[node]
        changed = [node for node, generation in generations.items() if generation != live[node]]
        if changed:
            self._check_order(component, changed, interrupts=start)
        if component == "etcd" and not self.members:
            self.members = {node: f"{next(self.ids):x}" for node in generations}
            live = generations
        for node in sorted(generations, key=lambda node: not live[node]):
            if component == "etcd" and not live[node]:
                self._join(node, rollout["replace"])
            machine = self.machines[node]
            machine.live[component] = generations[node]
            if start:
                machine.running.add(component)
            elif node in changed:
                machine.running.discard(component)
        self.etcd_full &= component != "etcd"
        if start and generations and not self.has_quorum():
            raise Refused("etcd has no quorum")

    def _check_order(self, component, nodes, interrupts):
        if not any(self.machines[node].live for node in self.nodes):
            self.rehearsed = dict.fromkeys(self.nodes)  # the first rollout has nothing to rehearse on
        if missing := [node for node in self.nodes if node not in self.rehearsed]:
            self.violations.append(f"{component} changed on {nodes} before the rehearsal of {missing}")
        elif stale := [node for node in nodes if self.rehearsed[node] and self.rehearsed[node][API].files != self._files(node)]:
            self.violations.append(f"{component} changed on {stale}, which rehearsed with other files")
        if not (interrupts and self.served):
            return
        # Of one or two members, none can restart without an interruption.
        unavoidable = len(nodes) == 1 and len(self.members) < 3 and self.members.keys() <= self.running("etcd")
        if component == "etcd" and not self.has_quorum(without=nodes) and not unavoidable:
            self.violations.append(f"etcd lost its quorum when {nodes} restarted")
        if component == API and len(self.nodes) > 1 and self.running(API) & {*self.nodes} <= {*nodes}:
            self.violations.append(f"no API server was left when {nodes} restarted")

    def _files(self, node):
        return self.declared(node)[API].files
