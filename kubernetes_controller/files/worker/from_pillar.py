"""
The template of each file that worker.sls installs: the file ``file_name`` of the worker's pillar, opened.

Salt sets the names that this file does not define. It needs none of the formula's modules, which such a worker may not load.
"""

import runpy
from typing import Any

OPENER = "salt://_utils/k8s_core/system/sealed_pillar.py"
__env__: str
__opts__: dict[str, Any]
__pillar__: dict[str, Any]
__salt__: dict[str, Any]
context: dict[str, str]


def run() -> str:
    """Return the file's content. All files fail if one cannot be opened, so no certificate is installed without its key."""
    opened = runpy.run_path(__salt__["cp.cache_file"](OPENER, __env__))["opened"]  # noqa: F821
    text: str = opened(__pillar__, __opts__)["kubernetes_worker"][context["file_name"]]  # noqa: F821
    return text if text.endswith("\n") or not text else f"{text}\n"
