"""
This module executes single steps outside the engine.

It serves the states and functions that the orchestrations of release 0.2.0 were made of, so that a site's own orchestration can
still use them. These steps take no run lock and leave no record, but the steps that rotate keys read the record of unfinished
operations.
"""

import contextlib
import os
from collections.abc import Iterator, Mapping, MutableMapping
from dataclasses import replace
from typing import Any, cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine import loop, operations
from k8s_core.master.engine.reporter import Observer
from k8s_core.master.engine.step import Phases, Run, Step, refusal
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config.parse import clusters
from k8s_core.model.config.types import Config
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, Workflow

KEY = "k8s_standalone_run"


class Standalone:
    """
    Executes steps as Salt states.

    ``opts`` and ``context`` come from Salt's loader. The context keeps what earlier states of the same state run have found.
    """

    def __init__(self, opts: Mapping[str, Any], context: MutableMapping[str, Any]) -> None:
        self._opts, self._context = opts, context

    @contextlib.contextmanager
    def run(self, config: Mapping[str, Any], test: bool | None = None) -> Iterator[Run]:
        """Provide the ``Run`` that the states of this state run share. ``config`` needs only the keys that the step reads."""
        opts = self._opts
        request = Request(Workflow.DEPLOY, test=bool(opts.get("test") if test is None else test))
        run = self._context.get(KEY) or Run(request, cast(Config, config), Declaration(opts), Transport(opts))
        self._context[KEY], run.request, run.config = run, request, cast(Config, config)
        run.flush = lambda: loop.flush(config)
        with contextlib.closing(run.transport), run.cleanup:
            yield run

    def state(self, name: str, step: Step, config: Mapping[str, Any]) -> dict[str, Any]:
        """Execute a step, and return its result as the result of a state."""
        with self.run(config) as run:
            return step.attempt(run).as_state(name)

    def rotation(self, name: str, step: Step, config: Mapping[str, Any]) -> dict[str, Any]:
        """Execute a step as ``state`` does, unless an unfinished operation forbids a rotation."""
        with self.run(config) as run:
            error = rotation_refusal(run)
            return (refusal(name, error) if error else step).attempt(run).as_state(name)

    def states(self, name: str, phases: Phases, config: Mapping[str, Any]) -> dict[str, Any]:
        """Execute phases as one state. Return the result of the first step that fails, or else of the last step."""
        with self.run(config) as run:
            results = run.results = []
            loop.execute(phases, run, Observer())
        last = next((result for result in results if not result.passed), results[-1])
        return replace(last, warnings=[warning for result in results for warning in result.warnings]).as_state(name)


def rotation_refusal(run: Run) -> str:
    """
    Return why the keys in ``pki:directory`` must not be rotated now; "" if they may.

    A state does not name its cluster. So this checks the cluster that the master's pillar declares with this directory, if any.
    """
    declaration, directory = run.declaration, os.path.realpath(run.config["pki"]["directory"])
    names: list[str | None] = []
    with suppress(FormulaError):
        names = [*clusters.names(declaration.stored)] or [None]
    for name in names:
        with suppress(FormulaError):  # a site's orchestration may bring a configuration of its own
            config = declaration.resolve(declaration.declared(name))
            if os.path.realpath(config["pki"]["directory"]) == directory:
                declared = replace(run, request=Request(Workflow.ROTATE_CA, cluster=name), config=config)
                # Rotations, and evictions that no run has recorded, may be the work of earlier states of this orchestration.
                others = [
                    operation
                    for operation in operations.unfinished(declared)
                    if operation.began and operation.kind not in (OperationKind.ROTATION, OperationKind.KEY_REPLACEMENT)
                ]
                return operations.refusal(declared, others)
    return ""
