"""Check whether the certificates of a drafted generation fit their keys, CAs and uses."""

import os

from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import disk
from k8s_core.model.config import schema
from k8s_core.model.config.sections import DeclaredPair
from k8s_core.model.config.types import Component
from k8s_core.model.pki import pem
from k8s_core.system import files
from k8s_core.system.pki import kubeconfig


def unrooted(component: Component, directory: str) -> list[str]:
    """Warn if pods get an intermediate as their CA. Many of their clients need its root."""
    path = disk.staged_flags(component, directory).get("root-ca-file", "")
    cas, name = pem.unrooted(files.text(path)) if path else [], os.path.basename(path)
    if not cas or name not in component["files"]:
        return []
    return [
        f"{_label(component, name)}: {', '.join(cas)} is an intermediate. Kubernetes accepts it "
        "as a CA, but curl in pods, and Python before 3.13, need its root, too. Give the root to pods only, or clients with a "
        f"certificate from it would be trusted: put it into {component['pki']['directory']}/brought/root-ca.pem, and add "
        f"root-ca.pem to the end of kubernetes_controller:{component['key']}:files:{name}:pki."
    ]


def unfit_pairs(component: Component, directory: str) -> list[str]:
    errors = []
    for name, pair in component["pairs"].items():
        text = files.text(f"{directory}/{name}")
        # ``clients.refusals`` checks the names of the API server.
        names = [] if component["name"] == schema.API else [san for san in pair.get("sans") or [] if san]
        if pem.is_stand_in(text):  # the master makes it with its key, by its CA, and for the present dates
            if lacking := pem.lacks(text, names):
                errors.append(f"{_label(component, name)}: it would not be valid for {', '.join(lacking)}.")
            continue
        try:
            certificate, key = _pair(directory, name, pair)
        except CommandExecutionError as exc:
            errors.append(f"{_label(component, name)}: {exc}.")
            continue
        authority = files.text(f"{directory}/{pair['authority']}") if pair.get("authority") in component["files"] else None
        for problem in pem.problems(certificate, key=key, authority=authority, usage=pair.get("usage"), sans=names):
            errors.append(f"{_label(component, name)}: {problem}.")
    return errors


def passes_as_apiserver(component: Component, directory: str) -> list[str]:
    """Warn if the certificate of an API client would let it impersonate the API server."""
    name = "tls.crt"
    if component["name"] not in schema.API_CLIENTS or name not in component["files"]:
        return []
    served, trusted = files.text(f"{directory}/{name}"), files.text(f"{directory}/ca.crt")
    if pem.problems(served, authority=trusted, usage="serverAuth", sans=[component["address"]]):
        return []
    return [
        f"{_label(component, name)}: it is valid for {component['address']}, and signed by the CA that clients of the API server "
        f"trust, so {component['name']} could pass as the API server of this controller. Supply a certificate that has only the "
        f"name {component['name']}."
    ]


def _pair(directory: str, name: str, pair: DeclaredPair) -> tuple[str, str | None]:
    """Return certificate and key of a pair; a kubeconfig holds both (or names files beside it)."""
    if os.path.exists(os.path.join(directory, f"{name}.certificate")):
        return files.text(f"{directory}/{name}.certificate"), files.text(f"{directory}/{name}.key")
    text = files.text(f"{directory}/{name}")
    if "client-certificate-data" in text:
        return kubeconfig.pair(text)
    key = pair.get("key")
    return text, files.text(f"{directory}/{key}") if key and os.path.exists(f"{directory}/{key}") else None


def _label(component: Component, name: str) -> str:
    """Return the pillar key that the content of a file comes from, and the file's own name."""
    file, place = component["files"][name], f"({component['name']}, {name})"
    if "pki" in file:
        names = [component["pki"]["files"].get(reference, reference) for reference in file["pki"]]
    elif "kubeconfig" in file:
        names = [component["pki"]["files"].get(file["kubeconfig"]["certificate"], file["kubeconfig"]["certificate"])]
    else:
        return f"kubernetes_controller:{component['key']}:files:{name} {place}"
    return f"{component['pki']['pillar']}:{'+'.join(names)} {place}"
