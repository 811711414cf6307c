"""Build the inventory from the pillar and the master's files, and complete it with the API's Nodes and a survey."""

import itertools
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers import survey
from k8s_core.master.engine.step import Run, Step, error_of
from k8s_core.master.minions import minion_keys
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import by_reason
from k8s_core.master.pki import links
from k8s_core.master.pki import workers as shares
from k8s_core.master.state import node_notes
from k8s_core.model import node_gate, nodes
from k8s_core.model.config import downloads, workers
from k8s_core.model.config.schema import API, ARCHITECTURES
from k8s_core.model.config.types import Config, Download
from k8s_core.model.inventory import Inventory, Kind, Node, Target, Trial
from k8s_core.model.nodes import Machine, NodeObject, Question
from k8s_core.model.result import Result

UPDATE = "update"  # the action whose trials release 1.1 noted elsewhere
SILENT = "The minion does not respond. Check that the machine is up, and that salt-minion runs."
NO_KEY = "Its Salt key is not accepted (`salt-key -L`)."


def has_nodes(config: Config) -> bool:
    """Tell whether there is any node but foreign ones."""
    return bool(workers.declared(config) or shares.names(config["pki"]) or shares.managed(config["pki"]))


def release(run: Run) -> str:
    return run.config["worker"]["release"] or str(planning.target_releases(run.config, run.cluster)[API])


def downloads_of(run: Run) -> dict[str, list[Download]]:
    return {arch: downloads.of_nodes(run.config, arch, release(run)) for arch in ARCHITECTURES.values()}


def read(run: Run) -> Inventory:
    """Return what the master knows without asking: the declared, leaving and manual nodes."""
    config, pki, directory = run.config, run.config["pki"], run.declaration.record_dir(run.request.cluster)
    declared, managed, issued = workers.declared(config), {*shares.managed(pki)}, {*shares.names(pki)}
    accepted = {*minion_keys.known(run.transport.opts).get("minions", ())} if issued - managed else set()
    inventory, wanted = Inventory(), release(run)
    for name in dict.fromkeys([*declared, *sorted(managed | issued)]):
        kind = Kind.DECLARED if name in declared else Kind.LEAVING if name in managed else Kind.MANUAL
        minion = name if kind is not Kind.MANUAL or name in accepted else ""
        node = inventory.nodes[name] = Node(name, kind, node_notes.load(directory, name), minion, name in issued)
        if name in declared:
            earlier = run.nodes.nodes.get(name)  # whose files are rendered already
            is_current = earlier and earlier.target and earlier.target.config is config and earlier.target.release == wanted
            node.target = earlier.target if earlier and is_current else Target(config, declared[name], wanted)
        if digest := shares.updating(pki, name):
            node.notes["trials"].setdefault(UPDATE, assumed_trial(digest, nodes.KUBELET))
    return inventory


def assumed_trial(change: str, *checks: str) -> Trial:
    """Return the trial of a change that an earlier release has begun, without a baseline."""
    baseline = node_gate.expecting(*checks)
    return {"baseline": baseline, "observed": 0, "change": change, "has_begun": True, "is_drained": False, "error": ""}


def save(run: Run, node: Node) -> None:
    """Write a node's notes. Raises OSError."""
    if not run.request.is_preview:
        node_notes.save(run.declaration.record_dir(run.request.cluster), node.name, node.notes)
        if node.has_files:
            shares.forget_update(run.config["pki"], node.name)


def confirm(run: Run, node: Node, server: str, credentials: dict[str, str]) -> None:
    """Note what a node has reported to run with."""
    if node.machine:
        node.machine |= {"server": server, "credentials": credentials}
    if (node.notes["server"], node.notes["credentials"]) != (server, credentials):
        node.notes |= {"server": server, "credentials": credentials}
        with suppress(OSError):  # a full disk must not prevent a repair
            save(run, node)


def server(run: Run, node: Node) -> str:
    """Return the URL at which a node is to reach the API."""
    return node.target.question["server"] if node.target else workers.server(run.config, node.name)


def add_objects(run: Run, inventory: Inventory, objects: Mapping[str, NodeObject]) -> None:
    """Join the API's Nodes. Those that the master does not know are foreign."""
    directory, inventory.listing_error = run.declaration.record_dir(run.request.cluster), ""
    for name, entry in objects.items():
        if name not in inventory.nodes:
            inventory.nodes[name] = Node(name, Kind.FOREIGN, node_notes.load(directory, name))
        inventory[name].api = entry


def list_objects(run: Run, inventory: Inventory) -> None:
    try:
        add_objects(run, inventory, jobs.listed(run) if run.config["apiserver"]["enabled"] else {})
    except FormulaError as exc:
        inventory.listing_error = str(exc) or "no controller has this version of the formula"


def find_controllers(run: Run) -> dict[str, Node]:
    """Return the nodes of the controllers by minion, whoever has installed their kubelets. Ignore Nodes that are left over."""
    active = [node for node in run.nodes if node.kind is Kind.DECLARED or node.reports or node.cordon == "formula" or node.trials]
    result = {node.name: node for node in active if node.name in run.config["controllers"]}
    for (minion, address), node in itertools.product(run.config["controllers"].items(), active):
        if minion not in result and node.api and address in node.api["addresses"] and node.kind is not Kind.DECLARED:
            # Any kubelet can claim an address, but it does not know another machine's boot id.
            boot = run.transport.call([minion], "k8s_reboot.status").get(minion)
            if node.cordon == "formula" or node.trials or (isinstance(boot, dict) and boot["boot_id"] == node.api["boot_id"]):
                result[minion] = node
    for minion, node in result.items():
        node.minion = minion
    return result


def ask_machines(run: Run, inventory: Inventory, names: Sequence[str], is_brief: bool = False, **options: Any) -> dict[str, Any]:
    """Return the responses to a survey. A brief one tries no server, looks for no download, and waits for no change."""
    first = next((node.target for node in inventory if node.target), None)
    default: Question = {"server": workers.default_server(run.config), "socket": nodes.CONTAINERD, "ipv6": False}
    question, code = first.question if first else default, run.declaration.formula.node_digests
    if is_brief:
        return run.transport.call(names, "k8s_node.survey", code, question | {"server": ""}, {}, {}, wait=False, **options)
    servers = {name: url for name in names if (url := server(run, inventory[name])) != question["server"]}
    rows = downloads_of(run) if first else {}
    responses = run.transport.call(names, "k8s_node.survey", code, question, servers, rows, give_up=run.stop_requested, **options)
    run.stop_if_requested()
    return responses


def add_machines(run: Run, members: Sequence[Node], responses: Mapping[str, Any]) -> None:
    keys = minion_keys.known(run.transport.opts) if len(responses) < len(members) else {}
    accepted = {*keys.get("minions", ())}
    for node in members:
        response = responses.get(node.minion)
        if nodes.has_type(response, Machine):
            node.machine = cast(Machine, response)
            if node.machine["installed"] and node.has_files:
                confirm(run, node, node.machine["server"], node.machine["credentials"])
        elif isinstance(response, str) and run.test:
            node.is_unsynced = True
        elif node.minion in responses:
            node.error = f"Cannot be surveyed: {error_of(response)}"
        else:
            node.error = SILENT if node.minion in accepted or not keys else NO_KEY


@dataclass(frozen=True)
class SurveyNodes(Step):
    """Sets ``run.nodes``. It changes nothing but the formula's code on the nodes, and one that does not respond is a warning."""

    title: str = "Survey the nodes"
    part, activity = "nodes", "respond, or to finish a change"

    def execute(self, run: Run) -> Result:
        inventory = read(run)
        members = [node for node in inventory if node.minion]
        names = [node.minion for node in members]
        links.refuse_foreign(run.config["pki"], names)
        if not names:
            list_objects(run, inventory)
        responses = self._ask(run, inventory, names) if names else {}
        add_machines(run, members, responses)
        run.nodes = inventory
        errors = {node.name: node.error for node in members if node.error}
        return Result(f"{len(responses)} of {len(names)} responded.", warnings=by_reason(errors))

    def _ask(self, run: Run, inventory: Inventory, names: Sequence[str]) -> dict[str, Any]:
        with run.transport.limited(jobs.change_s(run)):  # a survey waits for a change that is under way
            responses = ask_machines(run, inventory, names, meanwhile=lambda: list_objects(run, inventory))
            outdated = [name for name, response in responses.items() if isinstance(response, str)]
            if outdated and not run.test:
                run.warnings += run.declaration.formula.install(run.transport, outdated)
                for attempt in range(survey.RETRIES):
                    time.sleep(survey.RETRY_S if attempt and outdated else 0)
                    responses |= ask_machines(run, inventory, outdated)
                    outdated = [name for name in outdated if isinstance(responses[name], str)]
        return responses
