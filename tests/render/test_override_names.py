"""mypy does not check the left side of ``in`` against a list of literals, and a misspelt override would never apply."""

import re
from pathlib import Path
from typing import get_args

from k8s_core.model.config.sections import Override

CORE = Path(__file__).parents[2] / "_utils/k8s_core"
USE = re.compile(r"""["']([\w-]+)["'] (?:not )?in (?:ignore\b|[\w\[\]]+\["ignore"\])|override\(["']([\w-]+)["']\)""")


def test_node_names_only_known_overrides():
    names = {checked or offered for path in CORE.rglob("*.py") for checked, offered in USE.findall(path.read_text())}
    assert {"quorum", "skew", "turn"} <= names <= set(get_args(Override))
