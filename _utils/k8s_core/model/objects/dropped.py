"""This module finds the objects that files no longer have, and words the commands that delete them."""

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.objects import kinds
from k8s_core.model.objects.kinds import CRD, ObjectIdentity
from k8s_core.model.objects.record import FileRecord
from k8s_core.model.util import grouping, messages

POLICY, KEEP = "helm.sh/resource-policy", "keep"  # charts mark what must outlive them in this way
WITH_CONTENT = ("Namespace", CRD, "PersistentVolumeClaim", "PersistentVolume")
MAX_NAMED, MAX_LISTED = 5, 200


def candidates(
    records: Mapping[str, FileRecord], names: Collection[str], declared: Iterable[ObjectIdentity]
) -> dict[str, list[ObjectIdentity]]:
    """
    Return the recorded objects that nothing declares or needs any more, by file. They may be gone.

    ``names`` are the files in the pillar, and ``declared`` the objects that are known beside the records.
    """
    gone, active = dict[ObjectIdentity, str](), set(declared)
    for name, record in records.items():
        is_removed = name not in names and record.mode == "always"  # what a ``once`` has applied belongs to another tool
        for identity, entry in record.entries.items():
            if entry.is_history:
                continue
            if entry.dropped or is_removed:
                gone.setdefault(identity, name)
            else:
                active.add(identity)
    needed = {("Namespace", name) for name in (*kinds.OWN_NAMESPACES, *(own.namespace for own in active))}
    groups = {own.group for own in active}

    def is_needed(own: ObjectIdentity) -> bool:
        return own in active or (own.kind, own.name) in needed or (own.kind == CRD and own.name.partition(".")[2] in groups)

    return grouping.by_key((name, identity) for identity, name in gone.items() if not is_needed(identity))


def is_left(present: Mapping[str, Any] | None) -> bool:
    """Tell whether a dropped object is still there, and is not meant to stay."""
    if not present or "deletionTimestamp" in present["metadata"]:
        return False
    return bool(value_at(present, "metadata", "annotations", POLICY) != KEEP)


def note(name: str, identities: Sequence[ObjectIdentity], is_unproven: bool) -> str:
    """Return the text that lists the objects which are left of a file."""
    labels = messages.some([own.label for own in identities], MAX_NAMED)
    when = ", once the file is done without them" if is_unproven else ""
    lines = [f"{PILLAR}:objects:{name} no longer has these objects, which still exist: {labels}. To delete them{when}:"]
    # Without its pods a webhook would refuse what follows, and without its operator a custom resource would keep its finalizers.
    listed = sorted(identities, key=lambda own: (own.kind not in kinds.WEBHOOKS, own.group in kinds.BUILT_IN))[:MAX_LISTED]
    lines += _commands(own for own in listed if own.kind not in WITH_CONTENT)
    if with_content := _commands(own for own in listed if own.kind in WITH_CONTENT):
        lines += ["This also deletes all that is stored in them, whoever has put it there:", *with_content]
    if len(identities) > MAX_LISTED:
        lines.append(f"The other {len(identities) - MAX_LISTED} are listed when these are gone.")
    return "\n".join([*lines, f"To keep an object instead, give it the annotation {POLICY}={KEEP}."])


def _commands(identities: Iterable[ObjectIdentity]) -> list[str]:
    steps = grouping.by_key(((own.kind in kinds.WEBHOOKS, own.group in kinds.BUILT_IN, own.namespace), own) for own in identities)
    return [f"  {delete_command(members)}" for members in steps.values()]


def delete_command(identities: Sequence[ObjectIdentity]) -> str:
    """Return the command that deletes objects of one namespace."""
    scope = ["-n", identities[0].namespace] if identities[0].namespace else []
    return shlex.join(["kubectl", *scope, "delete", *(own.argument for own in identities)])
