"""
This module gives each plan an ID, and refuses a deploy whose inputs are not those of the plan that it names.

The ID is a digest of the inputs, keyed with a secret of this master, so nobody can test guesses of a password against it. A plan
leaves a keyed digest of each input in the master's cache directory, from which a refusal names what differs.
"""

import glob
import hashlib
import json
import os
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from k8s_core.errors import suppress
from k8s_core.master.engine import basis
from k8s_core.master.engine.step import Run, Step, phase, refusal
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse import clusters, normalise
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import PillarCopy
from k8s_core.model.config.schema import PILLAR, VERSION
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import grouping, messages
from k8s_core.system import files

TITLE = "Compare with the plan"
KEPT, MAX_LINES = 200, 20  # plans, and differences in a refusal
MASTER = "the master"
Inputs = dict[str, dict[str, str]]  # by machine, or "" for none: the text or digest of each input, by its name


@dataclass(frozen=True)
class CheckPlan(Step):
    """Computes the ID of what this run rolls out. A plan stores it, and a deploy compares it with ``plan=``."""

    title: str = TITLE
    part, listed = "plan", False

    def execute(self, run: Run) -> Result:
        directory, wanted = _directory(run), run.request.plan
        try:
            key = _key(directory)
        except OSError:
            if wanted:
                raise
            return Result()  # a full disk must not prevent a repair
        inputs = {machine: {name: _digest(key, text) for name, text in own.items()} for machine, own in _inputs(run).items()}
        present = f"p{_digest(key, json.dumps(inputs, sort_keys=True))[:12]}"  # the letter keeps Salt from reading a number
        if wanted and wanted != present:
            run.fallback = ()
            return Result(_refusal(run, files.load(os.path.join(directory, f"{wanted}.json")), inputs), Outcome.FAILED)
        if run.test:
            with suppress(OSError):  # the ID works without it
                _store(directory, present, inputs)
        return Result(fields={"plan": present, "approved": bool(wanted)})


@phase("")
def check(run: Run) -> Iterator[Step]:
    """Fix the inputs of a deploy, and compare them with its plan."""
    saltenv = next((status["saltenv"] for status in run.cluster.controllers.values()), run.declaration.environment)
    sources = {name: entry["source"] for name, entry in run.config["manifests"].items() if "source" in entry}
    run.basis.manifests = {name: run.declaration.file_digest(source, saltenv) for name, source in sources.items()}
    if _was_edited_meanwhile(run):
        run.fallback = ()
        yield refusal(TITLE, "The pillar was edited while this run was reading it. Nothing was changed. Run the command again.")
    if run.basis.copy:
        yield CheckPlan()


def _was_edited_meanwhile(run: Run) -> bool:
    """Tell whether the controllers have read a newer pillar than the master. Usually theirs is the same, which settles it."""
    if not (own := run.basis.copy):
        return False
    places = [(PILLAR, section, key) for section, keys in clusters.PLACES.items() for key in keys]
    differences = (path for minion in run.basis.pillars for path in own.differences(basis.of_controller(run, minion)))
    if all(path[0] != PILLAR or path in places for path in differences):
        return False
    earlier, later = (run.declaration.reload().copy(run.request.cluster) for _ in range(2))
    volatile = earlier.differences(later)  # such as a password that is new in each compilation
    return any(path not in volatile for path in own.differences(earlier))


def _inputs(run: Run) -> Inputs:
    assert run.basis.copy
    request, formula = run.request, run.declaration.formula
    overrides = {key: value for key, value in normalise.form(request.pillar.get(PILLAR) or {}).items() if key != "rollout"}
    others = {
        "the formula": json.dumps([VERSION, formula.minion_digests, formula.defaults], sort_keys=True, default=str),
        "the arguments remove= and confirm=": json.dumps([sorted(request.remove), request.confirm]),
        "the argument pillar=": json.dumps(overrides, sort_keys=True, default=str),
        **{f"the file of objects:{name}": digest for name, digest in run.basis.manifests.items()},
    }
    controllers = {minion: _of_pillar(basis.of_controller(run, minion)) for minion in run.config["controllers"]}
    return {"": others, MASTER: _of_pillar(run.basis.copy), **controllers}


def _of_pillar(copy: PillarCopy) -> dict[str, str]:
    values = {pillar_copy.name(path): text for path, text in pillar_copy.leaves(copy.pillar).items()}
    orders = {path: list(value_at(copy.pillar, *path) or ()) for path in pillar_copy.ORDERED}
    return values | {f"the entries of {pillar_copy.name(path)}": json.dumps(order) for path, order in orders.items()}


def _refusal(run: Run, planned: Mapping[str, Mapping[str, str]], present: Inputs) -> str:
    request = run.request
    ending = f"Nothing was changed. Review a new plan.\n  Next: {command(request, 'plan', remove=','.join(request.remove))}"
    if not planned:
        return f"This master does not know the plan {request.plan}, and this deploy would roll out another one. {ending}"
    machines = [machine for machine in present if machine in planned]  # the others show in `controllers`
    differences = grouping.by_key(
        (name, machine)
        for machine in machines
        for name in {**planned[machine], **present[machine]}
        if planned[machine].get(name) != present[machine].get(name)
    )
    lines = [
        f"- {name}" if places == [""] or len(places) == len(machines) - 1 else f"- {name} (on {messages.some(places, 5)})"
        for name, places in differences.items()
    ]
    more = [f"- and {len(lines) - MAX_LINES} more"] if len(lines) > MAX_LINES else []
    return "\n".join([f"These differ from the plan {request.plan}:", *lines[:MAX_LINES], *more, ending])


def _directory(run: Run) -> str:
    return os.path.join(run.declaration.opts["cachedir"], PILLAR, ".plans", run.declaration.name(run.request.cluster))


def _key(directory: str) -> bytes:
    """Return this master's secret for the IDs of a cluster's plans. The first plan creates it. Raises OSError."""
    if not files.text(path := os.path.join(directory, ".key")):
        files.create(path, secrets.token_hex(32))
    with open(path, "rb") as file:
        return file.read()


def _digest(key: bytes, text: str) -> str:
    return hashlib.blake2b(text.encode(), key=key, digest_size=8).hexdigest()


def _store(directory: str, name: str, inputs: Inputs) -> None:
    if os.path.exists(path := os.path.join(directory, f"{name}.json")):
        os.utime(path)
        return
    files.write(path, json.dumps(inputs))
    for old in sorted(glob.glob(f"{glob.escape(directory)}/*.json"), key=os.path.getmtime)[:-KEPT]:
        files.remove(old)
