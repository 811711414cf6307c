"""
This module defines the record of a file: what was applied of it, and what has yet to prove that it works.

A record is a ConfigMap with a line for each object. A large file continues in further ConfigMaps, its *parts*. Lines keep their
order, so a line only ever moves to an earlier part, and writing the parts from first to last loses none in an interruption.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.model.objects.kinds import ObjectIdentity

PREFIX = "kubernetes-controller.objects."
LINES = 1000  # in a part. With the longest names, they have two thirds of the size that a ConfigMap may have
UNKNOWN = "-"  # the digest of an object that was about to be created
BLIND = "secret"  # the digest that release 1.3.0 has given all Secrets
FLAGS = ("owned", "due", "unproven", "dropped")


@dataclass
class Entry:
    """Holds what is known of one object."""

    digest: str = UNKNOWN  # of the content that was last applied
    owned: bool = False  # no field is left to the tool that has installed the object
    due: bool = False  # it differs from the file, whatever the digest says
    unproven: bool = False  # a workload or webhook that has not been seen to work since it was changed
    dropped: bool = False  # the file no longer has it
    since: int = 0  # from when an unproven object has been seen to work
    runs: list[str] = field(default_factory=list)  # of a Job: the digest of each content that has run

    @classmethod
    def parse(cls, text: str) -> "Entry":
        digest, *words = text.split(";")
        values = dict(word.partition("=")[::2] for word in words)
        runs = values["runs"].split(",") if "runs" in values else []
        return cls(digest, since=int(values.get("since", 0)), runs=runs, **{flag: flag in values for flag in FLAGS})

    def add_run(self, digest: str) -> None:
        self.runs = [*dict.fromkeys([*self.runs, digest])]

    @property
    def is_history(self) -> bool:
        """Tell whether all that is left of a Job is that it has run."""
        return self == Entry(runs=self.runs)

    def __str__(self) -> str:
        words = [self.digest, *(flag for flag in FLAGS if getattr(self, flag))]
        if self.since:
            words.append(f"since={self.since}")
        if self.runs:
            words.append(f"runs={','.join(self.runs)}")
        return ";".join(words)


@dataclass
class FileRecord:
    """Holds the record of one file."""

    entries: dict[ObjectIdentity, Entry] = field(default_factory=dict)
    mode: str = ""  # the file's ``apply``; "" in a record of release 1.3.0
    finished: str = ""  # when the file was first done
    is_unproven: bool = False  # set before the first change, and cleared when the whole file is applied and works
    is_network: bool = False

    @classmethod
    def load(cls, parts: Sequence[Mapping[str, str]]) -> "FileRecord":
        """Build a record from the data of its ConfigMaps. Raises ValueError and TypeError."""
        head = parts[0] if parts else {}
        record = cls({}, head.get("apply", ""), head.get("finished", ""), "unproven" in head, "network" in head)
        for line in filter(None, (line for part in parts for line in part.get("objects", "").split("\n"))):
            text, _, key = line.partition(" ")
            identity, entry = ObjectIdentity.parse(key), Entry.parse(text)
            if not record.mode and (identity.group, identity.kind) in (("batch", "Job"), ("", "Pod")):
                entry.runs = [entry.digest]
            record.entries.setdefault(identity, entry)
        return record

    def dump(self) -> list[dict[str, str]]:
        """Return the data of the record's ConfigMaps."""
        lines = [f"{entry} {identity}\n" for identity, entry in self.entries.items()]
        parts = [{"objects": "".join(lines[start : start + LINES])} for start in range(0, len(lines) or 1, LINES)]
        flags = {"unproven": self.is_unproven, "network": self.is_network}
        parts[0] |= {"apply": self.mode, "finished": self.finished} | {key: "true" for key, is_set in flags.items() if is_set}
        return parts

    def entry(self, identity: ObjectIdentity) -> Entry:
        """Return the entry of an object, and add it if there is none."""
        return self.entries.setdefault(identity, Entry())

    def forget(self, identity: ObjectIdentity) -> None:
        """Remove the entry of an object that is gone. That of a Job stays, because a later file may have the Job again."""
        if runs := self.entries[identity].runs:
            self.entries[identity] = Entry(runs=runs)
        else:
            del self.entries[identity]

    @property
    def unproven(self) -> list[ObjectIdentity]:
        return [identity for identity, entry in self.entries.items() if entry.unproven]


def name_of(file: str, part: int = 0) -> str:
    """Return the name of a record's ConfigMap in kube-system. A file's name has no dot."""
    return f"{PREFIX}{file}.{part}" if part else f"{PREFIX}{file}"
