"""
An operator on a bad day, as a state machine of Hypothesis: any command, interrupted in any way, between edits of the pillar,
failures, long pauses and the loss of the master. At the end, only the ``Next:`` commands that the product prints are followed.

Edits of every kind wait in the pillar meanwhile. Only a deploy may put one into force, and none may let a certificate expire.
"""

import contextlib
import copy
import itertools
import json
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
from tests.support.simulated import pending_edits
from tests.support.simulated.simulation import BUNDLES, HARMFUL, Cluster, Interruption, Machine, address, public_keys

NODES, DAY_S, MONTH_S = ["c1", "c2", "c3"], 86400, 30 * 86400
SLACK_S = 600  # of the simulated clock, which also runs while a command does
PATCH = RebootArguments(sls=("site.patches",), timeout_s=0)
ROTATIONS = ("rotate_ca", "rotate_service_account", "rotate_issuer", "rotate_encryption")
CHANGES = ("deploy", "renew", "reboot", "repair", "evict", "backup", *ROTATIONS)
ROLLOUT_STEPS = ["Apply", "IssueCertificates", "CheckHealth", "WriteKubeconfig"]
OUTAGE_STEPS = ["StopControlPlane", "ExchangeData", "StartControlPlane"]
RESTORE_STEPS = [*OUTAGE_STEPS, "PrepareData", "FinishRestore", "AdoptKeys", "Apply"]
ROLLED = {"release", "scheduler:settings:v"}  # the edits that show in the running components
MID_DEPLOY = [*range(10, 22), *range(4, 10)]  # after so many steps. Hypothesis prefers the first values
REPLACEMENT_STEPS = ["StopAll", "StartAll", "ReplaceKeys", "IssueCertificates", "AdvanceRotation", "BackUpFirst"]
MISTAKES = {  # which a deploy refuses; the last is on a machine, so every rollout does
    "unknown flag": {"scheduler": {"settings": {"no-such-flag": 1}}},
    "endpoint without an address": {"endpoint": {"host": "typo.invalid"}},
    "missing file": {"pki": {"authorities": {"front-proxy": {"managed": False}}}},
    "no way back from an adoption": {"worker": {"on_controllers": True}},
    "open directory": {},
}
# Most edits are made at once, as each costs little. To draw the syntax error adds it; to draw another kind leaves that out.
EDITS = st.sets(st.sampled_from(pending_edits.KINDS[::-1])).map(
    lambda drawn: [kind for kind in pending_edits.KINDS if (kind in drawn) is (kind == "syntax error")]
)
COMMANDS = (  # that are no deploy, and end with a rollout or store the pillar
    *("restore", "backup", "timer", "renew", "repair", "rotate_ca", "rotate_encryption", "rotate_issuer"),
    *("replace keys", "evict", "reboot", "abandon", "defragment"),
)
OWN_KEYS = {"rotate_encryption": "encryption", "rotate_issuer": f"apiserver:settings:{pending_edits.ISSUER}"}
# These steps only check, or only change the master. If one fails, that is a refusal.
CHECKS = ("Report", "CheckUpgrade", "CheckConfirmation", "IssueCertificates", "ReplaceKeys")


@contextlib.contextmanager
def mistaken(cluster, mistake):
    pillar, machine = cluster.pillar, cluster.machines[cluster.nodes[0]]
    cluster.declare(**MISTAKES[mistake])
    machine.is_adopted = "adoption" in mistake
    machine.untrusted = ("/opt lets another account replace what root runs.",) if mistake == "open directory" else ()
    with mock.patch.object(kubeconfig, "dns_error", lambda server: "no such name" if ".invalid" in server else ""):
        yield
    cluster.pillar, machine.is_adopted, machine.untrusted = pillar, False, ()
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
        values.pop("timeout_s", None)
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
        self.names, self.previews, self.evicted, self.keys, self.log = itertools.count(4), {}, set(), set(), []
        self.serving, self.has_failed = self.cluster.etcd, False
        self.joining = set()  # new controllers that a deploy has recorded with its own configuration, and not installed
        self.ever_run = set()  # each part of a machine, with each value that it has had on any of them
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
        deployed, files = pending_edits.deployed(cluster), self._backups()
        was_restoring = restoring.plan(cluster.config["backups"]["sets"]).get("state") == restoring.BEGUN
        trace = cluster.run(workflow, interruption, ignore, **arguments)
        text = trace.text.partition("Unfinished:")[2].partition("\n\n")[2] if workflow == "status" else trace.text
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
        if request.workflow is Workflow.DEPLOY:
            self._check_upgrade(machines, was_whole and cluster.backups == backups)
            self._check_record(deployed)
            added = self.joining | {*self._controllers()}.difference(deployed["controllers"] if deployed else cluster.nodes)
            self.joining = {name for name in added if "kube-scheduler" not in cluster.machines[name].live}
        else:
            self._check_machines(request, machines, deployed)
            self._check_stored_pillars(request, deployed, {*self._backups()} - {*files})
        if trace.outcome is Outcome.OK and not request.is_preview:
            assert not was_restoring or workflow not in CHANGES, "a command ran in the middle of a restore"
            self._check_claim(request, trace, machines)
        if workflow == "restore" and (token := re.search(r"To restore: .* confirm=(\w+)", trace.text)):
            self.previews[token[1]] = cluster.now()
        self._check_writes()
        self._count_keys()
        return trace

    def _controllers(self):
        """Return the controllers that are deployed, or those of the pillar on a new master."""
        deployed = pending_edits.deployed(self.cluster)
        return [*deployed["controllers"]] if deployed else self.cluster.nodes

    def _declared(self):
        return [self.cluster.machines[node] for node in self._controllers()]

    def _state(self):
        cluster, fields = self.cluster, ("live", "running", "boots", "patches", "data", "note", "aside", "leftovers")
        machines = [copy.deepcopy([getattr(machine, name) for name in fields]) for machine in cluster.machines.values()]
        record = cluster.state / "operation.json"
        return tree(cluster.directory), machines, {*cluster.rejected}, record.exists() and record.read_text()

    def _check_refusals(self, trace, machines, interruption):
        """Every refusal comes before the first disruptive step. The list of what a run has left out is no refusal."""
        ended = zip(trace.steps, trace.results, strict=False)
        failed = [step for step, result in ended if result.outcome is Outcome.FAILED]
        if not interruption and any(
            type(step).__name__ in CHECKS or getattr(step, "sls", ()) == ["rehearsal"] for step in failed
        ):
            assert disruptions(self.cluster.machines) == disruptions(machines), "a refusal came after a disruptive step"

    def _check_upgrade(self, machines, lacks_backup):
        before, after = (
            {machine.live[API].release for machine in group.values() if API in machine.live}
            for group in (machines, self.cluster.machines)
        )
        assert not (before and after - before and lacks_backup), "the release changed without a backup"

    def _check_record(self, former):
        """A deploy records a release or a flag only once all controllers run it."""
        deployed = pending_edits.deployed(self.cluster)
        if former and pending_edits.differences(former, deployed) & ROLLED:
            level = deployed.get("scheduler", {}).get("settings", {}).get("v")
            for machine in self._declared():
                live = machine.live.get("kube-scheduler")
                assert live and live.release == deployed["release"], "a release was recorded before it ran"
                assert level in (None, json.loads(live.settings)[0].get("v")), "a flag was recorded before it ran"

    def _check_machines(self, request, machines, deployed):
        """Another command applies no edit, and neither finishes nor undoes a deploy that has ended halfway."""
        cluster = self.cluster
        before, after = pending_edits.effects(machines), pending_edits.effects(cluster.machines)
        self.ever_run |= {(part, value) for (_, part), value in before.items()}
        for name, part in before:
            kubelet = machines[name].kubelet
            if part != "kubelet" or kubelet.live == kubelet.good:  # whoever meets a kubelet on trial keeps or reverts it
                assert after.get((name, part)) == before[name, part], f"{request.workflow.value} has changed {part} on {name}"
        known = {*deployed["controllers"], *deployed.get("workers", ())} if deployed else {*cluster.machines}
        for name, part in after.keys() - before.keys():
            assert name in known and not request.is_renewal, f"{request.workflow.value} has installed {name}"
            assert name in self.joining or (part, after[name, part]) in self.ever_run, (
                f"{request.workflow.value} has installed an edit of {part} on {name}"
            )

    def _check_stored_pillars(self, request, deployed, backups):
        """Another command records only the keys that it exists for, and its backups have no pending edit."""
        if not deployed:
            return
        own = {OWN_KEYS.get(request.workflow), f"controllers:{request.evict}"}
        recorded = pending_edits.differences(deployed, pending_edits.deployed(self.cluster))
        self._check_record(deployed)  # a deploy may have stopped after its last controller, and before its record
        edits = {key for key in recorded - own - ROLLED if key.split(":")[:2] != ["workers", request.evict]}
        assert not edits, f"{request.workflow.value} has recorded {sorted(edits)} as deployed"
        for path in backups:
            saved = pending_edits.in_backup(path)
            edits = pending_edits.differences(deployed, saved) - {"release", "etcd:release"} - (recorded & ROLLED)
            assert not edits, f"a backup has the pending edits of {sorted(edits)}"
            running = {machine.live[API].release for machine in self.cluster.machines.values() if API in machine.live}
            assert saved["release"] in running, "a backup has a pending release"

    def _check_claim(self, request, trace, machines):
        cluster, workflow = self.cluster, request.workflow
        if workflow in ("deploy", "renew", "restore", "evict", "rotate_ca", "rotate_service_account") and not request.until:
            self._assert_healthy(request.is_renewal)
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
        known = [*dict.fromkeys([*self._controllers(), *trace.runs[0].config["workers"]])]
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

    def _assert_healthy(self, is_renewal=False):
        """A renewal installs nothing, so it leaves a new controller as an interrupted deploy has left it."""
        cluster = self.cluster
        machines = [machine for machine in self._declared() if not is_renewal or machine.live.keys() >= {*ORDER}]
        assert all(machine.running >= {*ORDER} for machine in machines), "a component is stopped"
        assert all(cluster.etcds[machine.data] is cluster.etcd for machine in machines), "the members have other data"
        assert not any(restore.is_held(machine.note) for machine in machines), "a restore is open"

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
        self._restore(own, interruption, pause_s)

    def _restore(self, own, interruption, pause_s):
        source = {"from": self.cluster.nodes[0]} if own else {"file": self._backups()[-1]}
        preview = self.run("restore", source=source)
        if not (token := re.search(r"To restore: .* confirm=(\w+)", preview.text)):
            return preview
        self.time_passes(pause_s)
        return self.run("restore", interruption, source=source, token=token[1])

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
        self.edit_pillar("flag")  # which the rotation has to leave in the pillar, although it takes its own key from there
        self._rotate_by_the_pillar(encryption, interruption)

    def _rotate_by_the_pillar(self, encryption, interruption):
        name = f"key{next(self.names)}"
        if encryption:
            self.cluster.declare(encryption=[{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [name]}}]}])
        else:
            former = self.cluster.config["apiserver"]["settings"]["service-account-issuer"]
            issuers = [f"https://{name}", *(former if isinstance(former, list) else [former])]
            self.cluster.declare(apiserver={"settings": {"service-account-issuer": issuers}})
        return self.run("rotate_encryption" if encryption else "rotate_issuer", interruption)

    def _can_spare_one(self):
        return len(self._controllers()) > 2 and not self.has_failed

    @precondition(_can_spare_one)
    @rule(interruption=interruptions(REPLACEMENT_STEPS))
    def evict(self, interruption):
        nodes, node = self.cluster.nodes, self._controllers()[-1]
        self.cluster.declare([other for other in nodes if other != node])
        if self.run("evict", evict=node).outcome is Outcome.UNCONFIRMED:
            self.run("evict", interruption, evict=node, confirm=True)
        if node not in self.cluster.rejected:
            self.cluster.declare(nodes)

    @precondition(_can_spare_one)
    @rule(interruption=interruptions(ROLLOUT_STEPS))
    def remove_controller(self, interruption):
        cluster = self.cluster
        if not self._settle():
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

    @rule(
        member=st.booleans(),
        upgrade=st.booleans(),
        interruption=interruptions(["RestartApiServer", "MoveDataAside", "Survey", *ROLLOUT_STEPS]),
    )
    def break_and_repair(self, member, upgrade, interruption):
        cluster, node = self.cluster, self._controllers()[-1]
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
        is_steady = self.cluster.members.keys() == {*self._controllers()}
        is_steady = is_steady and not self.run("status").results[-1].fields["problems"]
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
        if not self._settle():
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
            if self._can_spare_one():
                self.evict(None)

    @rule(interruption=interruptions(["Survey", "Apply"]))
    def rehearse(self, interruption):
        self.run("rehearse", interruption, pillar={"kubernetes_controller": {"apiserver": {"settings": {"v": 9}}}})

    @rule()
    def harmful_change_is_left_in_the_pillar(self):
        cluster, change = self.cluster, {"apiserver": {"settings": {HARMFUL: "ServiceAccount"}}}
        if not self._settle():
            return
        assert self.run("rehearse", pillar={"kubernetes_controller": change}).errors, "a rehearsal missed a loss"
        pillar = cluster.pillar
        cluster.declare(**change)
        assert self.run("deploy").errors, "a harmful change was rolled out"
        for machine in self._declared():
            machine.is_expiring = True
        assert self.run("deploy").errors, "a renewal hid a refusal"
        assert not any(machine.is_expiring for machine in self._declared()), "a refusal lets certificates expire"
        assert self.run("renew", scheduled=True).errors == [], "a refused edit has failed a renewal"
        cluster.pillar = pillar
        cluster.declare()

    @rule(kinds=EDITS, commands=st.lists(st.sampled_from(COMMANDS), min_size=1, max_size=3))
    def commands_meet_pending_edits(self, kinds, commands):
        """No edit is in a command's way either, unless that command exists for an edit and the pillar does not render."""
        if not self._settle():
            return
        with self._pending(kinds):
            status = self.run("status", test=True)
            assert status.errors == [], "a pending edit has failed the status"
            assert status.results[-1].fields["problems"] == [], "a pending edit counts as a problem"
            for command in ("backup", *commands):  # which costs little, and shows the pillar that it stores
                trace = self._command(command)
                is_excused = command in OWN_KEYS and self.cluster.is_unrendered
                assert is_excused or not trace or "Validate the pillar" not in [step.title for step in trace.steps], (
                    f"a pending edit has refused {command}"
                )

    @rule(
        kinds=st.lists(st.sampled_from(pending_edits.DEPLOYABLE), min_size=1, unique=True),
        interruption=st.builds(Interruption, st.sampled_from(["stop", "kill", "fail"]), st.sampled_from(MID_DEPLOY)),
        command=st.sampled_from(COMMANDS),
    )
    def command_follows_half_a_deploy(self, kinds, interruption, command):
        for kind in kinds:
            self.edit_pillar(kind)
        self.run("deploy", interruption)
        self._command(command)

    @rule(kinds=EDITS, stop=st.none() | st.sampled_from(MID_DEPLOY))
    def certificates_reach_their_last_day(self, kinds, stop):
        cluster = self.cluster
        if not self._settle():
            return
        if stop:
            self.edit_pillar("flag")
            self.edit_pillar("release")
            self.run("deploy", Interruption("stop", stop))
        with self._pending(kinds):
            cluster.reach_last_day()
            assert self.run("renew", scheduled=True).errors == [], "a pending edit has failed a renewal"
            assert cluster.time_left().days > 7, "a pending edit lets certificates expire"

    def _pending(self, kinds):
        has_room = len(self.cluster.nodes) < 4 and not self.has_failed
        return pending_edits.made(self.cluster, [kind for kind in kinds if kind != "controller" or has_room], next(self.names))

    def _command(self, command):
        """Run one of COMMANDS to its end. Returns the trace, unless it has a rule that takes several runs."""
        if command == "restore":
            return self._restore(False, None, 0)
        if command in OWN_KEYS:
            return self._rotate_by_the_pillar(command == "rotate_encryption", None)
        if command == "evict":
            return self.evict(None) if self._can_spare_one() else None
        if command == "repair":
            self.cluster.lacks_rbac = True
        if command == "abandon":
            self.run("rotate_ca", authority=["etcd"], until="trust")
        workflow, arguments = {
            "timer": ("renew", {"scheduled": True}),
            "renew": ("renew", {"force": True}),
            "repair": ("repair", {"confirm": True}),
            "rotate_ca": ("rotate_ca", {"authority": ["etcd"]}),
            "replace keys": ("rotate_ca", {"authority": ["signer"], "overlap": False, "confirm": True}),
            "reboot": ("reboot", {"reboot": RebootArguments(timeout_s=0), "confirm": True}),
            "abandon": ("abandon", {"confirm": True}),
        }.get(command, (command, {}))
        return self.run(workflow, **arguments)

    def _settle(self):
        """Bring the cluster to where a promise about one fault can be judged."""
        return self.follow_status(20) and not self.run("deploy").errors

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
        return (
            [other for other in next_commands(trace.text) if other.split()[:2] != command.split()[:2]][:1] if trace.errors else []
        )

    # -- what else happens

    @rule(kind=st.sampled_from(pending_edits.DEPLOYABLE))
    def edit_pillar(self, kind):
        if kind != "controller" or (len(self.cluster.nodes) < 4 and not self.has_failed):
            pending_edits.edit(self.cluster, kind, next(self.names))

    @rule(seconds=st.sampled_from([MONTH_S, 600]))
    def time_passes(self, seconds):
        self.cluster.wait(seconds)
        if self.cluster.serves:
            self.cluster.etcd.writes.append(int(self.cluster.now()))

    @rule()
    def power_cycle(self):
        for node in dict.fromkeys([*self._controllers(), *self.cluster.nodes]):
            self.cluster.boot(node)
            self.cluster.machines[node].responds = True
        self._check_writes()

    @rule()
    def master_is_lost(self):
        """The new one has the keys and backups, which the controllers keep current, and nothing else."""
        backups = {path: Path(path).read_bytes() for path in self._backups()}
        shutil.rmtree(self.cluster.state)
        (self.cluster.state / "sets").mkdir(parents=True)
        for path, data in backups.items():
            Path(path).write_bytes(data)

    @rule(interruption=st.none() | interruptions(RESTORE_STEPS, always=True))
    def everything_is_lost(self, interruption):
        """A new master and empty machines. The operator brings a key, and looks at the oldest backup before the newest."""
        cluster = self.cluster
        if not self._settle() or self.run("backup").errors:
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
        return sorted(map(str, (self.cluster.state / "sets").glob("kubernetes-*.tar.age")))

    def finish(self):
        assert self.follow_status(20), "the next commands lead nowhere"
        assert self.run("deploy").errors == []
        assert self.run("status", test=True).results[-1].fields["status"]["pending"] == [], "a deploy has left an edit pending"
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
