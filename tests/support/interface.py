"""
Writes the public interface of a commit as YAML, for test_contract.py. After each release:

    tests/run --python tests/support/interface.py COMMIT

The source is parsed, or run in another process, so any commit can be read. Also copy the record of a rollout by that release to
releases/VERSION.record.json. tests/system/test_bare_takeover.py then takes over a cluster of that release, too: name that
case in tests/scenarios.txt, in place of the former release's.
"""

import argparse
import ast
import json
import re
import runpy
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import yaml

from tests.support import ROOT

RELEASES = ROOT / "tests/contract/releases"
public_functions = runpy.run_path(str(ROOT / "docs/tools/commands.py"))["functions"]
CORE = "_utils/k8s_core"
SOURCES = ("_*/**/*.py", "kubernetes_controller/**/*")
HEADER = "# Written by tests/support/interface.py. A release does not change: never edit this file to make a test pass.\n"
# Where the fields of each JSON document are defined, as FILE:NAME. Places that a commit lacks are passed over, so when a
# definition moves, add its new place and keep the old one.
JSON_SOURCES = {
    "record": [f"{CORE}/model/record.py:Record", f"{CORE}/rollout/record.py:Data", "_runners/k8s_rollout.py:_Record.__init__"],
    "record.rows": [f"{CORE}/rollout/record.py:{name}" for name in ("FACTS", "Record._row")]
    + ["_runners/k8s_rollout.py:FACTS", "_runners/k8s_rollout.py:_Record._row"]
    + [f"{CORE}/model/record.py:FACTS", f"{CORE}/master/report/record.py:Recorder._row"],
    "record.steps": [
        f"{CORE}/model/record.py:StepRecord",
        f"{CORE}/model/record.py:Step",
        f"{CORE}/rollout/record.py:Step",
        "_runners/k8s_rollout.py:_Record.step_ended",
    ],
    "record.failures": [
        f"{CORE}/model/record.py:Message",
        f"{CORE}/rollout/record.py:Told",
        "_runners/k8s_rollout.py:_Record._failed",
    ],
    "record.progress": [f"{CORE}/model/record.py:{name}" for name in ("Progress", "ProgressEvent")]
    + [f"{CORE}/rollout/record.py:Progress"],
    "record.backups": [f"{CORE}/model/backup.py:Copy"],
    "record.kubeconfig": [f"{CORE}/model/record.py:{name}" for name in ("Kubeconfig", "KubeconfigRecord")],
    "record.problems": [f"{CORE}/model/causes.py:Problem"],
    "record.status": [f"{CORE}/model/status.py:Overview"],
    "progress event": [
        f"{CORE}/component/process.py:tell",
        f"{CORE}/clients/progress.py:tell",
        "_modules/k8s_component.py:tell",
    ],
    "k8s_certificate.expiry": [f"{CORE}/pki/expiry.py:{name}" for name in ("End", "Expiry")],
    "k8s_config.endpoint": ["_modules/k8s_config.py:endpoint"],
    "k8s_csr.sign": ["_runners/k8s_csr.py:sign"],
    "k8s_csr.waiting": [f"{CORE}/pki/csr.py:Request", f"{CORE}/keys/csr.py:SigningRequest"],
    "k8s_encryption.live": [
        f"{CORE}/encryption/stored.py:live",
        f"{CORE}/cluster/encrypted.py:live",
        "_modules/k8s_encryption.py:live",
    ],
    "k8s_etcd.members": [f"{CORE}/etcd/members.py:status", f"{CORE}/report/health.py:of_members"],
    "k8s_etcd.members.members": [f"{CORE}/etcd/types.py:Member"],
    "k8s_health.status": [f"{CORE}/component/health.py:{name}" for name in ("status", "answers", "_own")]
    + [f"{CORE}/node/component/health.py:{name}" for name in ("_machine", "_members", "_endpoint", "_clock")]
    + [f"{CORE}/report/health.py:{name}" for name in ("_machine", "_members", "_endpoint", "_clock")]
    + [f"{CORE}/node/backup/scheduled.py:{name}" for name in ("checks", "_checks")]
    + ["_modules/k8s_health.py:status"],
    "k8s_upgrade.migrate": [f"{CORE}/model/upgrade.py:Migration"],
    "k8s_upgrade.usage": [f"{CORE}/model/upgrade.py:{name}" for name in ("Usage", "ApiUsage")],
    "k8s_rollout.fleet": [
        f"{CORE}/master/commands/fleet.py:deploy",
        f"{CORE}/master/commands/runner.py:Runner.failed",
        f"{CORE}/master/workflows/fleet.py:deploy",
        f"{CORE}/master/runner.py:Runner.failed",
        f"{CORE}/rollout/fleet.py:deploy",
    ],
}


def releases() -> dict[str, dict[str, Any]]:
    """Return the recorded interface of each release, by version."""
    return {path.stem: yaml.safe_load(path.read_text()) for path in sorted(RELEASES.glob("*.yaml"))}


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


def describe(root: Path) -> dict[str, Any]:
    """Return the public interface of the formula in ``root``."""
    pillar = defaults(root)
    return {
        "version": pillar.pop("version"),
        **{kind: signatures(root / f"_{kind}") for kind in ("modules", "states", "runners")},
        "sls": sorted(sls_name(path.relative_to(root)) for path in (root / "kubernetes_controller").rglob("*.sls")),
        "json": json_fields(root),
        "metrics": metrics(root),
        "alerts": alerts(root),
        "command_line_pillar": command_line_pillar(root),
        "top_level_pillar": sorted(top_level_pillar(root, *SOURCES) & top_level_pillar(root, "README.md", "docs/*.md")),
        "rollout_ignore": rollout_ignore(root),
        "pillar": pillar,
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


def signatures(directory: Path) -> dict[str, str]:
    """Return the arguments of each public function, as Python writes them but without annotations."""
    functions = {}
    for path in sorted(directory.glob("*.py")):
        for name, function in public_functions(path):
            for node in ast.walk(function.args):
                if isinstance(node, ast.arg):
                    node.annotation = None
            functions[name] = f"({ast.unparse(function.args)})"
    return functions


def sls_name(path: Path) -> str:
    return ".".join(path.with_suffix("").parts).removesuffix(".init")


def json_fields(root: Path) -> dict[str, list[str]]:
    documents = {}
    for document, sources in JSON_SOURCES.items():
        fields = {field for source in sources for node in definitions(root, source) for field in field_names(node)}
        if fields:
            documents[document] = sorted(fields)
    return documents


def located(root: Path, file: str) -> str:
    """
    Return where a commit has a file of the core.

    Release 0.2.0 had its packages directly in the core. Until 1.2.1, ``model`` had no rooms, and ``machine`` was ``node``.
    """
    places = [file.replace(f"{CORE}/", f"{CORE}/{side}/") for side in ("model", "system", "node", "machine", "master")]
    places += [file.replace(f"{CORE}/model/", f"{CORE}/model/{room}/") for room in ("backups", "controllers", "checks", "runs")]
    places += [file.replace(f"{CORE}/node/", f"{CORE}/machine/")]
    return next((place for place in (file, *places) if (root / place).exists()), file)


def definitions(root: Path, source: str) -> list[Any]:
    """Return the class, function, method or constant at ``FILE:NAME``, if there is one."""
    file, _, name = source.partition(":")
    file = located(root, file)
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
    names = ["".join(str(part.value) if isinstance(part, ast.Constant) else "*" for part in parts) for parts in templates]
    return [name for name in names if name != "*"]


def metrics(root: Path) -> list[str]:
    """Return the metrics that are both declared and collected."""
    file = located(root, f"{CORE}/report/metrics.py")
    file = file if (root / file).exists() else located(root, f"{CORE}/component/metrics.py")
    names = [name for table in definitions(root, f"{file}:HELP") for name in field_names(table)]
    sources = "".join(path.read_text() for path in (root / file).parent.glob("*metrics.py"))
    collected = re.findall(r'Metric\(\s*"(\w+)"', sources)
    return sorted(f"{prefix.value}_{name}" for prefix in definitions(root, f"{file}:PREFIX") for name in {*names} & {*collected})


def alerts(root: Path) -> list[str]:
    groups = [group for path in root.glob("monitoring/*.rules.yaml") for group in yaml.safe_load(path.read_text())["groups"]]
    return sorted({rule["alert"] for group in groups for rule in group["rules"] if "alert" in rule})


def command_line_pillar(root: Path) -> list[str]:
    """Return the top-level keys that orchestrations take from ``pillar={...}``."""
    text = "".join(path.read_text() for path in (root / "kubernetes_controller/orchestrate").iterdir())
    sources = (f"{CORE}/model/request.py:ARGUMENTS", f"{CORE}/rollout/runs.py:ARGUMENTS")
    declared = [name for source in sources for table in definitions(root, source) for name in field_names(table)]
    return sorted({*re.findall(r'\bpillar\.get\("(\w+)"', text), *declared})


def top_level_pillar(root: Path, *patterns: str) -> set[str]:
    """Return the formula's top-level pillar keys that the files matching ``patterns`` name."""
    text = "".join(path.read_text() for pattern in patterns for path in root.glob(pattern) if path.is_file())
    return set(re.findall(r"\bkubernetes_(?:controller|worker)(?:_[a-z]+)*\b", text))


def rollout_ignore(root: Path) -> list[str]:
    """Return the checks that ``rollout:ignore`` can name."""
    lists = definitions(root, "_modules/k8s_declared.py:IGNORABLE")
    lists += definitions(root, f"{CORE}/model/config/sections.py:Override")
    for table in definitions(root, f"{CORE}/config/schema.py:TABLE"):
        lists += [node for node in ast.walk(table) if isinstance(node, ast.Call) and ast.unparse(node.func) == "kinds.refusals"]
    return sorted(str(node.value) for names in lists for node in ast.walk(names) if isinstance(node, ast.Constant))


def main() -> None:
    parser = argparse.ArgumentParser(description="Write the public interface of a commit to tests/contract/releases/.")
    parser.add_argument("commit", help="hash or tag of the release")
    commit = parser.parse_args().commit
    with tempfile.TemporaryDirectory() as directory:
        try:
            export(commit, Path(directory))
        except LookupError as exc:
            sys.exit(str(exc))
        interface = {"commit": commit, **describe(Path(directory))}
    path = RELEASES / f"{interface['version']}.yaml"
    if path.exists():
        sys.exit(f"{path} exists. Raise the version in defaults.yaml before you release.")
    path.write_text(HEADER + yaml.dump(interface, Dumper=IndentedDumper, sort_keys=False, width=1000))
    print(path)


class IndentedDumper(yaml.SafeDumper):
    """Indents lists as yamllint wants them, and writes no anchors."""

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        super().increase_indent(flow, False)

    def ignore_aliases(self, data: Any) -> bool:
        return True


if __name__ == "__main__":
    main()
