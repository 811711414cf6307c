"""
Records a release for tests/contract. After each release:

    tests/run --python tests/support/interface.py COMMIT

That replaces manual.yaml with what the release's manual shows, and writes its default pillar to releases/VERSION.yaml. Also copy
the record of a rollout by that release to releases/VERSION.record.json. tests/system/test_bare_takeover.py then takes over a
cluster of that release, too: name that case in tests/scenarios.txt, in place of the former release's.
"""

import argparse
import ast
import itertools
import json
import re
import runpy
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import yaml

from tests.support import ROOT

RELEASES, MANUAL = ROOT / "tests/contract/releases", ROOT / "tests/contract/manual.yaml"
public_functions = runpy.run_path(str(ROOT / "docs/tools/commands.py"))["functions"]
CORE = "_utils/k8s_core"
SOURCES = ("_*/**/*.py", "kubernetes_controller/**/*")
HEADER = "# Written by tests/support/interface.py. A release does not change: never edit this file to make a test pass.\n"
PAGES = ("README.md", "pillar.example", "_states/README.md", "docs/*.md")
FOR_DEVELOPERS = ("docs/architecture.md",)
# Where the fields of each JSON document are defined, as FILE:NAME.
JSON_SOURCES = {
    "record": [f"{CORE}/model/runs/record.py:Record"],
    "record.rows": [f"{CORE}/model/runs/record.py:FACTS", f"{CORE}/master/report/record.py:Recorder._row"],
    "record.steps": [f"{CORE}/model/runs/record.py:StepRecord"],
    "record.failures": [f"{CORE}/model/runs/record.py:Message"],
    "record.progress": [f"{CORE}/model/runs/record.py:ProgressEvent"],
    "record.backups": [f"{CORE}/model/backups/backup.py:Copy"],
    "record.kubeconfig": [f"{CORE}/model/runs/record.py:KubeconfigRecord"],
    "record.problems": [f"{CORE}/model/controllers/causes.py:Problem"],
    "record.status": [f"{CORE}/model/controllers/status.py:Overview"],
    "progress event": [f"{CORE}/machine/clients/progress.py:tell"],
    "k8s_certificate.expiry": [f"{CORE}/system/pki/expiry.py:Expiry"],
    "k8s_csr.sign": ["_runners/k8s_csr.py:sign"],
    "k8s_encryption.live": [f"{CORE}/model/keys/configuration.py:LiveEncryption"],
    "k8s_etcd.members": [f"{CORE}/machine/report/health.py:of_members"],
    "k8s_etcd.members.members": [f"{CORE}/model/etcd/types.py:Member"],
    "k8s_health.status": [
        *(f"{CORE}/machine/report/health.py:{name}" for name in ("_machine", "_members", "_endpoint", "_clock")),
        *(f"{CORE}/machine/backup/scheduled.py:{name}" for name in ("checks", "_checks")),
        "_modules/k8s_health.py:status",
    ],
    "k8s_rollout.fleet": [f"{CORE}/master/commands/fleet.py:deploy", f"{CORE}/master/commands/runner.py:Runner.failed"],
}


def numbers(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]


def releases(since: str = "0.0.0") -> dict[str, dict[str, Any]]:
    """Return the commit and the default pillar of each release from ``since`` on, by version and the oldest first."""
    paths = sorted(RELEASES.glob("*.yaml"), key=lambda path: numbers(path.stem))
    return {path.stem: yaml.safe_load(path.read_text()) for path in paths if numbers(path.stem) >= numbers(since)}


def export(commit: str, directory: Path) -> None:
    """Unpack a commit of this repository. Raises LookupError if the clone does not have it."""
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]  # root runs the tests in a checkout of any user
    # By env, so that a machine without git gets the same error.
    archive = subprocess.run(["env", *git, "archive", "--end-of-options", commit], capture_output=True, check=False)
    if archive.returncode:
        raise LookupError(
            f"Cannot read commit {commit}: {archive.stderr.decode().strip()}. In a shallow clone, run `git fetch --unshallow`."
        )
    subprocess.run(["tar", "-x", "-C", str(directory)], input=archive.stdout, check=True)


def names(root: Path) -> dict[str, list[str]]:
    """Return the names that the formula in ``root`` has, by their kind, whether or not its manual shows them."""
    return {
        "sls": sorted(sls_name(path.relative_to(root)) for path in (root / "kubernetes_controller").rglob("*.sls")),
        "metrics": metrics(root),
        "alerts": alerts(root),
        "command_line_pillar": command_line_pillar(root),
        "top_level_pillar": top_level_pillar(root),
    }


def shown(root: Path) -> dict[str, Any]:
    """Return the part of the formula in ``root`` that its manual shows."""
    paths = [path for pattern in PAGES for path in sorted(root.glob(pattern))]
    text = "\n".join(path.read_text() for path in paths if str(path.relative_to(root)) not in FOR_DEVELOPERS)
    code = "\n".join(re.findall(r"```.*?```|`[^`]+`", text, re.S))
    reference = (root / "docs/commands.md").read_text()
    commands = re.findall(r"^### (k8s_.+)$", reference, re.M)

    def mentioned(candidates: Iterable[str], prefix: str = "") -> list[str]:
        return [name for name in candidates if re.search(rf"\b{re.escape(name.removeprefix(prefix))}\b", code)]

    present, fields = names(root), {document: mentioned(own) for document, own in json_fields(root).items()}
    orchestrations = [name for name in present["sls"] if ".orchestrate." in name]  # the manual names them by their commands
    runners, modules, states = (functions(root / f"_{kind}") for kind in ("runners", "modules", "states"))
    return {
        "runners": {name: signature(name, runners[name], code) for name in runners if name in commands},
        "modules": {name: signature(name, modules[name], code) for name in modules if name in commands},
        "states": {name: signature(name, states[name], "") for name in mentioned(states)},
        "exit_statuses": [int(status) for status in re.findall(r"^\| (\d) \|", reference, re.M)],
        "json": {document: own for document, own in fields.items() if own},
        **{kind: mentioned(own) for kind, own in present.items()},
        "sls": sorted({*mentioned(present["sls"]), *orchestrations}),
        "metrics": mentioned(present["metrics"], "kubernetes_controller_"),
    }


def defaults(root: Path) -> dict[str, Any]:
    """Return all defaults. Until release 1.0.0, defaults.yaml had them; now most are declared with their keys."""
    data: dict[str, Any] = yaml.safe_load((root / "kubernetes_controller/defaults.yaml").read_text())
    if not definitions(root, f"{CORE}/model/config/sections.py:TABLE"):
        return data
    script = (
        "from k8s_core.model.config.sections import TABLE; import json; print(json.dumps(TABLE.completed(json.loads(input()))))"
    )
    command = [sys.executable, "-B", "-c", script]
    return dict(json.loads(subprocess.check_output(command, input=json.dumps(data), cwd=root / "_utils", text=True)))


def functions(directory: Path) -> dict[str, ast.FunctionDef]:
    return dict(pair for path in sorted(directory.glob("*.py")) for pair in public_functions(path))


def signature(name: str, function: ast.FunctionDef, examples: str) -> str:
    """
    Return a function's arguments as Python writes them, without annotations.

    The required ones have a position, and so do a leading ``cluster`` and those that ``examples`` pass without a name. The others
    follow a star.
    """
    arguments = function.args
    for node in ast.walk(arguments):
        if isinstance(node, ast.arg):
            node.annotation = None
    required = len(arguments.args) - len(arguments.defaults)
    calls = re.findall(rf"salt.* {re.escape(name)} ([^`\n]*)", re.sub(r"\\\n", " ", examples))
    has_cluster_first = [argument.arg for argument in arguments.args[:1]] == ["cluster"]
    count = max(required, int(has_cluster_first), *map(_count_unnamed, calls))
    arguments.kwonlyargs = arguments.args[count:] + arguments.kwonlyargs
    arguments.kw_defaults = [*arguments.defaults[count - required :], *arguments.kw_defaults]
    arguments.args, arguments.defaults = arguments.args[:count], arguments.defaults[: count - required]
    return f"({ast.unparse(arguments)})"


def _count_unnamed(line: str) -> int:
    """Return how many words without a name begin the arguments of a command line."""
    lexer = shlex.shlex(line.partition("=")[0] + "=" if "=" in line else line, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    return len([*itertools.takewhile(lambda word: "=" not in word and not re.match(r"[-|&;<>()]|2$", word), lexer)])


def sls_name(path: Path) -> str:
    return ".".join(path.with_suffix("").parts).removesuffix(".init")


def json_fields(root: Path) -> dict[str, list[str]]:
    documents = {}
    for document, sources in JSON_SOURCES.items():
        fields = {field for source in sources for node in definitions(root, source) for field in field_names(node)}
        if fields:
            documents[document] = sorted(fields)
    return documents


def definitions(root: Path, source: str) -> list[Any]:
    """Return the class, function, method or constant at ``FILE:NAME``, if there is one."""
    file, _, name = source.partition(":")
    nodes: list[Any] = [ast.parse((root / file).read_text())] if (root / file).exists() else []
    for part in name.split("."):
        children = [child for node in nodes for child in node.body]
        nodes = [child for child in children if getattr(child, "name", None) == part]
        assignments = [child for child in children if isinstance(child, ast.Assign | ast.AnnAssign)]
        nodes += [child.value for child in assignments if re.match(rf"{part}\b", ast.unparse(child))]
    return nodes


def field_names(definition: ast.AST) -> list[str]:
    """Return the fields of a TypedDict, the strings of a tuple, or the keys that a function puts into dictionaries or yields."""
    keys: list[Any] = []
    if isinstance(definition, ast.ClassDef):
        return [ast.unparse(node.target) for node in definition.body if isinstance(node, ast.AnnAssign)]
    if isinstance(definition, ast.Tuple):
        keys = definition.elts
    for node in ast.walk(definition):
        if isinstance(node, ast.Dict):
            keys += node.keys
        elif isinstance(node, ast.DictComp):
            keys.append(node.key)
        elif isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) != "__context__":
            keys.append(node.slice)
        elif isinstance(node, ast.Yield) and isinstance(node.value, ast.Tuple):
            keys.append(node.value.elts[0])
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == "_numbered":
            keys.append(ast.JoinedStr([node.args[0], ast.Constant(" (*)")]))
    templates = [key.values if isinstance(key, ast.JoinedStr) else [key] for key in keys]
    fields = ["".join(str(part.value) if isinstance(part, ast.Constant) else "*" for part in parts) for parts in templates]
    return [name for name in fields if name != "*"]


def metrics(root: Path) -> list[str]:
    """Return the metrics that are both declared and collected."""
    file = f"{CORE}/machine/report/metrics.py"
    declared = [name for table in definitions(root, f"{file}:HELP") for name in field_names(table)]
    sources = "".join(path.read_text() for path in (root / file).parent.glob("*metrics.py"))
    collected = re.findall(r'Metric\(\s*"(\w+)"', sources)
    return sorted(
        f"{prefix.value}_{name}" for prefix in definitions(root, f"{file}:PREFIX") for name in {*declared} & {*collected}
    )


def alerts(root: Path) -> list[str]:
    groups = [group for path in root.glob("monitoring/*.rules.yaml") for group in yaml.safe_load(path.read_text())["groups"]]
    return sorted({rule["alert"] for group in groups for rule in group["rules"] if "alert" in rule})


def command_line_pillar(root: Path) -> list[str]:
    """Return the top-level keys that orchestrations take from ``pillar={...}``."""
    text = "".join(path.read_text() for path in (root / "kubernetes_controller/orchestrate").iterdir())
    tables = definitions(root, f"{CORE}/model/runs/request.py:ARGUMENTS")
    declared = [name for table in tables for name in field_names(table)]
    return sorted({*re.findall(r'\bpillar\.get\("(\w+)"', text), *declared})


def top_level_pillar(root: Path) -> list[str]:
    """Return the formula's top-level pillar keys that its sources name."""
    text = "".join(path.read_text() for pattern in SOURCES for path in root.glob(pattern) if path.is_file())
    return sorted(set(re.findall(r"\bkubernetes_(?:controller|worker)(?:_[a-z]+)*\b", text)))


def rollout_ignore(root: Path) -> list[str]:
    """Return the checks that ``rollout:ignore`` can name."""
    (overrides,) = definitions(root, f"{CORE}/model/config/sections.py:Override")
    return sorted(str(node.value) for node in ast.walk(overrides) if isinstance(node, ast.Constant))


def write(path: Path, document: dict[str, Any]) -> None:
    path.write_text(HEADER + yaml.dump(document, Dumper=IndentedDumper, sort_keys=False, width=1000))
    print(path)


def main() -> None:
    parser = argparse.ArgumentParser(description="Record a release for tests/contract.")
    parser.add_argument("commit", help="hash or tag of the release")
    commit = parser.parse_args().commit
    with tempfile.TemporaryDirectory() as directory:
        try:
            export(commit, root := Path(directory))
        except LookupError as exc:
            sys.exit(str(exc))
        pillar = defaults(root)
        release = {"commit": commit, "version": pillar.pop("version")}
        path = RELEASES / f"{release['version']}.yaml"
        if path.exists():
            sys.exit(f"{path} exists. Raise the version in defaults.yaml before you release.")
        write(path, {**release, "rollout_ignore": rollout_ignore(root), "pillar": pillar})
        write(MANUAL, {**release, **shown(root)})


class IndentedDumper(yaml.SafeDumper):
    """Indents lists as yamllint wants them, and writes no anchors."""

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        super().increase_indent(flow, False)

    def ignore_aliases(self, data: Any) -> bool:
        return True


if __name__ == "__main__":
    main()
