"""This module derives a configuration for a cluster that has no deployed one: on a new master, or after release 1.3.0."""

import os

from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.pki import shares
from k8s_core.master.state import cluster as cluster_state
from k8s_core.master.state import restoring
from k8s_core.model.config import assumed
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import WORKERS, PillarCopy
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs.request import Request
from k8s_core.system.pki import tree

PLACES = (("pki", "directory"), ("pki", "file_tree"), ("backups", "sets"), ("rollout", "record_dir"))  # on the master


def of_pillar(request: Request, present: Declaration) -> PillarCopy:
    """Return the pillar with the machines that the cluster is known to have. Raises ConfigError."""
    copy = present.copy(request.cluster, present.formula.defaults)
    directory = present.directory(request.cluster)
    if (mark := cluster_state.read(directory)).get("state") != bootstrap.FOUNDED or not isinstance(copy.declared, dict):
        return copy
    # A restore has confirmed other controllers, which the cluster mark gets only at its end.
    plan = restoring.plan(str(value_at(copy.declared, "backups", "sets") or copy.defaults["backups"]["sets"]))
    is_restoring = plan.get("state") == restoring.BEGUN or mark.get("members") == {}
    copy = assumed.with_controllers(copy, plan.get("controllers", {}) if is_restoring else bootstrap.controllers(mark))
    declared = value_at(copy.pillar, *WORKERS)
    new = [name for name in declared if not _has_files(directory, name)] if isinstance(declared, dict) else []
    copy = copy.edited([{"path": [*WORKERS, name]} for name in new])
    present.resolve(copy.declared)
    return copy


def _has_files(directory: str, minion: str) -> bool:
    return os.path.isdir(os.path.join(directory, tree.HOSTS, minion, shares.KEY))


def guessed(request: Request, present: Declaration) -> PillarCopy | None:
    """Return the least configuration with which the certificates of an existing cluster can be renewed."""
    mark, unchecked = cluster_state.read(present.directory(request.cluster)), present.unchecked(request.cluster)
    if not bootstrap.controllers(mark):
        return None
    places = {path: value for path in PLACES if isinstance(value := value_at(unchecked, *path), str) and value.startswith("/")}
    least = assumed.least(bootstrap.controllers(mark), bool(mark.get("members")), present.formula.defaults)
    return least.edited([{"path": [PILLAR, *path], "value": value} for path, value in places.items()])
