"""This module keeps a former encryption key from encrypting again, and notes when a key becomes a former one."""

from collections.abc import Collection, Iterator

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.engine.step import Run, Step, phase, refusal
from k8s_core.master.minions import remote
from k8s_core.master.pki import material
from k8s_core.master.state import cluster
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.keys import configuration, succession
from k8s_core.model.runs import needs
from k8s_core.system import pillar_cache
from k8s_core.system.pki import key_history
from k8s_core.system.pki.key_history import History

TITLE = "Check the encryption keys"


def errors(config: Config, writing: Collection[str]) -> list[str]:
    """Return an error for each former key that is declared for writing. ``writing`` has the keys that encrypt now."""
    instead = f"keep {', '.join(writing)} first" if writing else "leave encryption off"
    return [
        f"{PILLAR}:encryption: {name} is a former key, and never encrypts again, as somebody may have learned it. Take a new key "
        f"with a new name, or {instead}. To read an old backup, list the former key after the present one."
        for name in _writers(config)
        if key_history.is_former(config["pki"], name, writing)
    ]


def refuse(run: Run) -> Iterator[Step]:
    """Refuse a pillar that takes a former key back for writing. The controllers are asked only if it may."""
    if not needs.uses_pillar(run.request) or not _is_edited(run):
        return
    config = run.config
    others = [name for name in key_history.generated(config["pki"]) if name not in _writers(config)]
    controllers = [name for name, status in run.cluster.controllers.items() if API in status["live"]]
    if not controllers or not errors(config, others):
        return
    responses = run.transport.ask(controllers, remote.controller.encryption()).results
    known = material.key_names(config)
    lives = [live["providers"] for name, live in responses.items() if not configuration.judged({name: live}, known)]
    if lives and (lines := errors(config, succession.writers(*lives))):
        yield refusal(TITLE, "\n".join([*lines, "Nothing was changed."]))


@phase("", when=lambda run: not run.test and _is_edited(run))
def note_deployed(run: Run) -> list[Step]:
    """Note the keys that encrypted by the deployed configuration, and have stopped with this deploy."""
    if deployed := run.basis.deployed:
        with suppress(ConfigError):  # then the age of the keys tells
            note(run, _writers(run.declaration.fixed(run.request.cluster, deployed).resolve(deployed.declared)))
    return []


def note(run: Run, wrote: Collection[str]) -> None:
    """Record those of some keys as former ones that the run's configuration does not write with."""
    pki, writing = run.config["pki"], _writers(run.config)
    history = key_history.read(pki["directory"])
    stopped = {*key_history.fingerprints_of(pki, wrote)} - {*key_history.fingerprints_of(pki, writing)}
    history.former = sorted({*history.former, *stopped})
    publish(run, history)


def publish(run: Run, history: History) -> None:
    """Store the history, and hand it to the controllers in the cluster mark."""
    pki = run.config["pki"]
    key_history.write(pki["directory"], history)
    if (mark := cluster.read(pki["directory"])) and cluster.write(pki, mark):
        pillar_cache.forget(run.transport.opts, run.config["controllers"])


def _is_edited(run: Run) -> bool:
    deployed, copy = run.basis.deployed, run.basis.copy
    return not (deployed and copy) or deployed.edits([needs.ENCRYPTION]) != copy.edits([needs.ENCRYPTION])


def _writers(config: Config) -> list[str]:
    return succession.writers(configuration.flat(config["encryption"]))
