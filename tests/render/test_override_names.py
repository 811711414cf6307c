"""mypy does not check the left side of ``in`` against a list of literals, and a misspelt override would never apply."""

import re
from typing import get_args

from k8s_core.model.config.grammar.kinds import RENAMED
from k8s_core.model.config.sections import Override
from tests.support import ROOT

CORE = ROOT / "_utils/k8s_core"
USE = re.compile(r"""["']([\w-]+)["'] (?:not )?in (?:ignore\b|[\w\[\]]+\["ignore"\])|override\(["']([\w-]+)["']\)""")


def test_node_names_only_known_overrides():
    uses = [use for path in CORE.rglob("*.py") for use in USE.findall(path.read_text())]
    assert {"quorum", "skew", "turn"} <= {checked for checked, _ in uses if checked} <= set(get_args(Override))
    assert "lock" in (offers := {offered for _, offered in uses if offered})
    assert offers <= {RENAMED.get(name, name) for name in get_args(Override)}, "messages use the names of the manual"
