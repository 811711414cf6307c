"""
A restore as the master leads it: first the snapshot is tried on one node and the operator asked, then all members get its data.

A plan on the master, with a name that the operator repeats as ``confirm``, says how far it is. So the same command goes on
where one was cut off.
"""

import glob
import json
import os
import shlex
import time
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError
from k8s_core.master import cluster
from k8s_core.master.backup import catalog, keys, transfer
from k8s_core.master.step import Run, Stopped
from k8s_core.master.transport import Transport
from k8s_core.model.backup import Contents
from k8s_core.model.config.rows import Config
from k8s_core.system import files

PLAN = "restore.json"
VALID_S = 3600  # a plan that is older tells of data that have changed since
BUMP = 1_000_000_000  # revisions beyond the present one, more than can be written until all is stopped
ASKED, BEGUN, DONE = "asked", "begun", "done"
Plan = dict[str, Any]


def plan(directory: str) -> Plan:
    """Return the plan of the last restore (dict); {} without one."""
    return files.load(os.path.join(directory, PLAN))


def refuse_unfinished(config: Config) -> None:
    directory = config["backups"]["sets"]
    if (before := plan(directory)).get("state") == BEGUN:
        raise FormulaError(
            f"{_unfinished(before)}\nTo abandon it and restore something else, first remove {os.path.join(directory, PLAN)}."
        )


def propose(run: Run, source: dict[str, str], contents: Contents | None) -> Plan:
    """
    Bring a snapshot to all controllers, let one of them try it, and return the plan with the question for the operator
    (``said``).

    source
        ``file`` (a path on the master, or the name of a backup), ``from`` (a controller whose own data count) or ``former`` (the
        name of a restore, whose former data count).
    contents
        Of that file, whose snapshot is staged.

    Nothing that serves is touched. If it fails, an earlier plan can still be confirmed.
    """
    directory = run.config["backups"]["sets"]
    catalog.provide(directory)
    while (name := time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())) == plan(directory).get("name"):
        time.sleep(0.2)
    try:
        made = _try(run, source, contents, name, os.path.join(directory, f"restore-{name}.db.gz"))
        _write(directory, made)
    finally:
        _clear(directory)
    return made


def _try(run: Run, source: dict[str, str], contents: Contents | None, name: str, path: str) -> Plan:
    cfg, transport, nodes = run.config, run.transport, list(run.config["controllers"])
    if contents:
        files.move(catalog.staged(run), path)
    found = {"taken": contents.taken, "size": contents.size} if contents else _fetch_own(run, nodes, name, source, path)
    _deliver(run, {**found, "name": name, "path": path})
    found |= transfer.ask(transport, nodes, "check", {"name": name})[nodes[0]]
    known = transfer.ask(transport, nodes, "known", {"name": name})
    live = [node for node, said in known.items() if said["whole"]]
    if contents and not live:
        _refuse_unreadable(cfg, contents)
    tried = transfer.ask(transport, live[:1], "rehearse", {"name": name}) if live else {}
    if contents:  # the rehearsal used the node's keys, not the backup's
        keys.verify(contents, cfg["pki"], {node: response["keys"] for node, response in known.items() if "keys" in response})
    for node, said in tried.items():
        found |= {**said, "node": node}
    made = {"name": name, "source": source, "state": ASKED, "at": time.time(), "path": path, **found}
    return {**made, "said": question(made, cfg["controllers"])}


def _unfinished(made: Plan) -> str:
    return f"The restore {made['name']} has begun and is not complete. To continue: {command(made['source'], made['name'])}"


def _refuse_unreadable(cfg: Config, contents: Contents) -> None:
    """Raise FormulaError if nobody could read the Secrets of a backup. For where no controller can try it."""
    file = contents.label
    if lost := keys.lost(contents, cfg["pki"]):
        raise FormulaError(
            f"{cfg['pki']['directory']} does not have the encryption keys of {file} ({', '.join(lost)}), so the "
            "Secrets in the file could not be read. Move the content of that directory away, and run this again: then the master "
            "takes all certificates and keys from the file."
        )
    if lacking := keys.undeclared(contents, cfg["encryption"]):
        raise FormulaError(
            f"kubernetes_controller:encryption lacks {', '.join(lacking)}, with which the data in {file} are encrypted, so "
            "the API servers could not read them. Name that there, too, and run this again."
        )


def question(made: Plan, controllers: dict[str, str]) -> str:
    """Return what the operator reads before he confirms. Plain function."""
    tried = "was not tried, as no controller has all components live at its declared address"
    if made.get("untried"):
        tried = f"could not be tried on {made['node']} ({made['untried'].rstrip('.')})"
    elif made.get("node"):
        tried = f"passed its rehearsal on {made['node']} in {made['seconds']} s"
    differing = made.get("differing")
    what = "The difference from the present data is not known: etcd does not answer, or has no data."
    if differing is not None:
        what = describe_differences(differing)
    return (
        f"The snapshot ({made['taken']}; revision {made['revision']}, {made['totalKey']} keys) {tried}.\n{what}\n"
        f"A restore stops the control plane on {', '.join(controllers)} for about a minute, and moves the present data aside.\n"
        f"Nothing was stopped yet. To restore: {command(made['source'], made['name'])}"
    )


def describe_differences(differing: dict[str, Any]) -> str:
    """Return what a restore would do to the objects of the cluster, from the comparison that a node made."""
    verbs = {"lost": "would be lost", "back": "would come back", "former": "would be reverted"}
    parts = [
        f"{sum(differing[way].values())} {verb} ({_by_kind(differing[way])})" for way, verb in verbs.items() if differing[way]
    ]
    if not parts:
        return "The cluster's objects are the same in it."
    more = sum(differing["lost"].values()) - len(differing["names"])
    lost = f"\nLost would be: {', '.join(differing['names'])}{f' and {more} more' * bool(more)}." * bool(differing["names"])
    return f"Of the cluster's objects {'; '.join(parts)}.{lost}"


def _by_kind(counts: dict[str, int], most: int = 6) -> str:
    ranked = sorted(counts.items(), key=lambda item: -item[1])
    more = sum(number for _, number in ranked[most:])
    return ", ".join([f"{kind} {number}" for kind, number in ranked[:most]] + [f"{more} of other kinds"] * bool(more))


def command(source: dict[str, str], confirm: str = "") -> str:
    """Return the command that asks about a restore, or confirms it. Plain function."""
    words = [value if key == "file" else f"{key}={value}" for key, value in source.items()]
    return " ".join(["salt-run k8s_rollout.restore", *map(shlex.quote, words), *[f"confirm={confirm}"] * bool(confirm)])


def refusal(made: Plan, confirm: str, source: dict[str, str], now: float) -> str | None:
    """Return why a restore cannot be confirmed so (a sentence), or None. Plain function."""
    ask = f"First run it without confirm: {command(source)}"
    if made.get("state") == BEGUN and (made["name"], made["source"]) != (confirm, source):
        return _unfinished(made)
    if made.get("name") != confirm:
        return f"confirm={confirm} is not what the last run named. {ask}"
    if made["source"] != source:
        return f"confirm={confirm} belongs to another source. {ask}"
    if made["state"] == ASKED and now - made["at"] > VALID_S:
        return f"confirm={confirm} is older than an hour, and the cluster has changed since. {ask}"
    return None


def carry_out(run: Run, source: dict[str, str], confirm: str) -> Plan:
    """
    Give all members the data of the snapshot that a plan is about. Returns the plan, with ``away_s``: how long no API server
    served.

    Raises FormulaError. What was stopped is started again if no data were exchanged yet.
    """
    cfg, transport = run.config, run.transport
    directory, nodes = cfg["backups"]["sets"], list(cfg["controllers"])
    made = plan(directory)
    if said := refusal(made, confirm, source, time.time()):
        raise FormulaError(said)
    if made["state"] == DONE:
        return made
    if made["state"] == ASKED:
        _deliver(run, made)  # a node may have been installed again since
        known = transfer.ask(transport, nodes, "known", {"name": confirm})
        bump = max(0, *(said["revision"] - made["revision"] for said in known.values())) + BUMP
        whole, joining = ([node for node, said in known.items() if said[key]] for key in ("whole", "joins"))
        made |= {"state": BEGUN, "bump": bump, "whole": whole, "joining": joining}
        _write(directory, made)
    order = {"name": confirm, "bump": made["bump"], "token": f"{cfg['cluster']['name']}-{confirm}"}
    if any(said.get("step") is None for said in transfer.ask(transport, nodes, "known", order).values()):
        _deliver(run, made)
    transfer.ask(transport, nodes, "prepare", order)
    if run.stop_requested():  # from here on, the way to a cluster that serves leads forward
        raise Stopped
    _stop(transport, nodes, order, made["whole"])
    cluster.note_restore(cfg)
    # Without a quorum of whole controllers none serves before a rollout has set up the others, and that starts them all. It also
    # starts those whose live API server may lack a key of the data.
    able = [node for node in made["whole"] if node not in made.get("joining", [])]
    starting = able if len(able) > len(nodes) // 2 else []
    if others := [node for node in nodes if node not in starting]:
        transfer.ask(transport, others, "replace", order)
    if starting:
        told = transfer.ask(transport, starting, "start", order).values()
        made["away_s"] = away_s([said.get("stopped") for said in told], [said.get("ready") for said in told])
    made |= {"state": DONE, "ended": time.time(), "said": ended(made)}
    _write(directory, made)
    os.unlink(made["path"])
    return made


def ended(made: Plan) -> str:
    """Return what the operator reads when all members have the data. Plain function."""
    away = f" No API server served for {made['away_s']} s." if made.get("away_s") else ""
    back = command({"former": made["name"]})
    return f"All members of etcd have the data of the snapshot.{away} The previous data are kept. To go back: {back}"


def away_s(stopped: list[float | None], ready: list[float | None]) -> float | None:
    """Return for how many seconds no API server served, from the moments at which each stopped and served. Plain function."""
    if not any(stopped) or not any(ready):
        return None
    return round(min(filter(None, ready)) - max(filter(None, stopped)), 1)


def _deliver(run: Run, made: Plan) -> None:
    """A controller needs room for the snapshot, and for the data that are made from it."""
    order = {"name": made["name"], "what": "snapshot", "unpacked": 2 * made.get("size", 0)}
    transfer.deliver(run, list(run.config["controllers"]), order, made["path"])


def _fetch_own(run: Run, nodes: list[str], name: str, source: dict[str, str], path: str) -> dict[str, Any]:
    """Put the data that a controller has, or had, at a path on the master, and return what is known of them."""
    transport = run.transport
    order = {"name": name, "own": True, **({"former": source["former"]} if source.get("former") else {})}
    asked = [source["from"]] if source.get("from") else nodes
    unknown = set(asked) - set(nodes)
    if unknown:
        raise FormulaError(f"from={source['from']}: expected one of {', '.join(nodes)}")
    found: dict[str, dict[str, Any]] = {}
    faults = []
    for node in asked:
        try:
            found |= transfer.ask(transport, [node], "save", order)
        except CommandExecutionError as exc:  # a machine that is new has no former data
            faults.append(str(exc))
    if not found:
        raise FormulaError("\n".join(faults))
    node = max(found, key=lambda one: found[one]["revision"])
    transfer.fetch(run, node, found[node], path)
    transfer.ask(transport, [one for one in found if one != node], "clear", {"name": name})
    return {"taken": f"what {node} {'had before' if 'former' in source else 'has'}", "size": found[node].get("totalSize", 0)}


def _stop(transport: Transport, nodes: list[str], order: dict[str, Any], whole: list[str]) -> None:
    """Stop everything on all controllers. If one cannot, start again what ran, unless data were exchanged already."""
    try:
        transfer.ask(transport, nodes, "stop", order)
    except CommandExecutionError as exc:
        known = transfer.ask(transport, nodes, "known", order)
        if any(said.get("step") in ("aside", "in") for said in known.values()):
            raise
        transfer.ask(transport, whole, "start", {**order, "back": "as before"})
        raise FormulaError(f"{exc}\nNo data were exchanged, and what had been stopped was started again.") from exc


def _write(directory: str, made: Plan) -> None:
    files.write(os.path.join(directory, PLAN), json.dumps(made, indent=1, sort_keys=True) + "\n")


def _clear(directory: str) -> None:
    """Remove staged snapshots that the plan does not name."""
    for path in {*glob.glob(os.path.join(glob.escape(directory), "restore-????????T??????Z.db.gz*"))} - {
        plan(directory).get("path")
    }:
        os.unlink(path)
