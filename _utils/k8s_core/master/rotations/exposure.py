"""This module records and finds the encryption keys that evicted machines had."""

import os
from collections.abc import Iterator

from k8s_core.master.engine.step import Run
from k8s_core.master.minions import minion_keys
from k8s_core.master.pki import eviction
from k8s_core.master.report import store
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.keys import configuration, succession
from k8s_core.model.util import clock
from k8s_core.system.pki import key_history

REJECTION = "Reject the Salt key of {minion}"  # the title of a step, by which the records of all releases name the machine


def record(run: Run, minion: str, names: list[str]) -> None:
    """Record that a machine which is being evicted had these keys."""
    directory = run.config["pki"]["directory"]
    history = key_history.read(directory)
    history.exposed |= {name: sorted({*history.exposed.get(name, ()), minion}) for name in names}
    key_history.write(directory, history)


def declared(run: Run) -> dict[str, list[str]]:
    """Return the evicted machines that had each key of the run's configuration. Keys that none had are left out."""
    recorded = key_history.read(run.config["pki"]["directory"]).exposed
    names = succession.names(configuration.flat(run.config["encryption"]))
    return {name: minions for name in names if (minions := recorded.get(name) or _unrecorded(run, name))}


def findings(run: Run) -> Iterator[Finding]:
    """Yield a finding if a key of an evicted machine encrypts new writes, or objects that the formula cannot rewrite."""
    exposed, writing = declared(run), succession.writers(configuration.flat(run.config["encryption"]))
    if keys := [name for name in exposed if name in writing or not succession.is_rewritable(run.config)]:
        minions = sorted({minion for name in keys for minion in exposed[name]})
        text = f"The evicted {', '.join(minions)} had {', '.join(keys)}, which still encrypts what etcd stores."
        yield Finding(Cause.EVICTED_KEY, f"{text} {succession.own_task(run.config, exposed)}".strip())


def _unrecorded(run: Run, name: str) -> list[str]:
    """Return the machines that had a key when a release up to 1.3.0 evicted them, as far as Salt keys and records tell."""
    pki = run.config["pki"]
    holders = eviction.former_holders(pki, name)
    if not holders:
        return []
    rejected = minion_keys.known(run.transport.opts).get("minions_rejected", ())
    created = min(map(os.path.getmtime, key_history.paths(pki, name)), default=0)
    titles = {
        step["name"]
        for record in store.of_kind(run.declaration.record_dir(run.request.cluster), "eviction")
        if record["started"] >= clock.timestamp(created)  # a machine of the same name may have joined and left since
        for step in record["steps"]
        if step["result"]
    }
    return [
        minion
        for minion in holders
        if REJECTION.format(minion=minion) in titles or (minion in rejected and minion not in run.config["controllers"])
    ]
