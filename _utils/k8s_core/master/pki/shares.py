"""
Manages the files with which a machine joins as a worker (docs/workers.md).

They are in the machine's host directory on the master, like a controller's files, but under another pillar key. The kubelet uses
one certificate both to join and to serve.
"""

import glob
import json
import os
import shlex
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master.pki import archive, links, rotation
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import kube_router
from k8s_core.model.config.derive import workers as declaration
from k8s_core.model.config.types import Certificate, Config, Delivery, Pki
from k8s_core.model.config.validate import node_errors
from k8s_core.model.formats import shell
from k8s_core.model.nodes import node_reports
from k8s_core.model.pki import pem
from k8s_core.model.util import net
from k8s_core.system import files
from k8s_core.system.pki import issue, tree

KEY = node_schema.SHARE  # the pillar key under which file_tree serves these files
MARKS = "marks.json"  # in the host directory of a declared node: the labels and taints that its Node last got
UPDATING = "updating"  # written by release 1.1 if a node stopped responding during a change; names the target generation

# The command to run after a change of the CA or the server. The kubelet recreates both files.
AGAIN = "rm -f /var/lib/kubelet/kubeconfig /var/lib/kubelet/pki/kubelet-client-current.pem; systemctl restart kubelet kube-proxy"

GUIDE = """\
{name} can join. It needs containerd, nft, a network for pods, and kubelet and kube-proxy in /usr/local/bin or /usr/bin.
If it is a minion:

  salt {minion} state.apply kubernetes_controller.worker

If not, as root on this master:

  ssh root@{address} install -d -m 0755 /etc/kubernetes
  scp {directory}/* {target}
  ssh root@{address} systemctl enable --now /etc/kubernetes/kubelet.service /etc/kubernetes/kube-proxy.service

docs/workers.md has the rest: network, DNS, renewals."""


def share(pki: Pki, worker: str) -> str:
    """Return the directory of a worker's files on the master."""
    return f"{pki['directory']}/hosts/{worker}/{KEY}"


def guide(pki: Pki, worker: str, address: str) -> str:
    """Return the instructions for joining a worker whose files are ready."""
    return GUIDE.format(
        name=worker,
        minion=shell.target(worker),
        address=shlex.quote(address),
        directory=shlex.quote(share(pki, worker)),
        target=_target(address),
    )


def by_hand(pki: Pki, names: Collection[str]) -> str:
    """Return the commands that copy the current files to workers and restart their services. Root runs them on the master."""
    known, lines = addresses(pki), []
    for worker in names:
        address = known.get(worker, worker)
        lines += [f"  scp {shlex.quote(share(pki, worker))}/* {_target(address)}", f"  ssh root@{shlex.quote(address)} '{AGAIN}'"]
    return "\n".join(lines)


def renewal_by_hand(pki: Pki, names: Collection[str]) -> str:
    """
    Return the commands that copy a renewed certificate to workers.

    Root runs them on the master. Kubelets reload the certificate without a restart.
    """
    known = addresses(pki)
    return "\n".join(f"  scp {shlex.quote(share(pki, worker))}/kubelet.{{crt,key}} {_target(known[worker])}" for worker in names)


def addresses(pki: Pki, workers: Collection[str] = ()) -> dict[str, str]:
    """
    Return each worker's address, as its certificate names it.

    ``workers`` defaults to those of ``k8s_rollout.worker``. The result is empty if the master does not manage the CA, and so
    renews no certificates.
    """
    sans = {str(row["minion"]): row["sans"] for row in certificates(pki, workers or unmanaged(pki))}
    return {worker: next((san[3:] for san in own if san.startswith("IP:")), worker) for worker, own in sans.items()}


def texts(cfg: Config, worker: str, address: str, server: str) -> dict[str, str]:
    """Return a worker's declared files by their paths on the master. ``server`` defaults to the pillar's."""
    if error := node_errors.name_error(worker):
        raise FormulaError(f"{worker!r} {error}")
    if not net.is_ip(address):
        raise FormulaError(f"{worker}: {address!r} is not an IP address.")
    taken = {name for node in declaration.declared(cfg).values() for name in (node.minion, node.name)}
    if worker in taken or any(worker in (minion, node_name(cfg["pki"], minion)) for minion in managed(cfg["pki"])):
        raise FormulaError(
            f"Rollouts manage the node {worker} (kubernetes_controller:workers).\n  Next: salt-run k8s_rollout.plan"
        )
    declared = declaration.texts(cfg, worker, address, server or declaration.default_server(cfg))
    return {f"{share(cfg['pki'], worker)}/{name}": text for name, text in declared.items()}


def node_name(pki: Pki, worker: str) -> str:
    """Return the name of the Node that a minion's files are for."""
    return str(_manifest(pki, worker).get("name", worker))


def certificate(pki: Pki, worker: str, sans: list[str]) -> Certificate:
    """Return the declaration of a worker's certificate. ``sans`` have the form ``IP:…`` or ``DNS:…``."""
    return {
        "name": "kubelet",
        "minion": worker,
        "authority": "kubernetes",
        "usage": ["clientAuth", "serverAuth"],
        "common_name": f"system:node:{node_name(pki, worker)}",
        "organization": "system:nodes",
        "sans": sans,
        "days_valid": pki["days_valid"],
        "path": f"{share(pki, worker)}/kubelet.crt",
        "key": f"{share(pki, worker)}/kubelet.key",
    }


def router_certificate(pki: Pki, worker: str) -> Certificate:
    """Return the declaration of the certificate of a node's kube-router. It may read all pods, which no kubelet may."""
    key, path = (f"{share(pki, worker)}/{name}" for name in node_schema.ROUTER_PAIR)
    return {
        **certificate(pki, worker, []),
        "name": node_schema.ROUTER,
        "usage": ["clientAuth"],
        "common_name": f"{node_schema.ROUTER}:{node_name(pki, worker)}",
        "organization": kube_router.GROUP,
        "path": path,
        "key": key,
    }


def router_certificates(pki: Pki, worker: str) -> list[Certificate]:
    """Return that declaration if the node is to run kube-router, or has done so."""
    row = router_certificate(pki, worker)
    return [row] if node_schema.ROUTER_FIELD in _manifest(pki, worker) or os.path.exists(row["path"]) else []


def enforces_by_default(pki: Pki, workers: Collection[str]) -> bool:
    """
    Tell whether the nodes enforce NetworkPolicies unless the pillar says otherwise.

    That is decided when the first node gets Flannel, and each node's manifest passes it on. Later, policies may lie dormant.
    """
    has_flannel = False
    for manifest in (_manifest(pki, worker) for worker in workers):
        if manifest.get(node_schema.ROUTER_FIELD, {}).get("is_default"):
            return True
        has_flannel |= node_schema.FLANNEL in manifest
    return not has_flannel


def _manifest(pki: Pki, worker: str) -> Mapping[str, Any]:
    return files.load(f"{share(pki, worker)}/{node_schema.MANIFEST}")


def names(pki: Pki) -> list[str]:
    """Return the nodes that have a certificate."""
    return _having(pki, "kubelet.crt")


def managed(pki: Pki) -> list[str]:
    """Return the nodes that a rollout has set up, whether or not they are still declared."""
    return _having(pki, node_schema.MANIFEST)


def was_removed(pki: Pki, worker: str) -> bool:
    """Tell whether the archive has the files of a node that rollouts managed."""
    return bool(archive.listed(pki["directory"], f"{tree.HOSTS}/{worker}/{KEY}/{node_schema.MANIFEST}"))


def former_names(pki: Pki, worker: str) -> list[str]:
    """Return the names of the Nodes that a minion has or had files for."""
    pattern = f"{glob.escape(pki['directory'])}/kept/*/{tree.HOSTS}/{glob.escape(worker)}/{KEY}/{node_schema.MANIFEST}"
    paths = [f"{share(pki, worker)}/{node_schema.MANIFEST}", *sorted(glob.glob(pattern), reverse=True)]
    return [name for path in paths if (name := files.load(path).get("name"))]


def unmanaged(pki: Pki) -> list[str]:
    """Return the workers that were set up with ``k8s_rollout.worker``, and that rollouts do not manage."""
    return sorted({*names(pki)} - {*managed(pki)})


def _having(pki: Pki, file: str) -> list[str]:
    # A cluster that was restored as a copy of another one also has the files of that cluster's workers.
    return [minion for minion in tree.holders(pki["directory"], f"{KEY}/{file}") if not links.other_cluster(pki, minion)]


def credentials(pki: Pki, worker: str) -> dict[str, str]:
    """Return the fingerprints of a node's certificates, keys and CAs."""
    texts = {name: files.text(f"{share(pki, worker)}/{name}") for name in node_schema.CREDENTIALS}
    return node_reports.fingerprints(
        {name: text for name, text in texts.items() if text or name not in node_schema.ROUTER_PAIR}, True
    )


def marks(pki: Pki, worker: str) -> node_schema.Marks:
    """
    Return the labels and taints that the formula last applied to a Node.

    The list is stored on the master. If it were on the Node, a kubelet could add a taint to it, so that the formula would remove
    that taint.
    """
    noted = files.load(f"{share(pki, worker)}/{MARKS}")
    return {"labels": noted.get("labels", {}), "taints": noted.get("taints", [])}


def updating(pki: Pki, worker: str) -> str:
    """Return the target generation of an update that release 1.1 left unfinished, or ""."""
    return files.text(f"{share(pki, worker)}/{UPDATING}")


def forget_update(pki: Pki, worker: str) -> None:
    files.remove(f"{share(pki, worker)}/{UPDATING}")


def note_marks(pki: Pki, worker: str, given: node_schema.Marks) -> None:
    """Record the labels and taints that the formula has applied to a Node."""
    files.write(f"{share(pki, worker)}/{MARKS}", json.dumps(given) + "\n")


def server(pki: Pki, worker: str) -> str:
    """Return the API's URL in a node's files on the master. The node may not have installed them yet."""
    return node_schema.server_of(files.text(f"{share(pki, worker)}/bootstrap.kubeconfig"))


def set_server(pki: Pki, worker: str, url: str) -> None:
    path, former = f"{share(pki, worker)}/bootstrap.kubeconfig", server(pki, worker)
    if former not in ("", url):
        files.write(path, files.text(path).replace(former, url))


def make_manual(pki: Pki, worker: str, contents: Mapping[str, str]) -> None:
    """
    Replace a managed node's files with those of a manual worker.

    The manifest is removed last, so that an interrupted call can be repeated.
    """
    directory = share(pki, worker)
    with archive.locked(pki["directory"]):
        for name in contents.keys() - {*node_schema.CREDENTIALS}:
            files.write(f"{directory}/{name}", contents[name])
        obsolete = {*os.listdir(directory)} - {*contents, *node_schema.AUTHORITIES, *node_schema.PAIR, node_schema.MANIFEST}
        for name in (*obsolete, node_schema.MANIFEST):
            files.remove(f"{directory}/{name}")


def withdraw(pki: Pki, worker: str, dry_run: bool = False) -> list[str]:
    """Archive and remove the files of a worker that gets no new ones. Returns their paths."""
    paths = [] if tree.is_foreign(pki["directory"], worker) else sorted(glob.glob(f"{glob.escape(share(pki, worker))}/*"))
    if paths and not dry_run:
        with archive.locked(pki["directory"]):
            for path in paths:
                archive.retire(pki["directory"], path)
    return paths


def certificates(pki: Pki, workers: Collection[str]) -> list[Certificate]:
    """Return declarations that match these workers' current certificates, so that they are renewed with all others."""
    rows = []
    for worker in workers if pki["authorities"]["kubernetes"]["managed"] else ():
        present = issue.read_certificate(f"{share(pki, worker)}/kubelet.crt")
        rows.append(certificate(pki, worker, pem.valid_for(issue.pem_of(present))))
    return rows


def authorities(pki: Pki, worker: str) -> list[Delivery]:
    """
    Return the deliveries of a worker's two CA bundles.

    ``ca.crt`` verifies the API servers, as in the admin kubeconfig. ``client-ca.crt`` verifies the kubelet's clients, and has the
    CAs that the API servers accept for their own clients.
    """
    admin_ca = next((row for row in pki["deliveries"] if row["minion"] is None), None)
    if admin_ca is None:
        raise FormulaError(
            "kubernetes_controller:pki:authorities:kubernetes: the master lacks this CA's key, so it cannot issue a certificate "
            f'for {worker}. docs/workers.md has the manual steps ("With a CA that you brought").'
        )
    signer = rotation.paths_of(pki["directory"], "signer")
    clients = [signer[half] for half in ("public", "next_public", "former")] if pki["authorities"]["signer"]["enabled"] else []
    bundles = {"ca.crt": [*admin_ca["beside"]], "client-ca.crt": [*admin_ca["beside"], *clients]}
    return [
        {**admin_ca, "minion": worker, "name": name, "target": f"{share(pki, worker)}/{name}", "beside": beside}
        for name, beside in bundles.items()
    ]


def _target(address: str) -> str:
    return shlex.quote(f"root@{net.bracketed(address)}:/etc/kubernetes/")
