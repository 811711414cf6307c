"""This module has the phases that pin the controllers' programs at their first use, before any controller runs them."""

import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from k8s_core.master.controllers.steps import Apply, known_pins
from k8s_core.master.engine.step import Bookkeeping, Run, Step, phase, refusal, warning
from k8s_core.master.state import pins as stored
from k8s_core.model.config.derive import pins
from k8s_core.model.config.derive.pins import Pins, Witness
from k8s_core.model.runs import result
from k8s_core.model.runs.request import Options, Workflow
from k8s_core.model.runs.result import Result
from k8s_core.model.util import clock, messages
from k8s_core.system import pillar_cache

TITLE, DOWNLOAD = "Pin the programs", "Download the binaries"
MAX_NAMES = 8  # of programs in a message
# Any other command gets here with its closing rollout, where a refusal would leave the cluster half changed.
MAY_REFUSE = (Workflow.DEPLOY, Workflow.REHEARSE, Workflow.ADOPT)


@dataclass(frozen=True)
class DownloadBinaries(Apply):
    """Installs the declared releases, runs none of them, and stores in ``run.cluster`` which files the controllers have got."""

    def execute(self, run: Run) -> Result:
        verdict = super().execute(run)
        for minion, response in verdict.responses.items() if verdict.passed and not run.test else ():
            reports = [state["installed"] for state in result.states(response).values() if "installed" in state]
            run.cluster.controllers.setdefault(minion, {})["programs"] = reports
        return verdict


@dataclass(frozen=True)
class RecordPins(Step):
    """Adds pins to the master's record."""

    new: Pins
    part = "binaries"

    def execute(self, run: Run) -> Result:
        pillar_cache.forget(run.transport.opts, stored.add(run.config["pki"]["directory"], self.new))
        return Result(f"Pinned {messages.some(self.new, MAX_NAMES)}.")


def record(run: Run, witnesses: Collection[Witness], follows_pillar: bool = False) -> Iterator[Step]:
    """Yield the step that records the pins that these machines agree on. A preview records nothing."""
    directory = run.config["pki"]["directory"]
    if run.request.is_preview or stored.is_damaged(directory):
        return
    if new := pins.agreed(stored.read(directory), witnesses, clock.timestamp(time.time()), follows_pillar):
        yield RecordPins(TITLE, new)


def download(controllers: Sequence[str], options: Options) -> Step:
    """Return the step in which controllers fetch their programs. It removes no release, as the change may yet be refused."""
    return DownloadBinaries(DOWNLOAD, controllers, ["binaries"], replace(options, keep_releases=True))


def settle(run: Run) -> Iterator[Step]:
    """Record the pins that the controllers agree on, and refuse to go on if one of them has another file."""
    yield from record(run, _witnesses(run))
    errors, directory = messages.grouped(pins.errors(known_pins(run), _witnesses(run))), run.config["pki"]["directory"]
    if stored.is_damaged(directory):
        errors.append(f"{stored.path(directory)} is damaged. Restore it, or delete it to pin what the machines have now.")
    if errors and (run.request.workflow in MAY_REFUSE or run.request.is_preview):
        yield refusal(TITLE, "\n".join([*errors, "No running program was changed."]))
    elif errors:
        yield warning(TITLE, *errors)


def steps(run: Run, controllers: Sequence[str], options: Options, may_differ: bool = False) -> Iterator[Step]:
    """
    Yield the steps after which these controllers have the pinned files. With ``may_differ``, ``options`` can name other releases
    than those of the survey.

    What controllers have already is pinned first, so that a new one is held to it.
    """
    yield from record(run, _witnesses(run))
    known, statuses = known_pins(run), run.cluster.controllers
    lacking = [
        minion
        for minion in controllers
        if may_differ or not all(_is_right(file, known) for file in statuses.get(minion, {}).get("programs", ()))
    ]
    if lacking and run.test:
        return  # the preflight shows what would be fetched
    if lacking:
        yield download(lacking, options)
    yield from settle(run)


@phase("", when=lambda run: not run.test)
def follow_pillar(run: Run) -> Iterator[Step]:
    """Record the files that a deploy has rolled out by the pillar's pins."""
    return record(run, _witnesses(run), follows_pillar=True)


@phase("", when=lambda run: not run.test)
def hand_out(run: Run) -> Iterator[Step]:
    """Record the pins that are still missing, and give all pins to the present controllers."""
    yield from record(run, _witnesses(run))
    if known_pins(run):
        yield Bookkeeping("Hand out the pins", _hand_out, about="binaries")


def _hand_out(run: Run) -> None:
    """Give the controllers the recorded pins, which a plain ``state.apply`` then enforces."""
    pillar_cache.forget(run.transport.opts, stored.hand_out(run.config["pki"]["directory"], run.config["controllers"]))


def _witnesses(run: Run) -> list[Witness]:
    statuses = run.cluster.controllers
    return [Witness(minion, True, file) for minion, status in statuses.items() for file in status.get("programs", ())]


def _is_right(file: pins.FetchedFile, known: Pins) -> bool:
    """Tell whether a controller has a file that no pin contradicts."""
    pin = None if file["is_declared"] else known.get(file["program"])
    return bool(file["sha256"]) and (not pin or pin["sha256"] == file["sha256"])
