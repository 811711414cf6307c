"""Find the manifests that would start a static pod in the place of one of the formula's components."""

import shlex

from k8s_core.machine.generation import adoption, disk
from k8s_core.machine.probe import installer
from k8s_core.model.config.types import Components
from k8s_core.model.controllers.causes import Cause, Finding


def manifests(components: Components) -> dict[str, str]:
    """Return the names of the components by the paths of such manifests. A further scheduler or etcd has another port."""
    documents = installer.static_pods()
    return {
        path: name
        for name, component in components.items()
        for path, container in installer.containers(name, documents).items()
        if documents[path]["spec"].get("hostNetwork")
        and (component["port"] in installer.ports(name, container) or installer.pod_name(documents[path]) == name)
        and disk.is_installed(component)
        and not adoption.pending(component)
    }


def findings(components: Components) -> list[Finding]:
    return [
        Finding(
            Cause.HOST_SETTING,
            f"{path} starts a second {name}, which can take the place of the formula's process at a restart. Move it away, and "
            "stop the installer that has written it.",
            shlex.join(["mv", "--backup=numbered", path, "/root/"]),
        )
        for path, name in manifests(components).items()
    ]
