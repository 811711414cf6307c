"""This module decides which configuration a command works from, and which pending edits it needs."""

import re
from collections.abc import Callable, Collection, Iterable
from typing import Any

from k8s_core.model.config import reissued
from k8s_core.model.config.derive import releases
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import CONTROLLERS, PINS, Edit, Path, PillarCopy, leaves, overlaps
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import Edits
from k8s_core.model.keys import configuration
from k8s_core.model.runs.request import Request, Workflow

ISSUER: Path = (PILLAR, "apiserver", "settings", "service-account-issuer")
ENCRYPTION: Path = (PILLAR, "encryption")
ETCD: Path = (PILLAR, "etcd")
BACKUPS: Path = (PILLAR, "backups")
DOWNLOADS: list[Path] = [(PILLAR, "binaries", "mirror"), (PILLAR, "binaries", "ca"), (*ETCD, "mirror")]
OWN_KEYS = {Workflow.ROTATE_ISSUER: ISSUER, Workflow.ROTATE_ENCRYPTION: ENCRYPTION}
SHARED = {ISSUER, ENCRYPTION, *PINS, *PINS.values()}  # the keys whose values are no secret, and the same on all machines
OF_NODES: list[Path] = [(PILLAR, key) for key in ("workers", "pools", "worker", "flannel", "coredns")]
Silent = Callable[[Collection[str]], Collection[str]]  # returns those of some minions that do not respond


def uses_pillar(request: Request) -> bool:
    """Tell whether a command is a deploy, or prepares or tries one. All others work from the deployed configuration."""
    is_takeover = request.workflow is Workflow.ADOPT and not request.finish
    return is_takeover or request.workflow in (Workflow.DEPLOY, Workflow.REHEARSE, Workflow.CONTROLLERS, Workflow.PKI)


def edits(present: PillarCopy | None, own: list[PillarCopy], of_master: PillarCopy | None) -> Edits:
    """Compare a controller's pillar, or None if that cannot be read, with its own copies and with that of the last deploy."""
    known = [copy for number, copy in enumerate(own) if copy not in own[:number]] or [*filter(None, [of_master])]
    if not present:
        return {"pending": [[PILLAR]] if known else [], "applied": [], "keys": [], "has_own": bool(own)}
    pending = [*dict.fromkeys(path for copy in known for path in copy.differences(present))]
    newer = of_master.differences(present) if of_master else []
    return {
        # `state.apply pillar=…` sets overrides in `rollout`.
        "pending": [[*path] for path in pending if path[:2] != (PILLAR, "rollout")],
        "applied": [[*path] for path in newer if not overlaps(path, pending)],
        "keys": [[*path] for copy in known for path in reissued.replaced(copy, present.pillar)],
        "has_own": bool(own),
    }


def applied(reports: Iterable[Edits]) -> set[Path]:
    """Return the keys that ``state.apply`` has deployed on all installed controllers. It changes no node and no kubeconfig."""
    paths = [{tuple(path) for path in report["applied"]} for report in reports if report["has_own"]]
    return {path for path in set.intersection(*paths or [set()]) if path[:2] not in (*OF_NODES, (PILLAR, "admin"))}


def of_machines(minions: Collection[str]) -> list[Path]:
    """Return the keys that declare these machines."""
    return [(PILLAR, section, minion) for minion in minions for section in ("controllers", "workers")]


def of_lost_controllers(deployed: PillarCopy, present: PillarCopy, silent: Silent) -> list[Path]:
    """
    Return the keys of the controllers that are gone or have moved, and of those that take their place.

    A controller that responds stays, unless the pillar names other machines altogether.
    """
    before, after = _section(deployed, "controllers"), _section(present, "controllers")
    omitted = [minion for minion in before if minion not in after] if after else []
    gone = omitted if len(omitted) == len(before) else [*silent(omitted)] if omitted else []
    placed = [minion for minion in after if after[minion] != before.get(minion) and (gone or minion in before)]
    paths = of_machines(gone) + [(*CONTROLLERS, minion) for minion in placed]
    if placed:  # the machines may be in another network now, and of another architecture
        paths += [(PILLAR, "interface"), (PILLAR, "endpoint"), *DOWNLOADS]
        edited = deployed.differences(present)
        paths += [pins for key, pins in PINS.items() if overlaps(pins, edited) and key not in edited]
        paths += [(PILLAR, "workers", name, "address") for name in _section(deployed, "workers") if _is_worker(present, name)]
        paths += _naming(deployed, [before[minion] for minion in before if minion in gone or minion in placed])
    return paths


def of_old_data(deployed: Config, present: Config) -> list[Path]:
    """
    Return the keys with which a restore reads older data.

    These are further encryption keys, the managed etcd that replaces an external one, and a downgrade that is overridden.
    """
    paths = [ENCRYPTION] if _only_reads_more(deployed["encryption"], present["encryption"]) else []
    if present["etcd"]["managed"] and not deployed["etcd"]["managed"]:
        paths.append(ETCD)
    for path, pins in PINS.items() if "downgrade" in deployed["rollout"]["ignore"] else ():
        before, after = (releases.minor(value_at(config, *path[1:])) for config in (deployed, present))
        if after < before:
            paths += [path, pins]
    return paths


def of_stopped_upgrade(copies: tuple[PillarCopy, PillarCopy], deployed: Config, present: Config) -> list[Edit]:
    """
    Return the edits with which an overridden downgrade takes back an upgrade that has stopped before the master recorded it.

    ``copies`` are the sources of both configurations.
    """
    edits = list[Edit]()
    for path, pins in PINS.items() if "downgrade" in deployed["rollout"]["ignore"] else ():
        source = next((copy for copy in copies if value_at(copy.pillar, *path)), None)
        if source and releases.minor(value_at(deployed, *path[1:])) == releases.minor(value_at(present, *path[1:])):
            edits += source.edits([path, pins])
    return edits


def _naming(copy: PillarCopy, addresses: Collection[object]) -> list[Path]:
    """Return the settings of etcd and of backups whose values name one of these addresses."""
    patterns = [re.compile(rf"(?<![\w.]){re.escape(str(address))}(?![\w.])") for address in addresses]
    values = {path: text for path, text in leaves(copy.pillar).items() if overlaps(path, [(*ETCD, "settings"), BACKUPS])}
    return [path for path, text in values.items() if any(pattern.search(text) for pattern in patterns)]


def _only_reads_more(before: list[Any], after: list[Any]) -> bool:
    old, new = configuration.flat(before), configuration.flat(after)
    if old == new or old.keys() != new.keys():
        return False
    return all(new[name][0] == pairs[0] and all(pair in new[name] for pair in pairs) for name, pairs in old.items())


def _section(copy: PillarCopy, key: str) -> dict[str, Any]:
    section = value_at(copy.declared, key)
    return section if isinstance(section, dict) else {}


def _is_worker(copy: PillarCopy, name: str) -> bool:
    return isinstance(_section(copy, "workers").get(name), dict)
