"""Reads and resolves the master's pillar for one command."""

import functools
import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import salt.loader
import salt.utils.minions

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.minions.formula import Formula
from k8s_core.model.config import resolve
from k8s_core.model.config.parse import clusters, normalise
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.schema import VERSION
from k8s_core.model.config.types import Config
from k8s_core.model.config.validate import consistency
from k8s_core.model.etcd import bootstrap
from k8s_core.system import pillar, rendering, schedules

RECORD_DIR = "/var/log/kubernetes_controller"


def is_deployed(directory: str) -> bool:
    """Tell whether a rollout has begun with this ``pki:directory``."""
    return os.path.exists(os.path.join(directory, bootstrap.FILE))


@dataclass
class Declaration:
    """Reads the pillar and the formula from a command's Salt environments, each only once. It bypasses the pillar cache."""

    opts: Mapping[str, Any]
    saltenv: str | None = None
    pillarenv: str | None = None

    @property
    def environment(self) -> str:
        return self.saltenv or self.opts.get("saltenv") or "base"

    @functools.cached_property
    def formula(self) -> Formula:
        return Formula.read(self.opts, self.environment)

    @functools.cached_property
    def stored(self) -> Mapping[str, Any]:
        """Return the pillar of the master's own ID. Raises ``Unrendered`` with the file and line of each error."""
        # The grain fqdns takes a reverse lookup of each address, and logs an error for each that has no name.
        grains = self.opts.get("grains") or salt.loader.grains({**self.opts, "enable_fqdns_grains": False})
        return self._compile(self.opts["id"], grains)

    def reload(self) -> "Declaration":
        """Return a new declaration, which reads the pillar and the formula again."""
        return Declaration(self.opts, self.saltenv, self.pillarenv)

    def declared(self, cluster: str | None, overrides: Mapping[str, Any] | None = None) -> Any:
        """Return the key ``kubernetes_controller`` of one cluster. Raises ConfigError if it is not clear which one is meant."""
        merged = with_overrides(normalise.of_whole(self.stored), normalise.of_whole(overrides or {}))
        return clusters.declared(merged, cluster, is_deployed)

    def unchecked(self, cluster: str | None) -> Any:
        """Return as much of a cluster's pillar as is known, even if it does not render or conflicts with another cluster's."""
        with suppress(ConfigError):
            return self.declared(cluster)
        return clusters.unchecked(normalise.of_whole(self.stored), cluster)

    def resolve(self, declared: Any) -> Config:
        """Return the configuration of the cluster. Raises ConfigError with every mistake."""
        if self.formula.defaults.get("version") != VERSION:
            raise ConfigError([f"This master has version {VERSION} of the modules. Next: `salt-run saltutil.sync_all`"])
        with pillar.understood():
            config = resolve.resolve(self.formula.defaults, declared, master_id=self.opts["id"])
        roots = [root for roots in (self.opts.get("file_roots") or {}).values() for root in roots]
        if errors := schedules.errors(config) + consistency.served(config, roots, os.path.realpath):
            raise ConfigError(errors)
        return config

    def record_dir(self, cluster: str | None) -> str:
        """
        Return ``rollout:record_dir``, even if the pillar is invalid, so that the record can report the errors.

        Overrides on the command line are ignored. The directory holds the run lock, so a run with another directory would not
        wait for other runs.
        """
        directory = value_at(self.unchecked(cluster), "rollout", "record_dir")
        return directory if isinstance(directory, str) and directory.startswith("/") else RECORD_DIR

    def rendering_errors(self, minion: str) -> list[str]:
        """Return the errors in rendering a minion's pillar, with file and line. Salt hides these details from the minion."""
        try:
            self._compile(minion, self._grains(minion))
        except rendering.Unrendered as exc:
            return exc.errors
        return []

    def of_minion(self, minion: str, saltenv: str, pillarenv: str | None, grains: Mapping[str, Any] | None) -> Mapping[str, Any]:
        """
        Compile the pillar that a minion gets if it asks for these environments now. Raises ``Unrendered``.

        Without ``grains``, those of its last request are taken, if the master keeps them.
        """
        grains = {**(self._grains(minion) if grains is None else grains), "id": minion}
        return rendering.compile_pillar(self.opts, grains, minion, saltenv, pillarenv, warn=False)

    def _grains(self, minion: str) -> Mapping[str, Any]:
        return salt.utils.minions.get_minion_data(minion, self.opts)[1] or {}

    def _compile(self, minion: str, grains: Mapping[str, Any]) -> Mapping[str, Any]:
        return rendering.compile_pillar(self.opts, grains, minion, self.environment, self.pillarenv or self.opts.get("pillarenv"))
