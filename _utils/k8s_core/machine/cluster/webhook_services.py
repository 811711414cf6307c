"""Find out whether this controller's API server can call a webhook or an aggregated API, before and after it is registered."""

import re
import urllib.parse
from collections.abc import Iterator
from typing import NamedTuple

from k8s_core.errors import log_ignored
from k8s_core.machine.clients.apiserver import NO_ANSWER, ApiError, Client, Object
from k8s_core.machine.cluster import inventory, webhooks
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR

# The words of the API server's proxy. Any other response is the pod's own, and so is its demand for a client certificate.
NO_POD = re.compile(r"no endpoints available for service|no service port")
UNREACHABLE = re.compile(r"error trying to reach service: (?!.*remote error: tls)")
# Any other failed call may be the webhook's own answer to the object of a dry run, which is hardly more than a name.
NOT_CALLED = re.compile(r"x509|tls:|dial |no endpoints|not found|could not find|deadline exceeded|certificates|HTTP response")
NEEDS_KUBELET = f"A controller reaches pods only with {PILLAR}:worker:on_controllers"


class Service(NamedTuple):
    """Names the port at which the API server calls a webhook."""

    namespace: str
    name: str
    port: str

    @property
    def path(self) -> str:
        return "/api/v1/namespaces/{}/services/{}".format(*(urllib.parse.quote(own, safe=":") for own in self[:2]))


def hooks(document: Object) -> list[Object]:
    """Return the webhooks of a configuration that has yet to be validated."""
    listed = document.get("webhooks")
    return [own for own in listed if isinstance(own, dict)] if isinstance(listed, list) else []


def fails_closed(hook: Object) -> bool:
    return hook.get("failurePolicy") != "Ignore"


def guarded_groups(document: Object) -> Iterator[str]:
    """Yield the API groups that a configuration names, and whose objects it lets pass only through its webhooks."""
    for rules in (hook.get("rules") for hook in hooks(document) if fails_closed(hook)):
        for groups in (value_at(rule, "apiGroups") for rule in rules) if isinstance(rules, list) else ():
            yield from map(str, groups) if isinstance(groups, list) else ()


def services(document: Object) -> list[Service | None]:
    """Return the Services that a configuration or an APIService calls. None stands for a URL."""
    if document["kind"] == "APIService":
        references = [*filter(None, [value_at(document, "spec", "service")])]
    else:
        references = [value_at(hook, "clientConfig", "service") for hook in hooks(document)]
    named = (
        Service(str(own.get("namespace")), str(own.get("name")), str(own.get("port") or 443)) if isinstance(own, dict) else None
        for own in references
    )
    return [*dict.fromkeys(named)]


def unserved(client: Client, service: Service) -> str:
    """Return why the API server gets no response from the pods of a Service; "" if it gets one."""
    subject = f"the Service {service.namespace}/{service.name}"
    try:
        client.send(f"{service._replace(name=f'https:{service.name}:{service.port}').path}/proxy/", probe=True)
    except ApiError as exc:
        log_ignored(exc)
        if NO_POD.search(exc.reason):
            return f"{subject} has no ready pod at port {service.port}"
        if exc.status == NO_ANSWER or UNREACHABLE.search(exc.reason):
            reason = exc.reason.rpartition(": ")[2][:100]
            return f"the API server does not reach the pods of {subject} ({reason}). {NEEDS_KUBELET}"
    return ""


def failing(client: Client, configuration: Object) -> str:
    """Return why the API server cannot call a registered webhook that fails closed; "" if nothing shows that. Raises ApiError."""
    kind = configuration["kind"].removesuffix("WebhookConfiguration").lower()
    names = [f"{kind} webhook {own['name']}" for own in hooks(configuration) if fails_closed(own)]
    errors = webhooks.ask(client, inventory.of(client).resources, names) if names else {}
    return next((error[:300] for error in errors.values() if error == webhooks.FAILING or NOT_CALLED.search(error)), "")
