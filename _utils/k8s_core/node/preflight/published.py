"""What controllers publish in etcd about the keys and CAs that they accept, and the comparison with it."""

import json
import os
import time

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored
from k8s_core.model import messages, overlap
from k8s_core.model.config.types import Component, Components
from k8s_core.model.overlap import Credential
from k8s_core.node.clients import etcdctl, readiness
from k8s_core.node.clients.neighbours import Neighbour
from k8s_core.node.generation import disk
from k8s_core.node.preflight import clients, trust
from k8s_core.system import files, observations

PUBLISHED = "published.json"
EDITION = 2  # of the format of what is published: when it grows, each node publishes again at once
REPUBLISH_S = 3600  # etcd may have been restored from before
TIMEOUT_S = 20
OWN = ("service-account", "client-ca")


def publish(components: Components, force: bool = False) -> bool:
    """Tell the other controllers what the live generations of this node accept; see ``k8s_preflight.publish``."""
    subject = components.get("kube-apiserver")
    live = {name: disk.links(component["home"])["live"] for name, component in components.items()}
    if not subject or not live["kube-apiserver"]:
        return False
    memory = os.path.join(subject["home"], PUBLISHED)
    known = files.load(memory)
    same = known.get("live") == live and known.get("edition") == EDITION
    if not force and same and time.time() - known.get("at", 0) < REPUBLISH_S:
        return True
    text = json.dumps(trust.accepts(components), sort_keys=True)
    key = _record(subject, subject["minion"])
    if etcdctl.get(subject, key).get(key) != text:
        etcdctl.put(subject, key, text)
    files.write(memory, json.dumps({"live": live, "edition": EDITION, "at": time.time()}))
    return True


def not_accepted(components: Components, others: dict[str, Neighbour], drafts: dict[str, str], test: bool = False) -> list[str]:
    """
    Return why the declared generations may not write or sign yet: what the other controllers do not accept, a sentence each.

    drafts
        {component: directory} where their declared generations are drafted.

    Only what differs from what this node's live generations write is asked. Every declared controller that published what
    it accepts counts, whether it runs or not; one that serves without having published is a refusal, too.
    """
    component = components.get("kube-apiserver") or next(iter(components.values()), None)
    if component is None or "overlap" in component["ignore"] or not component["api"]:
        return []
    live = disk.links(component["api"]["home"])["live"]
    things = _newly_written(components, drafts, live)
    if not things:
        return []
    if refused := _not_accepted_here(component, things, drafts):
        return refused
    if not component["neighbours"]:
        return []
    serving = [minion for minion, answer in others.items() if answer.serves]
    if not live and not serving:
        return []  # nothing to protect
    return _refused(component, things, serving, None if live else drafts.get("kube-apiserver"), 0 if live or test else TIMEOUT_S)


def _newly_written(components: Components, drafts: dict[str, str], live: str | None) -> dict[str, Credential]:
    """Return what the declared generations write or sign; if an API server is live, what differs from the live ones."""
    new: dict[str, Credential] = {}
    old: dict[str, Credential] = {}
    for name, component in components.items():
        new |= trust.writes(component, drafts[name])
        old |= trust.writes(component)
    return overlap.differing(new, old) if live else new


def _not_accepted_here(component: Component, things: dict[str, Credential], drafts: dict[str, str]) -> list[str]:
    """Return the refusals for ``things`` by this node's own API server: what it does not take, no other does."""
    if component["name"] != "kube-apiserver":
        return []
    own = {what: thing for what, thing in things.items() if thing.kind in OWN}
    return overlap.refusals(own, {f"this node ({component['minion']})": trust.accepts({component["name"]: component}, drafts)})


def read_records(component: Component, directory: str | None) -> dict[str, dict[str, list[str]]]:
    """Return what the other controllers published: {minion: what ``trust.accepts`` returned there}."""
    values = etcdctl.get(component, _record(component, ""), directory)
    records = {
        minion: json.loads(values[_record(component, minion)])
        for minion in component["neighbours"]
        if _record(component, minion) in values
    }
    for minion, record in records.items():
        if not isinstance(record, dict) or not all(map(_is_list_of_texts, record.values())):
            raise ValueError(f"{_record(component, minion)} is not a record")
    return records


def _is_list_of_texts(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(item, str) for item in value)


def _refused(
    component: Component, things: dict[str, Credential], serving: list[str], directory: str | None, timeout_s: float
) -> list[str]:
    """Return the refusals for ``things`` by what the others published; etcd is asked for it."""
    deadline = time.monotonic() + timeout_s
    kinds = {thing.kind for thing in things.values()}
    alike = trust.before_adoption(component) if component["name"] == "kube-apiserver" else {}
    while True:
        try:
            records = read_records(component, directory)
        except (CommandExecutionError, ValueError) as exc:
            log_ignored(exc)
            if (
                component["api"]
                and not serving
                and not readiness.serves({**component, **component["api"], "probe": {"path": "/readyz"}})
            ):
                return []  # a cluster that is down can always be repaired
            again = "Publish it again: `salt 'controller-*' k8s_preflight.publish`."
            way = again if isinstance(exc, ValueError) else etcdctl.must_answer()
            return [f"etcd did not return which new keys or CAs the other controllers accept: {exc}. {way}"]
        unknown = [minion for minion in serving if kinds - set(records.get(minion, {}))]
        if component["adopt"]:
            records |= {minion: alike for minion in unknown if minion not in records}
            unknown = []
        if not unknown or time.monotonic() > deadline:  # one that was just installed publishes after its gate
            break
        observations.pause(1)
    refusals = overlap.refusals(things, records)
    for minion in unknown:
        refusals.append(
            f"{minion} has not published what it accepts, so nobody knows whether it accepts "
            f"{', '.join(thing.message for thing in things.values())}. Apply the formula there first, or run `salt {minion} "
            "k8s_preflight.publish`. If this formula takes over a cluster, and did not start that API server yet, run this "
            f"with {messages.once({'adopt': True})}."
        )
    return refusals


def _record(component: Component, minion: str) -> str:
    return f"{os.path.dirname(component['turn']['key'])}/accepts/{minion}"


def unlike_others(components: Components, others: dict[str, Neighbour], drafts: dict[str, str]) -> list[str]:
    """Return why clients of controllers that serve would be cut off here, if no API server was good yet."""
    component = components.get("kube-apiserver")
    serving = [minion for minion, answer in others.items() if answer.serves]
    if not component or not serving or disk.links(component["home"])["good"]:
        return []
    try:
        records = read_records(component, drafts["kube-apiserver"])
    except (CommandExecutionError, ValueError) as exc:
        log_ignored(exc)
        return []  # which ``published.not_accepted`` reports
    return clients.others(components, drafts, {minion: records.get(minion, {}) for minion in serving})
