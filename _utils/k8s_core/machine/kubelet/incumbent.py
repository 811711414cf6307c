"""Read what another installer's kubelet runs with. No value that may be a secret leaves the node."""

import json
import re

from k8s_core.machine.probe import installer
from k8s_core.model.adoption import directives
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import DETECTED_RESOLVER, RESOLVER, UPSTREAM_RESOLVER
from k8s_core.model.formats import systemd
from k8s_core.model.nodes import node_files
from k8s_core.system import files, processes

USUAL_KUBECONFIG = "/etc/kubernetes/kubelet.conf"  # of kubeadm and kubespray, for a kubelet that does not run


def settings() -> dict[str, str]:
    """Return its flags as ``--NAME``, and the fields of its configuration, each as JSON; {} if it does not run."""
    entries = {f"--{flag}": value for flag, value in installer.kubelet_flags().items()} | installer.kubelet_settings()
    if entries:
        has_stub = re.search(r"^nameserver 127\.0\.0\.53", files.text(RESOLVER), re.M)
        entries[DETECTED_RESOLVER] = UPSTREAM_RESOLVER if has_stub else RESOLVER
    return {
        str(key): json.dumps(node_files.HIDDEN if value and node_files.is_private(str(key)) else value, default=str)
        for key, value in entries.items()
    }


def server() -> str:
    return node_schema.server_of(files.text(str(installer.kubelet_flags().get("kubeconfig", USUAL_KUBECONFIG))))


def options() -> dict[str, list[str]]:
    """Return by file the options of its unit, and as ``$NAME`` the variables that are not merely part of its command."""
    unit = processes.of_unit(node_schema.KUBELET)
    texts = {path: files.text(path) for path in (unit.unit, *unit.drop_ins) if f"/{node_schema.KUBELET}.service" in path}
    arguments = re.findall(r"\$\{?(\w+)", " ".join(node_schema.COMMAND.findall("\n".join(texts.values()))))
    result: dict[str, list[str]] = {}
    for path, text in texts.items():
        lines = [(option, value) for (_, option), values in directives.parse([text]).items() for value in values]
        for option, value in lines:
            source, entries = path, [option]
            if option == "Environment":
                entries = [f"${name}" for name in systemd.variable_names(value) if name not in arguments]
            elif option == "EnvironmentFile":
                source = value.lstrip("-")
                entries = [f"${name}" for name in systemd.variable_names_in_file(files.text(source)) if name not in arguments]
            elif option in ("After", "Wants", "Requires"):
                entries = [f"{option}={name}" for name in value.split()]
            result.setdefault(source, []).extend(entries)
    return result
