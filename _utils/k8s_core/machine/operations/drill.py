"""Start an API server on a backup in the sandbox, with the encryption configuration that came with the backup."""

import contextlib
from collections.abc import Callable, Iterator
from typing import cast

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import transfer
from k8s_core.machine.clients.etcdctl import Access
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.etcd import snapshot
from k8s_core.machine.rehearsal import sandbox, steps
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.model.backups.results import SnapshotFacts
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Components
from k8s_core.model.keys import configuration
from k8s_core.system import files

ENCRYPTION = ".encryption"  # after the path of the snapshot


def run(components: Components, name: str) -> SnapshotFacts:
    """Read all that is encrypted, and return the facts of the snapshot."""
    path = transfer.received(components, name)
    facts = snapshot.facts(components[API], path)
    if not encrypted.file_name(components[API]):
        raise FormulaError(f"its API server has no --{encrypted.FLAG}, so it cannot try the keys of a backup")
    with with_keys(components, path, "the backup lacks") as (staged, require_keys):
        steps.on_snapshot(staged, path, require_keys, [])
    return cast(SnapshotFacts, facts)


@contextlib.contextmanager
def with_keys(components: Components, path: str, lack: str) -> Iterator[tuple[Components, Callable[[Access], None]]]:
    """Yield the components to start on the snapshot at ``path``, and a check of its keys, whose error ends in ``lack``."""
    live, text = components[API], files.text(f"{path}{ENCRYPTION}")
    entries, file = encrypted.without_secrets(configuration.parse(text, "the backup")), encrypted.file_name(live)
    api = live.copy()
    if file:
        api |= {"files": {**live["files"], file: {"encryption": entries}}, "replaced": {file: text}}

    def require_keys(access: Access) -> None:
        if missing := sandbox.inside(encrypted.unread, live, access, configuration.flat(entries) if file else None):
            cause = lack if file else f"an API server without --{encrypted.FLAG} cannot use"
            raise FormulaError(f"the data are encrypted with {', '.join(missing)}, which {cause}.")

    try:
        yield {name: component for name, component in components.items() if name == "etcd"} | {API: api}, require_keys
    except ExerciseFailed as exc:
        raise FormulaError(steps.explain_on("its data and keys", exc)) from exc
