"""This module has the phases of short commands: a rehearsal, a migration, a defragmentation, and a user's kubeconfig."""

from collections.abc import Iterator
from dataclasses import replace

from k8s_core.errors import FormulaError
from k8s_core.master.controllers import access, pinning
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.phases import HEALTH
from k8s_core.master.controllers.steps import Apply, CheckHealth, options
from k8s_core.master.controllers.upgrade import api_releases
from k8s_core.master.engine.step import Run, Step, phase, refusal, warning
from k8s_core.model.config.parse import normalise
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.runs.request import OVERRIDABLE, RESTART_LOCK, command

REHEARSAL, API_SERVERS, DEFRAGMENTATION = "Run preflight and rehearsal", "Check the API servers", "Defragment etcd"
NOT_REHEARSED = {"controllers", "workers"} | OVERRIDABLE - {"rollout"}  # no sandbox shows what these sections do


def are_synced(run: Run) -> bool:
    """Tell whether all controllers have this version of the formula's code, which a dry run does not send."""
    return not run.cluster.unsynced


@phase(REHEARSAL)
def check_rehearsable(run: Run) -> Iterator[Step]:
    """Refuse the keys of ``pillar={...}`` that a rehearsal cannot show. Unlike in a deploy, it may change any other setting."""
    if sections := sorted(NOT_REHEARSED & {*run.request.pillar.get(PILLAR, {})}):
        keys = ", ".join(f"{PILLAR}:{section}" for section in sections)
        advice = f"Write it into the pillar, and preview it with `{command(run.request, 'plan')}`."
        yield refusal(REHEARSAL, f"pillar={{...}}: {keys} cannot be rehearsed. {advice}")


@phase(REHEARSAL, when=are_synced)
def rehearse(run: Run) -> Iterator[Step]:
    config, statuses = run.config, run.cluster.controllers
    installed = [controller for controller, status in statuses.items() if API in status["live"]]
    if not any(statuses[controller]["health"]["serving"] for controller in installed):
        advice = command(run.request, "status" if installed else "deploy")
        yield refusal(REHEARSAL, f"No API server is ready, so there is nothing to compare the change with.\n  Next: {advice}")
    if others := [controller for controller in statuses if controller not in installed]:
        yield warning(REHEARSAL, f"Not checked: {', '.join(others)}, where no API server is installed yet.")
    # In manual mode, no package is installed for the shared address.
    common = options(config, mode="manual", rehearsal={**config["rollout"]["rehearsal"], "enabled": True, "data": "snapshot"})
    overrides = {**normalise.form(run.request.pillar.get(PILLAR, {})), **common.overrides}
    previewing = replace(common, overrides=overrides, keep_releases=True, preview=True)
    yield from pinning.steps(run, installed, previewing, may_differ=bool(run.request.pillar.get(PILLAR)))
    yield Apply(REHEARSAL, installed, ["rehearsal"], previewing)


@phase(API_SERVERS)
def require_one_release(run: Run) -> Iterator[Step]:
    """
    Refuse a migration unless all API servers are ready and have the same release.

    Different releases may disagree on storage versions, and an API server that is down may come back with another release.
    """
    releases = api_releases(run.cluster)
    if down := [controller for controller, status in run.cluster.controllers.items() if not status["health"]["serving"]]:
        yield refusal(API_SERVERS, f"{', '.join(down)}: the API server is not ready.\n  Next: {command(run.request, 'status')}")
    if len({*releases.values()}) > 1:
        listed = ", ".join(f"{controller} has {release}" for controller, release in releases.items())
        advice = f"Finish the upgrade first.\n  Next: {command(run.request, 'deploy')}"
        yield refusal(API_SERVERS, f"The API servers differ in release: {listed}. {advice}")


@phase(DEFRAGMENTATION, when=lambda run: not run.config["etcd"]["managed"])
def refuse_external_etcd(run: Run) -> Iterator[Step]:
    message = f"{PILLAR}:etcd:managed is false, so defragment this etcd yourself, where it runs. Nothing was done."
    yield refusal(DEFRAGMENTATION, message)


@phase(DEFRAGMENTATION)
def defragment(run: Run) -> list[Step]:
    """Defragment each etcd member, the leader last, to free the space that its data does not use."""
    plan, common = planning.rollout(run.config, run.cluster), options(run.config)
    for_etcd = common.ignoring(RESTART_LOCK) if plan.etcd_full else common
    steps = [Apply(f"Defragment etcd on {member}", [member], ["defragment"], for_etcd) for member in plan.phases[0].controllers]
    return [*steps, CheckHealth(HEALTH, list(run.config["controllers"]), options=replace(common, repaired=True))]


@phase("Write the kubeconfig")
def write_user_kubeconfig(run: Run) -> Iterator[Step]:
    assert run.request.user
    user = replace(run.request.user, groups=tuple(dict.fromkeys(run.request.user.groups)))
    if errors := [*access.name_errors(run.config, user)]:
        raise FormulaError("\n".join([*errors, "Nothing was written."]))
    yield access.WriteUserKubeconfig("Write the kubeconfig", user)
