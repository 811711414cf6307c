"""These states maintain the Kubernetes objects that a cluster needs from its installer."""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import suppress
from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import cluster_info as discovery
from k8s_core.machine.cluster import manifests, objects
from k8s_core.machine.generation import difference
from k8s_core.model.config.types import Instance
from k8s_core.model.objects import outcome
from k8s_core.system import pillar
from k8s_core.system.loader import JOB, Outcome, state


@state()
def applied(name: str, api: Instance, document: dict[str, Any]) -> Outcome:
    """
    Ensure that the cluster has ``document``, through this controller's own API server.

    name
        The ID of the state; not used.
    api
        The entry of kube-apiserver in the configuration's ``components``.
    document
        The object (dict); fields that it does not name are left alone.

    .. code-block:: yaml

        API servers may call kubelets:
          k8s_object.applied:
            - api: {{ cfg.components["kube-apiserver"] | json }}
            - document: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, …}
    """
    subject = f"{document.get('kind')} {document.get('metadata', {}).get('name')}"
    try:
        if not (changes := objects.differences(api, document)):
            return {"comment": f"{subject} is as declared."}
        if not JOB.test:
            objects.apply(api, document)
    except (CommandExecutionError, OSError) as exc:
        return _failure(subject, exc)
    return {"changes": changes, "comment": f"{subject} {'would be' if JOB.test else 'was'} applied."}


@state()
def files_applied(name: str, api: Instance) -> Outcome:
    """
    Ensure that the cluster has the objects in the files of the pillar key ``objects``, through this controller's API server.

    name
        The ID of the state; not used.
    api
        The entry of kube-apiserver in the configuration's ``components``.

    .. code-block:: yaml

        The files of manifests are applied:
          k8s_object.files_applied:
            - api: {{ cfg.components["kube-apiserver"] | json }}
    """
    config = pillar.valid(JOB)
    task: outcome.Task = "compare" if JOB.test else "apply"
    try:
        reports = manifests.converge(JOB, api, config, task, None)
    except (CommandExecutionError, OSError) as exc:
        return _failure(", ".join(config["manifests"]), exc)
    errors = [line for report in reports.values() for line in outcome.errors(report)]
    headlines = {key: outcome.headline(key, report, JOB.test) for key, report in reports.items()}
    warnings = [text for report in reports.values() for text in (*report["warnings"], *report["notes"])]
    return {
        "changes": {key: "\n".join(outcome.listing(reports[key])) or text for key, text in headlines.items() if text},
        "comment": "\n".join([*filter(None, headlines.values()), *errors]) or "No object has to change.",
        **({"result": False} if errors else {}),
        **({"warnings": warnings} if warnings else {}),
    }


@state()
def cluster_info(name: str, api: Instance) -> Outcome:
    """
    Ensure that the ConfigMap ``kube-public/cluster-info`` has the CAs of this controller's API server, if it exists.

    name
        The ID of the state; not used.
    api
        The entry of kube-apiserver in the configuration's ``components``.

    .. code-block:: yaml

        kubeadm join gets the present CA:
          k8s_object.cluster_info:
            - api: {{ cfg.components["kube-apiserver"] | json }}
    """
    subject = "kube-public/cluster-info"
    try:
        if (kubeconfig := discovery.updated_kubeconfig(api)) is None:
            return {"comment": f"{subject} is current, or does not exist."}
        if not JOB.test:
            discovery.write(api, kubeconfig)
    except (CommandExecutionError, OSError) as exc:
        return _failure(subject, exc)
    changes = {"certificate-authority-data": {"old": "other CAs", "new": "those of the API server"}}
    return {"changes": changes, "comment": f"{subject} {'would get' if JOB.test else 'got'} the present CA."}


def _failure(subject: str, error: Exception) -> Outcome:
    if JOB.test and (reason := _not_knowable(error)):
        return {"result": None, "unknown": True, "comment": f"{subject}: not known while {reason} ({error})."}
    return {"result": False, "comment": f"{subject}: {error}"}


def _not_knowable(exc: Exception) -> str:
    """Return why a test run's error is inconclusive, because an earlier step of a real run may prevent it; otherwise ""."""
    if isinstance(exc, OSError) or isinstance(exc, apiserver.ApiError) and exc.status == apiserver.NO_ANSWER:
        return "no API server responds here"
    api = pillar.components(JOB).get("kube-apiserver")
    with suppress(CommandExecutionError, OSError):
        return "the API server is to change" if api and difference.differences(api) else ""
    return "the API server is to change"
