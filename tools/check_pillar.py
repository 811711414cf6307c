"""Check pillar files of kubernetes_controller without a master, a minion or root. Exits with 1 if they have errors."""

import argparse
import difflib
import json
import logging
import os
import re
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import salt.config
import salt.utils.data
import salt.utils.yaml

from k8s_core.errors import ConfigError
from k8s_core.model.checks import upgrade
from k8s_core.model.config import resolve
from k8s_core.model.config.advice import registry_advice
from k8s_core.model.config.advice.notes import unaccepted
from k8s_core.model.config.derive import downloads, runtime, workers
from k8s_core.model.config.parse import clusters
from k8s_core.model.config.parse.clusters import CLUSTERS
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR
from k8s_core.model.config.sections import TABLE
from k8s_core.model.config.types import Config
from k8s_core.model.config.validate import consistency, predictions
from k8s_core.model.objects import documents, pod_ranges
from k8s_core.system import manifest_jobs, mirror, pillar_files, rendering, schedules
from k8s_core.system.pillar import KEYS, understood

DEFAULTS = Path(__file__).resolve().parents[1] / "kubernetes_controller/defaults.yaml"
ENCRYPTED = ("-----BEGIN PGP MESSAGE", "NACL[")  # only the master can read these
TOP, MASTER = "top.sls", "salt_master"
MASTER_ID = re.compile(r"(?<![^\s,@'\"{])[A-Za-z0-9][\w.-]*_master(?=[\s,:'\"])")  # as a whole target, or in a list
FILE_ROOTS = ("/srv/salt", "/srv/spm/salt")  # Salt's defaults
SLS_PATH = re.compile(r"[\w-]+(/[\w-]+)*")  # without its suffix


@dataclass
class Findings:
    errors: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


class _Warnings(logging.Handler):
    """Keeps the formula's warnings as notes. Salt's own may quote the pillar."""

    def __init__(self, findings: Findings) -> None:
        super().__init__(logging.WARNING)
        self.findings = findings

    def emit(self, record: logging.LogRecord) -> None:
        if record.name == pillar_files.log.name:
            self.findings.notes.append(record.getMessage())


def main(arguments: Sequence[str] | None = None) -> int:
    options, findings = _parser().parse_args(arguments), Findings()
    logging.root.handlers = [_Warnings(findings)]
    try:
        pillar = render(options.files, options.root, options.id or _master_id(options.files), dict(options.grain))
    except ConfigError as exc:
        findings.errors += exc.errors
    else:
        check(pillar, options.files, findings, options.file_root)
    counts = []
    for kind, sentences in (("note", dict.fromkeys(findings.notes)), ("error", dict.fromkeys(findings.errors))):
        for sentence in sentences:
            print(f"{kind}: {sentence.removeprefix(os.getcwd() + os.sep)}")
        noun = kind if len(sentences) == 1 else f"{kind}s"
        counts.append(f"{len(sentences) or 'no'} {noun}")
    print(f"{', '.join(map(str, options.files))}: {counts[1]}, {counts[0]}.")
    return 1 if findings.errors else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="check-pillar", description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="FILE", help=f"pillar files, merged in order; or one {TOP}")
    parser.add_argument(
        "--root",
        action="append",
        default=[],
        type=_directory,
        metavar="DIR",
        help=f"a pillar root, for includes and imports (default: the nearest directory with {TOP}, or else the first file's)",
    )
    parser.add_argument(
        "--file-root",
        action="append",
        default=[],
        type=_directory,
        metavar="DIR",
        help="a directory that Salt serves as salt://, to check the files of `objects` too",
    )
    parser.add_argument("--id", help=f"the minion id to render for (default: the master's in {TOP}, or else {MASTER})")
    parser.add_argument("--grain", action="append", default=[], type=_grain, metavar="NAME=VALUE", help="a grain; VALUE is YAML")
    return parser


def _master_id(files: Sequence[Path]) -> str:
    """Return the first ID of a master in the top file, which assigns the pillar by exact IDs."""
    if [file.name for file in files] != [TOP] or not os.access(files[0], os.R_OK) or not files[0].is_file():
        return MASTER
    lines = [line.partition("#")[0] for line in files[0].read_text(errors="replace").splitlines()]
    targets = "\n".join(line for line in lines if not line.lstrip().startswith("- "))
    return match[0] if (match := MASTER_ID.search(targets)) else MASTER


def _directory(text: str) -> Path:
    if not os.path.isdir(text):
        raise argparse.ArgumentTypeError(f"{text} is not a directory")
    return Path(os.path.abspath(text))


def _grain(text: str) -> tuple[str, Any]:
    name, separator, value = text.partition("=")
    if not name or not separator:
        raise argparse.ArgumentTypeError("expected NAME=VALUE")
    try:
        return name, salt.utils.yaml.safe_load(value)
    except salt.utils.yaml.YAMLError:
        raise argparse.ArgumentTypeError(f"the value of {name} is not YAML") from None


def render(files: Sequence[Path], roots: Sequence[Path], minion_id: str, grains: Mapping[str, Any]) -> dict[str, Any]:
    """Return the pillar of a minion to which a top file gives these files. Raises ConfigError."""
    if missing := [file for file in files if not os.path.isfile(file)]:
        raise ConfigError([f"{file}: {'is not a file' if os.path.exists(file) else 'no such file'}." for file in missing])
    paths = [Path(os.path.abspath(file)) for file in files]
    roots = roots or [next((parent for parent in paths[0].parents if os.path.isfile(parent / TOP)), paths[0].parent)]
    with tempfile.TemporaryDirectory(prefix="check-pillar-") as scratch:
        own_root, links = Path(scratch, "pillar"), dict[Path, Path]()
        own_root.mkdir()
        if [path.name for path in paths] == [TOP]:
            links[own_root / TOP] = paths[0]
        else:
            names = [_sls_name(path, roots, own_root, links) for path in paths]
            (own_root / TOP).write_text("#!json\n" + json.dumps({"base": {"*": names}}))
        for link, path in links.items():
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(path)
        opts = salt.config.apply_master_config({
            "root_dir": scratch,
            "id": minion_id,
            "pillar_roots": {"base": [str(own_root), *map(str, roots)]},
            "file_roots": {"base": []},
            "renderer_blacklist": ["gpg", "nacl"],  # their keys are on the master
        })  # fmt: skip
        try:
            return rendering.compile_pillar(opts, {"id": minion_id, **grains}, minion_id, "base")
        except rendering.Unrendered as exc:
            errors = exc.errors
        except Exception as exc:  # Salt does not check the shape of top files and includes
            errors = [f"{paths[0]}: Salt fails on a top file or an `include` here ({type(exc).__name__}). Check their form."]
    for link, path in links.items():
        name = ".".join(link.relative_to(own_root).with_suffix("").parts)
        errors = [error.replace(str(link), str(path)).replace(f"'{name}'", f"'{path}'") for error in errors]
    hint = f"below {', '.join(map(str, roots))}. Is that the pillar root (--root)?"
    raise ConfigError([error.replace("on the salt master", hint) for error in errors])


def _sls_name(path: Path, roots: Sequence[Path], own_root: Path, links: dict[Path, Path]) -> str:
    """Return the name by which Salt finds a file. If it has none, add a link to ``links``, in the same place below our root."""
    root = next((root for root in roots if path.is_relative_to(root)), None)
    relative = path.relative_to(root) if root else Path(path.name)
    stem = str(relative.with_suffix(""))
    first = next((other / relative for other in roots if os.path.isfile(other / relative)), None)
    if first != path or path.suffix != ".sls" or stem == "top" or not SLS_PATH.fullmatch(stem):
        directory = relative.parent if SLS_PATH.fullmatch(str(relative.parent)) else Path()
        stem = str(directory / f"check-pillar-{len(links)}")
        links[own_root / f"{stem}.sls"] = path
    elif path.name == "init.sls" and not os.path.exists(f"{path.parent}.sls"):
        stem = stem.removesuffix("/init")
    return stem.replace("/", ".")


def check(pillar: Mapping[str, Any], files: Sequence[Path], findings: Findings, served: Sequence[Path] = ()) -> None:
    """Add the errors and notes of each cluster in a rendered pillar to ``findings``."""
    defaults = salt.utils.yaml.safe_load(DEFAULTS.read_text(encoding="utf-8"))
    findings.errors += (misspellings := [*_misspellings(pillar, files)])
    findings.notes += [
        f"{_place(key, files)}: {key} is a top-level key, which the formula does not read. If it is for the formula, indent it "
        f"below {PILLAR}."
        for key in pillar
        if key in TABLE.completed(defaults)
    ]
    if not pillar.get(CLUSTERS) and not (isinstance(pillar.get(PILLAR), dict) and pillar[PILLAR]):
        fault = f"{PILLAR} is empty or not a dictionary" if PILLAR in pillar else f"there is no top-level key {PILLAR}"
        if not misspellings:
            findings.errors.append(f"{_place(PILLAR, files)}: {fault}. It needs `controllers` at least: see pillar.example.")
        return
    try:
        with understood():
            names: list[str | None] = [*clusters.names(pillar)] or [None]
    except ConfigError as exc:
        findings.errors += exc.errors
        return
    for name in names:
        prefix = f"cluster {name}: " if name else ""
        try:
            with understood():
                cluster = _check_cluster(defaults, clusters.declared(pillar, name), clusters.pillar_of(pillar, name), served)
        except ConfigError as exc:
            cluster = Findings(exc.errors)
        findings.errors += [prefix + error for error in cluster.errors]
        findings.notes += [prefix + note for note in cluster.notes]


def _check_cluster(defaults: dict[str, Any], declared: Any, pillar: Mapping[str, Any], served: Sequence[Path]) -> Findings:
    """Check the master, with Salt's default settings, and each controller as a new machine. Raises ConfigError."""
    cfg = resolve.resolve(defaults, declared)
    findings = Findings(schedules.errors(cfg) + consistency.served(cfg, FILE_ROOTS), [*_absent_keys(cfg, pillar)])
    pins = [pin for pin in cfg["binaries"]["checksums"].values() if isinstance(pin, dict)]
    arch = next((arch for pin in pins[:1] for arch in pin if all(arch in other for other in pins)), "amd64")
    _check_nodes(cfg, arch, pillar, findings)
    _check_manifests(cfg, pillar, served, findings)
    for minion, address in cfg["controllers"].items():
        node = {"id": minion, "arch": arch, "interfaces": {cfg["interface"]: [address]}}
        own = resolve.resolve(defaults, declared, node)
        mirrors = {row["mirror_key"]: error for row in own["downloads"] if (error := mirror.untrusted(row))}
        findings.errors += [*predictions.errors(own), *mirrors.values()]
        findings.notes += own["notes"]
    return findings


def _check_nodes(cfg: Config, arch: str, pillar: Mapping[str, Any], findings: Findings) -> None:
    """Add what a rollout would refuse of the declared nodes."""
    pools, release = workers.used_pools(cfg), cfg["worker"]["release"] or cfg["release"]
    if pools and not cfg["pki"]["authorities"]["kubernetes"]["managed"]:
        findings.errors.append(
            f"{PILLAR}:pki:authorities:kubernetes: without this CA's key, the master can set up no declared node."
        )
    relation = upgrade.kubelet_skew(release, cfg["release"]) if "release" not in cfg["unsaid"] else ""
    if pools and relation and "kubelet-skew" not in cfg["rollout"]["ignore"]:
        findings.errors.append(f"{PILLAR}:worker:release: {release} is {relation}.")
    elif pools and release != cfg["release"] and (reason := downloads.of_nodes(cfg, arch, release)[0]["unsupported"]):
        findings.errors.append(reason.replace(f"{PILLAR}:release", f"{PILLAR}:worker:release"))
    reported = {row["mirror_key"] for row in downloads.rows(cfg, arch, {}) if mirror.untrusted(row)}  # for the controllers
    for pool in pools:
        mirrors = {
            row["mirror_key"]: error for row in downloads.of_nodes(cfg, arch, release, pool) if (error := mirror.untrusted(row))
        }
        findings.errors += [error for key, error in mirrors.items() if key not in reported]
        settings = workers.settings(cfg, pool)
        references = runtime.references(settings)
        secrets = {key: salt.utils.data.traverse_dict_and_list(pillar, key) for key in references.values()}
        for path, error in runtime.reference_errors(settings, secrets):
            key, value = workers.key(cfg, pool, *path), secrets[references[path]]
            if value is None:
                findings.notes.append(f"{key}:pillar: these files have no such key. The master's own pillar needs it.")
            elif not str(value).startswith(ENCRYPTED):
                findings.errors.append(f"{key}: {error}")
        notes = registry_advice.authorities(settings, secrets)
        findings.notes += unaccepted(cfg, (f"{workers.key(cfg, pool, *path)}: {note}" for path, note in notes))


def _check_manifests(cfg: Config, pillar: Mapping[str, Any], served: Sequence[Path], findings: Findings) -> None:
    """Add the errors in the files of ``objects``, as far as they are at hand."""
    contents: dict[str, object] = {}
    for name, entry in cfg["manifests"].items():
        if "source" in entry and served:
            paths = [root / entry["source"].removeprefix("salt://").partition("?")[0].lstrip("/") for root in served]
            contents[name] = next((manifest_jobs.read(path) for path in paths if os.path.isfile(path)), None)
        elif "source" in entry:
            findings.notes.append(f"{documents.subject(name, entry)} was not checked. Name its root with --file-root.")
        elif (text := salt.utils.data.traverse_dict_and_list(pillar, entry["pillar"])) is None:
            findings.notes.append(
                f"{PILLAR}:objects:{name}:pillar: these files have no such key. Each controller's pillar needs it."
            )
        elif not str(text).lstrip().startswith(ENCRYPTED):
            contents[name] = text
    entries = {name: cfg["manifests"][name] for name in contents}
    manifests, errors = documents.read_all(entries, contents, documents.reserved(cfg))
    findings.errors += errors.values()
    findings.notes += unaccepted(cfg, pod_ranges.notes(manifests, entries, cfg["cluster"]["pod_cidr"]).values())


def _absent_keys(cfg: Config, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each file whose source is a pillar key that these files lack. An external pillar may have it."""
    for key in CONTROL_PLANE:
        for name, row in cfg[key]["files"].items():
            source = row.get("pillar", "")
            is_elsewhere = not source or "{" in source or source.startswith(f"{cfg['pki']['pillar']}:")
            if not is_elsewhere and salt.utils.data.traverse_dict_and_list(pillar, source) is None:
                yield f"{PILLAR}:{key}:files:{name}:pillar: these files have no such key. Each controller's pillar needs it."


def _misspellings(pillar: Mapping[str, Any], files: Sequence[Path]) -> Iterator[str]:
    """Yield an error for each top-level key that is nearly one of the formula's."""
    for key in (str(key) for key in pillar if key not in KEYS):
        # Others with the formula's prefix hold its certificates, or the operator's secrets.
        candidates = [CLUSTERS] if key.startswith(f"{PILLAR}_") else [PILLAR, CLUSTERS]
        for nearest in difflib.get_close_matches(key.lower(), candidates, 1, 0.92):
            yield f"{_place(key, files)}: the formula reads no top-level key {key} (nearest: {nearest})."


def _place(key: str, files: Sequence[Path]) -> str:
    """Return file and line of a top-level key, or all files if none of them spells it out."""
    for file in files:
        text = file.read_text(encoding="utf-8-sig", errors="replace")
        if match := re.search(rf"""^["']?{re.escape(key)}["']? *:""", text, re.M):
            line = text.count("\n", 0, match.start()) + 1
            return f"{file}, line {line}"
    return ", ".join(map(str, files))
