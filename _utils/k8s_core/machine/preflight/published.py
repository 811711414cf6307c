"""Publish in etcd which keys and CAs a controller accepts, and compare a generation with what the others have published."""

import json
import os
import time

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored
from k8s_core.machine.clients import etcdctl, readiness
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import disk
from k8s_core.machine.preflight import clients, trust
from k8s_core.model.checks import overlap
from k8s_core.model.checks.overlap import Credential
from k8s_core.model.config.types import Component, Components
from k8s_core.model.formats import shell
from k8s_core.model.util import messages
from k8s_core.system import files, waiting

PUBLISHED = "published.json"
EDITION = 2  # of the format of what is published: when it grows, each controller publishes again at once
REPUBLISH_S = 3600  # etcd may have been restored from before
TIMEOUT_S = 20
OWN = ("service-account", "client-ca")


def publish(components: Components, force: bool = False) -> bool:
    """Tell the other controllers what the live generations of this controller accept; see ``k8s_preflight.publish``."""
    api = components.get("kube-apiserver")
    live = {name: disk.links(component["home"])["live"] for name, component in components.items()}
    if not api or not live["kube-apiserver"]:
        return False
    path = os.path.join(api["home"], PUBLISHED)
    known = files.load(path)
    same = known.get("live") == live and known.get("edition") == EDITION
    if not force and same and time.time() - known.get("at", 0) < REPUBLISH_S:
        return True
    text = json.dumps(trust.accepts(components), sort_keys=True)
    key = _record(api, api["minion"])
    if etcdctl.get(api, key).get(key) != text:
        etcdctl.put(api, key, text)
    files.write(path, json.dumps({"live": live, "edition": EDITION, "at": time.time()}))
    return True


def withdraw(component: Component) -> None:
    """Delete what this controller has published, before its API server is no longer the formula's."""
    if component["name"] == "kube-apiserver":
        files.remove(os.path.join(component["home"], PUBLISHED))
        etcdctl.ask(component, ["del", _record(component, component["minion"])], etcdctl.whole(component))


def not_accepted(components: Components, others: dict[str, Neighbour], drafts: dict[str, str], test: bool = False) -> list[str]:
    """
    Return what the generations in ``drafts`` would encrypt or sign with that the other controllers do not accept yet.

    Only what differs from this controller's live generations is checked. Every declared controller that has published counts,
    whether it runs or not; one that serves without having published is a refusal, too.
    """
    component = components.get("kube-apiserver") or next(iter(components.values()), None)
    if component is None or "overlap" in component["ignore"] or not component["api"]:
        return []
    live = disk.links(component["api"]["home"])["live"]
    credentials = _newly_written(components, drafts, live)
    if not credentials:
        return []
    if refused := _not_accepted_here(component, credentials, drafts):
        return refused
    if not component["neighbours"]:
        return []
    serving = [minion for minion, neighbour in others.items() if neighbour.serves]
    if not live and not serving:
        return []  # nothing to protect
    directory = None if live else drafts.get("kube-apiserver")
    return _refused(component, credentials, serving, directory, 0 if live or test else TIMEOUT_S)


def _newly_written(components: Components, drafts: dict[str, str], live: str | None) -> dict[str, Credential]:
    """Return what the declared generations write or sign; if an API server is live, what differs from the live ones."""
    new: dict[str, Credential] = {}
    old: dict[str, Credential] = {}
    for name, component in components.items():
        new |= trust.writes(component, drafts[name])
        old |= trust.writes(component)
    return overlap.differing(new, old) if live else new


def _not_accepted_here(component: Component, credentials: dict[str, Credential], drafts: dict[str, str]) -> list[str]:
    """Return the refusals by this controller's own API server: what it does not accept, no other does."""
    if component["name"] != "kube-apiserver":
        return []
    own = {name: credential for name, credential in credentials.items() if credential.kind in OWN}
    accepted = trust.accepts({component["name"]: component}, drafts)
    return overlap.refusals(own, {f"this controller ({component['minion']})": accepted})


def read_records(component: Component, directory: str | None) -> dict[str, dict[str, list[str]]]:
    """Return what the other controllers published: {minion: what ``trust.accepts`` returned there}."""
    values = etcdctl.get(component, _record(component, ""), directory)
    keys = {minion: _record(component, minion) for minion in component["neighbours"]}
    records = {minion: json.loads(values[key]) for minion, key in keys.items() if key in values}
    for minion, record in records.items():
        if not isinstance(record, dict) or not all(map(_is_list_of_texts, record.values())):
            raise ValueError(f"{keys[minion]} is not a record")
    return records


def _is_list_of_texts(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(item, str) for item in value)


def _refused(
    component: Component, credentials: dict[str, Credential], serving: list[str], directory: str | None, timeout_s: float
) -> list[str]:
    """Return the refusals for ``credentials`` by what the others published; etcd is asked for it."""
    kinds = {credential.kind for credential in credentials.values()}
    alike = trust.before_adoption(component) if component["name"] == "kube-apiserver" else {}
    for _ in waiting.attempts(timeout_s, 1):  # a controller that was just installed publishes after its gate
        try:
            records = read_records(component, directory)
        except (CommandExecutionError, ValueError) as exc:
            log_ignored(exc)
            api = component["api"]
            if api and not serving and not readiness.serves({**component, **api, "probe": {"path": "/readyz"}}):
                return []  # a cluster that is down can always be repaired
            republish = "Publish it again on each controller: `salt CONTROLLER k8s_preflight.publish`."
            advice = republish if isinstance(exc, ValueError) else etcdctl.MUST_ANSWER
            return [f"etcd did not return which new keys or CAs the other controllers accept: {exc}. {advice}"]
        unknown = [minion for minion in serving if kinds - set(records.get(minion, {}))]
        if component["adopt"]:
            records |= {minion: alike for minion in unknown if minion not in records}
            unknown = []
        if not unknown:
            break
    refusals = overlap.refusals(credentials, records)
    for minion in unknown:
        refusals.append(
            f"{minion} has not published what it accepts, so nobody knows whether it accepts "
            f"{', '.join(credential.message for credential in credentials.values())}. Apply the formula there first, or run "
            f"`salt {shell.target(minion)} k8s_preflight.publish`. "
            "If this formula takes over a cluster, and did not start that API server "
            f"yet, run this with {messages.once({'adopt': True})}."
        )
    return refusals


def _record(component: Component, minion: str) -> str:
    return f"{os.path.dirname(component['turn']['key'])}/accepts/{minion}"


def unlike_others(components: Components, others: dict[str, Neighbour], drafts: dict[str, str]) -> list[str]:
    """Return why clients of controllers that serve would be locked out here, if no API server was good yet."""
    component = components.get("kube-apiserver")
    serving = [minion for minion, neighbour in others.items() if neighbour.serves]
    if not component or not serving or disk.links(component["home"])["good"]:
        return []
    try:
        records = read_records(component, drafts["kube-apiserver"])
    except (CommandExecutionError, ValueError) as exc:
        log_ignored(exc)
        return []  # which ``published.not_accepted`` reports
    return clients.others(components, drafts, {minion: records.get(minion, {}) for minion in serving})
