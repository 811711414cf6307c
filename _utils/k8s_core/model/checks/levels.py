"""This module finds the workloads in files of manifests whose pods need a higher Pod Security level than their namespace has."""

import functools
import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from k8s_core.model.checks import pod_security
from k8s_core.model.checks.pod_security import LABEL, Object
from k8s_core.model.config.derive.pod_security import BASELINE, EXEMPT, PRIVILEGED
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.objects.documents import Manifest
from k8s_core.model.util import grouping, messages

RESTRICTED, NAMED = "restricted", 5


@dataclass(frozen=True)
class Admission:
    """Holds what is known of how the cluster will admit pods when the files are applied."""

    default: str  # the level of a namespace without a label; "" unless the formula's admission configuration sets it
    declared: Sequence[Manifest]  # the objects of all files and of the pillar
    stored: Callable[[str], Object | None]  # returns the cluster's Namespace of that name
    refuses: Callable[[str, Object], bool]  # tells whether the API server's Pod Security refuses a pod in a stored namespace

    def declaration(self, namespace: str) -> Manifest | None:
        """Return the object that gives a namespace its labels. An entry's key ``namespace`` gives none."""
        return self._declarations.get(namespace)

    @functools.cached_property
    def _declarations(self) -> dict[str, Manifest]:
        return {own.name: own for own in reversed(self.declared) if own.kind == "Namespace" and not own.is_implied}


def faults(manifests: Iterable[Manifest], admission: Admission) -> dict[str, str]:
    """Return an error for each file with such workloads. It names the label that allows them, for each namespace."""
    workloads = grouping.by_key(((own.entry, own.namespace), own) for own in manifests if own.is_workload)
    errors = [(entry, _fault(namespace, group, admission)) for (entry, namespace), group in workloads.items()]
    return {entry: " ".join(texts) for entry, texts in grouping.by_key(pair for pair in errors if pair[1]).items()}


def _fault(namespace: str, workloads: Sequence[Manifest], admission: Admission) -> str:
    """Return the error for the workloads of one file in one namespace; "" if it allows them, or if that is not known."""
    if admission.default == BASELINE and namespace == EXEMPT:
        return ""
    stored, declaration = admission.stored(namespace), admission.declaration(namespace)
    present = pod_security.level_of(stored)
    label = pod_security.level_of(declaration.body if declaration else None) or present
    level = label or admission.default
    if level == PRIVILEGED:
        return ""
    needs = {own.label: pod_security.beyond_baseline(_template(own)) for own in workloads}
    refused = {name for name in needs if needs[name] and admission.default}
    # The level restricted is often met only through a mutating policy, and the operator's own configuration may exempt a pod.
    if stored and label == present and (level == RESTRICTED or not admission.default):
        refused |= {own.label for own in workloads if admission.refuses(namespace, _template(own))}
    if not refused:
        return ""
    enough = PRIVILEGED if any(needs[name] for name in refused) else BASELINE
    names = [f"{name} ({', '.join(needs[name])})" if needs[name] else name for name in needs if name in refused]
    return (
        f"{messages.some(names, NAMED)}: the Pod Security level of the namespace {namespace} allows no such pods. To allow them, "
        f"give it the label {LABEL}={enough}{_how(namespace, enough, declaration, bool(stored))}."
    )


def _how(namespace: str, level: str, declaration: Manifest | None, exists: bool) -> str:
    """Return the end of a sentence that says where to put the label, so that no deploy takes it back."""
    if declaration and (pod_security.level_of(declaration.body) or not exists):
        return f" in objects:{declaration.entry}, {declaration.place}" if declaration.place else f" in {declaration.entry}"
    if exists:
        return f": `kubectl label --overwrite namespace {shlex.quote(namespace)} {LABEL}={level}`"
    body = f"{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}, labels: {{{LABEL}: {level}}}}}}}"
    return f", with this entry in `objects`: `{namespace}-namespace: {body}`"


def _template(workload: Manifest) -> dict[str, Any]:
    """Return what a workload's pods are made of."""
    paths = {"Pod": (), "CronJob": ("spec", "jobTemplate", "spec", "template")}
    template = value_at(workload.body, *paths.get(workload.kind, ("spec", "template")))
    return template if isinstance(template, dict) else {}
