"""
This module derives a configuration for a cluster of which no deployed one is known.

That is so until the first deploy after an update from release 1.3.0 or earlier, and on a new master. The pillar is then corrected
by what is known for certain. Commands change no component that still differs from the result.
"""

from collections.abc import Mapping

from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import CONTROLLERS, PINS, Edit, Path, PillarCopy
from k8s_core.model.config.schema import PILLAR


def with_controllers(copy: PillarCopy, controllers: Mapping[str, str]) -> PillarCopy:
    """Return a copy with the controllers that the cluster has. It is unchanged if they are not known."""
    if not controllers or not isinstance(copy.declared, dict):
        return copy
    # The cluster mark is sorted by name, whereas the pillar's order is that of the flag etcd-servers.
    declared = value_at(copy.declared, "controllers")
    listed = [minion for minion in declared if minion in controllers] if isinstance(declared, dict) else []
    order = listed if len(listed) == len(controllers) else [*controllers]
    return copy.edited([{"path": [*CONTROLLERS], "value": {minion: controllers[minion] for minion in order}}])


def with_release(copy: PillarCopy, key: Path, release: str | None) -> PillarCopy:
    """Return a copy with a release that runs. The pins of another release are left out."""
    if not release or value_at(copy.pillar, *key) in (None, release):
        return copy
    edits: list[Edit] = [{"path": [*key], "value": release}, {"path": [*PINS[key]]}]
    return copy.edited(edits)


def least(controllers: Mapping[str, str], has_etcd: bool, defaults: Mapping[str, object]) -> PillarCopy:
    """Return the formula's defaults for these controllers. That is enough to replace certificates, and for nothing else."""
    return PillarCopy({PILLAR: {"controllers": dict(controllers), "etcd": {"managed": has_etcd}}}, dict(defaults))
