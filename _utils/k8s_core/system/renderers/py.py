"""Salt's renderer ``py``, with the formula's checks."""

from typing import Any

from k8s_core.system import pillar_files
from k8s_core.system.loader import JOB


def render(*args: Any, **kwargs: Any) -> Any:
    return pillar_files.CURRENT.get().render(JOB, "py", *args, **kwargs)
