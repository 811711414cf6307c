"""Salt's renderer ``yaml``, with the formula's checks."""

from contextvars import copy_context
from typing import Any


def render(*args: Any, **kwargs: Any) -> Any:
    (files,) = (value for variable, value in copy_context().items() if variable.name == "k8s_pillar_files")
    return files.render("yaml", *args, **kwargs)
