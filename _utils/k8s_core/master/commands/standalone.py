"""This module executes a single step outside the engine, for a state. Such a step takes no run lock and leaves no record."""

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any, cast

from k8s_core.master.engine import loop
from k8s_core.master.engine.step import Run
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config.types import Config
from k8s_core.model.runs.request import Request, Workflow


@contextlib.contextmanager
def run(opts: Mapping[str, Any], config: Mapping[str, Any]) -> Iterator[Run]:
    """Provide a ``Run`` for one step. ``config`` needs only the keys that the step reads."""
    request = Request(Workflow.DEPLOY, test=bool(opts.get("test")))
    single = Run(request, cast(Config, config), Declaration(opts), Transport(opts))
    single.flush = lambda: loop.flush(config)
    with contextlib.closing(single.transport), single.cleanup:
        yield single
