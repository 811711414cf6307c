"""Reads and resolves the master's pillar, or the deployed configuration in its place, for one command."""

import functools
import hashlib
import os
import pathlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import salt.fileserver
import salt.loader
import salt.utils.minions

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.minions import deployment
from k8s_core.master.minions.formula import Formula
from k8s_core.model.config import pillar_copy, resolve
from k8s_core.model.config.parse import clusters, normalise
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.pillar_copy import PillarCopy
from k8s_core.model.config.schema import PILLAR, VERSION
from k8s_core.model.config.types import Config
from k8s_core.model.config.validate import consistency
from k8s_core.model.etcd import bootstrap
from k8s_core.model.keys import succession
from k8s_core.system import pillar, rendering, schedules
from k8s_core.system.pki import key_history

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
    _deployed: dict[str | None, PillarCopy | None] = field(default_factory=dict, repr=False)
    targets: set[rendering.TopEntry] = field(default_factory=set, repr=False)  # of top.sls, in the pillars compiled so far

    @property
    def present(self) -> "Declaration":
        """Return the declaration that has the pillar as it is now."""
        return self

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
        try:
            return clusters.unchecked(normalise.of_whole(self.stored), cluster)
        except rendering.Unrendered:
            return clusters.places(cluster) if cluster and clusters.NAME.fullmatch(cluster) else {}

    def copy(self, cluster: str | None, defaults: Mapping[str, Any] | None = None) -> PillarCopy:
        """Return a copy of one cluster's pillar, without a run's overrides. Raises ConfigError as ``declared`` does."""
        declared, own = self.declared(cluster), clusters.pillar_of(self.stored, cluster)
        return pillar_copy.of({**with_overrides(self.stored, own), PILLAR: declared}, defaults or {})

    def names(self) -> list[str]:
        """Return the names of all clusters, also of a deployed one that the pillar has lost; "" for a cluster without one."""
        known = deployment.indexed(self.opts)
        try:
            declared = clusters.names(self.stored)
        except ConfigError:
            return [*known] or [""]
        lost = [name for name in known if name not in declared]
        places = {self.directory(name) for name in declared} if lost else ()
        return [*declared, *(name for name in lost if known[name] not in places)] or [""]

    def name(self, cluster: str | None) -> str:
        """Return the name of the cluster that a command means, if it can be told."""
        return cluster or (names[0] if len(names := self.names()) == 1 else "")

    def directory(self, cluster: str | None) -> str:
        """Return the ``pki:directory`` that the pillar names, even if it is invalid."""
        directory = value_at(self.unchecked(cluster), "pki", "directory")
        return directory if isinstance(directory, str) and directory.startswith("/") else clusters.ROOT_DIR

    def deployed(self, cluster: str | None) -> PillarCopy | None:
        """Return a cluster's deployed configuration as this command first found it; None if there is none."""
        if cluster not in self._deployed:
            directory = deployment.indexed(self.opts).get(self.name(cluster)) or self.directory(cluster)
            self._deployed[cluster] = deployment.read(directory)
        return self._deployed[cluster]

    def fixed(self, cluster: str | None, copy: PillarCopy) -> "Declaration":
        """Return the declaration that has this copy in place of a cluster's pillar."""
        return _Fixed(self.present, cluster, copy)

    def in_force(self, cluster: str | None) -> "Declaration":
        """Return the declaration with a cluster's deployed configuration, or with the pillar if there is none."""
        return self.fixed(cluster, deployed) if (deployed := self.deployed(cluster)) else self

    def resolve(self, declared: Any) -> Config:
        """Return the configuration of the cluster. Raises ConfigError with every mistake."""
        if self.formula.defaults.get("version") != VERSION:
            raise ConfigError([f"This master has version {VERSION} of the modules. Next: `salt-run saltutil.sync_all`"])
        return self._with_successors(self.formula.defaults, declared)

    def _with_successors(self, defaults: dict[str, Any], declared: Any) -> Config:
        return succession.resolved(
            functools.partial(self._resolve, defaults),
            declared,
            lambda config: key_history.read(config["pki"]["directory"]).successors,
        )

    def _resolve(self, defaults: dict[str, Any], declared: Any) -> Config:
        with pillar.understood():
            config = resolve.resolve(defaults, declared, master_id=self.opts["id"])
        roots = [root for roots in (self.opts.get("file_roots") or {}).values() for root in roots]
        if errors := schedules.errors(config) + consistency.served(config, roots, os.path.realpath):
            raise ConfigError(errors)
        return config

    def record_dir(self, cluster: str | None) -> str:
        """
        Return ``rollout:record_dir``, even if the pillar is invalid, so that the record can report the errors.

        Overrides on the command line are ignored. The directory holds the run lock, so a run with another directory would not
        wait for other runs. For the same reason, an edit of that key waits for a deploy, unless the directory was moved.
        """
        if deployed := self.deployed(cluster):
            directory = value_at(deployed.declared, "rollout", "record_dir") or RECORD_DIR
            if os.path.isdir(directory):
                return str(directory)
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
        return rendering.compile_pillar(self.opts, grains, minion, saltenv, pillarenv, warn=False, targets=self.targets)

    def of_controller(self, minion: str) -> Mapping[str, Any]:
        """Return a minion's present pillar in this command's environments; {} if it does not render."""
        with suppress(rendering.Unrendered):
            return self.of_minion(minion, self.environment, self.pillarenv or self.opts.get("pillarenv"), None)
        return {}

    def file_digest(self, source: str, saltenv: str) -> str:
        """Return the SHA-256 of a file on Salt's file server; "" if it is not there."""
        data = self.file_content(source, saltenv)
        return "" if data is None else hashlib.sha256(data).hexdigest()

    def file_content(self, source: str, saltenv: str) -> bytes | None:
        """Return a file of Salt's file server; None if it is not there."""
        path, _, named = source.removeprefix("salt://").partition("?saltenv=")
        location = self._file_server.find_file(path, named or saltenv)["path"]
        return pathlib.Path(location).read_bytes() if location else None

    @functools.cached_property
    def _file_server(self) -> Any:
        return salt.fileserver.Fileserver(self.opts)

    def _grains(self, minion: str) -> Mapping[str, Any]:
        return salt.utils.minions.get_minion_data(minion, self.opts)[1] or {}

    def _compile(self, minion: str, grains: Mapping[str, Any]) -> Mapping[str, Any]:
        pillarenv = self.pillarenv or self.opts.get("pillarenv")
        return rendering.compile_pillar(self.opts, grains, minion, self.environment, pillarenv, targets=self.targets)


class _Fixed(Declaration):
    """Has a stored copy in place of one cluster's pillar and of the formula's defaults."""

    def __init__(self, present: Declaration, cluster: str | None, copy: PillarCopy) -> None:
        super().__init__(present.opts, present.saltenv, present.pillarenv)
        self._present, self._cluster, self._copy = present, cluster, copy

    @property
    def present(self) -> Declaration:
        return self._present

    @functools.cached_property
    def formula(self) -> Formula:
        return self._present.formula

    @functools.cached_property
    def stored(self) -> Mapping[str, Any]:
        if not self._cluster:
            return self._copy.pillar
        others: Mapping[str, Any] = {}
        with suppress(ConfigError):
            others = {name: clusters.pillar_of(self._present.stored, name) for name in clusters.names(self._present.stored)}
        return {clusters.CLUSTERS: {**others, self._cluster: self._copy.pillar}}

    def declared(self, cluster: str | None, overrides: Mapping[str, Any] | None = None) -> Any:
        once = normalise.of_whole(overrides or {})
        return with_overrides({PILLAR: self._copy.declared}, {PILLAR: once[PILLAR]} if once.get(PILLAR) else {})[PILLAR]

    def resolve(self, declared: Any) -> Config:
        return self._with_successors(self._copy.present_defaults, declared)

    def name(self, cluster: str | None) -> str:
        return self._present.name(cluster)

    def deployed(self, cluster: str | None) -> PillarCopy | None:
        return self._present.deployed(cluster)

    def record_dir(self, cluster: str | None) -> str:
        return self._present.record_dir(cluster)

    def of_controller(self, minion: str) -> Mapping[str, Any]:
        return self._present.of_controller(minion)
