"""This module moves a run's configuration to the successors of encryption keys that the run creates or imports."""

from k8s_core.master.engine.step import Run
from k8s_core.model.backups.backup import Contents
from k8s_core.model.keys import succession
from k8s_core.model.keys.succession import Successors
from k8s_core.system.pki import key_history


def follow(run: Run, successors: Successors) -> None:
    """Let the rest of a run generate, hand out and expect the successors in the place of the keys that they replace."""
    entries = succession.followed(run.config["encryption"], successors)
    if entries == run.config["encryption"]:
        return
    declared = run.declaration.declared(run.request.cluster, run.request.pillar)
    pki = run.declaration.resolve({**declared, "encryption": entries})["pki"]
    run.config["encryption"] = entries
    run.config["pki"].update({"encryption_keys": pki["encryption_keys"], "deliveries": pki["deliveries"]})


def follow_backup(run: Run, contents: Contents) -> None:
    """Follow the successors in a backup whose keys a new master is about to import."""
    path = f"{key_history.FILE} in {contents.label}"
    follow(run, key_history.parsed(contents.texts.get(key_history.FILE, ""), path).successors)


def follow_imported(run: Run) -> None:
    follow(run, key_history.read(run.config["pki"]["directory"]).successors)
