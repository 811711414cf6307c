"""
This module verifies that each controller got the pillar that is declared now.

Salt has no interface that promises this. So the master compiles each controller's pillar without any cache, and compares it with
the fingerprints in the survey.
"""

from collections.abc import Mapping
from typing import Any

from k8s_core.master.engine.step import Run
from k8s_core.model.config.parse import pillar_parts
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.controllers.status import ControllerStatus, UsedPillar
from k8s_core.model.util import messages
from k8s_core.system.rendering import Unrendered

MAX_NAMES = 5  # of pillar keys in a message
OUTDATED = (
    "got another pillar from Salt than is declared now (different: {names}). If you have just changed the pillar, run this "
    "again. Otherwise the salt-master serves an outdated copy, or runs with older settings than its files have: set "
    "`pillar_cache: False`, and run `systemctl restart salt-master`."
)
UNVERIFIED = "This run cannot verify that the pillar there is the one that is declared now: {reason}"
EXTRA_DATA = "with pass_to_ext_pillars, the master alone compiles other values for {names}."
REFERENCED = "salt-run compiles other values for {names} than the salt-master, whose service may have other variables."


def verify(run: Run, statuses: Mapping[str, ControllerStatus]) -> dict[str, list[str]]:
    """
    Return the errors of the controllers whose pillar is outdated. One that cannot be verified gets a note in its status.

    This takes a job only if a pillar differs at first sight, because the master may lack the grains that it depends on.
    """
    used = {minion: status["pillar"] for minion, status in statuses.items() if "pillar" in status}
    if "run" in run.transport.view:  # a pinned pillar is verified once, and may be outdated from then on
        used = {minion: facts for minion, facts in used.items() if minion not in run.basis.pillars}
    suspects = [minion for minion in used if not _matches(run, minion, used[minion])]
    grains, errors = run.transport.call(suspects, "grains.items") if suspects else {}, dict[str, list[str]]()
    for minion in suspects:
        note = ""
        try:
            names = _outdated(run, minion, used[minion], own if isinstance(own := grains.get(minion), dict) else None)
        except Unrendered as exc:
            if run.transport.opts.get("pillar_cache") and not used[minion]["has_extra_data"]:  # the copy predates the mistake
                errors[minion] = exc.errors
            else:  # an ext_pillar may need something that only the salt-master's own process has
                note = " ".join(exc.errors)
        else:
            if names and used[minion]["has_extra_data"]:
                note = EXTRA_DATA.format(names=messages.some(names, MAX_NAMES))
            elif names and not run.transport.opts.get("pillar_cache") and not _has_own(names, used[minion]):
                note = REFERENCED.format(names=messages.some(names, MAX_NAMES))
            elif names:
                errors[minion] = [OUTDATED.format(names=messages.some(names, MAX_NAMES))]
        if note:
            statuses[minion]["notes"] = [*statuses[minion]["notes"], UNVERIFIED.format(reason=note)]
    return errors


def _has_own(names: list[str], used: UsedPillar) -> bool:
    """Tell whether one of these parts of the pillar belongs to the formula, and is not a site's value that it only refers to."""
    return any(name.partition(":")[0] in (PILLAR, used["share"]) for name in names)


def _matches(run: Run, minion: str, used: UsedPillar) -> bool:
    try:
        return _fingerprints(run, minion, used, None) == used["fingerprints"]
    except Unrendered:
        return False


def _outdated(run: Run, minion: str, used: UsedPillar, grains: Mapping[str, Any] | None) -> list[str]:
    """Return the parts that differ. A part that is new in each compilation, such as a temporary password, cannot be judged."""
    present, again = (_fingerprints(run, minion, used, grains) for _ in range(2))
    volatile = pillar_parts.differing(present, again)
    names = [name for name in pillar_parts.differing(present, used["fingerprints"]) if name not in volatile]
    return [used["share"]] if used["share"] in names else names  # other keys change every fingerprint


def _fingerprints(run: Run, minion: str, used: UsedPillar, grains: Mapping[str, Any] | None) -> dict[str, str]:
    present = run.basis.pillars[minion] = run.declaration.of_minion(minion, used["saltenv"], used["pillarenv"], grains)
    return pillar_parts.fingerprints(present, used["share"])
