"""What is written for people is there, and true: docstrings, examples, pillar.example."""

import ast
import inspect
import re
import runpy

import pytest
import salt.config
import salt.loader
import yaml
from kclab import master

from tests.support import ROOT
from tests.support.nodes import hardening
from tests.support.nodes.faults import table as fault_table

COMMANDS = runpy.run_path(str(ROOT / "docs/tools/commands.py"))
PUBLIC = COMMANDS["functions"]
FUNCTIONS = [
    (kind, path.stem, node)
    for kind in ("_modules", "_states", "_runners")
    for path in sorted((ROOT / kind).glob("*.py"))
    for _, node in PUBLIC(path)
]
MODULES = sorted({(kind, module) for kind, module, _ in FUNCTIONS})
MARK = "Internal. "  # begins the docstring of a function that operators should not call, which has no example
EACH = pytest.mark.parametrize(("kind", "module"), MODULES, ids=["/".join(one) for one in MODULES])


def public(kind, module):
    """Return the public functions of a module: (function, docstring)."""
    found = [function for one, other, function in FUNCTIONS if (one, other) == (kind, module)]
    return [(function, inspect.cleandoc(ast.get_docstring(function) or "")) for function in found]


def has_example(kind, module, function, text):
    name = f"{module}.{function.name}"
    if text.startswith(MARK):
        return "code-block" not in text
    if kind != "_states":
        return "CLI Example:" in text and name in text.partition(".. code-block:: bash")[2]
    example = inspect.cleandoc(text.partition(".. code-block:: yaml")[2])
    return f"{name}:" in example and isinstance(yaml.safe_load(re.sub(r"\{\{.*?\}\}", "x", example)), dict)


@EACH
def test_every_public_function_has_an_example(kind, module):
    assert [function.name for function, text in public(kind, module) if not has_example(kind, module, function, text)] == []


def test_each_execution_function_is_in_the_manual_or_marked():
    unmarked = {
        f"{module}.{function.name}"
        for kind, module in MODULES
        for function, text in public(kind, module)
        if kind == "_modules" and not text.startswith(MARK)
    }
    assert unmarked == set(COMMANDS["FUNCTIONS"])


def test_the_list_for_operators_is_the_first_function_that_sys_doc_shows(node):
    assert min(node.modules["sys.doc"]("k8s_*")) == "k8s_about.functions"


@EACH
def test_functions_for_operators_come_first_in_their_file(kind, module):
    ranks = [text.startswith(MARK) for _, text in public(kind, module)]
    assert ranks == sorted(ranks)


@EACH
def test_every_argument_is_documented(kind, module):
    missing = []
    for function, text in public(kind, module):
        if text.startswith(MARK):
            continue
        names = [argument.arg for argument in function.args.args + function.args.kwonlyargs]
        headings = {name for line in re.findall(r"^([a-z_0-9, ]+)$", text, re.M) for name in line.split(", ")}
        missing += [(function.name, name) for name in names if name not in headings and f"``{name}``" not in text]
    assert missing == []


@pytest.fixture(scope="module")
def runners():
    """The runners of a master whose configuration leads to the checkout."""
    return salt.loader.runner({**salt.config.master_config(None), "runner_dirs": [str(ROOT / "_runners")]})


@EACH
def test_every_public_function_is_callable_through_salts_loader(node, runners, kind, module):
    loader = {"_modules": node.modules, "_states": node.compiler.states, "_runners": runners}[kind]
    assert [function.name for function, _ in public(kind, module) if f"{module}.{function.name}" not in loader] == []


def test_runners_have_the_arguments_that_are_documented(runners):
    documented = {f"{module}.{node.name}": node.args.args for kind, module, node in FUNCTIONS if kind == "_runners"}
    loaded = {name: inspect.getfullargspec(runners[name].func).args for name in documented}
    assert loaded == {name: [argument.arg for argument in arguments] for name, arguments in documented.items()}


@pytest.mark.parametrize("kind", ["_modules", "_runners"])
def test_nothing_but_the_documented_functions_is_public(node, runners, kind):
    documented_names = {f"{module}.{function.name}" for known, module, function in FUNCTIONS if known == kind}
    loaded = {name for name in {"_modules": node.modules, "_runners": runners}[kind] if name.startswith("k8s_")}
    assert loaded == documented_names


def test_what_people_are_told_to_call_is_there():
    """As the command in the message on a CA's key that is lost: its module had got another name."""
    known = {f"{module}.{function.name}" for _, module, function in FUNCTIONS}
    texts = [ROOT / name for name in ("README.md", "pillar.example")]
    for directory in ("_utils", "_modules", "_states", "_runners", "docs", "kubernetes_controller"):
        texts += [path for path in (ROOT / directory).rglob("*") if path.suffix in (".py", ".md", ".sls", ".jinja", ".yaml")]
    named = {(path.name, name) for path in texts for name in re.findall(r"\bk8s_(?!core)\w+\.(?!py\b)[a-z]\w*", path.read_text())}
    assert sorted((path, name) for path, name in named if name not in known) == []


def test_the_tests_that_documents_name_are_there():
    texts = [path.read_text() for path in (ROOT / "README.md", *(ROOT / "docs").glob("*.md"))]
    named = {name for text in texts for name in re.findall(r"`(test_\w+)`", text)}
    assert named
    assert [name for name in sorted(named) if not list(ROOT.glob(f"tests/*/{name}.py"))] == []


def test_architecture_names_every_core_package():
    documented = re.findall(r"^\| `(\w+)/` \|", (ROOT / "docs/architecture.md").read_text(), re.M)
    packages = {path.parent.name for path in (ROOT / "_utils/k8s_core").glob("*/__init__.py")}
    assert packages <= set(documented)


def test_the_fault_table_is_that_of_the_tests():
    assert fault_table.markdown() in (ROOT / "tests/README.md").read_text()


def test_the_deviations_of_the_docs_are_those_of_the_tests():
    text = (ROOT / "docs/cis.md").read_text()
    assert hardening.deviations() in text
    assert hardening.points() in text


def test_every_automated_check_of_the_benchmark_is_in_the_table_once():
    ids = [str(row["id"]) for row in hardening.rows()]
    assert len(ids) == len(set(ids))
    assert {str(row["id"]) for row in hardening.rows() if not row.get("manual")} == hardening.automated()


def test_the_lab_has_the_hardening_of_salt_that_the_docs_have():
    (block,) = re.findall(r"```yaml\n(# /etc/salt/master.d/hardening.conf.*?)```", (ROOT / "docs/security.md").read_text(), re.S)
    of_master, of_minion = map(yaml.safe_load, block.split("# /etc/salt/minion.d/hardening.conf"))
    assert (len(of_master), len(of_minion)) == (3, 3)
    assert of_master.items() <= yaml.safe_load(master.MASTER_CONFIG).items()
    assert (of_minion | {"master_finger": "{finger}"}).items() <= yaml.safe_load(master.MINION_CONFIG).items()


def test_the_kube_bench_configuration_names_the_default_places(resolve):
    components = resolve()["components"]
    expected = {f"/etc/systemd/system/{name}.service" for name in components} | {"/var/lib/etcd"}
    expected |= {f"{components[name]['home']}/live/kubeconfig" for name in ("kube-scheduler", "kube-controller-manager")}
    assert set(hardening.kube_bench_paths()) == expected
