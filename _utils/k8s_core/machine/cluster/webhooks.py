"""
Make the API server call its admission webhooks, by dry runs that match their rules.

Its metrics tell which calls were answered: the response to a write shows neither a webhook that agreed, nor one that failed open.
"""

import collections
import re
import urllib.parse
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from k8s_core.machine.clients.apiserver import HEADS, ApiError, Client, Object
from k8s_core.model.backups.resources import Resource
from k8s_core.model.config.types import Instance
from k8s_core.model.util import selectors
from k8s_core.system import observations

ADMISSION, WEBHOOK_S = "/apis/admissionregistration.k8s.io/v1", 4
PROBE = {"metadata": {"name": "kubernetes-controller-probe"}}
POD = {"spec": {"containers": [{"name": "probe", "image": "probe"}]}}
TYPES = {"admit": "mutating", "validating": "validating"}  # by the label of the metrics
SAMPLE = re.compile(r"^apiserver_admission_webhook_(request_total|fail_open_count|rejection_count){(.*)} (\S+)$", re.M)
PLUGIN = re.compile(r'^apiserver_admission_controller_admission_duration_seconds_count{name="(\w+)"', re.M)
FAILING = "its calls fail; `journalctl -u kube-apiserver -g 'calling webhook'` says why"
UNASKED = "the API server cannot be made to call it"
RESOURCES, CANDIDATES = 3, 50  # tried for each webhook, and objects that are looked at for each resource


def ask(client: Client, resources: Sequence[Resource], names: Collection[str] | None) -> dict[str, str]:
    """Return the error for each webhook, or "" if it answered. One that no dry run has triggered is left out. Raises ApiError."""
    webhooks = [
        (name, webhook)
        for kind in TYPES.values()
        for configuration in (client.find(f"{ADMISSION}/{kind}webhookconfigurations") or {}).get("items", ())
        for webhook in configuration.get("webhooks", ())
        if (name := f"{kind} webhook {webhook['name']}") in (names or [name])
    ]
    if not webhooks:
        return {}
    before = _calls(client.send("/metrics")["body"])
    responses = observations.parallel(lambda index: _trigger(client.api, webhooks[index][1], resources), range(len(webhooks)))
    metrics = client.send("/metrics")["body"]
    calls, plugins, errors = _calls(metrics) - before, PLUGIN.findall(metrics), {}
    for index, (name, _) in enumerate(webhooks):
        plugin = f"{name.partition(' ')[0].title()}AdmissionWebhook"
        if calls[name, "answered"]:
            errors[name] = ""
        elif calls[name, "failed"]:
            errors[name] = responses[index].error or FAILING
        elif plugins and plugin not in plugins:
            errors[name] = f"the admission plugin {plugin} is disabled"
        elif not responses[index].was_sent:
            errors[name] = responses[index].error
    return errors


def _calls(metrics: str) -> collections.Counter[tuple[str, str]]:
    """Count the answered and the failed calls of each webhook. A denial is an answer, and a cancelled call is neither."""
    counts = collections.Counter[tuple[str, str]]()
    for metric, text, value in SAMPLE.findall(metrics):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', text))
        is_answer = labels["code"] == "200" if metric == "request_total" else labels.get("error_type") == "no_error"
        if is_answer or metric != "request_total":
            name = f"{TYPES.get(labels['type'])} webhook {labels['name']}"
            counts[name, "answered" if is_answer else "failed"] += int(float(value))
    return counts


class _DryRuns(NamedTuple):
    """Holds what came of the dry runs for a webhook."""

    error: str = ""
    was_sent: bool = True


def _trigger(api: Instance, webhook: Object, resources: Sequence[Resource]) -> _DryRuns:
    """Send the dry runs for a webhook. Returns the error of a failed call; other errors may quote the object."""
    with Client(api) as client:
        try:
            writes = [*_writes(client, webhook, resources)]
        except ApiError as exc:  # as while the caches of a new process fill
            return _DryRuns(f"{UNASKED}: a read returned {exc.status or 'nothing'}", was_sent=False)
        for method, path, document in writes:
            try:
                client.call(f"{path}?dryRun=All&timeout={WEBHOOK_S}s", method, document)
            except ApiError as exc:
                if match := re.search("failed calling webhook.*", exc.reason):
                    return _DryRuns(match[0])
                if exc.status >= 500:
                    break
    return _DryRuns()


def _writes(client: Client, webhook: Object, resources: Sequence[Resource]) -> Iterator[tuple[str, str, Object]]:
    """Yield writes that match a webhook. Only a valid object gets to a validating one, so a stored object is the first choice."""
    selector = webhook.get("objectSelector", {})
    namespaces = [entry["name"] for entry in _select(client, "/api/v1/namespaces", webhook.get("namespaceSelector", {}), 0)]
    matches = [(rule, resource) for rule in webhook.get("rules", ()) for resource in resources if _matches(rule, resource)]
    for rule, resource in matches[:RESOURCES]:
        version = next((version for version in resource.versions if version in rule["apiVersions"]), resource.versions[0])
        on_create = bool({"*", "CREATE"} & {*rule["operations"]})
        candidates = [] if resource.name == "secrets" else _select(client, resource.path(version), selector, CANDIDATES)
        stored = next((entry for entry in candidates if not resource.namespaced or entry["namespace"] in namespaces), {})
        path = resource.path(version, stored.get("namespace", namespaces[0]) if resource.namespaced and namespaces else "")
        document = client.find(f"{path}/{stored['name']}") if stored else None
        if document and on_create:  # admission comes before the conflict with the stored object
            yield "POST", path, {**document, "metadata": {**document["metadata"], "resourceVersion": ""}}
        elif document:
            yield "PUT", f"{path}/{stored['name']}", document
        elif on_create:
            metadata = {**PROBE["metadata"], "labels": selector.get("matchLabels")}
            head = {"apiVersion": resource.api_version(version), "kind": resource.kind, "metadata": metadata}
            yield "POST", path, head | (POD if resource.name == "pods" else {})


def _matches(rule: Object, resource: Resource) -> bool:
    wanted = {"operations": ("CREATE", "UPDATE"), "apiGroups": (resource.group,), "resources": (resource.plural, "*/*")}
    return bool(resource.versions) and all({"*", *values} & {*rule.get(key, ())} for key, values in wanted.items())


def _select(client: Client, path: str, selector: Object, limit: int) -> list[Object]:
    """Return the metadata of the objects that match a label selector."""
    query = urllib.parse.urlencode({"labelSelector": selectors.text(selector), "limit": limit})
    return [item["metadata"] for item in client.call(f"{path}?{query}", accept=HEADS, probe=True).get("items") or ()]
