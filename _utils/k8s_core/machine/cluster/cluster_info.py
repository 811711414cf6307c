"""Manage the CAs in the ConfigMap ``kube-public/cluster-info``, by which ``kubeadm join`` and others trust a cluster."""

import base64
import glob

import yaml
from cryptography import x509

from k8s_core.errors import log_ignored
from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import live
from k8s_core.model.config.types import Instance
from k8s_core.model.formats import go_yaml
from k8s_core.model.pki import pem
from k8s_core.system import files

PATH = "/api/v1/namespaces/kube-public/configmaps/cluster-info"
FIELD = "certificate-authority-data"


def updated_kubeconfig(api: Instance) -> str | None:
    """Return the kubeconfig of the ConfigMap with the live CAs of the API server; None if there is nothing to update."""
    flags = live.flags(api)
    if flags and not {"tls-cert-file", "proxy-client-cert-file", "requestheader-client-ca-file"} <= {*flags}:
        return None  # the formula cannot ask such an API server
    if not (config_map := apiserver.Client(api).find(PATH)):
        return None
    kubeconfig = config_map.get("data", {}).get("kubeconfig", "")
    previous = "".join(map(files.text, glob.glob(f"{glob.escape(api['home'])}/generations/*/ca.crt")))
    return with_authorities(kubeconfig, files.text(f"{api['home']}/live/ca.crt"), previous)


def with_authorities(kubeconfig: str, bundle: str, previous: str = "") -> str | None:
    """
    Return a kubeconfig with the CAs of ``bundle`` in the place of its own; None if there is nothing to replace.

    A CA that is named like none of ``bundle`` and ``previous`` is another's, such as that of a load balancer, and stays.
    """
    try:
        document, outdated = yaml.safe_load(kubeconfig), []
        names = _subjects(bundle) | _subjects(previous or bundle)
        for cluster in (entry["cluster"] for entry in document["clusters"] if FIELD in entry["cluster"]):
            present = base64.b64decode(cluster[FIELD]).decode()
            if _subjects(present) <= names and {*pem.authorities(present)} != {*pem.authorities(bundle)}:
                outdated.append(cluster)
    except (yaml.YAMLError, TypeError, KeyError, ValueError) as exc:
        log_ignored(exc)
        return None
    for cluster in outdated:
        cluster[FIELD] = base64.b64encode(bundle.encode()).decode()
    return go_yaml.dump(document) if outdated else None


def _subjects(bundle: str) -> set[x509.Name]:
    return {certificate.subject for certificate in x509.load_pem_x509_certificates(bundle.encode())}


def write(api: Instance, kubeconfig: str) -> None:
    """Replace the kubeconfig. The controller manager's bootstrap signer signs it again for each bootstrap token."""
    apiserver.Client(api).call(PATH, "PATCH", {"data": {"kubeconfig": kubeconfig}}, content_type="application/merge-patch+json")
