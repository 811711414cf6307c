"""This module derives the API server's admission configuration, which sets the Pod Security level of unlabelled namespaces."""

from collections.abc import Callable, Iterator
from typing import Any

from k8s_core.model.config.derive import releases
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import ApiServer, Shared

FLAG, FILE, PLUGIN = "admission-control-config-file", "pod-security-defaults.yaml", "PodSecurity"
KEY = (PILLAR, "apiserver", "pod_security")
BASELINE, PRIVILEGED = "baseline", "privileged"
EXEMPT = "kube-system"


def with_file(section: ApiServer) -> ApiServer:
    """Return the API server's section with the formula's admission configuration, unless the pillar rules that out."""
    if section["pod_security"] == "none" or _obstacle(section):
        return section
    settings = {**section["settings"], FLAG: f"{{live}}/{FILE}"}
    return {**section, "settings": settings, "files": {**section["files"], FILE: {"pod_security": section["pod_security"]}}}


def kept(defaults: dict[str, Any], pillar: Any, read: Callable[[str], str]) -> dict[str, Any]:
    """
    Return the defaults for a controller without a deployed configuration, on which only a deploy adds ``FILE``.

    It would otherwise count as an edit, for which a repair or a restore is refused. ``read`` returns a file's content, or "".
    """
    start = read(f"{releases.home(defaults, pillar, 'apiserver')}/live/start")
    if not start or FILE in start:
        return defaults
    return {**defaults, "apiserver": {**defaults["apiserver"], "pod_security": "none"}}


def document(is_enforced: bool) -> dict[str, Any]:
    """Return the content of ``FILE``. Enforcement refuses only pods, so it takes the warning to tell a Deployment's author."""
    configuration = {
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": BASELINE if is_enforced else PRIVILEGED, "warn": BASELINE, "audit": BASELINE},
        # An exemption also voids the namespace's labels, with which an existing cluster may enforce a level there.
        "exemptions": {"namespaces": [EXEMPT] if is_enforced else []},
    }
    plugins = [{"name": PLUGIN, "configuration": configuration}]
    return {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins}


def errors(cfg: Shared) -> Iterator[str]:
    """Yield an error if the pillar asks for the formula's admission configuration, and also rules it out."""
    mode = cfg["apiserver"]["pod_security"]
    if mode in ("enforce", "warn") and (flag := _obstacle(cfg["apiserver"])):
        yield f"{':'.join(KEY)}: {mode} has no effect with this value of {PILLAR}:apiserver:settings:{flag}. Remove one of them."


def notes(cfg: Shared) -> Iterator[str]:
    """Yield a note if the operator's admission configuration takes the formula's place, and says nothing of Pod Security."""
    section = cfg["apiserver"]
    name = str(section["settings"].get(FLAG)).removeprefix("{live}/")
    plugins = value_at(section["files"], name, "yaml", "plugins")
    if section["pod_security"] == "auto" and plugins and all(value_at(own, "name") != PLUGIN for own in listed(plugins)):
        yield (
            f"{PILLAR}:apiserver:files:{name}: replaces the formula's admission configuration, and has no entry {PLUGIN}, so "
            f"pods may be privileged in each namespace without a label. Add it (docs/flags.md), or set {':'.join(KEY)}: none."
        )


def _obstacle(section: ApiServer) -> str:
    """Return the flag that leaves no place for the formula's admission configuration; "" if there is none."""
    if FLAG in section["settings"]:
        return FLAG
    disabled = flags.as_text(section["settings"].get("disable-admission-plugins", "")).split(",")
    return "disable-admission-plugins" if PLUGIN in disabled else ""
