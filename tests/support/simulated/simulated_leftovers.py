"""What kubeadm has left on the simulated controllers: certificates of the master's real CAs."""

from k8s_core.model.pki import contents, pem
from k8s_core.system.pki import issue

ADMIN, ETCD_CLIENT = "/etc/kubernetes/admin.conf", "/etc/kubernetes/pki/etcd/healthcheck-client.crt"
ISSUERS = {ADMIN: "kubernetes", ETCD_CLIENT: "etcd"}


def authority(cluster, path):
    return (cluster.directory / f"authorities/{ISSUERS[path]}-ca.crt").read_text()


def leave(cluster, node, days=300, user="kubeadm"):
    pki = cluster.config["pki"]
    for path, name in ISSUERS.items():
        key = contents.private_key(issue.new_key(pki)).public_key()
        certificate = issue.leaf(pki, name, issue.distinguished_name(user), key, ["clientAuth"], days, None)
        trusted = authority(cluster, path) if path == ADMIN else ""
        facts = {"certificate": certificate, "authorities": trusted, "has_key": True, "holders": {}}
        cluster.machines[node].leftovers[path] = {"path": path, **facts}


def adopted_by_an_earlier_release(cluster, days):
    for node in cluster.nodes:
        (cluster.directory / "adopted" / node).mkdir(parents=True)
        leave(cluster, node, days)


def work(cluster, paths=ISSUERS):
    """Tell whether they are of the CAs that sign now, and trust only those."""
    return all(
        pem.signed_by(file["certificate"], [authority(cluster, path)]) and file["authorities"] in ("", authority(cluster, path))
        for node in cluster.nodes
        for path, file in cluster.machines[node].leftovers.items()
        if path in paths
    )


def handlers(cluster):
    def new_keys(node, paths, key_type):
        return {path: issue.public_pem(contents.private_key(issue.new_key(key_type))) for path in paths}

    def install(node, renewals):
        for path, renewal in renewals.items():
            cluster.machines[node].leftovers[path] |= {part: text for part, text in renewal.items() if text}
        return True

    return {
        "k8s_adoption.leftovers": lambda node: [*cluster.machines[node].leftovers.values()],
        "k8s_adoption.new_keys": new_keys,
        "k8s_adoption.install": install,
    }
