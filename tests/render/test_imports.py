"""Tests import what they test. No editor, linter or type checker follows a name in a string."""

import ast
import re

import pytest

from tests.support import ROOT

CORE = ROOT / "_utils/k8s_core"
MODULES = {".".join(path.relative_to(CORE).with_suffix("").parts) for path in CORE.rglob("*.py")}
AREAS = "|".join(path.name for path in CORE.iterdir() if path.is_dir())
EXCEPTIONS = {
    "tests/contract/generations.py",  # imports the core of former releases, whose modules were elsewhere
    "tests/render/test_imports.py",
    "tests/render/test_layers.py",  # is about the names of modules
    "tests/salted/test_imports.py",  # lists the modules that another process has imported
}


def names_core(text):
    """Tell whether a string is the dotted name of a module in a package of the core, or of something in such a module."""
    if not re.fullmatch(rf"(k8s_core\.)?({AREAS})\.[\w.]+", text):
        return False
    parts = text.removeprefix("k8s_core.").split(".")
    is_prefix = text.endswith(".")  # as in an f-string
    return is_prefix or any(".".join(parts[:length]) in MODULES for length in range(2, len(parts) + 1))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("system.processes.restart", True),
        ("k8s_core.system.processes", True),
        ("system.pki.", True),
        ("system.slice", False),
        ("cmd.run", False),
    ],
)
def test_only_names_of_the_core_are_recognized(text, expected):
    assert names_core(text) is expected


def test_no_test_names_the_core_in_a_string():
    paths = {str(path.relative_to(ROOT)) for path in (ROOT / "tests").rglob("*.py")} - EXCEPTIONS
    strings = [
        f"{path}:{node.lineno}: {node.value}"
        for path in sorted(paths)
        for node in ast.walk(ast.parse((ROOT / path).read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and names_core(node.value)
    ]
    assert strings == []
