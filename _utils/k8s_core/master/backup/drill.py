"""Proves a backup by starting an API server on it in one controller's sandbox, using only the keys in the backup."""

import os
import re
import time

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.backup import catalog, keys, transfer
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import orders, remote
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import Contents, Copy
from k8s_core.model.config.schema import API
from k8s_core.model.formats import go_yaml
from k8s_core.model.util import clock
from k8s_core.system import files
from k8s_core.system.pki import fingerprints

# A drill prefers the copy that would be left after a disaster.
PLACES = (catalog.DESTINATION, catalog.MASTER, catalog.CONTROLLERS)


def choose(run: Run, source: str) -> tuple[str | Copy, list[Copy]]:
    """Return the file or copy that ``source`` names, and all copies of that backup. "" stands for the newest backup."""
    if source and not catalog.is_name(source):
        return source, [copy for copy in catalog.copies(run, [catalog.MASTER])[0] if copy["path"] == source]
    listed, errors = catalog.copies(run, PLACES)
    run.warnings += [f"Not all backups could be listed. {error}" for error in errors]
    # Nobody reads the warnings of a scheduled drill, so it must not fall back on a copy that a disaster would destroy.
    offsite = run.config["backups"]["destination"] if run.request.scheduled else ""
    candidates = [copy for copy in listed if not offsite or copy["location"] == catalog.DESTINATION]
    if not (chosen := catalog.named(run, candidates, source) if source else catalog.newest(run, candidates)):
        missing = f"backup {source}" if source else "complete backup"
        if offsite:
            missing += f" at {offsite}"
        raise FormulaError(f"There is no {missing}. Next: `salt-run k8s_rollout.backups`")
    return chosen, [copy for copy in listed if (copy["name"], copy["size"]) == (chosen["name"], chosen["size"])]


def prove(run: Run, source: str) -> str:
    """Run a drill, record the proof, and return a message on what was proven. Raises FormulaError if the backup fails."""
    pki, controller = run.config["pki"], choose_controller(run)
    chosen, copies = choose(run, source)
    contents = catalog.open_backup(run, chosen)
    keys.require(contents)
    keys.verify(contents, pki)
    document = keys.encryption_config(contents, pki, run.config["encryption"], controller)
    name = clock.compact(time.time())
    path = os.path.join(run.config["backups"]["sets"], catalog.ENCRYPTION)
    run.cleanup.callback(files.remove, path)
    try:
        transfer.deliver(run, [controller], "snapshot", name, catalog.staged(run), unpacked=contents.size, spares_etcd=True)
        files.write(path, go_yaml.dump(document))
        transfer.deliver(run, [controller], "encryption", name, path)
        result = orders.ask(run.transport, [controller], remote.backup.drill(name))[controller]
    finally:
        orders.ask_any(run.transport, [controller], remote.backup.clear(name))
    if errors := fingerprints.errors(pki, contents.texts, run.cluster.keys):
        run.warnings.append(
            f"The cluster's keys have changed since this backup, so make a new one. In its pki/: {' '.join(errors)}"
        )
    _record(run, contents, copies, os.path.basename(contents.label.rpartition(":")[2]))
    resources = ", ".join(dict.fromkeys(name for entry in document["resources"] for name in entry["resources"]))
    return (
        f"{contents.label} is proven ({contents.taken}, revision {result.get('revision')}). With the keys in that file, an API "
        f"server started on it in the sandbox of {controller} and read all {resources}."
    )


def choose_controller(run: Run) -> str:
    """Return a controller that has an API server, if possible a healthy one that does not lead etcd."""
    statuses = {minion: status for minion, status in run.cluster.controllers.items() if API in status["live"]}
    if not statuses:
        raise FormulaError("\n".join(["This needs a controller on which an API server is installed.", *run.cluster.errors]))
    return min(statuses, key=lambda minion: (API not in statuses[minion]["runs"], bool(statuses[minion]["member"].get("leads"))))


def _record(run: Run, contents: Contents, copies: list[Copy], file: str) -> None:
    """Record the copies as proven, which keeps them from being pruned, and tell the controllers for health and metrics."""
    now = clock.timestamp(time.time())
    for copy in copies:
        name = copy["name"] + backup.PROOF
        if copy["location"] == catalog.MASTER:
            files.write(os.path.join(run.config["backups"]["sets"], name), f"{now}\n")
        elif copy["location"] == catalog.DESTINATION:
            try:
                catalog.destination(run).write(name, f"{now}\n")
            except FormulaError as exc:
                run.warnings.append(f"The proof was not recorded at the destination. {exc}")
    own, owner = catalog.cluster_id(run), contents.facts.get("cluster")
    if own and owner and own != owner:
        run.warnings.append("This is a backup of another cluster, so health and metrics do not count its proof.")
        return
    made = 0.0
    with suppress(ValueError):
        made = min(time.time(), clock.epoch(re.sub(r" (\S+) UTC$", r"T\1Z", str(contents.facts.get("made")))))
    results, errors = orders.ask_any(run.transport, [*run.cluster.controllers], remote.backup.proven(file, made, now))
    if not results:
        run.warnings.append(f"Health and metrics do not know of this proof. {' '.join(errors)}")
