"""This module defines the operator's request to the master, and the options that the master passes to a state run."""

import enum
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from k8s_core.errors import ConfigError, suppress
from k8s_core.model.backups.resources import Selection
from k8s_core.model.config.grammar.values import address
from k8s_core.model.config.parse.clusters import CLUSTER
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.runs import arguments

# What an orchestration takes from the top of ``pillar={...}``.
ARGUMENTS: dict[str, arguments.Parser] = {
    "scheduled": arguments.boolean,
    "force": arguments.boolean,
    "authority": arguments.names,
    "until": arguments.until,
    "overlap": arguments.boolean,
    "confirm": arguments.boolean,
    "evict": arguments.exact_name,
    "ignore_pods": arguments.boolean,
    "remove": arguments.names,
    "plan": arguments.plan,
    "skip": arguments.names,
    "batch_size": arguments.batch_size,
}
WAVE_ARGUMENTS = ("skip", "batch_size")  # only a deploy and a reboot take these
# The sections that one run may override: these reach the controllers, or only the master reads them.
OVERRIDABLE = {"rollout", "pki", "admin", "backups", "worker", "pools"}
# Overrides travel under a key of their own, so that Salt's settings for merging pillars do not apply to them.
OVERRIDES = "kubernetes_controller_overrides"
KEEP_EDITS = "kubernetes_controller_keep_edits"  # in the pillar of a renewal's state runs
STATUS_S = 12  # with the start of salt-run, the status takes at most 15 s
RESTART_LOCK = "turn"  # in ``rollout:ignore``


class Workflow(str, enum.Enum):
    """Lists the master's workflows. Each that is not RUNNER_ONLY has an SLS of the same name below ``orchestrate/``."""

    DEPLOY = "deploy"
    RENEW = "renew"
    CONTROLLERS = "controllers"
    PKI = "pki"
    ROTATE_CA = "rotate_ca"
    ROTATE_SERVICE_ACCOUNT = "rotate_service_account"
    ROTATE_ISSUER = "rotate_issuer"
    ROTATE_ENCRYPTION = "rotate_encryption"
    EVICT = "evict"
    BACKUP = "backup"
    BACKUPS = "backups"
    DRILL = "drill"
    RESTORE = "restore"
    DEFRAGMENT = "defragment"
    WORKER = "worker"
    STATUS = "status"
    REPAIR = "repair"
    REBOOT = "reboot"
    MIGRATE = "migrate"
    SUPPORT = "support"
    KUBECONFIG = "kubeconfig"
    EXTRACT = "extract"
    ABANDON = "abandon"
    ADOPT = "adopt"
    REHEARSE = "rehearse"
    RENEW_LEFTOVERS = "renew_leftovers"


READ_ONLY = (Workflow.BACKUPS, Workflow.STATUS, Workflow.SUPPORT)  # these wait for no other run, and leave no record
ASKING = (Workflow.EVICT, Workflow.REPAIR, Workflow.REBOOT, Workflow.ABANDON, Workflow.ADOPT)  # these need confirm=True
RUNNER_ONLY = (
    *READ_ONLY,
    *(Workflow.KUBECONFIG, Workflow.EXTRACT, Workflow.ABANDON, Workflow.ADOPT, Workflow.REHEARSE, Workflow.RENEW_LEFTOVERS),
)


@dataclass(frozen=True)
class WorkerArguments:
    """Holds the arguments of ``k8s_rollout.worker``."""

    name: str
    address: str
    server: str = ""


@dataclass(frozen=True)
class RebootArguments:
    """Holds the arguments of ``k8s_rollout.reboot``."""

    nodes: tuple[str, ...] = ()  # empty for all machines
    if_required: bool = False
    sls: tuple[str, ...] = ()  # the operator's own SLS, which are applied before the reboot
    timeout_s: int = 900  # how long to wait for a machine to return

    def keywords(self) -> dict[str, str]:
        """Return these arguments for a command line, apart from ``nodes`` and those that have their default."""
        timeout_s = 0 if self.timeout_s == RebootArguments.timeout_s else self.timeout_s
        values = {"sls": ",".join(self.sls), "if_required": self.if_required, "timeout_s": timeout_s}
        return {key: str(value) for key, value in values.items() if value}


@dataclass(frozen=True)
class User:
    """Holds the arguments of ``k8s_rollout.kubeconfig`` that go into the user's certificate."""

    name: str
    groups: tuple[str, ...] = ()
    days: int = 1


@dataclass(frozen=True)
class Request:
    """Holds one command with its parsed arguments, which ``k8s_rollout`` documents."""

    workflow: Workflow
    cluster: str | None = None
    pillar: Mapping[str, Any] = field(default_factory=dict)
    test: bool = False
    overrule_test: bool = False  # the operator said test=False, which also changes minions that have ``test: True``
    saltenv: str | None = None
    pillarenv: str | None = None
    scheduled: bool = False
    force: bool = False
    authority: str | list[str] | None = None
    until: str | None = None
    overlap: bool = True
    confirm: bool = False
    ignore_pods: bool = False
    evict: str = ""
    since: str = ""
    source: Mapping[str, str] = field(default_factory=dict)  # of a restore: file, from or former
    token: str | None = None  # confirms a restore, or the identities of leftovers
    identity: str = ""  # the file with the private key of backups
    signer: str = ""  # the signer of a backup that the operator trusts
    worker: WorkerArguments | None = None
    reboot: RebootArguments = RebootArguments()
    user: User | None = None
    selection: Selection = Selection()
    path: str = ""  # of the file that the command writes
    timeout_s: int = STATUS_S  # for the controllers to report their status
    operation: str = ""  # the kind that is to be abandoned
    controllers: tuple[str, ...] = ()  # that the operator expects to be adopted
    finish: bool = False  # finish an adoption
    remove: Sequence[str] = ()  # undeclared controllers and nodes whose removal the operator confirms
    plan: str = ""  # the ID of the plan that a deploy has to match
    skip: Sequence[str] = ()  # the nodes that the run leaves out, as minion IDs, names of Nodes or globs
    batch_size: int | str = 0  # the most nodes in a wave, or a percentage such as "10%"; 0 if the command does not say

    def __post_init__(self) -> None:
        if self.scheduled and self.workflow is Workflow.DEPLOY:
            advice = "To renew certificates on a schedule, run orchestrate.renew. To deploy every edit unattended, remove it."
            raise ConfigError([f"pillar: a deploy does not take `scheduled`. {advice}"])
        if self.plan and self.workflow is not Workflow.DEPLOY:
            raise ConfigError(["pillar: only a deploy takes `plan`."])

    @property
    def is_renewal(self) -> bool:
        return self.workflow is Workflow.RENEW

    @property
    def is_preview(self) -> bool:
        """Tell whether the command only shows what it would do."""
        asks = self.workflow in ASKING or not self.overlap
        return self.test or (asks and not self.confirm) or (self.workflow is Workflow.RESTORE and not self.token)


def command(request: Request, name: str, *words: str, **keywords: object) -> str:
    """Return a command of ``k8s_rollout`` for the cluster and the environments of a request. Empty keywords are left out."""
    values = {**keywords, "cluster": request.cluster, "saltenv": request.saltenv, "pillarenv": request.pillarenv}
    pairs = [f"{key}={shlex.quote(str(value))}" for key, value in values.items() if value not in (None, "")]
    return " ".join(["salt-run", f"k8s_rollout.{name}", *map(shlex.quote, words), *pairs])


@dataclass(frozen=True)
class Options:
    """Holds the values that the master passes to one state run on a controller, in addition to its pillar."""

    overrides: Mapping[str, Any] = field(default_factory=dict)  # below kubernetes_controller
    vacated: tuple[str, ...] = ()  # addresses that no controller has any more
    introduced: bool = False  # the other controllers know this one, so it may share the cluster's address
    remove_members: bool = False  # undeclared etcd members are removed even if they respond
    repaired: bool = False  # earlier steps start what does not serve, so a test run cannot judge the health
    together: bool = False  # all controllers stop before any starts
    keep_releases: bool = False  # binaries are only added
    preview: bool = False  # the rehearsal is not followed by a rollout

    def ignoring(self, check: str) -> "Options":
        """Return these options with one more entry in ``rollout:ignore``."""
        rollout = self.overrides["rollout"]
        return replace(self, overrides={"rollout": {**rollout, "ignore": [*dict.fromkeys([*rollout["ignore"], check])]}})

    def pillar(self) -> dict[str, Any]:
        """Return the options that are set, as the inline pillar of a state run."""
        values = {
            OVERRIDES: dict(self.overrides),
            "kubernetes_controller_left": list(self.vacated),
            "kubernetes_controller_known": self.introduced,
            "kubernetes_controller_release": self.remove_members,
            "kubernetes_controller_mended_before": self.repaired,
            "kubernetes_controller_together": self.together,
            "kubernetes_controller_keep_releases": self.keep_releases,
            "kubernetes_controller_preview": self.preview,
        }
        return {key: value for key, value in values.items() if value}


def parse_arguments(pillar: Mapping[str, Any], **explicit: Any) -> dict[str, Any]:
    """Parse the ARGUMENTS in ``pillar={...}``, and merge them with the command's ``explicit`` arguments. Raises ConfigError."""
    given = {name: value for name, value in pillar.items() if name in ARGUMENTS and (value is not None or name == "plan")}
    values = arguments.parse(ARGUMENTS, given)
    if conflicts := [name for name in values if explicit.get(name, values[name]) != values[name]]:
        raise ConfigError([f"pillar: {name} is an argument of this command. Pass it as {name}=…" for name in conflicts])
    return values | explicit


def meant_for(workflow: str, pillar: Mapping[str, Any]) -> dict[str, Any]:
    """Return ``pillar={...}`` without the WAVE_ARGUMENTS, unless the workflow takes them. A rotation must reach every node."""
    takes_them = workflow in (Workflow.DEPLOY, Workflow.REBOOT)
    return {name: value for name, value in pillar.items() if takes_them or name not in WAVE_ARGUMENTS}


def refuse_unread(workflow: str, pillar: Mapping[str, Any], reads_reboot: bool) -> None:
    """
    Raise ConfigError if ``pillar={...}`` limits a run in a way that would be lost, so that the run reached more machines.

    ``reads_reboot`` says whether the caller takes the key ``kubernetes_controller_reboot``, as an orchestration does.
    """
    arguments.refuse_stray_keys(pillar, ARGUMENTS)
    if workflow != Workflow.REBOOT:
        return
    key = f"{PILLAR}_reboot"
    unread = [name for name in ("nodes", "if_required") if name in pillar]
    if reads_reboot and (unread := [name for name in unread if value_at(pillar, key, name) is None]):
        raise ConfigError([f"pillar: a reboot does not read {name} at the top. Write it below {key}." for name in unread])
    if not reads_reboot and (unread or key in pillar):
        raise ConfigError([f"pillar: this command does not read {(unread or [key])[0]} there. Pass arguments as in nodes=w1,w2."])


def parse_reboot(options: object) -> dict[str, Any]:
    """Return the fields of a request for the options of a reboot. Raises ConfigError."""
    parsers = {"nodes": arguments.names, "if_required": arguments.boolean, "sls": arguments.names, "timeout_s": arguments.SECONDS}
    values = _parse_options("reboot", parsers | {name: ARGUMENTS[name] for name in WAVE_ARGUMENTS}, options)
    waves = {name: values.pop(name) for name in WAVE_ARGUMENTS if name in values}
    values.update({name: tuple(values.get(name, ())) for name in ("nodes", "sls")})
    return {"reboot": RebootArguments(**values), **waves}


def parse_restore(options: object) -> dict[str, Any]:
    """Return the fields of a request for the pillar key ``kubernetes_controller_restore``. Raises ConfigError."""
    parsers = {"source": lambda value: value, "confirm": arguments.token, "identity": arguments.text, "signer": arguments.text}
    values = _parse_options("restore", parsers, options)
    source = _parse_options("restore:source", dict.fromkeys(("file", "from", "former"), arguments.text), values.get("source", {}))
    return {"token": values.pop("confirm", None), **values, "source": source}


def parse_worker(options: object) -> WorkerArguments:
    """Parse the options of ``k8s_rollout.worker``. Raises ConfigError. The workflow reports a missing name or address."""
    parsers: dict[str, arguments.Parser] = {"name": arguments.exact_name, "address": address, "server": arguments.https_url}
    return WorkerArguments(**{"name": "", "address": "", **_parse_options("worker", parsers, options)})


def parse_cluster(name: object) -> str | None:
    """Return the cluster that the pillar of a run names. Raises ConfigError."""
    return None if name in (None, "") else str(arguments.parse({CLUSTER: arguments.known_name}, {CLUSTER: name})[CLUSTER])


def _parse_options(key: str, parsers: Mapping[str, arguments.Parser], options: object) -> dict[str, Any]:
    if not isinstance(options, Mapping):
        raise ConfigError([f"{PILLAR}_{key}: expected a dictionary of {', '.join(parsers)}."])
    arguments.refuse_stray_keys(options, parsers)
    # An empty list of names is left to its parser, which refuses it: without `nodes`, all machines are rebooted.
    given = {name: value for name, value in options.items() if value != "" or parsers.get(name) in arguments.LISTS}
    return arguments.parse(parsers, {name: value for name, value in given.items() if value is not None})


def passed(merged: Mapping[str, Any], stored: Mapping[str, Any], typed: Mapping[str, Any]) -> dict[str, Any]:
    """
    Return the part of an orchestration's pillar that its caller passed. Salt merges that into the stored pillar without a trace.

    Only ``typed``, the ``pillar={...}`` of a command line, shows a passed value that equals the stored one.
    """
    return {name: value for name, value in merged.items() if value != stored.get(name) or value == typed.get(name)}


def differences(merged: Mapping[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the overrides that lead from a stored pillar to a merged one."""
    return {
        key: differences(value, stored[key]) if isinstance(value, Mapping) and isinstance(stored.get(key), Mapping) else value
        for key, value in merged.items()
        if key not in stored or value != stored[key]
    }


def with_ignored(pillar: Mapping[str, Any], checks: Sequence[str]) -> Mapping[str, Any]:
    """Return ``pillar={...}`` with the entries of ``ignore=`` added to its ``rollout:ignore``."""
    rollout = pillar.get(PILLAR, {}).get("rollout")
    if not checks or not isinstance(rollout, Mapping | None):  # resolving the pillar reports an invalid section
        return pillar
    rollout = dict(rollout or {})
    given = [] if rollout.get("ignore") in (None, "") else listed(rollout["ignore"])
    rollout["ignore"] = [*given, *(check for check in dict.fromkeys(checks) if check not in given)]
    return {**pillar, PILLAR: {**pillar.get(PILLAR, {}), "rollout": rollout}}


def without_ignored(pillar: Mapping[str, Any]) -> tuple[Mapping[str, Any], list[str]]:
    """Return the rest of ``pillar={...}``, and the entries that ``ignore=`` can pass instead. This undoes ``with_ignored``."""
    checks: list[str] = []
    with suppress(KeyError, TypeError, ValueError):
        checks = arguments.checks(pillar[PILLAR]["rollout"]["ignore"])
    if not checks:
        return pillar, []

    def without(tree: Mapping[str, Any], key: str, *below: str) -> dict[str, Any]:
        rest = without(tree[key], *below) if below else {}
        return {**tree, key: rest} if rest else {name: value for name, value in tree.items() if name != key}

    return without(pillar, PILLAR, "rollout", "ignore"), checks


def validate_overrides(pillar: Mapping[str, Any]) -> None:
    """Raise ConfigError if ``pillar={...}`` has values that would reach no controller."""
    if sections := sorted({*pillar.get(PILLAR, {})} - OVERRIDABLE):
        keys = ", ".join(f"{PILLAR}:{section}" for section in sections)
        message = (
            f"pillar={{...}}: {keys} would not reach the controllers: of the values for one run, they get only those below "
            f"{PILLAR}:rollout. Write it into the pillar. `salt-run k8s_rollout.plan` shows what it changes, and "
            "`salt-run k8s_rollout.rehearse` tries such values without a rollout."
        )
        raise ConfigError([message])
