"""
An operator on a bad day, as a state machine of Hypothesis: any command, interrupted in any way, between edits of the pillar,
failures, long pauses and the loss of the master. At the end, only the ``Next:`` commands that the product prints are followed.
"""

import contextlib
import copy
import itertools
import re
import shlex
import shutil
import sys
import tempfile
from pathlib import Path
from unittest import mock

from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test

from k8s_core.master.state import restoring
from k8s_core.model.backups import restore
from k8s_core.model.backups.resources import Selection
from k8s_core.model.config.schema import API, ORDER
from k8s_core.model.runs import arguments as parsers
from k8s_core.model.runs.operation import EXPIRY_S
from k8s_core.model.runs.request import READ_ONLY, RebootArguments, Request, User, WorkerArguments, Workflow
from k8s_core.model.runs.result import Outcome
from k8s_core.model.util import clock, globs
from k8s_core.system.pki import kubeconfig
from tests.support.simulated.simulation import BUNDLES, HARMFUL, Cluster, Interruption, Machine, address, public_keys

NODES, DAY_S, MONTH_S = ["c1", "c2", "c3"], 86400, 30 * 86400
SLACK_S = 600  # of the simulated clock, which also runs while a command does
PATCH = RebootArguments(sls=("site.patches",), timeout_s=0)
ROTATIONS = ("rotate_ca", "rotate_service_account", "rotate_issuer", "rotate_encryption")
CHANGES = ("deploy", "renew", "reboot", "repair", "evict", "backup", *ROTATIONS)
ROLLOUT_STEPS = ["Apply", "IssueCertificates", "CheckHealth", "WriteKubeconfig"]
OUTAGE_STEPS = ["StopControlPlane", "ExchangeData", "StartControlPlane"]
RESTORE_STEPS = [*OUTAGE_STEPS, "PrepareData", "FinishRestore", "AdoptKeys", "Apply"]
REPLACEMENT_STEPS = ["StopAll", "StartAll", "ReplaceKeys", "IssueCertificates", "AdvanceRotation", "BackUpFirst"]
MISTAKES = {  # in the pillar, which every rollout refuses
    "unknown flag": {"scheduler": {"settings": {"no-such-flag": 1}}},
    "endpoint without an address": {"endpoint": {"host": "typo.invalid"}},
    "missing file": {"pki": {"authorities": {"front-proxy": {"managed": False}}}},
    "no way back from an adoption": {"worker": {"on_controllers": True}},
}
# These steps only check, or only change the master. If one fails, that is a refusal.
CHECKS = ("Report", "CheckUpgrade", "CheckConfirmation", "IssueCertificates", "ReplaceKeys")


@contextlib.contextmanager
def mistaken(cluster, mistake):
    pillar, machine = cluster.pillar, cluster.machines[cluster.nodes[0]]
    cluster.declare(**MISTAKES[mistake])
    machine.is_adopted = "adoption" in mistake
    with mock.patch.object(kubeconfig, "dns_error", lambda server: "no such name" if ".invalid" in server else ""):
        yield
    cluster.pillar, machine.is_adopted = pillar, False
    cluster.declare()


def disruptions(machines):
    """Return what changes when a command disturbs a machine."""
    return {
        name: (machine.live, machine.running, machine.data, machine.boots, machine.kubelet.restarts, machine.kubelet.files)
        for name, machine in machines.items()
    }


def interruptions(steps, always=False):
    kinds = st.sampled_from(["silence", "stop", "kill", "crash", "fail"])
    moments = st.sampled_from(steps) | st.sampled_from(steps) | st.sampled_from(range(5, 45))
    interruption = st.builds(Interruption, kinds, moments, st.sampled_from(NODES[::-1]))
    return interruption if always else st.one_of(interruption, interruption.map(copy.copy), st.none())


def parse(command):
    """Return workflow and arguments of a command line of ``k8s_rollout``."""
    _, function, *words = shlex.split(command)
    workflow, positional = function.removeprefix("k8s_rollout."), [word for word in words if "=" not in word]
    values = {key: {"True": True, "False": False}.get(value, value) for key, value in (w.split("=") for w in words if "=" in w)}
    for name, parser in {
        "remove": parsers.names,
        "skip": parsers.names,
        "ignore": parsers.checks,
        "batch_size": parsers.batch_size,
    }.items():
        if name in values:
            values[name] = parser(int(values[name]) if values[name].isdigit() else values[name])  # as Salt reads a number
    if workflow == "restore":
        token = values.pop("confirm", None)
        return workflow, {"source": {"file": positional[0]} if positional else values, "token": token}
    if workflow == "renew_leftovers":
        values["token"] = values.pop("confirm", None)
    if workflow == "reboot":
        lists = {name: tuple(filter(None, values.pop(name, "").split(","))) for name in ("nodes", "sls")}
        values["reboot"] = RebootArguments(**lists, if_required=values.pop("if_required", False), timeout_s=0)
    if positional:
        name = {"evict": "evict", "abandon": "operation", "rotate_ca": "authority"}[workflow]
        values[name] = positional[0].split(",") if name == "authority" else positional[0]
    return workflow, values


def next_commands(text):
    return re.findall(r"Next: (salt.*)", text)


def tree(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != ".lock"}


class Operator(RuleBasedStateMachine):
    original: Cluster  # healthy, with a backup

    def __init__(self):
        super().__init__()
        self.root = Path(tempfile.mkdtemp(dir=self.original.directory.parent))
        self.cluster = self.original.copy(self.root / "pki")
        self.rolled_out = dict(self.cluster.pillar), list(NODES)  # what the operator takes the pillar back to
        self.names, self.previews, self.evicted, self.keys, self.log = itertools.count(4), {}, set(), set(), []
        self.serving, self.has_failed = self.cluster.etcd, False
        self.has_stopped = False  # the operator has stopped a rollout, and not run another since
        self.rebooted = {}  # by machine, the beginning and the end of the run that last rebooted it
        self._count_keys()
        # Another cluster's controller, linked into this cluster's directory as on a master with named clusters.
        host = self.root / "neighbour/hosts/other"
        shutil.copytree(self.cluster.directory / "hosts/c1", host)
        (self.cluster.directory / "hosts/other").symlink_to(host)
        self.neighbour = tree(self.root / "neighbour")

    # -- one command, and all that has to be true of it

    def run(self, workflow, interruption=None, ignore=(), **arguments):
        cluster, request = self.cluster, Request(Workflow(workflow), **arguments)
        cluster.wait(2)
        before, served, began = self._state(), cluster.serves, cluster.now()
        was_whole = all(machine.responds and machine.running >= {*ORDER} for machine in self._declared())
        machines, backups = cluster.snapshot(), cluster.backups
        pending = {node: cluster.pending(node) for node in cluster.nodes}
        was_restoring = restoring.plan(cluster.config["backups"]["sets"]).get("state") == restoring.BEGUN
        trace = cluster.run(workflow, interruption, ignore, **arguments)
        text = trace.text.partition("schedule.md)")[2] if workflow == "status" else trace.text
        responses = {state["state"]["comment"] for _, nodes in trace.errors for state in nodes.values() if state}
        given = f"{arguments} {ignore or ''} {interruption or ''}"
        self.log.append(f"{workflow} {given}: {trace.outcome} {responses or ''}\n{text.strip()}")
        booted = [node for node in machines if cluster.machines[node].boots > machines[node].boots]
        self.rebooted |= dict.fromkeys(booted, (began, cluster.now()))
        if request.is_preview or request.workflow in (*READ_ONLY, Workflow.REHEARSE):
            assert self._state() == before, "a preview changed something"
        if served and was_whole and (not interruption or interruption.kind in ("stop", "fail") or len(cluster.nodes) > 2):
            assert cluster.serves or trace.outcome is None, "the API was left down"
        if not request.force:  # certificates are renewed before a change of the nodes can be refused
            self._check_refusals(trace, machines, interruption)
        self._check_stop(request, trace, pending)
        self._check_changes(request, trace, machines, pending, was_whole and cluster.backups == backups)
        if trace.outcome is Outcome.OK and not request.is_preview:
            assert not was_restoring or workflow not in CHANGES, "a command ran in the middle of a restore"
            self._check_claim(request, trace, machines)
        if workflow == "restore" and (token := re.search(r"To restore: .* confirm=(\w+)", trace.text)):
            self.previews[token[1]] = cluster.now()
        self._check_writes()
        self._count_keys()
        return trace

    def _declared(self):
        return [self.cluster.machines[node] for node in self.cluster.nodes]

    def _state(self):
        cluster, fields = self.cluster, ("live", "running", "boots", "patches", "data", "note", "aside", "leftovers")
        machines = [copy.deepcopy([getattr(machine, name) for name in fields]) for machine in cluster.machines.values()]
        record = cluster.state / "operation.json"
        return tree(cluster.directory), machines, {*cluster.rejected}, record.exists() and record.read_text()

    def _check_refusals(self, trace, machines, interruption):
        """Every refusal comes before the first disruptive step. The list of what a run has left out is no refusal."""
        ended = zip(trace.steps, trace.results, strict=False)
        failed = [step for step, result in ended if result.outcome is Outcome.FAILED and not result.is_final]
        if not interruption and any(
            type(step).__name__ in CHECKS or getattr(step, "sls", ()) == ["rehearsal"] for step in failed
        ):
            assert disruptions(self.cluster.machines) == disruptions(machines), "a refusal came after a disruptive step"

    def _check_stop(self, request, trace, pending):
        """A timer does not finish what the operator has stopped."""
        if request.scheduled and self.has_stopped:
            assert {node: self.cluster.pending(node) for node in pending} == pending, "a timer finished a stopped rollout"
        elif request.workflow in ("deploy", "renew") and not (request.scheduled or request.test):
            is_stopped = trace.outcome in (Outcome.STOPPED, None) and bool(trace.results)
            self.has_stopped = is_stopped or (self.has_stopped and trace.outcome is not Outcome.OK)

    def _check_changes(self, request, trace, machines, pending, lacks_backup):
        """A command does what it is named for."""
        cluster = self.cluster
        releases = [
            {machine.live[API].release for machine in group.values() if API in machine.live}
            for group in (machines, cluster.machines)
        ]
        if releases[0] and releases[1] - releases[0]:
            assert not lacks_backup, "the release changed without a backup"
            assert request.workflow in ("deploy", "renew") or "Kubernetes goes from" in trace.text, "a release was not named"
        for node in pending if request.workflow not in ("deploy", "renew") else ():
            if "kube-scheduler" in pending[node].keys() - cluster.pending(node).keys() and cluster.machines[node].live:
                assert "kube-scheduler (flag v)" in trace.text, "a pending change was not named"

    def _check_claim(self, request, trace, machines):
        cluster, workflow = self.cluster, request.workflow
        if workflow in ("deploy", "renew", "restore", "evict", "rotate_ca", "rotate_service_account") and not request.until:
            self._assert_healthy()
            if "only renew certificates" not in trace.text:
                self.rolled_out = dict(cluster.pillar), list(cluster.nodes)
        if workflow == "restore":
            assert cluster.etcd.restore == request.token, "the restored data do not serve"
        if workflow == "evict":
            self.evicted.add(request.evict)
        if workflow == "reboot":
            self._check_reboot(request, trace, machines)

    def _check_reboot(self, request, trace, machines):
        """Each machine was rebooted, needs no reboot, or is named with the time at which an earlier run rebooted it."""
        cluster, wanted = self.cluster, request.reboot
        booted = {node for node in machines if cluster.machines[node].boots > machines[node].boots}
        for node in "".join(re.findall(r"Rebooted ([^.]*)\.", trace.text)).split(", "):
            assert not node or node in booted, f"{node} was not rebooted"
        known = [*dict.fromkeys([*cluster.nodes, *cluster.config["workers"]])]
        selected = {*(globs.expand(wanted.nodes, known) or known)} - {*request.skip}
        selected -= {node for node in selected if cluster.machines[node].kubelet.name in request.skip}
        times = dict(re.findall(r"(\w+) \((.*?)\)", "".join(re.findall(r"An earlier run rebooted ([^.]*)\.", trace.text))))
        earlier = []
        for node in sorted(selected):
            is_required = cluster.machines[node].requires_reboot  # None of a new machine, which always says so
            if wanted.if_required and is_required is not None:
                assert not is_required, f"{node} was skipped"
            elif node not in booted:
                assert node in self.rebooted, f"{node} was skipped"
                assert node in times, f"the run does not say when {node} was rebooted"
                began, ended = self.rebooted[node]
                assert began - 1 <= clock.epoch(times[node]) <= ended, f"{node} was not rebooted at {times[node]}"
                earlier.append(node)
        # Of two waves, the first was done. A run only finishes the one that was interrupted, which needs no warning.
        is_old = all(cluster.now() - self.rebooted[node][1] >= DAY_S for node in earlier)
        if is_old and len({times[node] for node in earlier}) > 1 and not wanted.if_required:
            assert "without any later update" in trace.text, "an old reboot was continued without a warning"

    def _assert_healthy(self):
        cluster = self.cluster
        assert all(machine.running >= {*ORDER} for machine in self._declared()), "a component is stopped"
        assert all(cluster.etcds[machine.data] is cluster.etcd for machine in self._declared()), "the members have other data"
        assert not any(restore.is_held(machine.note) for machine in self._declared()), "a restore is open"

    def _check_writes(self):
        """A write is lost only by a restore, and only if it is not much younger than its preview."""
        cluster = self.cluster
        if cluster.has_quorum() and cluster.etcd is not self.serving:
            lost = {*self.serving.writes} - {*cluster.etcd.writes}
            limit = self.previews.get(cluster.etcd.restore, 0) + EXPIRY_S + SLACK_S
            assert [write for write in lost if write > limit] == [], "writes were lost without a preview"
            self.serving = cluster.etcd

    def _count_keys(self):
        files, directory = tree(self.cluster.directory), self.cluster.directory
        assert self.keys <= {*files.values()}, "a key was lost"
        places = [directory / name for name in ("authorities", "shared", "brought")]
        self.keys |= {data for path, data in files.items() if path.parent in places and path.suffix in (".key", "")}

    @invariant()
    def quorum_is_kept(self):
        assert not self.cluster.violations, self.cluster.violations

    @invariant()
    def neighbour_is_untouched(self):
        assert tree(self.root / "neighbour") == self.neighbour, "a file of another cluster has changed"

    @invariant()
    def no_evicted_key_is_trusted(self):
        cluster = self.cluster
        stolen = {key for node in self.evicted for key in cluster.exposed[node]}
        for machine in self._declared():
            for generation in machine.live.values():
                assert not stolen & {key for name in BUNDLES for key in public_keys(generation.files[name])}, (
                    "an evicted key is trusted"
                )

    # -- commands

    @rule(workflow=st.sampled_from(["deploy", "renew"]), interruption=interruptions(ROLLOUT_STEPS), scheduled=st.booleans())
    def roll_out(self, workflow, interruption, scheduled):
        self.run(workflow, interruption, scheduled=scheduled and workflow == "renew")

    @rule(own=st.booleans(), interruption=interruptions(RESTORE_STEPS), pause_s=st.sampled_from([0, 0, 0, MONTH_S]))
    def restore(self, own, interruption, pause_s):
        source = {"from": self.cluster.nodes[0]} if own else {"file": self._backups()[-1]}
        if token := re.search(r"To restore: .* confirm=(\w+)", self.run("restore", source=source).text):
            self.time_passes(pause_s)
            self.run("restore", interruption, source=source, token=token[1])

    @rule(own=st.booleans(), interruption=interruptions(OUTAGE_STEPS, always=True), is_forgotten=st.booleans())
    def restore_fails_in_its_outage(self, own, interruption, is_forgotten):
        """The few steps in which the API is down get a rule of their own, or the search would rarely meet them."""
        self.restore(own, interruption, 0)
        if is_forgotten and self.previews:
            self.old_token_from_the_history(MONTH_S, boots=True)

    @precondition(lambda self: self.previews)
    @rule(pause_s=st.sampled_from([MONTH_S, 0]), boots=st.booleans())
    def old_token_from_the_history(self, pause_s, boots):
        if boots:
            self.power_cycle()
        self.time_passes(pause_s)
        commands = re.findall(r"To restore: (.*)", "\n".join(self.log))
        workflow, arguments = parse(commands[-1])
        self.run(workflow, **arguments)

    @rule(
        name=st.sampled_from(["etcd", "kubernetes", "service-account"]),
        until=st.sampled_from([None, "trust", "sign"]),
        interruption=interruptions(["AdvanceRotation", *ROLLOUT_STEPS]),
    )
    def rotate(self, name, until, interruption):
        arguments = {} if name == "service-account" else {"authority": [name]}
        self.run("rotate_ca" if arguments else "rotate_service_account", interruption, until=until, **arguments)

    @rule(interruption=interruptions(REPLACEMENT_STEPS))
    def rotate_without_overlap(self, interruption):
        if self.run("rotate_ca", authority=["signer"], overlap=False).outcome is Outcome.UNCONFIRMED:
            self.run("rotate_ca", interruption, authority=["signer"], overlap=False, confirm=True)

    @rule(encryption=st.booleans(), interruption=interruptions(["Apply", "IssueCertificates"]))
    def rotate_by_the_pillar(self, encryption, interruption):
        name = f"key{next(self.names)}"
        if encryption:
            self.cluster.declare(encryption=[{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [name]}}]}])
        else:
            former = self.cluster.config["apiserver"]["settings"]["service-account-issuer"]
            issuers = [f"https://{name}", *(former if isinstance(former, list) else [former])]
            self.cluster.declare(apiserver={"settings": {"service-account-issuer": issuers}})
        self.run("rotate_encryption" if encryption else "rotate_issuer", interruption)

    @precondition(lambda self: len(self.cluster.nodes) > 2 and not self.has_failed)
    @rule(interruption=interruptions(REPLACEMENT_STEPS))
    def evict(self, interruption):
        *others, node = nodes = self.cluster.nodes
        self.cluster.declare(others)
        if self.run("evict", evict=node).outcome is Outcome.UNCONFIRMED:
            self.run("evict", interruption, evict=node, confirm=True)
        if node in self.cluster.rejected:
            self.rolled_out = self.rolled_out[0], others
        else:
            self.cluster.declare(nodes)

    @precondition(lambda self: len(self.cluster.nodes) > 2 and not self.has_failed)
    @rule(interruption=interruptions(ROLLOUT_STEPS))
    def remove_controller(self, interruption):
        cluster = self.cluster
        if not self.follow_status(20) or self.run("deploy").errors:
            return
        *others, node = cluster.nodes
        cluster.declare(others)
        before = self._state()
        for workflow, arguments in (("deploy", {}), ("deploy", {"confirm": True}), ("pki", {})):
            assert self.run(workflow, **arguments).errors and self._state() == before, "an omission removed something"
        self.run("deploy", interruption, remove=[node])
        for name in (*others, node):
            cluster.machines[name].responds = True
        if self.run("deploy", remove=[node]).errors and node in cluster.members:  # workers may depend on it
            cluster.declare([*others, node])
        else:
            assert node not in cluster.members and not cluster.machines[node].live, "a removed controller keeps its keys"

    @rule(if_required=st.booleans(), interruption=interruptions(["MarkDone", "Settle", "Reboot", "Finish"]))
    def patch_and_reboot(self, if_required, interruption):
        for machine in self._declared():
            machine.requires_reboot = True
        options = RebootArguments(sls=PATCH.sls, if_required=if_required, timeout_s=0)
        self.run("reboot", reboot=options)
        self.run("reboot", interruption, reboot=options, confirm=True)

    @precondition(lambda self: any(entry.startswith("reboot") for entry in self.log))
    @rule()
    def reboot_next_month(self):
        self.time_passes(MONTH_S)
        for machine in self._declared():
            machine.responds = True
        self.run("reboot", reboot=PATCH, confirm=True)

    @rule(member=st.booleans(), upgrade=st.booleans(), interruption=interruptions(["Repair", "Survey", *ROLLOUT_STEPS]))
    def break_and_repair(self, member, upgrade, interruption):
        cluster, node = self.cluster, self.cluster.nodes[-1]
        if not member:
            cluster.lacks_rbac = True
        elif self._can_lose(node):
            cluster.machines[node].damaged, self.has_failed = True, True
            cluster.machines[node].running.discard("etcd")
        if upgrade:
            self.edit_pillar("release")
        if self.run("repair").outcome is Outcome.UNCONFIRMED:
            self.run("repair", interruption, confirm=True)

    def _can_lose(self, node):
        """One fault of etcd at a time: more would need a restore, which is the operator's decision."""
        is_steady = self.cluster.members.keys() == {*self.cluster.nodes} and not self.run("status").results[-1].fields["problems"]
        return is_steady and self.cluster.has_quorum(without=[node])

    @rule(workflow=st.sampled_from(list(Workflow)), test=st.booleans())
    def any_command(self, workflow, test):
        """Those that have a rule of their own run as a dry run here."""
        source, cluster = {"file": self._backups()[-1]}, self.cluster
        arguments = {
            "drill": {"source": source},
            "extract": {"source": source, "selection": Selection(("default",)), "path": f"{self.root}/{next(self.names)}"},
            "kubeconfig": {"user": User("alice"), "path": f"{self.root}/{next(self.names)}"},
            "worker": {"worker": WorkerArguments("w9", address("w9")), "test": True},
            "abandon": {"confirm": True},
            "restore": {"source": source, "test": True},
            "evict": {"evict": cluster.nodes[0], "test": True},
            "rotate_ca": {"authority": ["all"], "test": True},
            "reboot": {"reboot": PATCH, "confirm": True, "test": True},
            **dict.fromkeys((*ROTATIONS[1:], "deploy", "renew", "repair", *READ_ONLY), {"test": True}),
        }
        self.run(workflow.value, **{"test": test, **arguments.get(workflow, {})})

    @rule(interruption=st.none() | interruptions(["AbandonRestore", "Forget", "Apply"], always=True))
    def abandon(self, interruption):
        if self.run("abandon").outcome is Outcome.UNCONFIRMED:
            self.run("abandon", interruption, confirm=True)

    @rule(mistake=st.sampled_from([*MISTAKES]))
    def every_command_meets_a_mistake(self, mistake):
        cluster, source = self.cluster, {"file": self._backups()[-1]}
        if not self.follow_status(20) or self.run("deploy").errors:
            return
        token = re.search(r"To restore: .* confirm=(\w+)", self.run("restore", source=source).text)
        with mistaken(cluster, mistake):
            cluster.lacks_rbac = True
            self.run("repair", confirm=True)
            cluster.lacks_rbac = False
            self.run("restore", source=source, token=token and token[1])
            for workflow in ("deploy", "renew", *ROTATIONS[1:]):
                self.run(workflow)
            for overlap in (True, False):
                self.run("rotate_ca", authority=["etcd"], overlap=overlap, confirm=True)
            if len(cluster.nodes) > 2 and not self.has_failed:
                self.evict(None)

    @rule(interruption=interruptions(["Survey", "Apply"]))
    def rehearse(self, interruption):
        self.run("rehearse", interruption, pillar={"kubernetes_controller": {"apiserver": {"settings": {"v": 9}}}})

    @rule(scheduled=st.booleans())
    def harmful_change_is_left_in_the_pillar(self, scheduled):
        cluster, change = self.cluster, {"apiserver": {"settings": {HARMFUL: "ServiceAccount"}}}
        if not self.follow_status(20) or self.run("deploy").errors:
            return
        assert self.run("rehearse", pillar={"kubernetes_controller": change}).errors, "a rehearsal missed a loss"
        pillar = cluster.pillar
        cluster.declare(**change)
        assert self.run("deploy").errors, "a harmful change was rolled out"
        for machine in self._declared():
            machine.is_expiring = True
        assert self.run("renew" if scheduled else "deploy", scheduled=scheduled).errors, "a renewal hid a refusal"
        assert not any(machine.is_expiring for machine in self._declared()), "a refusal lets certificates expire"
        cluster.pillar = pillar
        cluster.declare()

    @rule(step=st.sampled_from(ROLLOUT_STEPS), kind=st.sampled_from(["stop", "kill"]))
    def timer_follows_a_stop(self, step, kind):
        self.edit_pillar("flag")
        self.run("deploy", Interruption(kind, step))
        self.run("renew", scheduled=True)

    @rule(commands=st.sampled_from([1, 20]))
    def look_at_the_status(self, commands):
        self.follow_status(commands)

    def follow_status(self, commands):
        """Returns whether the status has no problem left."""
        advice = []
        for _ in range(commands):
            problems = [] if advice else self.run("status", test=True).results[-1].fields["problems"]
            if not (advice := advice or [problem["next"] for problem in problems]):
                self._assert_healthy()
                return True
            advice = self._follow(advice[0])
        return False

    def _follow(self, command):
        """Returns the commands that its output names."""
        cluster = self.cluster
        if not command.startswith("salt-run"):  # salt NODE test.ping, upon which the operator starts its minion
            cluster.machines[command.split()[1]].responds = True
            return []
        workflow, arguments = parse(command)
        trace = self.run(workflow, **arguments)
        if trace.outcome is Outcome.UNCONFIRMED:
            trace = self.run(workflow, **arguments, confirm=True)
        if re.search("Revert (it|that change) until", trace.text):
            cluster.pillar = {
                **cluster.pillar,
                "release": max(machine.live[API].release for machine in self._declared() if machine.live),
            }
            cluster.declare(self.rolled_out[1])
        return (
            [other for other in next_commands(trace.text) if other.split()[:2] != command.split()[:2]][:1] if trace.errors else []
        )

    # -- what else happens

    @rule(change=st.sampled_from(["flag", "release", "controller"]))
    def edit_pillar(self, change):
        cluster, number = self.cluster, next(self.names)
        if change == "flag":
            cluster.declare(scheduler={"settings": {"v": number}})
        elif change == "release":
            cluster.declare(release=f"1.37.{number}")
        elif len(cluster.nodes) < 4 and not self.has_failed:
            cluster.declare([*cluster.nodes, f"c{number}"])

    @rule(seconds=st.sampled_from([MONTH_S, 600]))
    def time_passes(self, seconds):
        self.cluster.wait(seconds)
        if self.cluster.serves:
            self.cluster.etcd.writes.append(int(self.cluster.now()))

    @rule()
    def power_cycle(self):
        for node in self.cluster.nodes:
            self.cluster.boot(node)
            self.cluster.machines[node].responds = True
        self._check_writes()

    @rule()
    def master_is_lost(self):
        """The new one has the keys and backups, which the controllers keep current, and nothing else."""
        backups = {path: Path(path).read_bytes() for path in self._backups()}
        shutil.rmtree(self.cluster.state)
        self.has_stopped = False
        (self.cluster.state / "sets").mkdir(parents=True)
        for path, data in backups.items():
            Path(path).write_bytes(data)

    @rule(interruption=st.none() | interruptions(RESTORE_STEPS, always=True))
    def everything_is_lost(self, interruption):
        """A new master and empty machines. The operator brings a key, and looks at the oldest backup before the newest."""
        cluster = self.cluster
        if not self.follow_status(20) or self.run("deploy").errors or self.run("backup").errors:
            return
        self.master_is_lost()
        shutil.rmtree(cluster.directory)
        (cluster.directory / "brought").mkdir(parents=True)
        (cluster.directory / "brought/own.key").write_text("a key that the operator has brought")
        cluster.machines |= {node: Machine() for node in cluster.nodes}
        self.keys = set()
        self._count_keys()
        self.run("restore", source={"file": self._backups()[0]})
        source = {"file": self._backups()[-1]}
        token = re.search(r"To restore: .* confirm=(\w+)", self.run("restore", source=source).text)[1]
        self.run("restore", interruption, source=source, token=token)
        for machine in self._declared():
            machine.responds = True
        assert self.run("restore", source=source, token=token).errors == []

    def _backups(self):
        return sorted(map(str, (self.cluster.state / "sets").glob("kubernetes-*.tar")))

    def finish(self):
        assert self.follow_status(20), "the next commands lead nowhere"
        assert self.run("deploy").errors == []
        self.quorum_is_kept()
        self.no_evicted_key_is_trusted()


def healthy(directory):
    cluster = Cluster(directory / "pki", NODES)
    cluster.writes_backups = True
    assert cluster.run("deploy").errors == []
    cluster.etcd.writes.append(1)
    assert cluster.run("backup").errors == []
    return cluster


def search(cluster, number, examples, steps, machine=Operator):
    """Raises AssertionError for the first sequence that breaks a promise, with what its commands printed."""

    class Run(machine):
        original = cluster

        def teardown(self):
            try:
                if not sys.exc_info()[0]:
                    self.finish()
            finally:
                if sys.exc_info()[0]:
                    print("\n\n".join(self.log))
                shutil.rmtree(self.root)

    options = settings(
        max_examples=examples,
        stateful_step_count=steps,
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.generate],  # shrinking would take hours
        report_multiple_bugs=False,
    )
    run_state_machine_as_test(seed(number)(Run), settings=options)
