"""This module compares configurations of encryption at rest, and plans the steps from one configuration to another."""

import json
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, TypedDict

import yaml

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.config.schema import PROVIDERS
from k8s_core.model.config.sections import EncryptionRule
from k8s_core.model.formats import shell

PLAIN = ["identity", ""]
RESOURCE = re.compile(r"[a-z0-9*.-]{1,253}")
Pair = list[str]  # a provider's kind and a key's name; for a provider without keys, its kind and its options as JSON
Pairs = dict[str, list[Pair]]  # by resource; the first pair encrypts new writes
Identity = tuple[str, str, str]  # the kind, name and API version of a key or KMS
Entry = EncryptionRule  # one entry in the ``resources`` of an EncryptionConfiguration


class LiveEncryption(TypedDict):
    """Holds how a controller's API server encrypts. ``k8s_encryption.live`` describes the fields."""

    serves: bool
    providers: Pairs
    elsewhere: list[str]
    declared: dict[str, list[str]]


def plan(declared: list[Entry], lives: dict[str, Pairs], elsewhere: Iterable[str] = ()) -> dict[str, Any]:
    """
    Plan the rotation from the live configurations to the declared one, and return its ``steps`` and its ``fault``.

    ``lives`` holds the ``providers`` from ``k8s_encryption.live``, by minion. ``elsewhere`` names the resources that any
    controller stores in a separate etcd.

    Each step has a name (``step``) and a configuration (``encryption``). ``add`` makes the new keys readable everywhere,
    ``promote`` writes with them, ``rewrite`` stores all objects again and has no configuration, and ``drop`` removes the old
    keys. The plan for an interrupted rotation resumes it.

    ``fault`` is "", or says why the keys cannot be rotated: with a wildcard, or a resource in a separate etcd, nothing can prove
    that the old keys are out of use.
    """
    desired = flat(declared)
    steps: list[dict[str, Any]] = []
    resources = list(dict.fromkeys([*desired, *(resource for config in lives.values() for resource in config)]))
    target = {resource: read_with(desired, resource) for resource in resources}
    present = [{resource: read_with(config, resource) for resource in resources} for config in lives.values()]
    forms: dict[Identity, Pair] = {}  # a KMS with another endpoint is still the same KMS, and takes its declared form
    for config in (target, *present):
        config |= {
            resource: [forms.setdefault(provider_identity(pair), pair) for pair in pairs] for resource, pairs in config.items()
        }
    if all(config == target for config in present):
        return {"steps": [], "fault": ""}
    if wildcards := [resource for resource in resources if "*" in resource]:
        changed = [resource for resource in resources if any(config[resource] != target[resource] for config in present)]
        return {"steps": [], "fault": _unprovable(wildcards, changed)}
    if apart := [resource for resource in resources if is_among(elsewhere, resource)]:
        return {"steps": [], "fault": not_asked(apart)}
    known = {resource: _union(_plain_last([config[resource] for config in present])) for resource in resources}
    promoted = {resource: _union([target[resource], known[resource]]) for resource in resources}
    if any(pair not in config[resource] for config in present for resource in resources for pair in target[resource]):
        added = {resource: _union([known[resource], target[resource]]) for resource in resources}
        steps.append({"step": "add", "encryption": _nested(added)})
    is_promoted = all(config[resource][: len(pairs)] == pairs for config in present for resource, pairs in target.items())
    if steps or not is_promoted:
        steps.append({"step": "promote", "encryption": _nested(promoted)})
    steps.append({"step": "rewrite", "encryption": None})
    steps.append({"step": "drop", "encryption": declared})
    return {"steps": steps, "fault": ""}


def judged(responses: Mapping[str, object], names: Collection[str]) -> list[str]:
    """
    Return an error for each controller whose response to ``k8s_encryption.live`` is implausible: it may be an attacker's.

    ``names`` holds the names of the keys that the master has, or once had.
    """

    def is_pair(pair: Any) -> bool:
        if not isinstance(pair, (list, tuple)) or len(pair) != 2 or not all(isinstance(value, str) for value in pair):
            return False
        kind, value = pair
        return value in names if PROVIDERS.get(kind) else kind in PROVIDERS and _is_options(value)

    def is_valid(response: Any) -> bool:
        fields = response if isinstance(response, dict) else {}
        providers, elsewhere = fields.get("providers"), fields.get("elsewhere")
        if not isinstance(providers, dict) or not isinstance(elsewhere or [], list):
            return False
        if not all(isinstance(pairs, list) and pairs and all(map(is_pair, pairs)) for pairs in providers.values()):
            return False
        return all(isinstance(name, str) and RESOURCE.fullmatch(name) for name in (*providers, *(elsewhere or [])))

    return [
        f"{controller}: it reports an encryption key that this master never had. "
        f"Compare `salt {shell.target(controller)} k8s_encryption.live` "
        "with kubernetes_controller:encryption. If it is yours, restore it on this master (docs/runbook-keys.md, The master "
        "has outdated keys) and list it last in that pillar key; if not, somebody may have taken over a controller "
        "(docs/eviction.md)."
        for controller, response in responses.items()
        if not is_valid(response)
    ]


def named(entries: list[Entry]) -> dict[str, list[str]]:
    """Return the kind and name of each key, by resource. The first key encrypts new writes."""
    return {
        resource: [" ".join(provider_identity(pair)[:2]).strip() for pair in pairs] for resource, pairs in flat(entries).items()
    }


def differing(declared: list[Entry], responses: Mapping[str, LiveEncryption]) -> list[str]:
    """Return an error if ``encryption`` in a controller's pillar differs from the master's, which a rotation follows."""
    desired = named(declared)
    controllers = [controller for controller, response in responses.items() if response.get("declared", desired) != desired]
    if not controllers:
        return []
    return [
        f"{', '.join(controllers)}: kubernetes_controller:encryption differs from that in the pillar of the master's own id. "
        "Give both the same pillar."
    ]


def _is_options(value: str) -> bool:
    with suppress(ValueError):
        return not value or isinstance(json.loads(value), dict)
    return False


def parse(text: str, where: str) -> list[Entry]:
    """
    Parse an EncryptionConfiguration in YAML, and return its ``resources``, which contain secret keys.

    Raises FormulaError with the line number and ``where``, a file or pillar key. The error never quotes the text.
    """
    try:
        entries: list[Entry] = yaml.safe_load(text)["resources"]
        for entry in entries:
            options = [option for provider in entry["providers"] for option in provider.values() if option]
            keys = [key for option in options for key in option.get("keys") or []]
            names = [*entry["resources"], *(key[part] for key in keys for part in ("name", "secret"))]
            if isinstance(entry["resources"], str) or not all(isinstance(name, str) for name in names):
                raise TypeError
        return entries
    except (yaml.YAMLError, AttributeError, KeyError, RecursionError, TypeError, ValueError) as exc:
        mark = getattr(exc, "problem_mark", None)
        line = f" (line {mark.line + 1})" if mark else ""
        raise FormulaError(
            f"{where} is not an EncryptionConfiguration{line}. Correct it where it is "
            "declared; its text is not shown, as it holds keys."
        ) from None  # the parser's error would quote the text


def flat(entries: list[Entry]) -> Pairs:
    """Flatten the entries of a configuration into a list of pairs for each resource."""
    by_resource: Pairs = {}
    for entry in entries:
        pairs: list[Pair] = []
        for provider in entry["providers"]:
            for kind, options in provider.items():
                if options and "keys" in options:
                    pairs += [[kind, key] for key in options["keys"]]
                else:
                    pairs.append([kind, json.dumps(options, sort_keys=True) if options else ""])
        for resource in entry["resources"]:
            by_resource.setdefault(resource, pairs)
    return by_resource


def reading_also(entries: list[Entry], others: Pairs) -> list[Entry]:
    """Return a configuration that writes as ``entries`` do, and also reads what ``others`` wrote."""
    own = flat(entries)
    both = {resource: _union([own.get(resource, []), others.get(resource, [])]) for resource in {**own, **others}}
    return entries if both == own else _nested({resource: pairs for resource, pairs in both.items() if pairs})


def document(entries: list[Entry], secret: Callable[[str], str]) -> dict[str, Any]:
    """Return the EncryptionConfiguration, in which ``secret`` gives the key of each name."""
    resources = []
    for entry in entries:
        providers = []
        for provider in entry["providers"]:
            kind, options = next(iter(provider.items()))
            options = dict(options or {})
            if "keys" in options:
                options["keys"] = [{"name": name, "secret": secret(name)} for name in options["keys"]]
            providers.append({kind: options})
        resources.append({"resources": entry["resources"], "providers": providers})
    return {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}


def in_other_etcds(flag: str) -> list[str]:
    """Return the resources that ``etcd-servers-overrides`` keeps in other etcds. It lists them as group/resource#servers."""
    named = [entry.partition("#")[0].partition("/") for entry in flag.split(",") if entry]
    return [f"{name}.{group}" if group or name == "*" else name for group, _, name in named]


def not_asked(apart: list[str]) -> str:
    """Return the error for resources in a separate etcd, which the formula cannot check for old keys."""
    return (
        f"kubernetes_controller:encryption: {', '.join(apart)} is kept in an etcd of its own "
        "(kubernetes_controller:apiserver:settings:etcd-servers-overrides), and the formula cannot check what is there under an "
        "old key. Remove it from the flag, or rotate the keys by hand (docs/encryption.md)."
    )


def joins(declared: Pairs, live: Pairs) -> bool:
    """Tell whether the declared configuration only adds keys for reading, and keeps the key that encrypts new writes."""
    both = [
        [list(map(provider_identity, read_with(config, resource))) for config in (declared, live)]
        for resource in {*declared, *live}
    ]
    return all(new[0] == old[0] and {*old} <= {*new} for new, old in both) and any({*old} < {*new} for new, old in both)


def unread(written: Collection[Identity], pairs: list[Pair]) -> list[str]:
    """Return kind and name of each key in ``written`` that ``pairs`` lack."""
    return sorted({f"{kind} {name}".strip() for kind, name, _ in {*written} - {*map(provider_identity, pairs)}})


def provider_identity(pair: Pair) -> Identity:
    """Return the parts of a pair that decide who can decrypt its data: kind, name and version, but not the endpoint of a KMS."""
    kind, value = pair
    options = json.loads(value) if value.startswith("{") else {"name": value}
    return kind, options.get("name", ""), options.get("apiVersion", "v1")


def is_among(patterns: Iterable[str], resource: str) -> bool:
    return any(covers(pattern, resource) for pattern in patterns)


def covers(pattern: str, resource: str) -> bool:
    """
    Tell whether an entry with ``pattern`` applies to a resource, provided that no earlier entry does.

    Both arguments look like ``secrets``, ``deployments.apps``, ``*.apps`` (that group), ``*.`` (the core group) or ``*.*``. If
    ``resource`` is itself a wildcard, the pattern has to cover all of it. See
    https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/.
    """
    group = resource.partition(".")[2]
    return pattern in (resource, "*.*") or pattern.startswith("*.") and pattern[2:] == group and not resource.startswith("*")


def _nested(flat: Pairs) -> list[Entry]:
    """Turn pairs by resource back into the entries of a configuration. Resources with the same providers share an entry."""
    entries: list[Entry] = []
    for resource, pairs in flat.items():
        providers: list[dict[str, Any]] = []
        for kind, value in pairs:
            keyed = kind != "identity" and not value.startswith("{")
            last = providers[-1].get(kind) if providers and keyed else None
            if last:
                last["keys"].append(value)
            else:
                providers.append({kind: {"keys": [value]} if keyed else json.loads(value or "{}")})
        same = next((entry for entry in entries if entry["providers"] == providers), None)
        if same:
            same["resources"].append(resource)
        else:
            entries.append({"resources": [resource], "providers": providers})
    return entries


def read_with(flat: Pairs, resource: str) -> list[Pair]:
    """Return the pairs of the first entry that covers a resource. A resource without an entry is stored unencrypted."""
    return next((pairs for pattern, pairs in flat.items() if covers(pattern, resource)), [PLAIN])


def _unprovable(wildcards: list[str], changed: list[str]) -> str:
    return (
        f"kubernetes_controller:encryption: the keys of {', '.join(changed)} would change, and {', '.join(wildcards)} is live or "
        "declared. With a wildcard, the formula cannot check whether etcd still holds something under an old key. Name each "
        "resource, or rotate the keys by hand (docs/encryption.md)."
    )


def _plain_last(lists: list[list[Pair]]) -> list[list[Pair]]:
    """Sort the configurations that write unencrypted data last, so that one controller's report cannot turn encryption off."""
    return sorted(lists, key=lambda pairs: pairs[:1] == [PLAIN])


def _union(lists: list[list[Pair]]) -> list[Pair]:
    """Return the elements of all lists, each once, in the order of their first occurrence."""
    return [[*pair] for pair in dict.fromkeys(tuple(pair) for pairs in lists for pair in pairs)]
