"""
This module keeps a controller's deployed configuration, and chooses the configuration of a job.

Each component has its own copy of the pillar, from the last run that brought it to its declared generation. So a deploy that has
failed halfway, and a plain ``state.apply``, leave a record of what really runs. A component without a copy gets the one that the
master hands out, which is how a reinstalled machine learns it.
"""

import contextlib
import functools
import os
from collections.abc import Iterator, Mapping
from typing import Any

import salt.utils.data

from k8s_core.errors import ConfigError, FormulaError, suppress
from k8s_core.model.config import pillar_copy, reissued
from k8s_core.model.config.derive.certificates import MARK
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import MACHINES, PillarCopy
from k8s_core.model.config.schema import API, ORDER
from k8s_core.model.controllers.status import Edits
from k8s_core.model.runs import needs
from k8s_core.model.runs import view as views
from k8s_core.model.runs.view import DEPLOYED, VIEW, View
from k8s_core.model.util.job import Job
from k8s_core.system import files, rendering, salt_minion, sealed_pillar
from k8s_core.system.salt_minion import ERRORS

DIRECTORY = "var/lib/kubernetes-controller"  # below Salt's root_dir. No pillar key moves it, as it is read before any
PINNED = "pinned"
NOT_PINNED = "this controller does not have the pillar that this deploy began with. Run the deploy again."
Copies = dict[str, PillarCopy]  # by component


def view(job: Job) -> View:
    """Return the view that the master has asked for. Without one, states use the pillar, and functions what is deployed."""
    named: View | None = job.context.get(VIEW) or job.pillar.get(VIEW)
    return named or (DEPLOYED if job.is_function else {"source": "pillar"})


@contextlib.contextmanager
def viewing(job: Job, named: View | None) -> Iterator[None]:
    """Let a function that is no state run use this view."""
    outer, job.context[VIEW] = job.context.get(VIEW), named
    try:
        yield
    finally:
        job.context[VIEW] = outer


def directory(job: Job) -> str:
    return os.path.join(job.opts["root_dir"], DIRECTORY)


def own(job: Job) -> Copies:
    """Return the copies that this controller has stored."""
    return {name: copy for name in ORDER if (copy := _parsed(files.text(_path(job, name))))}


def of_master(job: Job, pillar: Mapping[str, Any]) -> PillarCopy | None:
    """Return the copy that the master has handed out at the end of the last deploy."""
    return _parsed(value_at(salt_minion.opened(job, pillar), pillar_copy.SHARE, pillar_copy.FILE))


def is_unsealed(job: Job, pillar: Mapping[str, Any], share: str) -> bool:
    """Tell whether the master hands out secrets in the clear, although it could seal them. ``share`` is ``pki:pillar``."""
    if not job.has_master or job.opts.get("key_type", "rsa") not in sealed_pillar.KEY_TYPES:
        return False
    if copy := value_at(pillar, pillar_copy.SHARE, pillar_copy.FILE):  # no site's pillar has this file
        return isinstance(copy, str)
    # Before the first deploy. Keys from the site's own pillar are never sealed, so they alone prove nothing.
    handed_out = pillar.get(share)
    if not isinstance(handed_out, Mapping) or MARK not in handed_out:  # only the master puts that file there
        return False
    contents = handed_out.values()
    return not any(map(sealed_pillar.is_sealed, contents)) and any("PRIVATE KEY" in str(content) for content in contents)


def copies(job: Job, pillar: Mapping[str, Any]) -> Copies:
    """Return the deployed configuration of each component for which one is known. Only the master knows the machines."""
    known = own(job)
    if common := of_master(job, pillar):
        known = {name: copy.taking(common, MACHINES) for name, copy in (dict.fromkeys(ORDER, common) | known).items()}
    return {name: reissued.taken(copy, pillar) for name, copy in known.items()}


def of_job(job: Job, pillar: Mapping[str, Any]) -> Copies:
    """Return the stored copies that this job is to use in place of the pillar, by component. Raises ConfigError."""
    if view(job)["source"] == "deployed":
        return {name: edited(job, copy, pillar) for name, copy in copies(job, pillar).items()}
    if "run" not in view(job):
        return {}
    if not (document := pinned(job)):
        raise ConfigError([NOT_PINNED])
    return dict.fromkeys(ORDER, pillar_copy.stored(document))


def edited(job: Job, copy: PillarCopy, pillar: Mapping[str, Any]) -> PillarCopy:
    """Return a deployed configuration with the keys that this job's command needs. Raises ConfigError."""

    def present() -> PillarCopy:
        if ERRORS in pillar:
            raise ConfigError(rendering.faults(pillar))
        return pillar_copy.of(pillar, {})

    return views.edited(copy, view(job), present)


def referenced(job: Job, key: str, component: str = API) -> Any:
    """Return the value of a pillar key that a component refers to; None if there is none."""
    known = of_job(job, job.pillar)
    pillar = known[component].pillar if component in known else dict(salt_minion.opened(job, job.pillar))
    return salt.utils.data.traverse_dict_and_list(pillar, key)


def common(known: Copies) -> PillarCopy:
    """Return the copy for all that is no component, such as objects. That is rolled out together with the API server."""
    return known.get(API) or next(iter(known.values()))


def store(job: Job, name: str, copy: PillarCopy) -> None:
    """Store a component's deployed configuration. Raises OSError."""
    if files.text(path := _path(job, name)) != (text := pillar_copy.dumps(copy)):
        os.makedirs(directory(job), mode=0o700, exist_ok=True)
        files.write(path, text)


def pin(job: Job, copy: PillarCopy, facts: Mapping[str, Any]) -> None:
    """Keep the pillar for the rest of this job's deploy, with the ``facts`` by which the master verifies it."""
    try:
        os.makedirs(directory(job), mode=0o700, exist_ok=True)
        files.write(_path(job, PINNED), pillar_copy.dumps({"run": view(job)["run"], "facts": facts, **vars(copy)}))
    except OSError as exc:
        raise FormulaError(f"Cannot keep the pillar for this deploy: {files.explain(exc)}") from exc


def pinned(job: Job) -> dict[str, Any]:
    """Return what ``pin`` has kept for this job's deploy; {} if there is nothing."""
    document = _document(files.text(_path(job, PINNED))) if "run" in view(job) else {}
    return document if document.get("run") == view(job).get("run") else {}


def edits(job: Job, pillar: Mapping[str, Any]) -> Edits:
    """Compare this controller's present pillar with what is deployed here, and with what the master takes to be deployed."""
    present = None
    with suppress(ConfigError):
        present = None if ERRORS in pillar else pillar_copy.of(pillar, {})
    return needs.edits(present, [*own(job).values()], of_master(job, pillar))


def _parsed(text: object) -> PillarCopy | None:
    document = _document(text) if isinstance(text, str) else {}
    return pillar_copy.stored(document) if document else None


@functools.lru_cache(maxsize=len(ORDER) + 2)  # one job asks for the same copies many times
def _document(text: str) -> dict[str, Any]:
    """Parse a stored copy. A damaged one counts as missing, so that the master's takes its place."""
    with suppress(ValueError):
        document = pillar_copy.loads(text or "{}")
        is_whole = all(isinstance(value_at(document, key), dict) for key in ("pillar", "defaults"))
        return document if is_whole else {}
    return {}


def _path(job: Job, name: str) -> str:
    return os.path.join(directory(job), f"{name}.json")
