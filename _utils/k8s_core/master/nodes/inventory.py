"""This module builds the inventory from the pillar and the master's files, and adds the API's Nodes and a survey."""

import functools
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers import survey
from k8s_core.master.controllers.steps import known_pins
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.nodes import jobs, references
from k8s_core.master.nodes.wording import by_reason
from k8s_core.master.pki import links, shares
from k8s_core.master.state import node_notes
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import pins, workers
from k8s_core.model.config.schema import API, ARCHITECTURES, PILLAR
from k8s_core.model.config.types import Config, Download
from k8s_core.model.nodes import node_reports, trial
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind, Target
from k8s_core.model.nodes.node_reports import Machine, NodeObject, SurveyRequest
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system import waiting
from k8s_core.system.run import last_line

UPDATE = "update"  # the action whose trials release 1.1 noted elsewhere
SILENT = "The minion does not respond. Check that the machine is up, that salt-minion runs, and that its disk has room."
NO_KEY = "Its Salt key is not accepted (`salt-key -L`)."


def has_nodes(config: Config) -> bool:
    """Tell whether the cluster has any declared, leaving or manual node."""
    return bool(workers.declared(config) or shares.names(config["pki"]) or shares.managed(config["pki"]))


def release(run: Run) -> str:
    """Return the release that kubelets are to run: ``worker:release``, or else the release of the API servers."""
    return run.config["worker"]["release"] or str(planning.target_releases(run.config, run.cluster)[API])


def _issued_names(config: Config, issued: Iterable[str], managed: Iterable[str]) -> dict[str, str]:
    """
    Return the name of the Node for each minion that has files on the master.

    A declared worker that has no certificate yet is left out, so that the name in the pillar applies.
    """
    pki = config["pki"]
    minions = {*issued, *(minion for minion in managed if minion not in config["workers"])}
    return {minion: shares.node_name(pki, minion) for minion in sorted(minions)}


def name_errors(config: Config) -> Iterator[str]:
    """Yield an error for each declared name of a Node that the master's files contradict."""
    issued = _issued_names(config, shares.names(config["pki"]), shares.managed(config["pki"]))
    owners = {name: minion for minion, name in issued.items()}
    for minion, node in workers.declared(config).items():
        key, advice = f"{PILLAR}:workers:{minion}:node_name", 'first (docs/workers.md, "Remove a worker").'
        if issued.get(minion, node.name) != node.name:
            yield f"{key}: its Node is {issued[minion]}, and cannot be renamed. Write that name, or remove this node {advice}"
        elif owners.get(node.name, minion) != minion:
            yield (
                f"{key}: {node.name} is the Node of {owners[node.name]}. Remove that one {advice} If it is the same machine with "
                "a new minion ID, choose another name for its Node."
            )


def read(run: Run) -> Inventory:
    """Return what the master knows without asking: the declared, leaving and manual nodes."""
    config, pki, directory = run.config, run.config["pki"], run.declaration.record_dir(run.request.cluster)
    declared, managed, issued = workers.declared(config), {*shares.managed(pki)}, {*shares.names(pki)}
    accepted = {*minion_keys.known(run.transport.opts).get("minions", ())} if issued - managed else set()
    inventory, wanted, secrets = Inventory(), release(run), references.values(run)
    names = _issued_names(config, issued, managed)
    taken, enforces = {*names.values()}, config["flannel"]["managed"] and shares.enforces_by_default(pki, managed)
    for worker in dict.fromkeys([*declared, *names]):
        # Where the pillar contradicts the master's files, the files win. A deploy refuses such a pillar.
        if (name := names.get(worker) or declared[worker].name) in taken and worker not in names:
            continue
        kind = NodeKind.DECLARED if worker in declared else NodeKind.LEAVING if worker in managed else NodeKind.MANUAL
        minion = worker if kind is not NodeKind.MANUAL or worker in accepted else ""
        node = inventory.nodes[name] = Node(name, kind, node_notes.load(directory, name), minion, worker in issued)
        if worker in declared:
            earlier = run.nodes.nodes.get(name)  # its target is reused, because the files of that target are already rendered
            is_current = earlier and earlier.target and earlier.target.config is config and earlier.target.release == wanted
            node.target = (
                earlier.target
                if earlier and is_current
                else Target(config, declared[worker]._replace(name=name), wanted, secrets, enforces)
            )
        if (digest := shares.updating(pki, worker)) and not node.trial:
            node.notes["trial"] = trial.assumed(UPDATE, digest, node_schema.KUBELET)
        if any(map(node.is_named, run.request.skip)):
            node.is_skipped, node.error = True, "It is left out, as requested."
    return inventory


def unknown_names(run: Run) -> Iterator[str]:
    """Yield an error for each name in ``skip`` or in an override that means no node and no controller."""
    members = [*read(run), *(Node(minion, NodeKind.FOREIGN, node_notes.empty(), minion) for minion in run.config["controllers"])]
    scopes = [entry.partition(":")[2] for entry in run.config["rollout"]["ignore"] if ":" in entry and not run.request.scheduled]
    for argument, patterns in (("skip", run.request.skip), ("ignore", scopes)):
        for pattern in (pattern for pattern in patterns if not any(node.is_named(pattern) for node in members)):
            yield f"{argument}: {pattern} is no node of this cluster{messages.hint(pattern, [node.id for node in members])}."


def save(run: Run, node: Node) -> None:
    """Write a node's notes. Raises OSError."""
    if not run.request.is_preview:
        node_notes.save(run.declaration.record_dir(run.request.cluster), node.name, node.notes)
        if node.has_files:
            shares.forget_update(run.config["pki"], node.id)


def confirm(run: Run, node: Node, server: str, credentials: dict[str, str]) -> None:
    """Record the server, the credentials and the files that a node has reported to use."""
    digest = node_reports.generation(node.machine["files"]) if node.machine else node.notes["digest"]
    if node.machine:
        node.machine |= {"server": server, "credentials": credentials}
    if (node.notes["server"], node.notes["credentials"], node.notes["digest"]) != (server, credentials, digest):
        node.notes |= {"server": server, "credentials": credentials, "digest": digest}
        with suppress(OSError):  # a full disk must not prevent a repair
            save(run, node)


def outdated_credentials(run: Run, node: Node) -> set[str]:
    """Return the credentials that differ from those which a node last confirmed."""
    pki, confirmed = run.config["pki"], node.notes["credentials"]
    planned = {name for name in node_schema.CREDENTIALS if f"{shares.share(pki, node.id)}/{name}" in run.planned_paths}
    return planned | {name for name, digest in shares.credentials(pki, node.id).items() if confirmed.get(name) != digest}


def installed(run: Run) -> list[Node]:
    """Return the nodes to which the master can bring credentials."""
    return [node for node in run.nodes if node.has_files and node.machine and node.machine["installed"]]


def server(run: Run, node: Node) -> str:
    """Return the URL at which a node is to reach the API."""
    return node.target.question["server"] if node.target else workers.server(run.config, node.id)


def add_objects(run: Run, inventory: Inventory, objects: Mapping[str, NodeObject]) -> None:
    """Add the API's Nodes to the inventory. A Node that the master does not know becomes a foreign node."""
    directory, inventory.listing_error = run.declaration.record_dir(run.request.cluster), ""
    for name, entry in objects.items():
        if name not in inventory.nodes:
            inventory.nodes[name] = Node(name, NodeKind.FOREIGN, node_notes.load(directory, name))
        inventory[name].api = entry


def list_objects(run: Run, inventory: Inventory) -> None:
    """List and probe the API's Nodes, and add them to the inventory. A failure is stored in ``inventory.listing_error``."""
    kubelets = [node.name for node in inventory if node.kind is not NodeKind.FOREIGN and not node.is_skipped]
    try:
        add_objects(run, inventory, jobs.listed(run, None, kubelets) if run.config["apiserver"]["enabled"] else {})
    except FormulaError as exc:
        inventory.listing_error = str(exc) or "no controller has this version of the formula"


def find_controllers(run: Run) -> dict[str, Node]:
    """Return the nodes of the controllers by minion, whoever has installed their kubelets. Ignore Nodes that are left over."""
    active = [
        node for node in run.nodes if node.kind is NodeKind.DECLARED or node.reports or node.cordon == "formula" or node.trial
    ]
    result = {node.id: node for node in active if node.id in run.config["controllers"]}
    for (minion, address), node in itertools.product(run.config["controllers"].items(), active):
        if minion not in result and node.api and address in node.api["addresses"] and node.kind is not NodeKind.DECLARED:
            # Any kubelet can claim an address, but it does not know another machine's boot id.
            boot = run.transport.ask([minion], remote.node.boot_status()).results.get(minion)
            if node.cordon == "formula" or node.trial or (boot and boot["boot_id"] == node.api["boot_id"]):
                result[minion] = node
    for minion, node in result.items():
        node.minion = minion
    return result


def ask_machines(
    run: Run, inventory: Inventory, names: Sequence[str], brief_s: float = 0, meanwhile: Callable[[], object] = lambda: None
) -> dict[str, Machine | str]:
    """
    Survey the machines, and return the result or the failure of each minion that responds.

    With the time limit ``brief_s``, the survey does not connect to an API server, look for missing downloads, or wait for a
    change that is under way.
    """
    groups: dict[object, list[Node]] = {}
    asked, responses = {*names}, dict[str, Machine | str]()
    give_up = run.deadline(brief_s).is_over if brief_s else run.stop_requested
    pools: dict[str | None, list[Node]] = {}
    for node in (node for node in inventory if node.minion in asked):
        pools.setdefault(node.pool if node.target else None, []).append(node)
    for members in pools.values():
        target = members[0].target  # building a question renders all files of a node, so one node stands for its pool
        settings = target.settings if target else run.config["worker"]
        socket = target.question["socket"] if target else node_schema.CONTAINERD
        groups.setdefault((socket, *settings["runtime"].values(), *workers.programs(settings)), []).extend(members)

    def ask(members: Sequence[Node], meanwhile: Callable[[], object]) -> None:
        question, servers, downloads = _survey_arguments(run, members, is_brief=bool(brief_s))
        call = remote.node.survey(run.declaration.formula.minion_digests, question, servers, downloads, wait=not brief_s)
        minions = [node.minion for node in members]
        responses.update(run.transport.ask(minions, call, timeout_s=brief_s, give_up=give_up, meanwhile=meanwhile).responses)

    job = meanwhile
    for members in groups.values():  # each job starts while the previous one waits, so that all run at the same time
        job = functools.partial(ask, members, job)
    job()
    if not brief_s:
        run.stop_if_requested()
    return responses


def _survey_arguments(
    run: Run, members: Sequence[Node], is_brief: bool
) -> tuple[SurveyRequest, dict[str, str], dict[str, list[Download]]]:
    """Return the question, the other servers and the downloads for nodes that run the same programs."""
    first = next((node.target for node in members if node.target), None)
    default = SurveyRequest(
        server=workers.default_server(run.config),
        socket=node_schema.CONTAINERD,
        ipv6=False,
        adopts_runtime=False,
        flanneld=False,
        kube_router=False,
    )
    question = first.question if first else default
    if is_brief:
        return question | {"server": ""}, {}, {}
    servers = {node.minion: url for node in members if (url := server(run, node)) != question["server"]}
    if not first:
        return question, servers, {}
    known = known_pins(run)
    return question, servers, {arch: [pins.held(row, known) for row in first.downloads(arch)] for arch in ARCHITECTURES.values()}


def add_machines(run: Run, members: Sequence[Node], responses: Mapping[str, Machine | str]) -> None:
    """Store each node's response to the survey in the inventory, or the reason why it has no valid response."""
    keys = minion_keys.known(run.transport.opts) if len(responses) < len(members) else {}
    for node in members:
        response = responses.get(node.minion)
        if node_reports.has_type(response, Machine):
            node.machine = cast(Machine, response)
            if node.machine["installed"] and node.has_files:
                confirm(run, node, node.machine["server"], node.machine["credentials"])
        elif isinstance(response, str) and run.test:
            node.is_unsynced = True
        elif node.minion in responses:
            node.error = f"Cannot be surveyed: {last_line(str(response))}"
        else:
            node.remedy = minion_keys.remedy(node.minion, keys)
            state = minion_keys.state_of(node.minion, keys)
            advice = minion_keys.advice(node.minion, state) if state else NO_KEY
            node.error = advice if node.remedy else SILENT


@dataclass(frozen=True)
class SurveyNodes(Step):
    """
    Surveys the nodes, and stores the inventory in ``run.nodes``.

    Nothing changes on the nodes except the formula's code. A node that does not respond causes only a warning.
    """

    title: str = "Survey the nodes"
    part, activity = "nodes", "respond, or to finish a change"

    def execute(self, run: Run) -> Result:
        inventory = read(run)
        members = [node for node in inventory if node.minion and not node.is_skipped]
        names = [node.minion for node in members]
        links.refuse_foreign(run.config["pki"], names)
        if not names:
            list_objects(run, inventory)
        responses = self._ask(run, inventory, names) if names else {}
        add_machines(run, members, responses)
        run.nodes = inventory
        errors = {node.name: node.error for node in members if node.error}
        return Result(f"{len(responses)} of {len(names)} responded.", warnings=by_reason(errors))

    def _ask(self, run: Run, inventory: Inventory, names: Sequence[str]) -> dict[str, Machine | str]:
        with run.transport.limited(jobs.change_s(run)):  # a survey waits for a change that is under way
            responses = ask_machines(run, inventory, names, meanwhile=lambda: list_objects(run, inventory))
            outdated = [name for name, response in responses.items() if isinstance(response, str)]
            if outdated and not run.test:
                run.warnings += run.declaration.formula.install(run.transport, outdated)
                for _ in waiting.tries(survey.RETRIES, survey.RETRY_S):
                    responses |= ask_machines(run, inventory, outdated)
                    if not (outdated := [name for name in outdated if isinstance(responses[name], str)]):
                        break
        return responses
