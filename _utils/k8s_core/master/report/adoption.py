"""What an adoption would change, and the file of its pillar."""

from collections.abc import Mapping
from typing import Any

from k8s_core.model.adoption import changes, proposal
from k8s_core.model.adoption.inspection import Inspection, origin
from k8s_core.model.adoption.proposal import Proposal
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.formats import go_yaml

ORDER = ("release", "controllers", "cluster", "endpoint", "etcd", "encryption", "apiserver", "controller_manager", "scheduler")
ALWAYS = [
    "Each component gets its own account and a sandboxed unit (docs/security.md), and owns its data or log directory.",
    "Root gets the directories of the releases. Going back restores all owners and modes.",
    "The rollout adds the RBAC objects of the pillar's `objects`. They stay if you go back.",
]


def findings(
    inspections: Mapping[str, Inspection], proposed: Proposal, defaults: dict[str, Any], declared: Mapping[str, Any]
) -> dict[str, list[str]]:
    """Return ``changes``, ``differences`` and ``notes``. ``declared`` is the pillar that counts. Raises ConfigError."""
    lines: dict[str, dict[str, list[str]]] = {}
    for node, inspection in inspections.items():
        address = proposed.pillar["controllers"][node]
        actual, generated = (proposal.configuration(defaults, pillar, node, address) for pillar in (declared, proposed.pillar))
        for name, component in actual["components"].items():
            differing = [path[-1] for path in proposed.differences if path[:2] == (component["key"], "settings")]
            flags = inspection["components"][name]["flags"]
            own = changes.of_flags(flags, component, generated["components"][name], differing)
            lines.setdefault(name, {})[node] = [*own]
    return {
        "changes": [f"{name}: {line}" for name, own in lines.items() for line in proposal.grouped(own, everywhere=False)],
        "differences": [*proposed.differences.values()],
        "notes": proposed.notes,
    }


def text(inspections: Mapping[str, Inspection], lines: Mapping[str, list[str]]) -> str:
    running = {
        node: [f"{name} {entry['release']} ({origin(entry)})" for name, entry in inspection["components"].items()]
        for node, inspection in inspections.items()
    }
    heading = "\n".join(proposal.grouped({node: [f"{', '.join(entries)}."] for node, entries in running.items()}))
    listings: dict[str, list[str]] = {}
    for name, _, line in (line.partition(": ") for line in lines["changes"]):
        listings.setdefault(f"Flags of {name} that change (+ added, - removed):", []).append(line)
    listings |= {"Differences between the controllers:": lines["differences"], "Not carried over:": lines["notes"]}
    sections = ["\n".join([title, *(f"  * {line}" for line in own)]) for title, own in listings.items() if own]
    return "\n\n".join([heading, *sections, " ".join(ALWAYS)])


def pillar_file(pillar: Mapping[str, Any]) -> str:
    """Its first line keeps Jinja away from the braces."""
    ordered = {key: pillar[key] for key in (*ORDER, *pillar) if key in pillar}
    return f"#!yaml\n# Written by k8s_rollout.adopt.\n{go_yaml.dump({PILLAR: ordered}, sort_keys=False)}"
