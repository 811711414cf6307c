"""
The declared controllers as the master sees them: who answers, whose pillar is in order, and who holds what was handed out.
"""

import os
import time
from collections.abc import Collection, Sequence
from typing import Any

import salt.key
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError
from k8s_core.master.pki import workers as joined
from k8s_core.model import messages
from k8s_core.model.config import schema
from k8s_core.model.config.rows import Config
from k8s_core.node.rollout import inventory
from k8s_core.system import pillar, run
from k8s_core.system.loader import __context__, __opts__, __salt__

ANSWER_S = 20  # Salt's own 5 s are too few for nodes that are busy
DELIVERY_S = 30
PAUSE_S = 2
SYNCED_S = 15  # until a minion uses what it was just sent
GATHERED = "k8s_controllers_gathered"
NO_ANSWER = "Minion did not return"
KEYS = {
    "minions": (
        "Its key is accepted. Check that salt-minion runs there, has room on its disk (`df -h /var`) and reaches this master "
        "(`salt {node} test.ping`). A minion before Salt 3006.12 or 3007.4 cannot log in (minimum_auth_version). "
        "If the machine is gone, docs/runbook.md, 'A controller is gone', says how to replace it and "
        "how to change the others meanwhile."
    ),
    "minions_pre": "Its key waits to be accepted: `salt-key -a {node}`.",
    "minions_rejected": "Its key was rejected (`salt-key -L`).",
    "minions_denied": "Its key was denied, as the master has another key for this id (`salt-key -L`).",
}


def ask(nodes: list[str], function: str, *arguments: Any, patience_s: float = ANSWER_S, bulky: bool = False) -> dict[str, Any]:
    """
    Ask minions on the master; return {minion: answer}, None if there is no answer.

    nodes
        Minion ids (list).
    function, arguments
        What to call there.
    patience_s
        After so many seconds Salt asks whether the call still runs; on a busy node the answer to that may come too late.
    bulky
        True: the arguments or the answer have hundreds of KB, and the call is short. Salt reads 4 KB of them at once, and then
        pauses for 10 ms (``LocalClient.get_iter_returns``), unless it is told not to ``block`` (default False).

    One that did not answer is not waited for again by this run. Salt may return before the time is up without some of them
    (seen after a restart of the master, for minions whose keys are accepted); those are asked again.
    """
    silent, said = __context__.setdefault("k8s_controllers_silent", []), {}
    lacking, deadline = [node for node in nodes if node not in silent], time.monotonic() + patience_s
    while lacking:
        returned = __salt__["saltutil.cmd"](
            lacking, function, tgt_type="list", arg=list(arguments), timeout=patience_s, **({"block": False} if bulky else {})
        )
        for node, one in returned.items():
            if "ret" in one and not str(one["ret"]).startswith(NO_ANSWER):  # what a function answers may be None, too
                said[node] = one["ret"]
        lacking = [node for node in lacking if node not in said]
        reachable = _keys_if_known().get("minions", ()) if lacking and time.monotonic() < deadline else ()
        silent += [node for node in lacking if node not in reachable]
        lacking = [node for node in lacking if node in reachable]
        time.sleep(PAUSE_S if lacking else 0)
    return {node: said.get(node) for node in nodes}


def silence(node: str, known: dict[str, list[str]] | None = None) -> str:
    """
    Return a sentence on a declared controller that did not answer, with what this master knows of its key.

    node
        Its minion id.
    known
        Keys (list of minion ids) by their state, as in ``salt-run salt.wheel``'s ``key.list_all`` (default: this master's).
    """
    known = _keys_if_known() if known is None else known
    state = next((state for state in KEYS if node in known.get(state, ())), None)
    said = f"kubernetes_controller:controllers:{node}: the minion did not answer"
    if state:
        return f"{said}. {KEYS[state].format(node=node)}"
    accepted = known.get("minions") or []
    said += f": this master has no key of that id{messages.hint(node, accepted)}."
    return f"{said} Correct the id, or accept the key of that minion (accepted: {messages.some(accepted, 10) or 'none'})."


def workers(cfg: Config, authorities: Collection[str]) -> list[str]:
    """
    Return the workers that this master can update, as they are its minions, when CAs are exchanged.

    authorities
        Names of the CAs; workers know only two of them.
    """
    known = _joined(cfg, authorities)
    found = [name for name, is_minion in known.items() if is_minion]
    pillar.forget(found)
    return found


def workers_by_hand(cfg: Config, authorities: Collection[str]) -> list[str]:
    """Return the workers that need other files when CAs are exchanged, and are no minions of this master; see ``workers``."""
    return [name for name, is_minion in _joined(cfg, authorities).items() if not is_minion]


def behind(answers: dict[str, Any]) -> list[str]:
    """
    Return the minions (list) that have other modules and states of the formula than this master, or none.

    answers
        What ``hear`` returned. One that did not answer is left out.
    """
    ours = inventory.formula()
    return [node for node, said in answers.items() if said and (not isinstance(said, dict) or said.get("formula") != ours)]


def sync(nodes: list[str]) -> list[str]:
    """
    Bring the formula's modules and states to minions. Returns a sentence (list of str) for each that could not take them.

    nodes
        Minion ids (list). One that does not answer is left to ``faults``.
    """
    found = []
    for kind in inventory.KINDS:  # a job each: `salt-run jobs.list_jobs` fails on a job of several functions
        for node, said in ask(nodes, f"saltutil.sync_{kind}").items():
            if not (said is None or isinstance(said, list)):
                found.append(f"{node}: saltutil.sync_{kind} failed: {run.last_line(str(said)) or 'no answer'}")
    return found


def gather(nodes: list[str], test: bool, *about: Any) -> tuple[dict[str, Any], list[str]]:
    """
    Ask controllers for all that an orchestration has to know at its start. Those with other modules than the master's get these.

    nodes
        Minion ids (list).
    test
        Whether it is a test run, which syncs nobody.
    about
        Arguments of ``inventory.holds`` (default none). Who asks without them next gets the same answers, once.

    Returns what ``hear`` does, and a sentence (list of str) for each that could not take the modules.
    """
    kept = __context__.pop(GATHERED, None)
    if kept and not about and list(kept[0]) == nodes:
        return kept
    answers, found = hear(nodes, about=about), []
    others = [] if test else behind(answers)
    if others:
        found = sync(others)
        answers |= hear(others, patience_s=0 if found else SYNCED_S, about=about)
    if about:
        __context__[GATHERED] = answers, found
    return answers, found


def hear(nodes: list[str], patience_s: float = 0, about: Sequence[Any] = ()) -> dict[str, Any]:
    """
    Ask minions what they hold (``inventory.holds``); return {minion: answer}, a str if the function is not known there.

    nodes
        Minion ids (list).
    patience_s
        For so many seconds one that does not know the function is asked again (default 0: it is not).
    about
        Arguments of ``inventory.holds`` (default none).

    The answers are kept for the rest of the run (``known``).
    """
    deadline, known = time.monotonic() + patience_s, __context__.setdefault("k8s_controllers_heard", {})
    pillar.forget(nodes)
    asked = list(nodes)
    while asked:
        known |= ask(asked, "k8s_controller.holds", *about)
        asked = [node for node in asked if isinstance(known[node], str)]
        if time.monotonic() > deadline:
            break
        time.sleep(PAUSE_S if asked else 0)
    return {node: known[node] for node in nodes}


def why_unknown(answer: str) -> str:
    """Return what a minion says of a function that it does not know although it was synced, without Salt's words around it."""
    return run.last_line(answer).rpartition(" __virtual__ returned False: ")[2]


def known(nodes: list[str]) -> list[str]:
    """
    Return those minions (list) of which this run knows what they hold, as this master's modules tell it.

    nodes
        Minion ids (list).
    """
    heard, ours = __context__.get("k8s_controllers_heard", {}), inventory.formula()
    answers = {node: heard[node] for node in nodes if isinstance(heard.get(node), dict)}
    return [node for node, answer in answers.items() if not answer["errors"] and answer.get("formula") == ours]


def faults(controllers: dict[str, str], answers: dict[str, Any]) -> list[str]:
    """
    Return what keeps an orchestration from its first step: sentences on those who are silent or have another pillar.

    controllers
        Minion id to address, as the master's own pillar has them.
    answers
        What ``hear`` returned. Who does not know the function is passed over.
    """
    found, keys = [], None
    if several := _clusters(answers):
        return [_not_one(several)]
    same: dict[str, list[str]] = {}  # sentences, and whom they concern
    for node, answer in answers.items():
        if answer is None:
            keys = _keys_if_known() if keys is None else keys
            found.append(silence(node, keys))
        elif isinstance(answer, dict):
            for error in (pillar.unrendered(node) if answer.get("unrendered") else []) or answer["errors"]:
                same.setdefault(error, []).append(node)
            if not answer["errors"] and answer["controllers"] != controllers:
                same.setdefault(_other_pillar(controllers, answer["controllers"]), []).append(node)
    return found + [f"{', '.join(nodes)}: {error}" for error, nodes in same.items()]


def in_test_mode(answers: dict[str, Any]) -> list[str]:
    """Return a sentence on the minions that have Salt's setting ``test: True``, from what ``hear`` returned; [] for none."""
    nodes = [node for node, answer in answers.items() if isinstance(answer, dict) and answer.get("test")]
    return [
        f"{', '.join(nodes)}: Salt's setting `test: True` (in the minion's configuration, grains or pillar) allows no change "
        "there. Remove it, or add test=False to this salt-run command."
    ] * bool(nodes)


def notes(answers: dict[str, Any]) -> list[str]:
    """
    Return what controllers tell the operator beside their errors: a sentence each, with the minions that say it.

    answers
        What ``hear`` returned.
    """
    same: dict[str, list[str]] = {}
    for node, answer in answers.items():
        for said in answer.get("notes", []) if isinstance(answer, dict) else ():
            same.setdefault(said, []).append(node)
    return [f"{', '.join(nodes)}: {said}" for said, nodes in same.items()]


def missing(shares: dict[str, str], answers: dict[str, Any]) -> dict[str, list[str]]:
    """
    Return what controllers lack of what the master handed out: {minion: [file names]}.

    shares
        Minion id to the directory of its share on the master.
    answers
        What ``hear`` returned. What else a controller holds does not count.
    """
    found: dict[str, list[str]] = {}
    for node, directory in shares.items():
        answer = answers.get(node)
        held = answer.get("files", {}) if isinstance(answer, dict) else {}
        names = [name for name, text in _files(directory).items() if held.get(name) != inventory.mark(text)]
        found |= {node: names} if names else {}
    return found


def undelivered(shares: dict[str, str], patience_s: float = DELIVERY_S) -> dict[str, list[str]]:
    """
    Wait until each controller holds what the master handed out; return {minion: [file names]} of what did not arrive.

    shares
        See ``missing``.
    patience_s
        For so many seconds those that lack something are asked again (default 30).

    What they said at the start of this run counts first, so if nothing has changed since, nobody is asked.
    """
    deadline = time.monotonic() + patience_s
    lacking = missing(shares, __context__.get("k8s_controllers_heard", {}))
    while lacking:
        lacking = missing({node: shares[node] for node in lacking}, hear(list(lacking)))
        if not lacking or time.monotonic() > deadline:
            break
        time.sleep(PAUSE_S)
    return lacking


def due(node: str) -> list[str] | None:
    """
    Return the components for which a run has something to do on a controller, as it said when it had its files from the master;
    None if it did not say.

    node
        Its minion id.
    """
    answer = __context__.get("k8s_controllers_heard", {}).get(node)
    return answer.get("due") if isinstance(answer, dict) else None


def rests(node: str, sls: list[str]) -> bool:
    """
    Tell whether some SLS have nothing to do on a controller. It knows that only of those of a component.

    node
        Its minion id.
    sls
        Names (list of str), for instance ``kubernetes_controller.etcd``.
    """
    said, components = due(node), {schema.CONTROL_PLANE.get(one.rpartition(".")[2]) for one in sls}
    return said is not None and None not in components and not components & set(said)


def accepted() -> list[str]:
    """
    Return the minions (ids, list) whose keys this master accepts, or would accept if somebody said so.

    Raises FormulaError if the keys cannot be listed.
    """
    keys = _keys()
    if not keys.get("minions"):  # Salt lists a directory that it cannot read as an empty one
        raise FormulaError("Cannot list the Salt keys of this master: none is accepted. Check `salt-key -L`.")
    return [node for state in ("minions", "minions_pre") for node in keys.get(state, ())]


def rejected() -> list[str]:
    """Return the minions (ids, list) whose keys this master rejects."""
    return [*(_keys_if_known().get("minions_rejected") or ())]


def reject(node: str) -> None:
    """
    Reject the key of a minion, accepted or not. The master then makes another key for what it publishes to all.

    node
        Its id.

    Raises FormulaError unless the key is rejected afterwards.
    """
    try:
        with salt.key.get_key(__opts__) as keys:
            keys.reject(match_dict={state: [node] for state in ("minions", "minions_pre")}, include_accepted=True)
    except Exception as exc:  # whatever the master's store of keys raises
        raise FormulaError(f"Cannot reject the Salt key of {node}: {exc}") from exc
    if node in accepted():  # Salt only logs a key that it cannot move
        raise FormulaError(f"The Salt key of {node} is still accepted. Run `salt-key -r {node} --include-accepted`.")


def _joined(cfg: Config, authorities: Collection[str]) -> dict[str, bool]:
    """Return the workers that know one of some CAs, each with whether it is a minion of this master."""
    known = joined.names(cfg["pki"]) if {"kubernetes", "signer"} & set(authorities) else []
    accepted = _keys_if_known().get("minions") or () if known else ()
    return {name: name in accepted for name in known}


def _keys() -> dict[str, list[str]]:
    """Return the master's minion keys by their state. Raises FormulaError: no keys are not the same as unknown keys."""
    try:
        with salt.key.get_key({**__opts__, "key_cache": ""} if __opts__.get("key_cache") else __opts__) as keys:
            return keys.list_keys()
    except Exception as exc:  # whatever the master's store of keys raises
        raise FormulaError(f"Cannot list the Salt keys of this master: {exc}. Check that `salt-key -L` works.") from exc


def _keys_if_known() -> dict[str, list[str]]:
    """Return what ``_keys`` does, for decisions that are safe if no minion seems to have a key."""
    try:
        return _keys()
    except CommandExecutionError:
        return {}


def _clusters(answers: dict[str, Any]) -> list[list[str]]:
    """Return the controllers of each cluster if minions declare several that have none in common; else []."""
    declared = [list(answer["controllers"]) for answer in answers.values() if isinstance(answer, dict) and not answer["errors"]]
    found = [one for number, one in enumerate(declared) if one not in declared[:number]]
    return found if len(found) > 1 and len(set().union(*found)) == sum(map(len, found)) else []


def _not_one(clusters: list[list[str]]) -> str:
    return (
        f"kubernetes_controller:controllers of the master's own id {__opts__['id']} lists {len(clusters)} clusters: "
        f"{'; '.join(map(', '.join, clusters))}. Give each a name: docs/multi-cluster.md."
    )


def _other_pillar(ours: dict[str, str], theirs: dict[str, str]) -> str:
    differing = ", ".join(node for node in dict.fromkeys([*ours, *theirs]) if ours.get(node) != theirs.get(node))
    return (
        f"kubernetes_controller:controllers differs from that of the master's own id {__opts__['id']} (different: {differing}). "
        "Give both the same pillar."
    )


def _files(directory: str) -> dict[str, bytes]:
    found = {}
    for name in sorted(os.listdir(directory)) if os.path.isdir(directory) else ():
        path = os.path.join(directory, name)
        if os.path.isfile(path) and not name.startswith("."):
            with open(path, "rb") as handle:
                found[name] = handle.read()
    return found
