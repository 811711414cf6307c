"""The core is built in layers: an area imports from those above it in this list, and never the other way round."""

import ast
import graphlib
from pathlib import Path

AREAS = [
    "system",
    "config",
    "pki",
    "generation",
    "etcd",
    "component",
    "encryption",
    "rehearsal",
    "preflight",
    "rollout",
    "backup",
    "compat",
]
ROOT = Path(__file__).parents[2]
CORE = ROOT / "_utils/k8s_core"
MODULES = {".".join(path.relative_to(CORE).with_suffix("").parts): path for path in sorted(CORE.rglob("*.py"))}
THIN = [path for kind in ("_modules", "_states", "_runners") for path in sorted((ROOT / kind).glob("*.py"))]


def area(name):
    return name.partition(".")[0]


def imports(tree):
    """Yield what a file imports: (dotted name, names that are taken from it)."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            yield "." * node.level + (node.module or ""), [alias.name for alias in node.names]
        elif isinstance(node, ast.Import):
            yield from ((alias.name, []) for alias in node.names)


def of_core(path):
    """Return the modules of the core (AREA.MODULE) that a file imports."""
    found = set()
    for module, names in imports(ast.parse(path.read_text())):
        package, _, inner = module.partition(".")
        if package == CORE.name:
            found |= {inner} if inner in MODULES else {f"{inner}.{name}" for name in names}
    return found


def test_every_area_has_its_place():
    assert sorted(path.name for path in CORE.iterdir() if path.is_dir() and path.name != "__pycache__") == sorted(AREAS)


def test_an_area_imports_only_from_itself_and_those_before_it():
    places = {area: number for number, area in enumerate(AREAS)}
    needed = {(name, other) for name, path in MODULES.items() for other in of_core(path)}
    assert {(name, other) for name, other in needed if places[area(name)] < places[area(other)]} == set()


def test_no_module_needs_itself():
    graphlib.TopologicalSorter({name: of_core(path) for name, path in MODULES.items()}).prepare()


def test_the_core_imports_nothing_of_what_salt_loads():
    found = {module.partition(".")[0] for path in MODULES.values() for module, _ in imports(ast.parse(path.read_text()))}
    assert found.isdisjoint(path.stem for path in THIN)


def test_nothing_of_the_core_is_imported_within_a_function():
    """It could be of another version of the core than the module that the function stands in."""
    late = []
    for path in [*MODULES.values(), *THIN]:
        functions = [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, (ast.FunctionDef, ast.Lambda))]
        late += [(path, module) for function in functions for module, _ in imports(function)]
    assert [(path, module) for path, module in late if module.startswith((".", CORE.name))] == []


def test_what_salt_loads_renews_the_core_before_it_imports_from_it():
    for path in THIN:
        lines = [
            line
            for line in path.read_text().splitlines()
            if line.startswith((f"import {CORE.name}", f"from {CORE.name}", CORE.name))
        ]
        assert lines[:2] in ([], [f"import {CORE.name}", f"{CORE.name}.renew(__file__)"]), path
