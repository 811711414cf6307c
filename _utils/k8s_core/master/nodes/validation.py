"""This module lets the real kubelet, kube-proxy and containerd validate their new files before any of them restarts."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs, pinning
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.derive import election, workers
from k8s_core.model.config.parse import fields
from k8s_core.model.formats import go_yaml
from k8s_core.model.nodes import node_check, node_files
from k8s_core.model.nodes.inventory import Node, Target
from k8s_core.model.nodes.node_check import Complaint
from k8s_core.model.nodes.node_reports import Machine
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import pillar_cache

TITLE = "Check the files of the nodes"
LIMIT_S = 300


def steps(run: Run, nodes: Iterable[Node], is_preview: bool, ending: str = "No kubelet was changed.") -> Iterator[Step]:
    """
    Yield the step that validates the new files on one node of each combination of pool, runtime and cgroup version.

    In a preview, the files are not in the host directories yet. The master then sends the files that contain no secret with the
    job, to nodes that already have the programs.
    """
    members: dict[object, Node] = {}
    distrusted = pinning.errors(run)
    for node in sorted((node for node in nodes if not node.is_down_by_itself), key=lambda node: not node.works):
        target, machine = node.target, node.machine
        if target and machine and not target.is_reached(machine) and not machine["downloads"] and node.name not in distrusted:
            kind = node.pool, machine["runtime"]["managed"], target.runtime_version(machine), machine["cgroup_v1"]
            members.setdefault(kind, node)
    if members:
        yield CheckFiles(TITLE, [*members.values()], is_preview, ending)


def _preview(target: Target) -> dict[str, str]:
    """Return the files of kubelet and kube-proxy without secrets, because the arguments of a job reach Salt's event bus."""
    texts: dict[str, str] = {}
    for program in workers.programs(target.settings):
        unit, name = f"{program}.service", f"{program}.yaml"
        if isinstance(document := election.parsed(target.texts.get(name)), dict):
            text = go_yaml.dump(
                {key: value for key, value in document.items() if not node_files.is_private(str(key))}, sort_keys=False
            )
            command = "".join(f"ExecStart={line}\n" for line in node_schema.COMMAND.findall(target.texts[unit]))
            if node_files.public(unit, command) == command and str(masking.redact(text, ())) == text:
                texts |= {unit: command, name: text}
    return texts


@dataclass(frozen=True)
class CheckFiles(Step):
    """
    Lets the programs on some nodes validate their new files.

    A field that a program ignores is an error if this change adds it, and a warning if the node already runs with it.
    """

    members: Sequence[Node]
    is_preview: bool
    ending: str
    part, activity = "nodes", "check its files"

    def execute(self, run: Run) -> Result:
        targets = {node: (node.target, node.machine) for node in self.members if node.target and node.machine}
        previews = {node.minion: _preview(target) for node, (target, _) in targets.items() if self.is_preview}
        expected = {
            node.minion: {} if self.is_preview else target.fingerprints(machine) for node, (target, machine) in targets.items()
        }
        pillar_cache.forget(run.transport.opts, () if self.is_preview else expected)
        replies = jobs.read(run, self.members, LIMIT_S, remote.node.check(expected, previews), list[Complaint])
        errors, warnings = list[tuple[str, str]](), list[tuple[str, str]]()
        is_lenient, can_override = "unknown-fields" in run.config["rollout"]["ignore"], True
        for node, (target, machine) in targets.items():
            if node.name not in replies.results:
                warnings.append((node.name, f"not checked: its files: {replies.errors[node.name]}"))
                continue
            for complaint in replies.results[node.name]:
                is_fatal = complaint["verdict"] == "invalid" or (complaint["is_new"] and not is_lenient)
                (errors if is_fatal else warnings).append((node.name, _describe(target, machine, complaint)))
                can_override &= complaint["verdict"] != "invalid"
        if errors:
            advice = f" {override(run, 'unknown-fields')}" if can_override else ""
            return Result("\n".join([*by_reason(errors), f"{self.ending}{advice}"]), Outcome.FAILED)
        is_final = run.test or not self.is_preview
        return Result(f"Asked on {some(replies.asked)}.", warnings=by_reason(warnings) if is_final else [])


def _describe(target: Target, machine: Machine, complaint: Complaint) -> str:
    file, path, text = complaint["file"], complaint["path"], complaint["text"].rstrip(".")
    if file == node_schema.RUNTIME_CONFIG:
        program, key = f"containerd {target.runtime_version(machine)}", target.key("containerd", *path)
    elif file == node_check.FLAGS:
        units = [name for name in workers.programs(target.settings) if f"--{''.join(path)}" in target.texts[f"{name}.service"]]
        name = next(iter(units), node_schema.KUBELET)
        is_declared = "".join(path) in target.settings["flags"]
        program, key = f"{name} {target.release}", target.key(*([file, *path] if is_declared else ["files", f"{name}.service"]))
    else:
        program, key = f"{file.removesuffix('.yaml')} {target.release}", target.key("files", file, *path)
    if complaint["verdict"] == "unknown" and path:
        return f"{key}: {fields.unknown(file, tuple(path), program)}"
    return f"{key}: {program} rejects this: {text}." if complaint["verdict"] == "invalid" else f"not checked: {key}: {text}."
