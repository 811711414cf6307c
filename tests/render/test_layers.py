"""The folders of the core show where code runs: errors < model < system < machine and master, which never import each other."""

import ast
import collections
import functools
import graphlib
import itertools
import re

import pytest

from tests.support import ROOT

CORE = ROOT / "_utils/k8s_core"
MAY_IMPORT = {
    "errors": set(),
    "model": {"errors", "model"},
    "system": {"errors", "model", "system"},
    "machine": {"errors", "model", "system", "machine"},
    "master": {"errors", "model", "system", "master"},
}
# Each imports only from those before it, as docs/architecture.md shows.
ROOMS = {
    "model": [
        "util",
        "formats",
        "pki",
        "config",
        "objects",
        "keys",
        "etcd",
        "backups",
        "controllers",
        "checks",
        "adoption",
        "nodes",
        "runs",
    ],
    "model.config": [
        *("schema", "node_schema", "masking", "display", "grammar", "sections", "types", "parse"),
        *("derive", "validate", "advice", "components", "resolve", "salt_settings"),
        *("pillar_copy", "assumed", "reissued"),
    ],
    "machine": [
        *("generation", "clients", "etcd", "cluster", "probe", "kubelet", "rehearsal"),
        *("preflight", "rollout", "backup", "operations", "report"),
    ],
    "master": [
        *("minions", "pki", "report", "state", "engine", "controllers", "nodes", "roll", "actions", "addons"),
        *("preflight", "backup", "adoption", "rotations", "diagnosis", "workflows", "commands"),
    ],
}
MODULES = {".".join(path.relative_to(CORE).with_suffix("").parts): path for path in sorted(CORE.rglob("*.py"))}
ENTRY_POINTS = {
    f"{kind}/{path.stem}": path for kind in ("_modules", "_states", "_runners") for path in sorted((ROOT / kind).glob("*.py"))
}
# Controllers do not get master/, so only these may import it. They run on the master or on a masterless machine.
MASTER_ONLY = {
    *(f"_modules/k8s_{name}" for name in ("archive", "kept", "orchestration", "rotation")),
    *(f"_states/k8s_{name}" for name in ("backup", "cluster", "controllers", "pki", "workers", "workflow")),
    *(name for name in ENTRY_POINTS if name.startswith("_runners/")),
}
# An allow list, so that a new import in model/ is a decision.
PURE_LIBRARIES = {
    *("base64", "collections", "copy", "cryptography", "dataclasses", "datetime", "difflib", "enum", "functools", "hashlib"),
    *("inspect", "ipaddress", "itertools", "json", "k8s_core", "math", "posixpath", "re", "shlex", "typing", "urllib.parse"),
    *("bisect", "calendar", "sys", "tomllib", "types"),
    *(
        "fnmatch",
        "html",
        "yaml",
        "zlib",
        "posixpath.basename",
        "posixpath.dirname",
        "posixpath.join",
        "posixpath.normpath",
        "posixpath.splitext",
    ),
}
LOADER_GLOBALS = {f"__{name}__" for name in ("context", "grains", "opts", "pillar", "salt", "states", "utils")}


def layer(name):
    return name.partition(".")[0]


def modules_of(*layers):
    return {name: path for name, path in MODULES.items() if layer(name) in layers}


def parse(path):
    return ast.parse(path.read_text())


def imports(tree):
    """Yield (dotted name, imported names) for each import statement."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            yield "." * node.level + (node.module or ""), [alias.name for alias in node.names]
        elif isinstance(node, ast.Import):
            yield from ((alias.name, []) for alias in node.names)


@functools.cache
def core_imports(path):
    """Return the modules of the core that a file imports, without the package's name."""
    modules = set()
    for module, names in imports(parse(path)):
        package, _, inner = module.partition(".")
        if package == CORE.name:
            modules |= {inner} if inner in MODULES else {f"{inner}.{name}".lstrip(".") for name in names}
    return modules


@functools.cache
def identifiers(path):
    return {node.id for node in ast.walk(parse(path)) if isinstance(node, ast.Name)}


def test_every_module_has_a_layer():
    assert {layer(name) for name in MODULES} == {*MAY_IMPORT, "__init__"}


@pytest.mark.parametrize("name", MAY_IMPORT)
def test_layer_imports_only_lower_layers(name):
    edges = {(module, target) for module, path in modules_of(name).items() for target in core_imports(path)}
    assert {(module, target) for module, target in edges if layer(target) not in MAY_IMPORT[name]} == set()


def test_model_imports_no_salt_and_no_io():
    edges = {(name, module) for name, path in modules_of("model").items() for module, _ in imports(parse(path))}
    assert {(name, module) for name, module in edges if PURE_LIBRARIES.isdisjoint({module, layer(module)})} == set()


def test_model_calls_no_io():
    def io_calls(path):
        attributes = {ast.unparse(node) for node in ast.walk(parse(path)) if isinstance(node, ast.Attribute)}
        of_paths = {name for name in attributes if name.startswith("posixpath.")} - PURE_LIBRARIES
        return of_paths | (identifiers(path) & {"open", "print", "input", "__import__"})

    assert {name: calls for name, path in modules_of("model").items() if (calls := io_calls(path))} == {}


def test_only_entry_points_use_loader_globals():
    users = [
        module for module, path in MODULES.items() if "system.loader" in core_imports(path) or identifiers(path) & LOADER_GLOBALS
    ]
    assert sorted(users) == ["system.loader", "system.pillar_files"]  # Salt's renderers call the second


@pytest.mark.parametrize("side", ROOMS)
def test_rooms_import_only_earlier_ones(side):
    def room(module):
        return module.removeprefix(f"{side}.").partition(".")[0]

    rooms = ROOMS[side]
    modules = {name: path for name, path in MODULES.items() if name.startswith(f"{side}.") and name != f"{side}.__init__"}
    assert {*map(room, modules)} == {*rooms}
    edges = {(name, target) for name, path in modules.items() for target in core_imports(path) if target in modules}
    assert {(name, target) for name, target in edges if rooms.index(room(target)) > rooms.index(room(name))} == set()
    folder = side.replace(".", "/")
    documented = re.findall(rf"^\| `{folder}/(\w+)/`", (ROOT / "docs/architecture.md").read_text(), re.M)
    assert documented == [name for name in rooms if (CORE / folder / name).is_dir()]


def test_workflows_are_only_lists():
    trees = {path.name: parse(path) for path in (CORE / "master/workflows").glob("*.py")}
    code = (ast.FunctionDef, ast.Lambda, ast.If, ast.IfExp)
    assert [name for name, tree in trees.items() if any(isinstance(node, code) for node in ast.walk(tree))] == []


def test_architecture_shows_the_list_of_the_deploy():
    (deploy,) = re.findall(r"^DEPLOY = .*?^\)$", (CORE / "master/workflows/deploy.py").read_text(), re.M | re.S)
    assert deploy in (ROOT / "docs/architecture.md").read_text()


def test_no_two_classes_share_a_name():
    names = collections.Counter(
        node.name for path in MODULES.values() for node in parse(path).body if isinstance(node, ast.ClassDef)
    )
    assert [name for name, count in names.items() if count > 1] == []


def test_no_two_files_of_a_machine_differ_by_a_suffix():
    names = [path.stem for path in modules_of("machine").values() if path.stem != "__init__"]
    assert [(name, other) for name, other in itertools.permutations(names, 2) if other.startswith(name)] == []


@pytest.mark.parametrize(
    ("pattern", "owners"),
    [
        (r'"continue"', {"machine.clients.apiserver"}),
        (r"X-Remote-User", {"machine.clients.apiserver"}),
        # The second is a script in etcd's unit, which has no Python.
        (r"--command-timeout|\"kvs\"", {"machine.clients.etcdctl", "model.config.derive.corruption"}),
        (r"// 2 \+ 1|[<>]=? .*\) //? 2\b", {"model.etcd.quorum"}),
    ],
    ids=["paging", "identity at the API", "etcdctl", "quorum"],
)
def test_each_mechanism_has_one_place(pattern, owners):
    modules = modules_of("machine", "model", *["master"] * ("model.etcd.quorum" in owners))
    assert {name for name, path in modules.items() if re.search(pattern, path.read_text())} == owners


def files_with(kinds, pattern):
    """Return the modules and entry points that have a piece of syntax of these kinds whose source matches."""
    return {
        name
        for name, path in (MODULES | ENTRY_POINTS).items()
        if re.search(pattern, path.read_text())
        and any(isinstance(node, kinds) and re.search(pattern, ast.unparse(node)) for node in ast.walk(parse(path)))
    }


def test_only_downloads_use_a_library_for_http():
    users = {
        name for name, path in MODULES.items() for module, _ in imports(parse(path)) if module in ("requests", "urllib.request")
    }
    assert users == {"system.mirror"}
    assert files_with(ast.Call, r"ssl\.(SSLContext|create_default_context)\(|HTTPSConnection\(") == {"system.https"}


def test_only_clients_read_and_write_objects():
    """The others ask a server how it is, and for nothing that it stores."""
    users = files_with(ast.Attribute, r"\bhttps\.(request|Session|greet)\b")
    assert {name for name in users if not name.startswith("machine.clients.")} == {
        "machine.kubelet.machine",  # /livez of the endpoint
        "machine.operations.reboot",  # /readyz at the shared address
        "machine.probe.consensus",  # /health of an external etcd
        "machine.probe.damage",  # /metrics of etcd
        "machine.probe.installer",  # /version and /members of predecessors
        "machine.probe.triage",  # /version and /health of etcd
        "machine.probe.vip",  # /readyz at the shared address
        "machine.rehearsal.canaries",  # /metrics of the controller manager
        "machine.report.inspection",  # /healthz of the kubelet
    }


def test_probes_change_no_file_and_no_unit():
    changes = (
        r"\b(files|os|shutil)\.(write|move|remove\w*|unlink|rename|replace|rmtree|makedirs|ch(mod|own))\(|systemctl\(.(?!show)"
    )
    assert [name for name in files_with(ast.Call, changes) if name.startswith("machine.probe.")] == []


def test_only_the_helper_sleeps():
    assert files_with(ast.Call, r"\bsleep\(") == {
        "system.waiting",
        "__init__",  # it waits before it imports the core
        "master.minions.transport",  # it waits for events, and sleeps only if the bus is gone
    }


def test_only_the_helper_pauses_in_a_loop():
    assert files_with((ast.For, ast.While), r"(?<![\w.])(waiting\.)?pause\(") == {"system.waiting"}


def test_only_the_helper_sets_a_deadline():
    assert files_with(ast.BinOp, r"monotonic\(\) \+") == {"system.waiting"}


def test_only_the_helper_compares_the_clock():
    assert files_with(ast.Compare, r"monotonic\(\)") == {
        "master.commands.parallel",  # it waits for the pipes of several processes, each with its own age
        "master.engine.reporter",  # it paces output and saves, and never waits
        "master.minions.transport",  # it waits for events, and counts the silence of each minion
        "master.roll.gate",  # it computes the length of a single pause
    }


def test_controllers_need_nothing_of_master():
    """Direct imports suffice: no other layer imports master."""
    users = {name for name, path in ENTRY_POINTS.items() if "master" in map(layer, core_imports(path))}
    assert users - MASTER_ONLY == set()


def test_swallowed_errors_are_logged():
    """A handler raises, uses the exception or logs it."""
    silent = {
        (name, function.name)
        for name, path in modules_of("model", "system").items()
        for function in ast.walk(parse(path))
        if isinstance(function, ast.FunctionDef)
        for node in ast.walk(function)
        if isinstance(node, ast.ExceptHandler)
        and not node.name
        and not any(isinstance(part, ast.Raise) for part in ast.walk(node))
    }
    assert silent == {
        ("model.util.net", "parse_ip"),  # the exception is the answer
        ("system.confined", "_without_network"),  # between fork and exec
    }


def test_no_import_cycles():
    graphlib.TopologicalSorter({name: core_imports(path) for name, path in MODULES.items()}).prepare()


def test_core_imports_no_entry_point():
    packages = {layer(module) for path in MODULES.values() for module, _ in imports(parse(path))}
    assert packages.isdisjoint(path.stem for path in ENTRY_POINTS.values())


def test_only_mypy_imports_the_execution_modules():
    users = {name for name, path in MODULES.items() for module, _ in imports(parse(path)) if layer(module) == "_modules"}
    at_run_time = [node.module for node in parse(MODULES["master.minions.remote"]).body if isinstance(node, ast.ImportFrom)]
    assert (users, "_modules" in at_run_time) == ({"master.minions.remote"}, False)


def test_no_late_imports():
    """After a sync, an import within a function could load another version of the core than the one that runs."""
    late = []
    for path in [*MODULES.values(), *ENTRY_POINTS.values()]:
        functions = [node for node in ast.walk(parse(path)) if isinstance(node, (ast.FunctionDef, ast.Lambda))]
        late += [(path, module) for function in functions for module, _ in imports(function)]
    assert [(path, module) for path, module in late if module.startswith((".", CORE.name))] == []


def test_entry_points_renew_before_importing():
    prefixes = (f"import {CORE.name}", f"from {CORE.name}", CORE.name)
    for path in ENTRY_POINTS.values():
        lines = [line for line in path.read_text().splitlines() if line.startswith(prefixes)]
        assert lines[:2] in ([], [f"import {CORE.name}", f"{CORE.name}.renew(__file__)"]), path
