"""Functions of release 0.1.0 whose arguments or results differ from those of the core. All others call the core directly."""

import glob
import os
from collections.abc import Callable, Iterable
from typing import Any

from cryptography.hazmat.primitives import hashes

from k8s_core.errors import FormulaError
from k8s_core.machine.etcd import leader
from k8s_core.machine.generation import build, disk, store
from k8s_core.machine.preflight import accepted
from k8s_core.model.config.parse import merge, normalise
from k8s_core.model.config.sections import Declared
from k8s_core.model.config.types import Component
from k8s_core.model.config.validate import consistency
from k8s_core.model.pki import pem
from k8s_core.model.util import messages
from k8s_core.model.util.job import Job
from k8s_core.system import pillar, processes
from k8s_core.system.pki import expiry


def component(job: Job, component: Component | str) -> Component:
    """Return an entry of ``k8s_config.load()["components"]``, given the entry itself or its name."""
    if not isinstance(component, str):
        return job.bind(component)
    components = pillar.valid(job, fresh=True)["components"]
    if component not in components:
        raise FormulaError(f"No component {component} is declared on this controller{messages.nearest(component, components)}.")
    return components[component]


def own_keywords(keywords: dict[str, Any]) -> dict[str, Any]:
    """Return the keyword arguments of a call without the ``__pub_*`` ones that Salt adds."""
    return {name: value for name, value in keywords.items() if not name.startswith("__")}


def unknown_flags(binary: str, flags: Iterable[str]) -> dict[str, str | None]:
    known = accepted.options(binary)["flags"]
    unknown = [flag for flag in flags if flag not in known and not accepted.is_hidden(binary, flag)]
    return {flag: messages.closest(flag, known) or None for flag in unknown}


def fingerprint(text: str) -> str:
    return pem.certificates(text)[0].fingerprint(hashes.SHA256()).hex()


def certificate_ends(directory: str, within_days: float | None) -> dict[str, str]:
    # Scripts read the leading number of days, which expiry.describe leaves out once a certificate has expired.
    return {
        file: expiry.describe(end) if end["days"] is None else f"{end['days']} days, until {end['until']} ({end['subject']})"
        for file, end in expiry.ends(directory, within_days).items()
    }


def process(name: str) -> dict[str, Any]:
    substate = processes.systemctl("show", f"{name}.service", "--value", "-p", "SubState").strip()
    facts = {key: value for key, value in processes.of_unit(name)._asdict().items() if key not in ("masked", "drop_ins")}
    return {**facts, "substate": substate or "unknown"}


def merged_pillar(defaults: dict[str, Any], declared: dict[str, Any], facts: dict[str, Any] | None) -> tuple[Declared, list[str]]:
    declared, unread = normalise.read(declared)
    config, incomplete = merge.over(defaults, normalise.without(declared, unread))
    errors = normalise.sentences(unread, incomplete, consistency.of_keys(config))
    return config, errors or (consistency.of_controller(config, facts, is_declared=True) if facts else [])


def is_etcd_leader(job: Job) -> bool:
    component = pillar.components(job).get("etcd")
    return component is not None and leader.leads(component)


def is_intact(home: str, name: str) -> bool:
    contents = disk.read(os.path.join(home, "generations", name))
    return bool(contents) and disk.is_intact(contents, name)


def prune_generations(home: str, keep: int) -> list[str]:
    paths = _removed(f"{glob.escape(home)}/generations/*", lambda: store.prune(home, keep))
    return [os.path.basename(path) for path in paths]


def sweep_drafts() -> list[str]:
    return _removed(f"{build.DRAFT}-*", build.sweep_drafts)


def _removed(pattern: str, remove: Callable[[], None]) -> list[str]:
    """Call ``remove`` and return the paths matching ``pattern`` that are gone afterwards."""
    paths = sorted(glob.glob(pattern, recursive=True))
    remove()
    return [path for path in paths if not os.path.lexists(path)]
