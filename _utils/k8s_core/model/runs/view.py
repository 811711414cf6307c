"""This module defines which configuration the jobs of a run use on a controller."""

from collections.abc import Callable
from typing import Literal, TypedDict

from k8s_core.errors import ConfigError, suppress
from k8s_core.model.config import reissued
from k8s_core.model.config.pillar_copy import Edit, PillarCopy

VIEW = "kubernetes_controller_view"  # in the pillar of a state run, and in the context of a function


class View(TypedDict, total=False):
    """Tells a controller where its configuration comes from. It has no secrets, because it is an argument of jobs."""

    source: Literal["pillar", "deployed"]
    run: str  # of a deploy: the survey pins the pillar under this name, and all later jobs use that copy
    edits: list[Edit]  # the keys that the command needs, over the deployed configuration
    own_keys: list[list[str]]  # more of those, which may be secret or differ by machine: each controller reads its own pillar
    replaces_keys: bool  # the command also needs the keys and CAs that were replaced in the pillar
    is_renewal: bool  # a controller that knows no valid configuration takes the defaults, to renew its certificates


DEPLOYED: View = {"source": "deployed"}


def edited(copy: PillarCopy, view: View, present: Callable[[], PillarCopy]) -> PillarCopy:
    """Return a controller's deployed configuration with the keys that a view takes. ``present`` returns its pillar."""
    if paths := [tuple(path) for path in view.get("own_keys", ())]:
        copy = copy.with_keys_of(present(), paths)
    if view.get("replaces_keys"):
        with suppress(ConfigError):  # an eviction must not wait for a pillar that renders
            copy = copy.taking(pillar := present(), reissued.replaced(copy, pillar.pillar))
    return copy.edited(view.get("edits", ()))
