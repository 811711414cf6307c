"""This module defines which configuration the jobs of a run use on a controller."""

from typing import Literal, TypedDict

from k8s_core.model.config.pillar_copy import Edit

VIEW = "kubernetes_controller_view"  # in the pillar of a state run, and in the context of a function


class View(TypedDict, total=False):
    """Tells a controller where its configuration comes from. It has no secrets, because it is an argument of jobs."""

    source: Literal["pillar", "deployed"]
    run: str  # of a deploy: the survey pins the pillar under this name, and all later jobs use that copy
    edits: list[Edit]  # the keys that the command needs, over the deployed configuration
    is_renewal: bool  # a controller that knows no valid configuration takes the defaults, to renew its certificates


DEPLOYED: View = {"source": "deployed"}
