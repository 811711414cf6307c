"""Reports what an adoption would change and leave behind, and renders its pillar file."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import yaml

from k8s_core.model.adoption import changes, keys, leftovers, proposal
from k8s_core.model.adoption.inspection import Inspection, named_paths, origin
from k8s_core.model.adoption.ledger import Entries
from k8s_core.model.adoption.leftovers import LeftoverVerdict
from k8s_core.model.adoption.proposal import Proposal
from k8s_core.model.config.parse import merge
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import API, PILLAR, listed
from k8s_core.model.formats import go_yaml
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import messages

ORDER = ("release", "controllers", "cluster", "endpoint", "etcd", "encryption", "apiserver", "controller_manager", "scheduler")
SHORT_LIST = 50  # characters
ALWAYS = [
    "Each component gets its own account and a sandboxed unit (docs/security.md), and owns its data or log directory.",
    "Root gets the directories of the releases. Abandoning the adoption restores all owners and modes.",
    "The rollout adds the RBAC objects of the pillar's `objects`. They stay if you abandon the adoption.",
    "Scheduled backups (docs/backup.md) and pinned checksums (docs/air-gap.md) are not generated. Add them if you have not yet.",
]


def findings(
    inspections: Mapping[str, Inspection], proposed: Proposal, defaults: dict[str, Any], declared: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the report's lines, and suggested ``additions`` to the effective pillar, ``declared``. Raises ConfigError."""
    lines: dict[str, dict[str, list[str]]] = {}
    for controller, inspection in inspections.items():
        address = proposed.pillar["controllers"][controller]
        actual = proposal.configuration(defaults, declared, controller, address)
        generated = proposal.configuration(defaults, proposed.pillar, controller, address)
        for name, component in actual["components"].items():
            differing = [path[-1] for path in proposed.differences if path[:2] == (component["key"], "settings")]
            flags = inspection["components"][name]["flags"]
            own = changes.of_flags(flags, component, generated["components"][name], differing)
            lines.setdefault(name, {})[controller] = [*own]
    reasons, additions = _open_offers(proposed, declared)
    return {
        "changes": {name: messages.grouped(own, everywhere=False) for name, own in lines.items()},
        "differences": [*proposed.differences.values()],
        "notes": [*reasons, *proposed.notes],
        "carried": proposed.carried,
        "additions": {PILLAR: merge.nested(additions)} if additions else {},
    }


def _open_offers(proposed: Proposal, declared: Mapping[str, Any]) -> tuple[list[str], Entries]:
    """
    Return the reasons and values of the suggested settings that the pillar lacks.

    Each suggested list includes the declared values, because it replaces the declared list.
    """
    reasons, additions = [], Entries()
    for reason, path, values in proposed.offers:
        present = listed(value_at(declared, *path) or [])
        if any(value not in present for value in values):
            reasons.append(f"{reason} The YAML below keeps that.")
            own = additions.setdefault(path, [*present])
            own += [value for value in values if value not in own]
    return reasons, additions


def text(inspections: Mapping[str, Inspection], lines: Mapping[str, Any]) -> str:
    """Render the adoption report from the ``lines`` that ``findings`` returned."""
    running = {
        controller: [f"{name} {entry['release']} ({origin(entry)})" for name, entry in inspection["components"].items()]
        for controller, inspection in inspections.items()
    }
    heading = "\n".join(messages.grouped({controller: [f"{', '.join(entries)}."] for controller, entries in running.items()}))
    sections = [heading, _section("Not carried over, or to be checked before you confirm:", lines["notes"])]
    if lines["additions"]:
        sections.append(f"Merge what you need into the pillar, or save it as a second pillar file:\n{_yaml(lines['additions'])}")
    listings = {"Differences between the controllers:": lines["differences"], "Kept in the generated units:": lines["carried"]}
    for name, own in lines["changes"].items():
        listings[f"Flags of {name} that change (+ added, - removed, no sign: another value):"] = own
    sections += [_section(title, own) for title, own in listings.items()]
    return "\n\n".join(section.rstrip() for section in (*sections, " ".join(ALWAYS)) if section)


def _section(title: str, lines: Sequence[str]) -> str:
    return "\n".join([title, *(f"  * {line}" for line in lines)]) if lines else ""


def remains(inspections: Mapping[str, Inspection], verdicts: Sequence[LeftoverVerdict], has_etcd: bool) -> str:
    """Describe the former installer's files that stay on the controllers when the adoption is finished."""
    lines = leftovers.listing(verdicts)
    if lines:
        lines.insert(0, "These certificates stay, with their keys. `status` watches them, and `renew_leftovers` renews them:")
    known = {key for verdict in verdicts for key in pem.public_keys(verdict.file["certificate"])}
    others = {}
    for controller, inspection in inspections.items():
        paths = _unused(inspection, known, has_etcd) - {verdict.path for verdict in verdicts}
        kinds = {
            "Files of which the formula has its own copies. Some are secret, so delete those that nothing else reads": paths,
            "Static pods, which are yours to upgrade": {*inspection.get("static_pods", [])},
        }
        others[controller] = [f"{title}: {', '.join(sorted(own))}." for title, own in kinds.items() if own]
    return "\n".join([*lines, _section("These stay, too:", messages.grouped(others, everywhere=False))]).strip()


def _unused(inspection: Inspection, known: Collection[str], has_etcd: bool) -> set[str]:
    """
    Return the former installer's files, except certificates, keys with ``known`` fingerprints, and an external etcd's files.
    """
    files = keys.Files(inspection)
    etcd = {} if has_etcd or "etcd" not in inspection["components"] else inspection["components"]["etcd"]["flags"]
    needed = {path for flag, value in etcd.items() for path in named_paths(flag, value)}
    authorities = [text for text in inspection["files"].values() if pem.is_file(text) and not keys.expiry(text)]
    # A CA's key is either deleted, or the formula has no copy of it.
    skipped = {*known, *(key for text in authorities for key in pem.public_keys(text))}
    return {
        path
        for path, text in inspection["files"].items()
        if path == files.flag(API, "service-account-signing-key-file")
        or not (path in needed or pem.is_file(text) or (contents.has_private_key(text) and skipped & {*pem.public_keys(text)}))
    }


def pillar_file(pillar: Mapping[str, Any]) -> str:
    """Render the pillar as an SLS file. Its first line, ``#!yaml``, keeps Salt from reading braces as Jinja."""
    ordered = {key: pillar[key] for key in (*ORDER, *pillar) if key in pillar}
    return f"#!yaml\n# Written by k8s_rollout.adopt.\n{_yaml({PILLAR: ordered})}"


def _yaml(document: Mapping[str, Any]) -> str:
    """Render a document as YAML, with short lists of scalars on one line, and multi-line strings as blocks."""
    root: Any = yaml.compose(go_yaml.dump(document, sort_keys=False), yaml.SafeLoader)
    pending = [root]
    while pending:
        node = pending.pop()
        if isinstance(node, yaml.MappingNode):
            pending += [value for _, value in node.value]
        elif isinstance(node, yaml.SequenceNode):
            words = [item.value for item in node.value if isinstance(item, yaml.ScalarNode)]
            node.flow_style = len(words) == len(node.value) and len(", ".join(words)) <= SHORT_LIST
            pending += node.value
        elif "\n" in node.value:
            node.style = "|"
    return str(yaml.serialize(root, Dumper=yaml.SafeDumper, width=120))
