"""
The pillar of a simulated cluster, and the configuration that its controllers take from it or from their stored copies.

tests/functional/test_deployed.py has the controllers' real code.
"""

import copy
import functools
import json
from types import SimpleNamespace
from unittest import mock

import yaml

from k8s_core.errors import ConfigError
from k8s_core.master.minions import declaration, deployment
from k8s_core.master.state import cluster as cluster_state
from k8s_core.model.config import assumed, pillar_copy, resolve
from k8s_core.model.config.parse.clusters import CLUSTERS
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.pillar_copy import ETCD_RELEASE, MACHINES, RELEASE, PillarCopy
from k8s_core.model.config.schema import API, ORDER, PILLAR
from k8s_core.model.config.sections import TABLE
from k8s_core.model.etcd import bootstrap
from k8s_core.model.keys import succession
from k8s_core.model.runs import needs
from k8s_core.model.runs import view as views
from k8s_core.system import rendering
from tests.support import ROOT

DEFAULTS = TABLE.completed(yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text()))
FORMULA = SimpleNamespace(
    saltenv="base",
    sealer="",
    minion_digests={},
    defaults=DEFAULTS,
    matches=lambda digests: True,
    install=lambda transport, nodes: [],
)
UNRENDERED = "/srv/pillar/cluster.sls, line 3: a tab, where YAML allows only spaces."


class Pillar(declaration.Declaration):
    """The master's view of the pillar, which all machines share. Like the real one, it reads its own pillar only once."""

    formula = FORMULA

    def __init__(self, cluster):
        super().__init__(cluster.opts)
        self.cluster = cluster

    @functools.cached_property
    def stored(self):
        pillar, name = self.of_minion("master"), self.cluster.name
        return {CLUSTERS: {name: pillar}} if name else pillar

    def of_minion(self, minion, *_):
        if self.cluster.is_unrendered:
            raise rendering.Unrendered([UNRENDERED])
        return self.cluster.whole_pillar

    def reload(self):
        return Pillar(self.cluster)

    def unchecked(self, cluster):
        """The simulation's directories stand for the default ones, which the master knows without a pillar."""
        if not self.cluster.is_unrendered:
            return super().unchecked(cluster)
        return {"pki": {"directory": str(self.cluster.directory)}, "backups": {"sets": str(self.cluster.state / "sets")}}

    def directory(self, cluster):
        return str(self.cluster.directory)

    def record_dir(self, cluster):
        return str(self.cluster.state)

    def file_content(self, source, saltenv):
        return str(self.cluster.add_on.declared).encode()


def resolved(declared):
    """Return the cluster's configuration, which the caller must not change."""
    return _resolved(json.dumps(declared))


@functools.lru_cache(maxsize=64)
def _resolved(text):
    return resolve.resolve(DEFAULTS, json.loads(text), master_id="master")


def cached():
    """Let the master resolve each pillar only once, and ask no program about a schedule."""
    return mock.patch.object(declaration.Declaration, "_resolve", lambda _, defaults, own: copy.deepcopy(resolved(own)))


def move(cluster, former):
    """Let the stored copies of a copied cluster name its own directories."""

    def moved(text):
        return text.replace(str(former), str(cluster.directory))

    for path in [*cluster.directory.glob(deployment.FILE), *cluster.directory.glob(f"hosts/*/{pillar_copy.SHARE}/*")]:
        path.write_text(moved(path.read_text()))
    for path in cluster.state.glob("cache/*/.deployed/*"):
        path.write_text(moved(path.read_text()))
    for machine in cluster.machines.values():
        machine.deployed = {name: _stored(moved(pillar_copy.dumps(own))) for name, own in machine.deployed.items()}
        machine.settings = json.loads(moved(json.dumps(machine.settings)))


def present(cluster):
    if cluster.is_unrendered:
        raise ConfigError([UNRENDERED])
    return _copy(json.dumps(cluster.whole_pillar))


@functools.lru_cache(maxsize=16)
def _copy(text):
    return pillar_copy.of(json.loads(text), DEFAULTS)


def of_master(cluster, node):
    path = cluster.directory / "hosts" / node / pillar_copy.SHARE / pillar_copy.FILE
    return _stored(path.read_text()) if path.exists() else None


@functools.lru_cache(maxsize=16)
def _stored(text):
    return pillar_copy.stored(pillar_copy.loads(text))


def known(cluster, node, component):
    """Return the copy that a job uses for a component; None if it has to assume one."""
    machine, view = cluster.machines[node], cluster.view
    if view["source"] == "pillar":
        if "run" in view and machine.pinned[0] != view["run"]:
            machine.pinned = view["run"], present(cluster)
        return machine.pinned[1] if "run" in view else present(cluster)
    common = of_master(cluster, node)
    if not (own := machine.deployed.get(component, common)):
        return None
    return views.edited(own.taking(common, MACHINES) if common else own, view, lambda: present(cluster))


def is_assumed(cluster, node, component):
    return not known(cluster, node, component)


def config(cluster, node, component):
    """Return a component's configuration, with the successors of keys that the controller's cluster mark names."""
    own, mark = _config(cluster, node, component), bootstrap.parsed(cluster.share(node).get(bootstrap.FILE))
    successors = mark.get(succession.IN_MARK, {}).get("successors", {})
    return {**own, "encryption": succession.followed(own["encryption"], successors)}


def _config(cluster, node, component):
    if own := known(cluster, node, component):
        return resolved(own.declared)
    mark, live = cluster_state.read(str(cluster.directory)), cluster.machines[node].live
    try:
        own = assumed.with_controllers(present(cluster), bootstrap.controllers(mark))
        for key, name in ((RELEASE, API if component == "etcd" else component), (ETCD_RELEASE, "etcd")):
            own = assumed.with_release(own, key, live[name].release if name in live else None)
        return resolved(views.edited(own, cluster.view, lambda: present(cluster)).declared)
    except ConfigError:
        if not cluster.view.get("is_renewal"):
            raise
        return resolved(assumed.least(bootstrap.controllers(mark), bool(mark.get("members")), DEFAULTS).declared)


def errors(cluster, node):
    try:
        config(cluster, node, API)
    except ConfigError as exc:
        return exc.errors
    return []


def keep(cluster, node, components, overrides=None):
    stage = {key: value for key, value in (overrides or {}).items() if key != "rollout"}
    for name in components:
        if own := known(cluster, node, name):
            cluster.machines[node].deployed[name] = PillarCopy(with_overrides(own.pillar, {PILLAR: stage}), DEFAULTS)


def is_kept(cluster, node):
    return all(known(cluster, node, name) in (None, cluster.machines[node].deployed.get(name)) for name in ORDER)


def edits(cluster, node):
    own = [*cluster.machines[node].deployed.values()]
    return needs.edits(None if cluster.is_unrendered else present(cluster), own, of_master(cluster, node))
