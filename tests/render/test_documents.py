"""What the documents name exists: files and headings, commands and their options, pillar keys, overrides, messages."""

import ast
import json
import re
import runpy
from typing import get_args

import pytest
import yaml
from kclab.cli import VERBS

from k8s_core.machine.rollout import promotion
from k8s_core.model.config import sections
from k8s_core.model.config.grammar import kinds
from k8s_core.model.config.parse import normalise
from k8s_core.model.runs.record import LABELS
from tests.support import ROOT

DOCUMENTS = sorted(path for path in ROOT.rglob("*.md") if not path.relative_to(ROOT).parts[0].startswith((".", "artifacts")))
EACH = pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
PLACE = re.compile(r"((?:docs|tests|lab)/[\w/-]+\.(?:md|yaml))(?:,? \(?[\"']([^\"']+)[\"'])?")
FUNCTION = re.compile(r"(?:^|[\s`])(k8s_\w+\.\w+)([^\n|#>;]*)")
AGE = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"  # in the place of a reader's own key
ANYTHING = "…"  # for what a message fills in


def blocks(document):
    """Return the blocks of code of a document: [(language and words, text)]."""
    found = re.findall(r"^( *)```(\S*[^\n]*)\n(.*?)^ *```$", document.read_text(), re.M | re.S)
    return [(words, re.sub(rf"^{indent}", "", text, flags=re.M)) for indent, words, text in found]


def code(document):
    """Return what a document gives to a shell: the lines of its blocks, and code within sentences."""
    shell = "\n".join(text for words, text in blocks(document) if words.startswith("bash")).replace("\\\n", " ")
    prose = re.sub(r"^ *```.*?^ *```$", "", document.read_text(), flags=re.M | re.S)
    return shell.splitlines() + [re.sub(r"\s+", " ", one) for one in re.findall(r"`([^`]+)`", prose)]


def headings(document):
    """Return the headings of a document, without the comments in its blocks of code."""
    return re.findall(r"^#+ (.+)$", re.sub(r"^ *```.*?^ *```$", "", document.read_text(), flags=re.M | re.S), re.M)


def anchor(heading):
    """Return the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


@EACH
def test_each_link_leads_to_a_file_and_a_heading(document):
    broken = []
    for link in re.findall(r"\]\(([^)\s]+)\)", document.read_text()):
        name, _, heading = link.partition("#")
        target = (document.parent / name).resolve() if name else document
        if "://" not in link and (not target.exists() or (heading and heading not in map(anchor, headings(target)))):
            broken.append(link)
    assert broken == []


@EACH
def test_source_paths_exist(document):
    roots = (ROOT, ROOT / "_utils/k8s_core", ROOT / "kubernetes_controller")
    folders = "model|system|node|master|orchestrate|tests|lab|_utils|_modules|_states|_runners"
    paths = [path for line in code(document) for path in re.findall(rf"(?:^| )((?:{folders})/[\w/.-]*)", line)]
    assert [path for path in paths if not any((root / path).exists() for root in roots)] == []


def test_each_place_in_the_docs_that_code_and_pillar_name_exists():
    texts = [ROOT / "pillar.example", ROOT / "CHANGELOG.md"]
    for directory in ("_utils", "_modules", "_states", "_runners", "kubernetes_controller", "monitoring", "lab", "tests"):
        texts += [path for path in (ROOT / directory).rglob("*") if path.suffix in (".py", ".sls", ".jinja", ".yaml")]
    wrong, named = [], 0
    for text in texts:
        joined = re.sub(r"[\"']?\n *(?:# |f?[\"'])?", " ", text.read_text())  # a string or comment that goes on in the next line
        for name, heading in PLACE.findall(re.sub(r" +", " ", joined)):
            named += bool(heading)
            if not (ROOT / name).exists() or (heading and heading not in headings(ROOT / name)):
                wrong.append((text.name, name, heading))
    assert wrong == []
    assert named > 10


@pytest.fixture(scope="module")
def functions():
    """The functions that people call: {module.function: (names of arguments, whether any other is taken)}."""
    public = runpy.run_path(str(ROOT / "docs/tools/commands.py"))["functions"]
    return {
        name: ([argument.arg for argument in node.args.args + node.args.kwonlyargs], bool(node.args.kwarg))
        for kind in ("_runners", "_modules")
        for path in (ROOT / kind).glob("*.py")
        for name, node in public(path)
    }


@EACH
def test_each_command_names_a_function_an_option_a_part_or_a_verb_that_exists(document, functions):
    wrong = []
    for line in code(document):
        for name, rest in FUNCTION.findall(line):
            known, more = functions.get(name, ((), True))
            given = re.findall(r"(?:^| )(\w+)=", re.sub(r"'[^']*'", "", rest))
            wrong += [f"{name} {option}=" for option in given if not more and option not in known]
        for name in re.findall(r"(?:state\.(?:apply|sls|orchestrate)) (kubernetes_controller[.\w]*)", line):
            path = ROOT / name.rstrip(".").replace(".", "/")
            if not re.search(r"\.[A-Z]+$", name) and not (path.with_suffix(".sls").exists() or (path / "init.sls").exists()):
                wrong.append(name)
        for verb in re.findall(r"\./lab/lab (?:--name \S+ )?([\w-]+)", line):
            wrong += [f"lab {verb}"] if verb not in VERBS else []
    assert wrong == []


def renamed(pillar):
    """Return a pillar with the keys of ``rollout`` as the configuration has them."""
    return pillar | normalise.form({key: pillar[key] for key in pillar.keys() & {"rollout"}})


def values_without_effect(declared, resolved, path=()):
    """Yield the path of each declared value that the resolved configuration does not have."""
    for key, value in declared.items():
        if isinstance(value, dict):
            yield from values_without_effect(value, resolved.get(key) or {}, (*path, key))
        elif resolved.get(key) not in (value, {"address": value}):  # the short form of a worker
            yield (*path, key)


@EACH
def test_formula_accepts_each_pillar_of_the_docs(document, resolve):
    given = [yaml.safe_load(text.replace("age1…", AGE)) for words, text in blocks(document) if words.startswith("yaml")]
    for line in code(document):
        given += [json.loads(text) for text in re.findall(r"pillar='(\{.*?\})'", line) if "…" not in text]
    for pillar in given:
        declared = (pillar or {}).get("kubernetes_controller")
        if declared:
            layer = {key: value for key, value in declared.items() if key not in ("controllers", "interface")}
            config = resolve(layer)  # which raises if it refuses the pillar
            lost = values_without_effect(renamed(layer), config | {"objects": config["objects"] | config["manifests"]})
            # The configuration leaves out the options of remotes, which have credentials, and has zones in their long form.
            assert [path for path in lost if path[:2] not in (("backups", "remotes"), ("coredns", "zones"))] == []
            assert config["coredns"]["zones"].keys() == layer.get("coredns", {}).get("zones", {}).keys()


def test_the_reference_has_each_override_and_no_other():
    rows = re.findall(r"^\| (`ignore: .*?) \|", (ROOT / "docs/overrides.md").read_text(), re.M)
    documented = [name for row in rows for name in re.findall(r"\[([\w-]+)\]", row)]
    assert sorted(documented) == sorted(kinds.RENAMED.get(name, name) for name in get_args(sections.Override))


def test_the_reference_has_each_area_of_the_pillar(defaults):
    table = (ROOT / "docs/pillar.md").read_text().partition("## The pillar by area")[2].partition("\n## ")[0]
    documented = [name for row in re.findall(r"^\| (`.*?) \|", table, re.M) for name in re.findall(r"`(\w+)`", row)]
    assert sorted(documented) == sorted(set(defaults) - {"version"})


def test_the_reference_explains_each_step_of_a_change():
    section = (ROOT / "docs/concepts.md").read_text().partition("## The steps of a change")[2].partition("\n## ")[0]
    assert re.findall(r"^\| `([\w ]+)` \|", section, re.M) == [
        LABELS.get(step.value, step.value) for step in promotion.PromotionStage
    ]


def sentences():
    """Return each string of the code as one text, with ``…`` for what it fills in."""
    for path in (path for kind in ("_utils", "_modules", "_states", "_runners") for path in (ROOT / kind).rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.JoinedStr):
                yield "".join(one.value if isinstance(one, ast.Constant) else ANYTHING for one in node.values)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield node.value


def test_the_runbook_quotes_messages_that_the_code_has():
    tables = re.findall(r"^\| The message says \|.*?\n\n", (ROOT / "docs/runbook-salt.md").read_text(), re.M | re.S)
    rows = [row for row in re.findall(r"^\| (.*?) \| ", "".join(tables), re.M) if "`" in row and "(by Salt)" not in row]
    said, missing = "\n".join(sentences()).lower(), []
    for message in re.findall(r"`([^`]+)`", "\n".join(rows)):
        parts = [part.strip(" :,.()") for part in re.split(rf"{ANYTHING}|\b[A-Z]+\b|controller-\d|\b\d+\b", message)]
        missing += [(message, part) for part in parts if len(part) > 3 and part.lower() not in said]
    assert missing == []
    assert len(rows) > 10


def test_the_runbooks_index_names_only_alerts_that_exist():
    alerts = set(re.findall(r"- alert: (\w+)", (ROOT / "monitoring/kubernetes_controller.rules.yaml").read_text()))
    rows = re.findall(r"^\|.*?\|(.*?)\|", (ROOT / "docs/runbook.md").read_text(), re.M)
    named = set(re.findall(r"`(\w+)`", " ".join(rows)))
    assert named
    assert named - alerts == set()
