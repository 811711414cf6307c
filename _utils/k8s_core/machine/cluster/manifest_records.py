"""Read and write the records of files of manifests, which are ConfigMaps in kube-system."""

import itertools
import json
from dataclasses import dataclass, field

from k8s_core.errors import FormulaError
from k8s_core.machine.clients.apiserver import HEADS, Client, Object
from k8s_core.model.objects import record as records
from k8s_core.model.objects.record import FileRecord

PATH = "/api/v1/namespaces/kube-system/configmaps"


@dataclass
class Stored:
    """Holds a file's record, and its ConfigMaps as the cluster has them."""

    name: str
    record: FileRecord = field(default_factory=FileRecord)
    parts: list[Object] = field(default_factory=list)

    @property
    def is_outdated(self) -> bool:
        return self.record.dump() != [part.get("data") for part in self.parts]

    def save(self, client: Client) -> None:
        """Write the parts that have changed. Raises ApiError, with status 409 if another controller has written one meanwhile."""
        wanted, known = self.record.dump(), len(self.parts)
        # New parts come first, because the lines of a large record of release 1.3.0 move there.
        for number in [*range(known, len(wanted)), *range(min(known, len(wanted)))]:
            if number >= known:
                self.parts.append(self._create(client, number, wanted[number]))
            elif (part := self.parts[number]).get("data") != wanted[number]:
                path = f"{PATH}/{part['metadata']['name']}"
                self.parts[number] = client.call(path, "PUT", json.dumps(part | {"data": wanted[number]}))
        while len(self.parts) > len(wanted):
            client.find(f"{PATH}/{self.parts[-1]['metadata']['name']}", method="DELETE")
            self.parts.pop()

    def _create(self, client: Client, number: int, data: dict[str, str]) -> Object:
        metadata: Object = {"name": records.name_of(self.name, number)}
        if number:
            head = self.parts[0]["metadata"]
            metadata["ownerReferences"] = [{"apiVersion": "v1", "kind": "ConfigMap", "name": head["name"], "uid": head["uid"]}]
            client.find(f"{PATH}/{metadata['name']}", method="DELETE")  # it may be left of a record that was deleted
        return client.call(
            PATH, "POST", json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
        )


def load(client: Client) -> dict[str, Stored]:
    """Return the record of each file that was ever applied, by the file's name. Raises FormulaError."""
    names = {item["metadata"]["name"] for item in client.items(PATH, accept=HEADS)}
    files = [name.removeprefix(records.PREFIX) for name in sorted(names) if name.startswith(records.PREFIX)]
    return {file: _load(client, file, names) for file in files if "." not in file}


def _load(client: Client, file: str, names: set[str]) -> Stored:
    parts = list[Object]()
    for name in itertools.takewhile(names.__contains__, (records.name_of(file, number) for number in itertools.count())):
        part = client.find(f"{PATH}/{name}")
        owners = [own["uid"] for own in part["metadata"].get("ownerReferences", ())] if part else []
        if not part or (parts and parts[0]["metadata"]["uid"] not in owners):
            break
        parts.append(part)
    try:
        return Stored(file, FileRecord.load([part.get("data") or {} for part in parts]), parts)
    except (ValueError, TypeError):
        raise FormulaError(
            f"The ConfigMap {records.name_of(file)} in kube-system was edited, and cannot be read. Undo that edit. If you delete "
            f"the ConfigMap instead, the next deploy applies objects:{file} as a new file, and runs its Jobs again."
        ) from None
