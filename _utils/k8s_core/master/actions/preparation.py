"""This module prepares machines for a kubelet: their runtime, kernel settings and programs, and their files on the master."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.controllers.certificates import PkiStep
from k8s_core.master.controllers.steps import known_pins
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import aside, jobs, pinning
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.nodes.wording import by_reason, some
from k8s_core.master.pki import material, shares
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import pins
from k8s_core.model.config.schema import ARCHITECTURES
from k8s_core.model.config.types import Download
from k8s_core.model.nodes.inventory import Node, Target
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import mirror, pillar_cache


def lacks(node: Node) -> list[str]:
    """Return the preparations and downloads that a machine still needs."""
    return [*node.machine["unprepared"], *node.machine["downloads"]] if node.machine else []


def steps(run: Run, members: Sequence[Node], follows_pillar: bool = False) -> Iterator[Step]:
    """
    Yield the steps that give machines their runtime, kernel settings and programs, and then survey the nodes again.

    New programs are pinned, and a node that has got another file is set aside before it runs that. With
    ``follows_pillar``, a pin in the pillar replaces a recorded one.
    """
    yield from _provide(run, members)
    yield from pinning.record(run, follows_pillar)
    names = {node.name for node in members} - run.unprepared
    if errors := {name: error for name, error in pinning.errors(run).items() if name in names}:
        aside.add_unprepared(run, errors)
        yield SurveyNodes()  # by which the work is planned again, without them


def _provide(run: Run, members: Sequence[Node]) -> Iterator[Step]:
    if run.test:
        for line in by_reason({node.name: f"would get {', '.join(lacks(node))}." for node in members if lacks(node)}):
            yield Report("Prepare the machines", Result(line, Outcome.PLANNED, {"machines": "prepared"}), about="nodes")
        return
    locks = {node.name: node.machine["package_lock"] for node in members if node.machine and node.machine["package_lock"]}
    for line in by_reason({name: f"waiting for {holder}, which holds the lock of apt." for name, holder in locks.items()}):
        yield Report("Prepare the machines", Result(line), prominent=True)
    if names := [node.minion for node in members if node.machine and node.machine["unprepared"]]:
        yield InstallRuntime("Install the container runtime and the kernel settings", names, ["runtime"])
    if lacking := [node for node in members if node.machine and node.machine["downloads"] and node.name not in run.unprepared]:
        programs = dict.fromkeys(name for node in lacking if node.machine for name in node.machine["downloads"])
        yield FetchBinaries(f"Download {some(programs)}", lacking)
    if names or lacking:
        yield SurveyNodes()


@dataclass(frozen=True)
class InstallRuntime(jobs.ApplyOnNodes):
    """Applies the SLS ``runtime``. A few machines on which that fails are set aside."""

    def execute(self, run: Run) -> Result:
        result, errors = self.tolerantly(run)
        failed = {node: errors[node.minion] for node in run.nodes if node.minion in errors}
        if not errors or aside.are_many(run, failed):
            return result
        aside.add_unprepared(run, {node.name: f"it cannot be prepared: {error}" for node, error in failed.items()})
        return jobs.without(result, errors)


@dataclass(frozen=True)
class IssueNodeFiles(PkiStep):
    """Writes each node's files to its host directory on the master. The node installs them when the roll reaches it."""

    title: str = "Issue the files of the nodes"
    members: Sequence[Node] = ()
    listed = False

    def execute(self, run: Run) -> Result:
        pki, texts, addresses = run.config["pki"], dict[str, str](), {}
        for node in self.members:
            assert node.target and node.machine
            # The manifest comes first: with it, the SLS `worker` leaves a node alone. A foreign runtime gets no passwords.
            names = (node_schema.MANIFEST, *node.target.fingerprints(node.machine))
            texts |= {f"{shares.share(pki, node.id)}/{name}": node.target.texts[name] for name in names}
            addresses[node.id], node.has_files = node.target.node.addresses, True
        changes = material.for_nodes(pki, addresses, texts)
        pillar_cache.forget(run.transport.opts, addresses if changes else ())
        return Result(changes={"files": len(changes)} if changes else {})


@dataclass(frozen=True)
class FetchBinaries(Step):
    """Lets the nodes download and verify the programs that they lack."""

    members: Sequence[Node]
    part, activity, changes_machines = "nodes", "download", True

    def execute(self, run: Run) -> Result:
        groups: dict[object, list[Node]] = {}
        for node in self.members:
            groups.setdefault(node.machine and (node.pool, node.machine["arch"], *node.machine["downloads"]), []).append(node)
        errors, used, known = dict[str, str](), list[Download](), known_pins(run)
        for members in groups.values():
            target, machine = members[0].target, members[0].machine
            assert target and machine
            rows = [pins.held(row, known) for row in target.downloads(machine["arch"]) if row["name"] in machine["downloads"]]
            errors |= jobs.tell(
                run, members, run.config["worker"]["install_timeout_s"], remote.node.fetch({machine["arch"]: rows})
            )
            used += rows
        if aside.are_many(run, (run.nodes[name] for name in errors)):
            raise FormulaError("\n".join([*by_reason(errors), "No kubelet was changed."]))
        aside.add_unprepared(run, {name: f"it cannot download its programs: {error}" for name, error in errors.items()})
        is_checked = all(row["checksum"] or row["sums"] or row["recorded"] for row in used)
        message = f"It failed on {some(errors)}." if errors else "Their checksums are right." if is_checked else "Downloaded."
        return Result(message)


def forecast(target: Target) -> Iterator[str]:
    """Yield what the pillar alone tells about the downloads of a new machine, which a dry run cannot survey."""
    for rows in zip(*(target.downloads(arch) for arch in sorted({*ARCHITECTURES.values()})), strict=True):
        # The machine's architecture is unknown, and the pillar needs pins only for that one.
        if all(errors := [mirror.refusal(row) for row in rows]):
            yield f"deploy will refuse this download: {errors[0]}"
