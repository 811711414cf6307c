"""Steps on the nodes whose kubelets the formula manages."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers import survey
from k8s_core.master.controllers.certificates import PkiStep
from k8s_core.master.engine.step import Run, Step, error_of
from k8s_core.master.minions import minion_keys
from k8s_core.master.nodes import drain, node_plan
from k8s_core.master.nodes.node_plan import Change, Target
from k8s_core.master.pki import links, material, workers
from k8s_core.model import messages, nodes
from k8s_core.model.config import downloads
from k8s_core.model.config.schema import ARCHITECTURES
from k8s_core.model.config.types import Config, Download
from k8s_core.model.nodes import Machine, NodesStatus, Question, Update
from k8s_core.model.result import Outcome, Result
from k8s_core.system import pillar

MAX_NAMES = 10
CHUNK = 50  # nodes in a job whose arguments have something for each: Salt repeats them in every response
JOURNAL = "salt {} cmd.run 'journalctl -n 50 -u kubelet -u kube-proxy'"


def some(names: Sequence[str]) -> str:
    return messages.some(names, MAX_NAMES)


def downloads_of(config: Config, release: str) -> dict[str, list[Download]]:
    return {arch: downloads.of_nodes(config, arch, release) for arch in ARCHITECTURES.values()}


def by_reason(reasons: Mapping[str, str]) -> list[str]:
    """Return each reason once, after some of the nodes that have it."""
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        groups.setdefault(reason, []).append(name)
    return [f"{some(names)}: {reason}" for reason, names in groups.items()]


def _change_s(run: Run) -> float:
    """Return how long a node may take for a change and its rollback."""
    return 2 * run.config["worker"]["ready_timeout_s"] + 120


def _call(run: Run, function: str, expected: Mapping[str, Mapping[str, str]], **keywords: Any) -> dict[str, Any]:
    """Let nodes take files from their pillars. ``expected`` has their fingerprints by node."""
    names, responses = [*expected], dict[str, Any]()
    pillar.forget(run.transport.opts, expected)
    with run.transport.limited(_change_s(run)):
        for start in range(0, len(names), CHUNK):
            chunk = {name: expected[name] for name in names[start : start + CHUNK]}
            responses |= run.transport.call(chunk, function, chunk, run.config["worker"]["ready_timeout_s"], **keywords)
    return responses


def _errors(names: Sequence[str], responses: Mapping[str, Any]) -> dict[str, str]:
    return {name: error_of(responses.get(name)) for name in names if responses.get(name) is not True}


@dataclass(frozen=True)
class SurveyNodes(Step):
    """Changes nothing but the formula's code on the nodes. One that does not respond is a warning."""

    title: str = "Survey the nodes"
    names: Sequence[str] = ()
    targets: Mapping[str, Target] = field(default_factory=dict)
    with_objects: bool = True
    part, activity = "nodes", "respond, or to finish a change"

    def execute(self, run: Run) -> Result:
        links.refuse_foreign(run.config["pki"], self.names)
        with run.transport.limited(_change_s(run)):  # a survey waits for a change that is under way
            responses = self._ask(run, self.names)
            outdated = [name for name, response in responses.items() if isinstance(response, str)]
            if outdated and not run.test:
                run.warnings += run.declaration.formula.install(run.transport, outdated)
                for attempt in range(survey.RETRIES):
                    time.sleep(survey.RETRY_S if attempt and outdated else 0)
                    responses |= self._ask(run, outdated)
                    outdated = [name for name in outdated if isinstance(responses[name], str)]
        machines = {name: cast(Machine, response) for name, response in responses.items() if nodes.has_type(response, Machine)}
        unsynced = outdated if run.test else []
        unusable = sorted(responses.keys() - machines.keys() - {*unsynced})
        keys = minion_keys.known(run.transport.opts) if len(responses) < len(self.names) else {}
        accepted = {*keys.get("minions", self.names)}
        unavailable = {name: f"Cannot be surveyed: {error_of(responses[name])}" for name in unusable}
        for name in (name for name in self.names if name not in responses):
            unavailable[name] = (
                "The minion does not respond. Check that the machine is up, and that salt-minion runs."
                if name in accepted
                else "Its Salt key is not accepted (`salt-key -L`)."
            )
        objects = drain.listed_if_possible(run) if self.with_objects else None
        run.nodes = NodesStatus(machines, unsynced, unavailable, objects)
        return Result(f"{len(responses)} of {len(self.names)} responded.", warnings=by_reason(unavailable))

    def _ask(self, run: Run, names: Sequence[str]) -> dict[str, Any]:
        first = next(iter(self.targets.values()), None)
        default: Question = {"server": "", "socket": nodes.CONTAINERD, "ipv6": False}
        question = first.question if first else default
        urls = {name: target.question["server"] for name, target in self.targets.items()}
        servers = {name: url for name, url in urls.items() if url != question["server"]}
        code = run.declaration.formula.node_digests
        rows = downloads_of(run.config, first.release) if first else {}
        responses = run.transport.call(names, "k8s_node.survey", code, question, servers, rows, give_up=run.stop_requested)
        run.stop_if_requested()
        return responses


@dataclass(frozen=True)
class IssueNodeFiles(PkiStep):
    """A node takes them only when its turn has come."""

    title: str = "Issue the files of the nodes"
    targets: Sequence[Target] = ()
    listed = False

    def execute(self, run: Run) -> Result:
        pki, texts = run.config["pki"], dict[str, str]()
        for target in self.targets:  # the manifest first: with it, the SLS `worker` leaves a node alone
            share = workers.share(pki, target.node.name)
            texts |= {f"{share}/{name}": target.texts[name] for name in (nodes.MANIFEST, *target.texts)}
            workers.note_update(pki, target.node.name, "")  # it has responded
        changes = material.for_nodes(pki, {target.node.name: target.node.address for target in self.targets}, texts)
        pillar.forget(run.transport.opts, {target.node.name for target in self.targets} if changes else ())
        return Result(changes={"files": len(changes)} if changes else {})


@dataclass(frozen=True)
class RenewCredentials(Step):
    """A failure is a warning, unless it is ``required``: then the old CA is about to be dropped."""

    title: str = "Update the credentials of the nodes"
    required: bool = False
    part, activity = "nodes", "restart the kubelet"

    def execute(self, run: Run) -> Result:
        pki, managed = run.config["pki"], {*workers.managed(run.config["pki"])}
        machines = {name: machine for name, machine in run.nodes.machines.items() if machine["installed"] and name in managed}
        expected = {name: workers.credentials(pki, name) for name in machines}
        planned = {path.split("/")[-3] for path in run.planned_paths if path.split("/")[-2] == workers.KEY}
        due = [name for name in machines if machines[name]["credentials"] != expected[name] or name in planned]
        errors = {name: FORBIDDEN for name in due if is_forbidden(run, machines[name])}
        if (allowed := [name for name in due if name not in errors]) and not run.test:
            errors |= _errors(allowed, _call(run, "k8s_node.renew", {name: expected[name] for name in allowed}))
        if self.required:
            _refuse_to_cut_off(run, errors, "Both CAs are still trusted.")
        warnings = [f"{line.rstrip('.')}. It still needs its new credentials." for line in by_reason(errors)]
        if not (renewed := [name for name in due if name not in errors]):
            return Result("Up to date.", warnings=warnings)
        message = f"{some(renewed)} {'would get' if run.test else 'got'} new credentials."
        return Result(message, run.changed, dict.fromkeys(renewed, "credentials"), warnings)


@dataclass(frozen=True)
class CheckReachable(Step):
    """Fails if a running kubelet could not get new credentials."""

    title: str = "Check that the nodes can get new credentials"
    part = "nodes"

    def execute(self, run: Run) -> Result:
        errors = {name: FORBIDDEN for name, machine in run.nodes.machines.items() if is_forbidden(run, machine)}
        if errors or run.nodes.unavailable:
            with suppress(FormulaError):  # a resumed rotation may be what starts the API again; it checks once more later
                run.nodes.objects = drain.listed(run)
        _refuse_to_cut_off(run, errors, "Nothing was changed.")
        return Result("Passed.")


def _refuse_to_cut_off(run: Run, errors: Mapping[str, str], state: str) -> None:
    """Raise FormulaError for running kubelets that have errors or are unavailable. A node that is down catches up later."""
    objects, reasons = run.nodes.objects or {}, {**errors, **run.nodes.unavailable}
    if serving := {name: error for name, error in reasons.items() if name in objects and objects[name]["reports"]}:
        advice = f"Its kubelet runs, and would be cut off. {state} Fix that, and run this again."
        raise FormulaError("\n".join([*by_reason(serving), advice]))


FORBIDDEN = "Salt's setting `test: True` allows no change there. Remove it, or add test=False to this command."


def is_forbidden(run: Run, machine: Machine) -> bool:
    return machine["test"] and not (run.test or run.request.overrule_test)


@dataclass(frozen=True)
class FetchBinaries(Step):
    names: Sequence[str]
    release: str
    part, activity, changes_nodes = "nodes", "download", True

    def execute(self, run: Run) -> Result:
        rows = downloads_of(run.config, self.release)
        if errors := _errors(self.names, run.transport.call(self.names, "k8s_node.fetch", rows)):
            raise FormulaError("\n".join([*by_reason(errors), "No kubelet was changed."]))
        used = [row for arch in {run.nodes.machines[name]["arch"] for name in self.names} for row in rows[arch]]
        return Result("Their checksums are right.", warnings=downloads.unverified(used, run.config["release"]))


@dataclass(frozen=True)
class MarkNodes(Step):
    title: str = "Set the labels and taints"
    targets: Sequence[Target] = ()
    part = "nodes"

    def execute(self, run: Run) -> Result:
        pki, marks = run.config["pki"], {target.node.name: target.node.marks for target in self.targets}
        if not run.test:
            drain.ask(run, "mark", {name: (declared, workers.marks(pki, name)) for name, declared in marks.items()})
            for name, declared in marks.items():
                workers.note_marks(pki, name, declared)
        message = f"{some([*marks])} {'would get' if run.test else 'got'} the declared labels and taints."
        return Result(message, run.changed, marks)


@dataclass(frozen=True)
class UpdateNodes(Step):
    """Each node restarts, waits for its gate and rolls back by itself."""

    changes: Sequence[Change]
    part, activity, changes_nodes = "nodes", "become ready", True

    def execute(self, run: Run) -> Result:
        if run.test:
            rows = [_row(change) | {"result": f"would {change.process}"} for change in self.changes]
            return Result("Would change.", Outcome.PLANNED, rows=rows)
        responses = self._update(run)
        updates = {name: cast(Update, response) for name, response in responses.items() if nodes.has_type(response, Update)}
        rows = [
            _row(change) | {"result": update["result"], "seconds": update["seconds"]}
            for change in self.changes
            if (update := updates.get(change.name))
        ]
        errors = {change.name: _failure(responses.get(change.name)) for change in self.changes}
        if not (errors := {name: error for name, error in errors.items() if error}):
            return Result("ready", rows=rows)
        drain.keep_cordoned(run, but=[name for name, update in updates.items() if update["result"] != "not serving"])
        first = next(iter(errors))
        advice = (
            f"No other node is changed.\n  Next: {JOURNAL.format(first) if first in responses else f'salt {first} test.ping'}"
        )
        return Result("\n".join([*by_reason(errors), advice]), Outcome.FAILED, rows=rows)

    def _update(self, run: Run) -> dict[str, Any]:
        config, status = run.config, run.nodes
        expected = {
            change.name: change.target.fingerprints(status.machines[change.name])
            | workers.credentials(config["pki"], change.name)
            for change in self.changes
        }
        ready = [name for name in expected if node_plan.must_be_ready(name, status.objects or {}, status.machines[name])]
        keep = {"generations": config["rollout"]["keep_generations"], "releases": config["rollout"]["keep_releases"]}
        for change in (change for change in self.changes if not change.is_new):
            workers.note_update(config["pki"], change.name, change.target.digest)
        responses = _call(run, "k8s_node.update", expected, ready=ready, keep=keep)
        for name in responses:
            workers.note_update(config["pki"], name, "")
        return responses


def _row(change: Change) -> dict[str, Any]:
    releases = {"from": {"release": change.release} if change.release else None, "to": {"release": change.target.release}}
    return {"node": change.name, "component": nodes.KUBELET, "process": change.process, **releases}


def _failure(response: Any) -> str:
    if not nodes.has_type(response, Update):
        return f"{error_of(response).rstrip('.')}."
    if response["result"] == "new serving":
        return ""
    ending = " It was rolled back." if response["result"] == "old serving" else ""
    return f"{response['error'].rstrip('.')}.{ending}"


@dataclass(frozen=True)
class RemoveNode(Step):
    """The master's files go last, so an interrupted removal is found again."""

    name: str
    waiting: Sequence[str] = ()  # cordoned nodes that are removed later
    part, changes_nodes = "nodes", True

    def execute(self, run: Run) -> Result:
        name, is_reachable = self.name, self.name not in run.nodes.unavailable
        if run.test:
            return Result(f"{name} would be drained and removed.", Outcome.PLANNED, {name: "removed"})
        drain.keep_cordoned(run, but=self.waiting)
        if is_reachable:
            run.call(name, "k8s_node.remove", bool)
        drain.ask(run, "delete", name)
        workers.withdraw(run.config["pki"], name)
        pillar.forget(run.transport.opts, [name])
        advice = (
            "Reboot it to clear the mounts and network of its pods."
            if is_reachable
            else "Its kubelet is still installed, and would register again. Do not start that machine as it is."
        )
        return Result(
            f"{name} was removed.", changes={name: "removed"}, warnings=[f"{name} is removed from the cluster. {advice}"]
        )
