"""Ask the cluster what ``model.checks.levels`` has to know of its namespaces and its admission of pods."""

import functools
import itertools
import urllib.parse
from collections.abc import Sequence

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients.apiserver import ApiError, Client
from k8s_core.machine.generation import difference, enforcement
from k8s_core.model.checks.levels import Admission
from k8s_core.model.checks.pod_security import Object
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.types import Component
from k8s_core.model.objects.documents import Manifest
from k8s_core.model.util.job import Job

MAX_TRIED = 200  # workloads in one job. Pod Security's refusal of a further one shows when its pods are awaited
VIOLATION = "violates PodSecurity"
# Earlier plugins refuse a pod for an account or a class that its file has yet to create.
REFERENCES = ("serviceAccountName", "serviceAccount", "priorityClassName")


def admission(job: Job, api: Component, client: Client | None, declared: Sequence[Manifest]) -> Admission:
    """Return how the declared API server will admit pods. Without a ``client``, there is no cluster yet."""
    tried = itertools.count()

    @functools.cache
    def stored(namespace: str) -> Object | None:
        return client.find(_path(namespace)) if client else None

    @functools.cache
    def is_live() -> bool:
        """Tell whether the running API server answers for the declared one."""
        with suppress(FormulaError):
            return not difference.differences(job.bind(api))
        return False

    def refuses(namespace: str, template: Object) -> bool:
        return client is not None and next(tried) < MAX_TRIED and is_live() and _refuses(client, namespace, template)

    return Admission(enforcement.default_level(api), declared, stored, refuses)


def _refuses(client: Client, namespace: str, template: Object) -> bool:
    """Create a pod as a dry run, and tell whether Pod Security refuses it. Other errors are for the real request to report."""
    if not isinstance(spec := template.get("spec"), dict):
        return False
    metadata = {key: value_at(template, "metadata", key) for key in ("labels", "annotations")}
    pod = {"metadata": {"name": "probe", **metadata}, "spec": {key: spec[key] for key in spec if key not in REFERENCES}}
    try:
        client.call(f"{_path(namespace)}/pods?dryRun=All", "POST", pod)
    except ApiError as exc:
        log_ignored(exc)
        return exc.status == 403 and VIOLATION in exc.reason
    return False


def _path(namespace: str) -> str:
    return f"/api/v1/namespaces/{urllib.parse.quote(namespace, safe='')}"
