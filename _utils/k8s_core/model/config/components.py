"""This module builds the components of a controller, each with everything that its states need."""

import re
from collections.abc import Mapping
from typing import Any, cast

from k8s_core.model.config import sections
from k8s_core.model.config.derive import certificates, corruption, election, pod_security
from k8s_core.model.config.grammar import flags, values
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR, SECTIONS, ComponentKey, ComponentName, listed
from k8s_core.model.config.sections import ComponentRollout, Declared, DeclaredFile, Probe, Unit
from k8s_core.model.config.types import Common, Component, Components, InRehearsal, Instance, Settings
from k8s_core.model.config.validate import consistency, work
from k8s_core.model.formats import systemd
from k8s_core.model.util.paths import holds

# An etcd member without data reads its variables from this file at its first start (machine/etcd/members.py writes it).
FIRST_START_FILE = "/run/kubernetes-controller-first-start.env"
# Only a member without data reads these flags (https://etcd.io/docs/v3.6/op-guide/configuration/), so they are not part of a
# generation. NEVER_EMPTY makes such a member exit, unless FIRST_START_FILE allows it to start.
FIRST_START = ("initial-advertise-peer-urls", "initial-cluster", "initial-cluster-state", "initial-cluster-token")
NEVER_EMPTY = {"Environment": "ETCD_INITIAL_CLUSTER_STATE=existing", "EnvironmentFile": f"-{FIRST_START_FILE}"}


def of_controller(cfg: Declared, minion: str, defaults: Mapping[str, Any]) -> tuple[Components, list[str]]:
    """Return a controller's components by name, and their errors. ``defaults`` is the content of ``defaults.yaml``."""
    components: Components = {}
    errors: list[str] = []
    words, common = placeholders.values(cfg, minion), _common(cfg, minion)
    for key, name in CONTROL_PLANE.items():
        if certificates.runs(cfg, key):
            components[name], own_errors = _component(cfg, key, name, words, common, defaults)
            errors += own_errors
    places = [cfg["release_dir"], cfg["etcd"]["release_dir"], cfg["bin_dir"], cfg["rollout"]["snapshots"]["directory"]]
    return components, errors + consistency.of_directories(components, places)


def _common(cfg: Declared, minion: str) -> Common:
    """Return the fields that all components of a controller share."""
    rollout, pki, etcd, address = cfg["rollout"], cfg["pki"], cfg["etcd"], cfg["controllers"][minion]
    api: Instance = {"name": "kube-apiserver", "home": cfg["conf_dir"], "address": address, "port": cfg["apiserver"]["port"]}
    return {
        "minion": minion,
        "api": api if cfg["apiserver"]["enabled"] else None,
        "etcd_managed": etcd["managed"],
        "etcdctl": f"{etcd['release_dir']}/{etcd['release']}/bin/etcdctl",
        "neighbours": {other: where for other, where in cfg["controllers"].items() if other != minion},
        "log_dir": cfg["log_dir"],
        "pki": {"pillar": pki["pillar"], "files": pki["files"], "directory": pki["directory"]},
        **cast(ComponentRollout, {key: value for key, value in rollout.items() if key in ComponentRollout.__annotations__}),
    }


def _component(
    cfg: Declared, key: ComponentKey, name: ComponentName, words: Mapping[str, Any], common: Common, defaults: Mapping[str, Any]
) -> tuple[Component, list[str]]:
    """Return a component and its errors."""
    own = defaults[key]
    if key == "apiserver":
        cfg = {**cfg, "apiserver": pod_security.with_file(cfg["apiserver"])}
    declared, owner, here = cfg[key], cfg["etcd"] if key == "etcd" else cfg, f"{PILLAR}:{key}"
    home, port = sections.homes(cfg)[key], cfg["etcd"]["client_port"] if key == "etcd" else cfg[key]["port"]
    words = {**words, "live": f"{home}/live", "port": port, "user": declared["user"], "group": declared["group"]}
    files, unit = _files(cfg, key, words), _unit(cfg["unit"], declared["unit"], words)
    settings, errors = _flags(declared["settings"], words, f"{here}:settings")
    if key == "controller_manager" and not certificates.signs(cfg):
        for flag in [flag for flag in settings if flag.startswith("cluster-signing-")]:
            if declared["settings"][flag] == own["settings"].get(flag):
                del settings[flag]
    errors += consistency.of_flags(key, settings, files, words) + consistency.of_pairs(key, declared, own)
    first_start = {}
    if key == "etcd":
        first_start = {flag: settings.pop(flag) for flag in FIRST_START if flag in settings}
        unit["Service"] |= {option: [*listed(unit["Service"].get(option, [])), ours] for option, ours in NEVER_EMPTY.items()}
        if cfg["etcd"]["corruption_check"]:
            settings, files = corruption.with_gate(settings), corruption.with_script(files)
            unit = corruption.with_commands(unit, settings, words["live"])
    directories, directory_errors = _directories(declared["directories"], words, f"{here}:directories")
    writable = listed(unit["Service"].get("ReadWritePaths", []))
    # The paths keep their spelling, because a different unit would restart the component.
    typed = dict.fromkeys(placeholders.fill(path, words) for path in declared["directories"])
    unit["Service"]["ReadWritePaths"] = writable + [path for path in typed if path not in writable]
    needed, kept = [home, owner["release_dir"], *directories], unit["Service"].get("InaccessiblePaths", [])
    unit["Service"]["InaccessiblePaths"] = _closed(cfg, needed, settings, kept)
    component: Component = {
        **common,
        **InRehearsal(),  # empty; mypy wants to see optional keys
        "name": name,
        "key": key,
        "home": home,
        "address": words["address"],
        "port": port,
        "user": declared["user"],
        "group": declared["group"],
        "release": owner["release"],
        "release_said": ("etcd:release" if key == "etcd" else "release") not in cfg["unsaid"],
        "binary": f"{owner['release_dir']}/{owner['release']}/bin/{name}",
        "binary_managed": key == "etcd" or name in cfg["binaries"]["names"],
        "settings": settings,
        "joined": _joined(declared["settings"], own["settings"], settings),
        "files": files,
        "pairs": {file: placeholders.fill(pair, words) for file, pair in declared["pairs"].items() if file in files},
        "directories": directories,
        "unit": unit,
        "own_options": _own_options(cfg, key, defaults),
        "first_start": first_start,
        "probe": _probe(declared["probe"], name, settings, files, words["live"]),
    }
    return component, errors + directory_errors + work.faults(component, len(cfg["controllers"]))


def _flags(settings: Mapping[str, Any], words: Mapping[str, Any], here: str) -> tuple[Settings, list[str]]:
    """
    Return the flags as strings, sorted by name, and an error for each empty flag or unknown placeholder.

    Lists are joined by commas, and dictionaries are written as k=v. A flag that Kubernetes repeats becomes a list of strings if
    it has more than one element. ``words`` has the values of placeholders, and ``here`` is the pillar key of ``settings``.
    """
    rendered: Settings = {}
    errors = []
    for flag, value in sorted(settings.items()):
        errors += placeholders.unknown(value, words, f"{here}:{flag}")
        filled = placeholders.fill(value, words)
        if elements := flags.each(filled) if flag in flags.REPEATED else [flags.as_text(filled)]:
            rendered[flag] = elements if len(elements) > 1 else elements[0]
        else:
            errors.append(f"{here}:{flag}: is empty. Name an element, or set it to null.")
    return rendered, errors


def _files(cfg: Declared, key: ComponentKey, words: Mapping[str, Any]) -> dict[str, DeclaredFile]:
    """Return a component's files with placeholders filled in, except the signer's files that controllers do not receive."""
    files = {}
    for name, declared in cfg[key]["files"].items():
        file = placeholders.fill(declared, words)
        if "pki" in file:
            file["pki"] = certificates.of_row(cfg, {"pki": file["pki"]})
            if not file["pki"] or ("fits" in file and not certificates.of_row(cfg, {"pki": [file["fits"]]})):
                continue
        if file.pop("config", None):
            file["yaml"] = placeholders.fill(cfg["scheduler"]["config"], words)
        if "encryption" in file:
            file["encryption"] = cfg["encryption"]
        files[name] = file
    return files


def _unit(common: Mapping[str, Any], own: Mapping[str, Any], words: Mapping[str, Any]) -> Unit:
    """Return the systemd unit as a dictionary of sections; the component's own options replace the common ones."""
    unit = {}
    for section in SECTIONS:
        options = {**common.get(section, {}), **own.get(section, {})}
        unit[section] = placeholders.fill({option: value for option, value in options.items() if value is not None}, words)
    if variables := unit["Service"].get("Environment"):
        lines = [line for part in listed(variables) for line in _assignments(part)]
        unit["Service"]["Environment"] = lines if isinstance(variables, (list, dict)) else variables
    return unit


def _assignments(value: Any) -> list[Any]:
    """Return the lines for a value of ``Environment``. A dictionary has plain values, and a text has systemd's syntax."""
    if not isinstance(value, dict):
        return [value]
    lines = flags.each({name: part for name, part in value.items() if part is not None})
    return [systemd.word(re.sub(r"%%|%(?![A-Za-z])", "%%", line)) for line in lines]  # %40 in a URL is no specifier


def _own_options(cfg: Declared, key: ComponentKey, defaults: Mapping[str, Any]) -> dict[str, str]:
    """Return the pillar key of each unit option that differs from its default, as {SECTION:OPTION: key}."""
    places: dict[str, str] = {}
    layers = (("unit", cfg["unit"], defaults["unit"]), (f"{key}:unit", cfg[key]["unit"], defaults[key]["unit"]))
    for place, declared, known in layers:
        for section, options in declared.items():
            changed = [option for option, value in options.items() if value != known.get(section, {}).get(option)]
            places |= {f"{section}:{option}": f"{PILLAR}:{place}:{section}:{option}" for option in changed}
    return places


def _closed(cfg: Declared, own: list[str], settings: Settings, declared: Any) -> list[str]:
    """
    Return the ``InaccessiblePaths`` of a unit: the directories of the other components, except those that its flags name.

    ``own`` lists the directories that this component needs, and ``declared`` is the value of that option in the pillar.
    """
    arguments = "\n".join(part for value in settings.values() for part in listed(value))
    homes = sections.homes(cfg).values()
    others = [path for path in (*homes, cfg["etcd"]["data_dir"]) if not any(holds(path, needed) for needed in own)]
    return [*listed(declared), *(f"-{path}" for path in others if f"{path}/" not in arguments)]


def _joined(declared: Mapping[str, Any], defaults: Mapping[str, Any], settings: Settings) -> list[str]:
    """
    Return the flags for which the operator's list was joined into one value. The preflight checks that the binary splits it.
    """
    own = {flag: value for flag, value in declared.items() if defaults.get(flag) != value}
    several = [flag for flag, value in own.items() if isinstance(value, (list, dict)) and len(value) > 1]
    return sorted(flag for flag in several if isinstance(settings.get(flag), str))


def _directories(declared: Mapping[str, str], words: Mapping[str, Any], here: str) -> tuple[dict[str, str], list[str]]:
    """Return {path: mode} of the directories with placeholders filled in, and an error for each invalid path."""
    filled, errors = {}, []
    for name, mode in declared.items():
        place, unknown = placeholders.fill(name, words), placeholders.unknown(name, words, f"{here}:{name}")
        if unknown:
            errors += unknown
        elif not place.startswith("/") or len(place) > values.PATH_MAX:
            verdict = "not" if place == name else f"means {place}, which is not"
            errors.append(f"{here}:{name}: {verdict} an absolute path.")
        elif invalid := re.search(r"""[\s"'\\%\0]""", place):
            errors.append(f"{here}:{name}: contains {invalid[0]!r}, which systemd would misread.")
        else:
            filled[values.plain_path(place)] = mode
    return filled, errors


def _probe(probe: Probe, name: str, settings: Settings, files: Mapping[str, DeclaredFile], live: str) -> Probe:
    """Return the gate's probe. Unless the operator names a lease, derive it from the flags and the configuration file."""
    if probe.get("lease") != "{lease}":
        return probe
    file = files.get(str(settings.get("config", "")).removeprefix(f"{live}/"), {})
    return {**probe, "lease": election.lease(name, settings, file.get("yaml", file.get("text"))), "by_flags": True}
