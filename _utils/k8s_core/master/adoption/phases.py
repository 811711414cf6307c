"""This module has the phases that adopt a control plane which another installer runs, and that finish or abandon the adoption."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master.adoption import leftovers, predecessors, steps
from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers import pinning
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.steps import Apply, Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Report, Run, Step, answer, phase, question, refusal, warning
from k8s_core.master.minions import remote
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import adopted
from k8s_core.master.preflight import refusals
from k8s_core.master.report import adoption as report
from k8s_core.model.adoption import proposal
from k8s_core.model.adoption.ledger import Entries
from k8s_core.model.adoption.proposal import Proposal
from k8s_core.model.config import sections
from k8s_core.model.config.derive import certificates
from k8s_core.model.config.schema import API, API_CLIENTS, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, command
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages

TITLE, END = "Check the adoption", "Delete the generations that had a CA key"
REHEARSAL = "rehearsal"  # for ``until``
# etcd is adopted last: kubeadm's API server uses only its local member, while the formula's API server uses all members.
ORDER = [
    ("the API server", [API], ["apiserver", "objects"]),
    ("the controller manager and the scheduler", API_CLIENTS, ["controller_manager", "scheduler"]),
    ("etcd", ["etcd"], ["etcd"]),
]
FINISH = (
    "After you finish, the adoption can no longer be abandoned. The former manifests or units move to the master. The imported "
    "CA keys are deleted from the controllers, and the master keeps its copies. kubeadm can then renew no certificate, and "
    "kubespray's playbooks no longer work, not even for workers."
)
NEW_SIGNER = f"The controller managers restart, and sign with a CA of their own. {proposal.SERVING_CERTIFICATES}"


def generate(declaration: Declaration, controllers: Sequence[str]) -> dict[str, Any]:
    """Return ``pillar``, its ``file`` and the ``report`` for controllers that have no pillar yet. Raises FormulaError."""
    formula = declaration.formula
    with contextlib.closing(Transport(declaration.opts, declaration.saltenv, declaration.pillarenv)) as transport:
        if errors := formula.install(transport, controllers):
            raise FormulaError("\n".join(errors))
        inspections = predecessors.inspect(transport, controllers)
    proposed = proposal.propose(inspections, formula.defaults)
    if proposed.errors:
        raise FormulaError("\n".join([*proposed.errors, "No pillar was written."]))
    findings = report.findings(inspections, proposed, formula.defaults, proposed.pillar)
    texts = {"file": report.pillar_file(proposed.pillar), "report": report.text(inspections, findings)}
    changes = [f"{name}: {line}" for name, lines in findings["changes"].items() for line in lines]
    return {"pillar": {PILLAR: proposed.pillar}, **findings, "changes": changes, **texts}


def begins(run: Run) -> bool:
    """Tell whether this run begins or continues an adoption."""
    return not run.request.finish and not run.cluster.unsynced


def finishes(run: Run) -> bool:
    """Tell whether this run finishes an adoption."""
    return run.request.finish and not run.cluster.unsynced


@phase("Survey the controllers")
def survey_controllers(run: Run) -> Iterator[Step]:
    if error := _argument_error(run.config, run.request):
        yield refusal(TITLE, error)
    yield Survey(members=False, pending=run.request.finish)


def _argument_error(config: Config, request: Request) -> str:
    controllers = config["controllers"]
    if request.controllers and {*request.controllers} != {*controllers}:
        return f"nodes: {PILLAR}:controllers has {', '.join(controllers)}. Name these, or none."
    if request.until and request.until not in (REHEARSAL, *controllers):
        return f"until: expected {REHEARSAL} or a controller{messages.nearest(request.until, [REHEARSAL, *controllers])}."
    return ""


def _stages(cluster: ClusterStatus) -> dict[str, Mapping[str, str]]:
    """Return the adoption stage of each component, by controller."""
    return {controller: status["adoption"] for controller, status in cluster.controllers.items() if status.get("adoption")}


@phase("Inspect the controllers")
def import_keys(run: Run) -> Iterator[Step]:
    """Compare the pillar with what the former installer runs, ask for a confirmation, and import the cluster's keys."""
    config, request, stages = run.config, run.request, _stages(run.cluster)
    if any("finishing" in components.values() for components in stages.values()):
        yield refusal(TITLE, f"The adoption is being finished.\n  Next: {command(request, 'adopt', finish=True)}")
    if (operation := operations.find(run, OperationKind.ADOPTION)) and operation.paused and not operations.is_partial(run):
        run.skips_rest = True
        yield steps.AwaitFinish("Keep the way back")
        return
    inspections, defaults = predecessors.inspect(run.transport, list(config["controllers"])), run.declaration.formula.defaults
    if all(API in inspection["installed"] for inspection in inspections.values()):
        run.skips_rest = True
        yield answer(TITLE, "The formula runs this control plane, so there is nothing to adopt.")
        return
    places: Entries = {
        ("conf_dir",) if key == "apiserver" else (key, "conf_dir"): home for key, home in sections.homes(config).items()
    }
    proposed = proposal.propose(inspections, defaults, places)
    if errors := proposed.errors or [*_mismatches(config, proposed), *refusals.adoption_errors(config, {})]:
        yield refusal(TITLE, "\n".join([*errors, "Nothing was changed."]))
    yield from refusals.of_rollout(run)
    texts, warnings = predecessors.imports(config["pki"], proposed.material)
    if warnings:
        yield warning("Compare the files of the master", *warnings)
    if request.is_preview:
        declared = run.declaration.declared(request.cluster, request.pillar)
        changes = report.text(inspections, report.findings(inspections, proposed, defaults, declared))
        plan = f"The master imports the keys and takes a backup. After a rehearsal, it adopts {', then '.join(inspections)}."
        yield question(TITLE, f"{changes}\n\n{plan}")
    yield operations.begin(OperationKind.ADOPTION, "adoption", command(request, "adopt"))
    yield steps.ImportKeys("Import the cluster's keys", texts)
    yield from (steps.MarkAdoption(), IssueCertificates(), AwaitCertificates())


def _mismatches(config: Config, proposed: Proposal) -> Iterator[str]:
    for controller, address in proposed.pillar["controllers"].items():
        if address != config["controllers"][controller]:
            yield f"{PILLAR}:controllers:{controller}: its API server advertises {address}. Declare that address."
    if config["etcd"]["managed"] and proposed.external:
        yield f"{PILLAR}:etcd:managed: etcd cannot be adopted: {proposed.external} Declare its servers instead."


@phase("Adopt the controllers")
def take_over(run: Run) -> Iterator[Step]:
    """
    Rehearse, and then replace the former installer's components on one controller after another.

    Only the closing rollout creates the links in ``bin_dir``, because the former installer's units may start the programs at
    these paths.
    """
    run.overrides["adopt"] = True
    for step in run.announce(_takeover(run)):
        yield step
        if isinstance(step, pinning.DownloadBinaries):
            yield from pinning.settle(run)


def _takeover(run: Run) -> Iterator[Step]:
    config, request, stages = run.config, run.request, _stages(run.cluster)
    common, controllers = options(config, mode="automatic", **run.overrides), list(config["controllers"])
    updates = {
        controller: [
            Apply(f"Adopt {noun} on {controller}", [controller], sls, common)
            for noun, names, sls in ORDER
            if any(stages.get(controller, {}).get(name) != "adopted" for name in names)
            and (sls != ["etcd"] or config["etcd"]["managed"])
        ]
        for controller in controllers
    }
    if due := [controller for controller in controllers if updates[controller]]:
        yield steps.RecordPredecessors("Record the static pods and units", due)  # before any file changes its owner
        yield pinning.download(due, common)
        yield from (Survey(members=False), BackUpFirst())
        yield Apply("Run preflight and rehearsal", due, ["rehearsal"], common)
    for stop in (REHEARSAL, *controllers):
        yield from updates.get(stop, ())
        if stop == request.until and stop != controllers[-1]:
            milestone = f"the {stop}" if stop == REHEARSAL else stop
            run.skips_rest = True
            yield Report("Pause the adoption", Result("As requested.", pending=f"has paused after {milestone}"))
            return


@phase(TITLE)
def require_adopted(run: Run) -> Iterator[Step]:
    request, stages = run.request, _stages(run.cluster)
    if not stages and not operations.find(run, OperationKind.ADOPTION):
        run.skips_rest = True
        yield answer(TITLE, "No adoption is unfinished.")
    elif left := [
        controller
        for controller, status in run.cluster.controllers.items()
        if status.get("foreign") or "pending" in stages.get(controller, {}).values()
    ]:
        yield refusal(TITLE, f"Not adopted yet: {', '.join(left)}.\n  Next: {command(request, 'adopt')}")


@phase("Remove the former installer's files")
def remove_predecessors(run: Run) -> Iterator[Step]:
    config, request, pki, controllers = run.config, run.request, run.config["pki"], [*_stages(run.cluster)]
    inspections = predecessors.inspect(run.transport, controllers)
    verdicts = leftovers.judge(pki, {controller: inspection.get("leftovers") for controller, inspection in inspections.items()})
    remains = report.remains(inspections, verdicts, config["etcd"]["managed"])
    if request.is_preview:
        yield question(TITLE, f"{FINISH} {NEW_SIGNER}\n{remains}" if certificates.signs(config) else f"{FINISH}\n{remains}")
    run.keep(steps.EndAdoption(END, controllers, remains))
    sources = {
        controller: {
            path: text
            for component in inspection["components"].values()
            for path, text in (
                component.get("unit_files", {}) | {path: file["text"] for path, file in component["sources"].items()}
            ).items()
        }
        for controller, inspection in inspections.items()
    }
    yield steps.MarkAdoption()  # in case an earlier release began the adoption
    yield BackUpFirst()  # it includes the CA keys, of which the master has the only copy afterwards
    yield operations.begin(OperationKind.ADOPTION, "adoption", command(request, "adopt", finish=True), data={"must_finish": True})
    if verdicts and not adopted.is_archived(pki):  # until now, the controllers could sign these themselves
        yield leftovers.ApproveLeftovers("Record the certificates that stay", verdicts)
    yield steps.RemovePredecessors("Move the manifests and the CA keys off the controllers", sources)


@phase(END)
def end(run: Run) -> Iterator[Step]:
    yield run.kept(steps.EndAdoption)


@phase("Check the way back")
def check_way_back(run: Run) -> Iterator[Step]:
    """Refuse to abandon an adoption, before anything is changed, if a controller cannot be given back."""
    if run.cluster.errors:
        advice = "If a controller is gone for good, remove it from the pillar first."
        yield refusal("Check the way back", "\n".join([*run.cluster.errors, advice]))
    if errors := messages.grouped(run.transport.ask(_stages(run.cluster), remote.adoption.obstacles()).required()):
        yield refusal("Check the way back", "\n".join([*errors, "Nothing was changed."]))


@phase("Give the controllers back")
def give_back(run: Run) -> Iterator[Step]:
    """Give the controllers back to the former installer."""
    abandon = operations.abandon_command(run.request, OperationKind.ADOPTION)
    yield operations.begin(OperationKind.ADOPTION, "adoption", abandon, data={"must_abandon": True})
    for controller in reversed([*_stages(run.cluster)]):
        yield Apply(f"Give {controller} back", [controller], ["revert"], options(run.config))
    yield steps.WithdrawShares("Take the keys out of the controllers' pillar")
