"""This module finds the running pods that may still depend on an old service-account key or cluster CA."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from k8s_core.model.controllers.status import DependentPods, PodGroup
from k8s_core.model.keys.review import Object, name_of
from k8s_core.model.util import clock

CA, KEY = "kubernetes", "service-account"  # the rotations that concern pods
ROOT_CA = "kube-root-ca.crt"
CNI_CONFIG = "/cni/net.d"
# A kubelet replaces a token at 80 % of its lifetime, and after 24 hours at the latest (pkg/kubelet/token). The rest of the
# lifetime, or ten minutes, is for the pod to read it.
DEFAULT_TOKEN_S, MAX_TOKEN_S = 3600, 24 * 3600 + 600
MAX_NAMES = 20


def dependents(pods: Iterable[Object], token_secrets: Iterable[Object], signed: Mapping[str, str], now: str) -> DependentPods:
    """
    Group the pods that depend on the old CA or key by what they need: a restart, more time, or a new token Secret.

    ``pods`` are those that are on a node and have not ended. ``signed`` holds for each rotation the time since which all
    controllers sign with the new CA or key.
    """
    created = {name_of(secret): secret["metadata"]["creationTimestamp"] for secret in token_secrets}
    restart, wait, recreate, until = [], [], [], ""
    for pod in pods:
        name, since = name_of(pod), pod["metadata"]["creationTimestamp"]
        secrets = [created[secret] for secret in _secrets(pod) if secret in created]
        if CA in signed and since <= signed[CA] and (secrets or ROOT_CA in _config_maps(pod)):
            restart.append(name)
        if KEY not in signed:
            continue
        if secrets and min(since, *secrets) <= signed[KEY]:
            recreate.append(name)
        elif since <= signed[KEY] and (seconds := _token_lifetime_s(pod)):
            replaced = clock.timestamp(clock.epoch(signed[KEY]) + seconds)
            if replaced > now:
                wait.append(name)
                until = max(until, replaced)
    return {"restart": _group(restart), "wait": _group(wait), "until": until, "recreate": _group(recreate)}


def _token_lifetime_s(pod: Object) -> int:
    """Return how long a pod may keep a token; 0 if it has none."""
    tokens = [source["serviceAccountToken"] for source in _sources(pod) if "serviceAccountToken" in source]
    # Calico, Multus and Istio request a token of a day for their CNI plugin. Only this mount shows it.
    if tokens and any(CNI_CONFIG in source.get("hostPath", {}).get("path", "") for source in _sources(pod)):
        return MAX_TOKEN_S
    return min(MAX_TOKEN_S, max((token.get("expirationSeconds", DEFAULT_TOKEN_S) for token in tokens), default=0))


def _sources(pod: Object) -> Iterator[Object]:
    """Yield the volumes of a pod, and the parts of its projected ones."""
    for volume in pod["spec"].get("volumes") or []:
        yield volume
        yield from volume.get("projected", {}).get("sources") or []


def _config_maps(pod: Object) -> Collection[str]:
    return {source["configMap"].get("name") for source in _sources(pod) if "configMap" in source}


def _secrets(pod: Object) -> list[str]:
    """Return the Secrets in the volumes and the environment of a pod, as NAMESPACE/NAME."""
    references = [source.get("secret") for source in _sources(pod)]
    for container in [*pod["spec"]["containers"], *pod["spec"].get("initContainers", [])]:
        references += [variable.get("valueFrom", {}).get("secretKeyRef") for variable in container.get("env", [])]
        references += [source.get("secretRef") for source in container.get("envFrom", [])]
    namespace = pod["metadata"]["namespace"]
    return [f"{namespace}/{reference.get('secretName') or reference.get('name')}" for reference in references if reference]


def _group(names: list[str]) -> PodGroup:
    return {"count": len(names), "names": names[:MAX_NAMES]}
