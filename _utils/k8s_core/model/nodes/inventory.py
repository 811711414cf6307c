"""This module defines the inventory: every node, as the pillar, the master's files, the API and the node itself describe it."""

import collections
import enum
import fnmatch
import functools
import json
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import TypedDict, cast

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import downloads, kube_router, runtime, workers
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.config.sections import NodeSettings
from k8s_core.model.config.types import Config, Download
from k8s_core.model.nodes import node_health, node_reports
from k8s_core.model.nodes.debts import Debt
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.node_reports import Machine, NodeObject, SurveyRequest
from k8s_core.model.nodes.trial import Trial


class NodeKind(str, enum.Enum):
    """Says who manages a node. The values are in the JSON of ``k8s_rollout.status``."""

    DECLARED = "declared"  # in the pillar
    LEAVING = "leaving"  # a rollout has set it up, and the pillar no longer declares it
    MANUAL = "manual"  # it has the files of ``k8s_rollout.worker``
    FOREIGN = "foreign"  # only the API knows it


class RollbackNote(TypedDict):
    """Records that the last change of a node was rolled back, and why."""

    change: str  # "" if the last change has passed
    error: str
    has_killed: bool  # the change has killed running pods
    delay_s: float  # from its gate to a late failure that the rollback has cured; otherwise 0
    subjects: list[str]  # the checks and workloads that have failed


class AsideNote(TypedDict):
    """Records that a node was set aside, and so lacks all or a part of a change."""

    reason: str
    arguments: dict[str, str]  # of the command that brings it the rest; only ``nodes`` and ``remove`` name the node
    sls: list[str]  # those of the operator's that it lacks
    boot_id: str  # at that time, since a reboot by hand counts, too


class Notes(TypedDict):
    """Holds what the master remembers of a node between runs."""

    server: str  # the API's URL, as the node last confirmed it
    credentials: dict[str, str]  # the fingerprints of its credentials, as the node last confirmed them
    digest: str  # of the files that the node last reported to run with; "" if that is not known
    trial: Trial | None
    rollback: RollbackNote
    debts: dict[str, Debt]  # by workload, what its last drain has taken, until that is back
    aside: dict[str, AsideNote]  # by the name of the action


@dataclass(frozen=True)
class Target:
    """Holds the desired state of a declared node: its release, settings and files."""

    config: Config = field(repr=False)
    node: workers.DeclaredNode
    release: str
    secrets: runtime.Secrets = field(default_factory=dict, repr=False)
    enforces_by_default: bool = False  # what ``flannel:network_policy: auto`` means in this cluster

    @property
    def enforces(self) -> bool:
        """Tell whether the node is to run kube-router."""
        return kube_router.is_on(self.config, self.enforces_by_default)

    @property
    def settings(self) -> NodeSettings:
        return workers.settings(self.config, self.node.pool)

    def key(self, *path: str) -> str:
        """Return the key of the pillar that gives this node a setting."""
        return workers.key(self.config, self.node.pool, *path)

    def downloads(self, arch: str) -> list[Download]:
        return downloads.of_nodes(self.config, arch, self.release, self.node.pool, self.enforces_by_default)

    def runtime_version(self, machine: Machine) -> str:
        """Return the release of containerd that a machine is to run; "" if it is not known."""
        return (self.settings["runtime"]["release"] if machine["runtime"]["managed"] else "") or machine["runtime"]["version"]

    @functools.cached_property
    def texts(self) -> dict[str, str]:
        """Return the files of the declared generation, by name."""
        return workers.generation(self.config, self.node, self.release, self.secrets, self.enforces_by_default)

    @property
    def question(self) -> SurveyRequest:
        """Return the declared settings that the node needs to respond to the survey."""
        manifest = json.loads(self.texts[node_schema.MANIFEST])
        manifest |= {program: program in manifest for program in (node_schema.FLANNEL, node_schema.ROUTER_FIELD)}
        return cast(SurveyRequest, {key: manifest[key] for key in SurveyRequest.__annotations__})

    @property
    def digest(self) -> str:
        return node_reports.generation(node_reports.fingerprints(self.texts, True))

    def fingerprints(self, machine: Machine) -> dict[str, str]:
        return node_reports.fingerprints(self.texts, machine["runtime"]["managed"])

    def is_reached(self, machine: Machine | None) -> bool:
        """Tell whether a machine has reported that it runs these files, and has passed its gate with them."""
        return bool(machine and self.fingerprints(machine) == machine["files"] and not machine["unfinished"])

    def failure(self, machine: Machine) -> str:
        """Return why a machine has rolled these files back; "" if it has not."""
        if not machine["failures"] or self.is_reached(machine):
            return ""
        return machine["failures"].get(node_reports.generation(self.fingerprints(machine)), "")


@dataclass(eq=False)
class Node:
    """Joins everything that the master knows about one node."""

    name: str  # of its Node
    kind: NodeKind
    notes: Notes
    minion: str = ""  # "" if Salt does not reach the machine
    has_files: bool = False  # on the master
    target: Target | None = None
    api: NodeObject | None = None
    machine: Machine | None = None
    error: str = ""  # why it could not be surveyed
    remedy: str = ""  # the command that lets its minion respond, if its Salt key is the cause of the error
    is_unsynced: bool = False  # it lacks this version of the formula, which a test run does not send
    is_skipped: bool = False  # the operator has left it out of this run, so it was not surveyed

    @property
    def id(self) -> str:
        """Return the name by which the pillar and the master's files refer to the node."""
        return self.minion or self.name

    def is_named(self, pattern: str) -> bool:
        """Tell whether a name or glob of the operator's means this node, by its minion ID or by the name of its Node."""
        return any(name == pattern or fnmatch.fnmatchcase(name, pattern) for name in (self.id, self.name))

    @property
    def pool(self) -> str:
        return self.target.node.pool if self.target else ""

    @property
    def is_ready(self) -> bool:
        return bool(self.api and self.api["ready"])

    @property
    def reports(self) -> bool:
        """Tell whether the kubelet still posts the status of its Node."""
        return bool(self.api and self.api["reports"])

    @property
    def cordon(self) -> str:
        """Return who has cordoned the node, "operator" or "formula"; "" if it is not cordoned."""
        return self.api["cordon"] if self.api else ""

    @property
    def is_uninitialized(self) -> bool:
        return bool(self.api and node_schema.STARTUP_TAINT in self.api["taints"])

    @property
    def failures(self) -> dict[str, str]:
        """Return the errors of all checks that are known to fail, by their names in ``node_health.CHECKS``."""
        results = node_health.of_object(self.api) | self.api["probes"] if self.api else {}
        if self.machine:
            declared = node_health.of_declaration(self.target.node.addresses, self.machine) if self.target else {}
            results = self.machine["problems"] | declared | node_health.failures(results)
        return node_health.failures(results)

    def is_stuck(self, check: str) -> bool:
        """Tell whether a restart of its unit cures a failed check."""
        return bool(self.machine and check in self.machine["stuck"])

    @property
    def is_broken(self) -> bool:
        """Tell whether the kubelet or the container runtime is known to be down. The Node may still be Ready."""
        return node_health.impact(self.failures) is Impact.DOWN

    @property
    def is_down(self) -> bool:
        """Tell whether a registered node is so broken that a failure of its change says nothing about the change."""
        return bool(self.api) and (self.is_broken or not self.reports or node_health.DISK in self.failures)

    @property
    def is_down_by_itself(self) -> bool:
        """Tell whether the node is down, and no change that it has yet to pass its gate with can be the cause."""
        return self.is_down and not any(map(self.is_on_trial, self.unverified))

    @property
    def serves(self) -> bool:
        """Tell whether the pods that the node already has can do their work."""
        return bool(self.api) and not self.is_uninitialized and node_health.impact(self.failures) < Impact.CUT_OFF

    @property
    def works(self) -> bool:
        """Tell whether the node can take more pods, and run them."""
        return bool(self.api) and node_health.impact(self.failures) < Impact.UNFIT

    @property
    def trouble(self) -> str:
        """Return the gravest reason why the node does not work; "" if it works."""
        errors = node_health.roots(self.failures)
        reason = errors[max(errors, key=lambda name: node_health.CHECKS[name].impact)] if errors else "it has no Node"
        return "" if self.works else reason.rstrip(".")

    @property
    def trial(self) -> Trial | None:
        """Return the node's trial if the node has got a change, and has not passed the gate with it."""
        trial = self.notes["trial"]
        return trial if trial and trial["stage"] == "open" else None

    @property
    def unverified(self) -> dict[str, str]:
        """Return by action the changes of its open trial."""
        return self.trial["changes"] if self.trial else {}

    def is_on_trial(self, action: str, change: str = "") -> bool:
        """Tell whether the node's kubelet worked before it got a change, with which the node has not passed the gate."""
        is_same = action in self.unverified and change in ("", self.unverified[action])
        return is_same and self.trial is not None and KUBELET in self.trial["baseline"]["checks"]

    @property
    def is_held(self) -> bool:
        """Tell whether the node has to pass the gate before the formula's cordon is lifted."""
        return bool(self.trial and self.trial["is_held"])

    @property
    def is_in_drain(self) -> bool:
        """Tell whether the formula has evicted pods of the node, and has not uncordoned it yet."""
        return bool(self.notes["debts"]) and self.cordon == "formula"

    @property
    def dedication(self) -> set[str]:
        """Return the taints that reserve the node for certain pods."""
        return node_reports.dedication(self.api) if self.api else set()


@dataclass
class Witnesses:
    """Holds what a run has learned about nodes as witnesses, which are the other end of the traffic of test pods."""

    images: dict[str, str] = field(default_factory=dict)  # for its test pod, by node
    misses: collections.Counter[str] = field(default_factory=collections.Counter)  # how often no packets passed, by node
    passed: dict[str, set[str]] = field(default_factory=dict)  # by check of traffic, the nodes on which it has passed
    # By the pools of the nodes that need witnesses, the candidates with the ranks that they had. The best is the last.
    rankings: dict[frozenset[str], list[tuple[tuple[int, ...], Node]]] = field(default_factory=dict)


@dataclass
class Inventory:
    """Holds all nodes of a cluster, by the name of their Node."""

    nodes: dict[str, Node] = field(default_factory=dict)
    listing_error: str = "the API was not asked"  # "" once the Nodes are listed
    test_pod_error: str | None = None  # why the API refuses the gate's test pod; None until it was asked
    witnesses: Witnesses = field(default_factory=Witnesses)

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes.values())

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    @functools.cached_property
    def pool_sizes(self) -> collections.Counter[str]:
        """Return by pool the number of declared nodes that are no controllers."""
        return collections.Counter(node.pool for node in self if node.target and not node.target.node.is_controller)

    def of(self, *kinds: NodeKind) -> list[Node]:
        return [node for node in self if node.kind in kinds]

    def peers(self, node: Node, excluded: Collection[str] = ()) -> Iterator[Node]:
        """Yield the other nodes whose taints allow the pods of a node."""
        for other in self:
            if (
                other is not node
                and other.name not in excluded
                and other.api
                and other.api["release"]
                and other.dedication <= node.dedication
            ):
                yield other
