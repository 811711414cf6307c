"""This module runs the survey: one job that asks all controllers for the facts that a plan depends on."""

from collections.abc import Collection, Mapping, Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers import freshness
from k8s_core.master.engine import health
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.formula import Formula
from k8s_core.master.minions.remote import Replies
from k8s_core.master.pki import links
from k8s_core.model.controllers.status import ClusterStatus, ControllerStatus, FormerController
from k8s_core.model.etcd import bootstrap
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.runs.call import Call
from k8s_core.model.util.messages import grouped
from k8s_core.system import pillar_cache, synced, waiting
from k8s_core.system.run import last_line

RETRIES, RETRY_S = 3, 2  # until a minion uses the code that it was just sent
FORMER_S = 5  # how long to wait for a former controller, which may be gone for good


def ask(run: Run, controllers: Sequence[str], question: Call[ControllerStatus]) -> Replies[ControllerStatus]:
    """Send a survey to controllers, and note their health."""
    pillar_cache.forget(run.transport.opts, controllers)
    replies = run.transport.ask(controllers, question, give_up=run.stop_requested)
    run.stop_if_requested()
    health.note(run, {controller: status.get("health") for controller, status in replies.results.items()})
    return replies


def gather(
    run: Run, controllers: Mapping[str, str], state: Mark, question: Call[ControllerStatus], bare: bool = False
) -> ClusterStatus:
    """
    Survey the controllers. A real run first sends the formula's code to those that have other code.

    ``bare`` says that the controllers probably have no code yet. They then get the code before the first question, because Salt
    takes seconds to find that it lacks a function.
    """
    formula, minions, errors = run.declaration.formula, list(controllers), list[str]()
    responses: dict[str, ControllerStatus | str] = (
        dict.fromkeys(minions, "") if bare and not run.test else ask(run, minions, question).responses
    )
    outdated = [minion for minion, response in responses.items() if not _is_current(response, formula)]
    if outdated and not run.test:
        errors += formula.install(run.transport, outdated)
        for _ in waiting.tries(1 if errors else RETRIES, RETRY_S):
            responses = {minion: response for minion, response in responses.items() if minion not in outdated}
            responses |= ask(run, outdated, question).responses
            outdated = [minion for minion in outdated if minion in responses and not _is_current(responses[minion], formula)]
            if not outdated:
                break
        errors = errors or grouped({minion: [_why_outdated(responses[minion])] for minion in outdated})
    statuses = {name: own for name in minions if isinstance(own := responses.get(name), dict) and name not in outdated}
    problems = {minion: _controller_errors(run, minion, status, controllers) for minion, status in statuses.items()}
    keys = minion_keys.known(run.transport.opts) if len(responses) < len(minions) else {}
    errors += minion_keys.no_responses([minion for minion in minions if minion not in responses], keys)
    # An outdated pillar explains every other error. Alone, it does not keep a controller from a step such as a backup.
    stale = freshness.verify(run, statuses)
    errors += grouped(problems | stale) if stale else _several_clusters(run, statuses.values()) or grouped(problems)
    valid = {minion: status for minion, status in statuses.items() if not problems[minion]}
    return ClusterStatus(valid, outdated if run.test else [], errors, state)


def former_controllers(run: Run, state: Mark) -> dict[str, FormerController]:
    """
    Return the controllers that the cluster had and that are no longer declared.

    A machine that has only changed its minion ID still counts as declared.
    """
    config, call = run.config, run.transport.call
    traces = bootstrap.traces(state) if state.get("state") == bootstrap.FOUNDED else {}
    addresses = {*config["controllers"].values()}
    former = [minion for minion, known in traces.items() if minion not in config["controllers"] and addresses.isdisjoint(known)]
    former = [minion for minion in former if not links.other_cluster(config["pki"], minion)]
    if not former:
        return {}
    responding = [minion for minion, response in call(former, "test.ping", timeout_s=FORMER_S).items() if response is True]
    # Only Salt's own functions: a machine that was reinstalled has no modules, and maybe no pillar.
    empty = responding
    for directory in (config["conf_dir"], config["etcd"]["conf_dir"], config["release_dir"], config["etcd"]["release_dir"]):
        empty = [minion for minion, exists in call(empty, "file.directory_exists", directory).items() if exists is False]
    serving = call([minion for minion in responding if minion not in empty], "service.status", "kube-apiserver")
    rejected = minion_keys.known(run.transport.opts).get("minions_rejected", ())
    return {
        minion: FormerController(
            responds=minion in responding,
            rejected=minion in rejected,
            installed=minion in responding and minion not in empty,
            serving=is_serving if isinstance(is_serving := serving.get(minion), bool) else None,
            addresses=tuple(traces[minion]),
        )
        for minion in former
    }


def _is_current(response: object, formula: Formula) -> bool:
    return isinstance(response, dict) and formula.matches(response.get("code", {}))


def _why_outdated(response: object) -> str:
    if isinstance(response, dict):
        return "has other modules than this master has just sent. Check module_dirs and utils_dirs in its configuration."
    return last_line(str(response)).rpartition(" __virtual__ returned False: ")[2]  # drop Salt's prefix of the message


def _controller_errors(run: Run, controller: str, status: ControllerStatus, controllers: Mapping[str, str]) -> list[str]:
    formula = run.declaration.formula
    if status["saltenv"] != formula.saltenv and not _has_same_code(run, status["saltenv"], formula):
        return [
            f"takes its states from saltenv {status['saltenv']}, which does not have the formula of {formula.saltenv}. Add "
            f"saltenv={status['saltenv']} or saltenv={formula.saltenv} to this command."
        ]
    if status.get("unrendered"):
        return run.declaration.rendering_errors(controller) or status["errors"]
    if status["errors"] or status["controllers"] == controllers:
        return status["errors"]
    theirs = status["controllers"]
    differing = ", ".join(name for name in {**controllers, **theirs} if controllers.get(name) != theirs.get(name))
    return [
        f"kubernetes_controller:controllers differs from that of the master's own id {run.transport.opts['id']} "
        f"(different: {differing}). Give both the same pillar."
    ]


def _has_same_code(run: Run, saltenv: str, formula: Formula) -> bool:
    with suppress(FormulaError):
        other = Formula.read(run.transport.opts, saltenv)
        return formula.matches({path: synced.digest(data) for path, data in other.code.items()})
    return False


def _several_clusters(run: Run, statuses: Collection[ControllerStatus]) -> list[str]:
    """Return the error for a master whose pillar is the union of the pillars of separate clusters."""
    clusters = [*dict.fromkeys(tuple(status["controllers"]) for status in statuses if not status["errors"])]
    if len(clusters) < 2 or len(set().union(*clusters)) != sum(map(len, clusters)):
        return []
    return [
        f"kubernetes_controller:controllers of the master's own id {run.transport.opts['id']} lists {len(clusters)} clusters: "
        f"{'; '.join(map(', '.join, clusters))}. Give each a name: docs/multi-cluster.md."
    ]
