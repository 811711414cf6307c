"""This module prepares a node's files for display. Any file can contain a password, so only what is known as harmless stays."""

import difflib
import re
from collections.abc import Mapping

import yaml

from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.derive import election

HIDDEN, NOT_SHOWN = "(not shown)", "changed (may be secret, not shown)"
SHOWN = (node_schema.RUNTIME_UNIT, node_schema.RUNTIME_PROXY, node_schema.FLANNEL_VARIABLES, *node_schema.NETWORK_FILES)
PROGRAMS = (node_schema.KUBELET, node_schema.PROXY, node_schema.FLANNEL, node_schema.ROUTER, node_schema.ROUTER_GUARD)
TOML_PAIR = re.compile(r' *"?([\w.-]+)"? += +(.*)')
TOML_TABLE = re.compile(r' *\[["\']?[a-z_]+["\']?(\..*)?\]')
PUBLIC_TOML_KEY = re.compile(
    r"sandbox(_image)?|server|ca|capabilities|endpoint|snapshotter|root|state|level|BinaryName|\w*runtime\w*|\w+_(dirs?|path|file)"
)
PRIVATE_UNIT_OPTION = re.compile(r"^ *(Environment|SetCredential\w*|Exec(?!Start *=)\w+) *=(?:.*\\\n)*.*", re.M)


def is_private(setting: str) -> bool:
    """Tell whether a setting or a flag of the kubelet may have a secret."""
    return setting.lower().startswith(("staticpodurl", "--manifest-url"))


def public(name: str, text: str) -> str:
    """Return the text of a file without what may be secret."""
    if name in ("kubelet.yaml", "kube-proxy.yaml") and isinstance(document := election.parsed(text), dict):
        text = yaml.safe_dump(
            {key: HIDDEN if is_private(key) else value for key, value in document.items() if isinstance(key, str)},
            sort_keys=False,
        )
    elif name == node_schema.RUNTIME_CONFIG or name.endswith("@hosts.toml"):
        text = "\n".join(filter(None, map(_toml_line, text.splitlines())))
    elif name in (f"{program}.service" for program in PROGRAMS):
        text = re.sub(r"(?m)^ *#.*\n|(?<=--manifest-url)(?:.*\\\n)*.*", "", PRIVATE_UNIT_OPTION.sub(rf"\1={HIDDEN}", text))
    elif name not in SHOWN:  # a login in a URL is masked below
        text = "\n".join(f"server: {server}" for server in node_schema.SERVER.findall(text))
    return str(masking.redact(text, ()))


def _toml_line(line: str) -> str:
    if not (pair := TOML_PAIR.fullmatch(line)):
        return line.strip() if TOML_TABLE.fullmatch(line) else ""
    key, value = pair[1], pair[2].partition(" #")[0]
    is_plain = re.fullmatch(r"true|false|-?\d+", value) or (PUBLIC_TOML_KEY.fullmatch(key) and not re.search(r"\{|://.*@", value))
    if is_plain and not re.search(f"{masking.SENSITIVE}|auth|user", key, re.I):
        return f"{key} = {value}"
    return f"{key} = {HIDDEN}"


def difference(name: str, live: str | None, declared: str | None) -> str:
    """Describe the change of a file. ``live`` has passed through ``public`` already. None stands for a missing file."""
    if live is None or declared is None:
        return "added" if live is None else "removed"
    # In the other files, context lines would differ from node to node.
    context = 1 if name in ("kubelet.yaml", node_schema.RUNTIME_CONFIG) else 0
    lines = difflib.unified_diff(
        live.splitlines(), public(name, declared).splitlines(), "live", "declared", lineterm="", n=context
    )
    return "\n".join(lines) or NOT_SHOWN


def secrets(texts: Mapping[str, str]) -> list[str]:
    """Return the words that must be masked in the logs of a node with these files."""
    texts = {name: text for name, text in texts.items() if name != node_schema.MANIFEST}
    shown = [public(name, text) for name, text in texts.items()]
    keys = re.findall(r'^ *"?([\w-]+)"? =', "\n".join(texts[name] for name in texts if name.endswith(".toml")), re.M)
    settings = election.parsed(texts.get("kubelet.yaml"))
    private = {key: value for key, value in settings.items() if is_private(str(key))} if isinstance(settings, dict) else {}
    logins = re.findall(r'"Basic (\S+)"', "\n".join(texts.values()))
    words = masking.secrets(
        {"files": dict(texts), "settings": private}, {"public": [*shown, *keys, "containerd", "systemd"]}, {}, logins
    )
    return [word for word in words if not word.startswith(("/etc/", "/var/", "/run/"))]
