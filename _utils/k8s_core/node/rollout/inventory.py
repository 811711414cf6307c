"""
What a controller holds: the formula's modules, its pillar, and the files that the master handed out, as fingerprints; and what it
runs of the control plane.
"""

import glob
import hashlib
import os
from collections.abc import Collection
from typing import Any

from k8s_core.model.config import schema
from k8s_core.model.config.rows import Config
from k8s_core.model.etcd import transition
from k8s_core.node.component import endpoint
from k8s_core.node.etcd import datadir, members
from k8s_core.node.generation import disk
from k8s_core.node.rollout import decision, keys
from k8s_core.system import pillar, rendering
from k8s_core.system.loader import __opts__, __salt__

KINDS = ("utils", "modules", "states")  # what minions have of the formula


def holds(known: transition.Known | None = None, lost: Collection[str] = ()) -> dict[str, Any]:
    """
    Return what this controller finds in its pillar, asked for at this moment, and what it runs.

    known, lost
        See ``members.standing``; without ``known`` (default) nothing is told of the member of etcd.

    A dictionary:

    - ``formula``: see there
    - ``errors``: sentences (list); if there are any, all that follows is missing
    - ``unrendered``: True if Salt cannot render the pillar
    - ``notes``: sentences (list) on what the operator may not mean
    - ``test``: whether Salt makes a test run of every state run here that does not say ``test=False``
    - ``controllers``: as the pillar declares them
    - ``files``: of each file that the master handed out a SHA-256 with a label before it, never the content
    - ``runs``: those of API server and etcd (list) whose units run
    - ``live``: {component: release} of those two, as far as something of them is live
    - ``data``: whether there are data of a managed etcd
    - ``keys``: fingerprints of the keys in use (``keys.in_use``)
    - ``member``: what ``members.standing`` returns
    - ``due``: components (list) for which a run would find something to do (``decision.due``)
    """
    present = pillar.refresh()
    if rendering.ERRORS in present:  # the master knows which file, and says it
        return {"formula": formula(), "errors": rendering.faults(present, []), "unrendered": True}
    cfg = pillar.load(pillar=present)
    if "errors" in cfg:
        return {"formula": formula(), "errors": cfg["errors"]}
    given = present.get(cfg["pki"]["pillar"])
    files = {name: text for name, text in given.items() if isinstance(text, (str, bytes))} if isinstance(given, dict) else {}
    marks = {name: mark(text) for name, text in files.items()}
    told = {"errors": [], "notes": cfg.get("notes", []), "controllers": cfg["controllers"], "files": marks}
    told["test"] = bool(__opts__.get("test")) or __salt__["config.get"]("test", omit_opts=True) is True
    return {"formula": formula(), **told, **_runs(cfg), "member": members.standing(known, lost) if known is not None else {}}


def _runs(cfg: Config) -> dict[str, Any]:
    """Return ``runs``, ``live``, ``data``, ``keys`` and ``due`` (see ``holds``)."""
    homes = {schema.API: cfg["conf_dir"], "etcd": cfg["etcd"]["conf_dir"]}
    return {
        "runs": [name for name in homes if __salt__["service.status"](name)],
        "live": {name: disk.release(home) for name, home in homes.items() if disk.links(home)["live"]},
        "data": "etcd" in cfg["components"] and datadir.has_data(cfg["components"]["etcd"]),
        "keys": keys.in_use(cfg["components"]),
        "due": decision.due(),
    }


def serving() -> bool | None:
    """Tell whether this controller's API server is ready; None if it has none."""
    api = pillar.components(fresh=True).get(schema.API)
    return endpoint.serves(api) if api and disk.links(api["home"])["live"] else None


def formula() -> str:
    """Return a SHA-256 (str) over the formula's files that this minion or master has: its core, modules and states."""
    total, root = hashlib.sha256(), __opts__["extension_modules"]
    places = [f"{glob.escape(root)}/{kind}/{part}" for kind in KINDS for part in ("k8s_*.py", "k8s_*/**/*.py")]
    for path in sorted(path for place in places for path in glob.glob(place, recursive=True)):
        with open(path, "rb") as file:
            total.update(f"{os.path.relpath(path, root)} ".encode() + hashlib.sha256(file.read()).digest())
    return total.hexdigest()


def mark(text: str | bytes) -> str:
    """
    Return by what a file is compared (str): a SHA-256 with a label before it, which white space at its ends does not change.

    text
        The content (str or bytes).
    """
    content = text.encode() if isinstance(text, str) else text
    return hashlib.sha256(schema.FORMULA.encode() + b" file " + content.strip()).hexdigest()
