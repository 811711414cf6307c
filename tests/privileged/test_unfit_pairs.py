"""The preflight names the pillar key, the component and the file of each certificate or key that does not fit."""

import pytest

PKI = "kubernetes_controller_pki"


@pytest.fixture
def errors(node, components):
    """Return a function: the errors of a component, once its share has these files."""

    def check(component, files):
        node.opts["pillar"][PKI] |= files
        return "\n".join(node.problems(components()[component])["errors"])

    return check


@pytest.mark.parametrize(
    ("component", "name", "authority", "file"),
    [
        ("kube-apiserver", "apiserver", "kubernetes", "tls.crt"),
        ("kube-scheduler", "scheduler", "kubernetes", "kubeconfig"),
        ("etcd", "etcd-server", "etcd", "server.crt"),
    ],
)
def test_expired_certificate(errors, authorities, component, name, authority, file):
    pair = authorities[authority].issue(name, ("serverAuth", "clientAuth"), days=(-9, -1))
    files = {f"{name}.crt": pair.crt, f"{name}.key": pair.key}
    assert f"{PKI}:{name}.crt ({component}, {file}): it expired on " in errors(component, files)


@pytest.mark.parametrize(
    ("component", "name", "source", "message"),
    [
        (
            "kube-apiserver",
            "front-proxy-client",
            "apiserver-kubelet-client",
            "(kube-apiserver, front-proxy-client.crt): no CA that it is used with has signed it (issuer CN=kubernetes-ca; ",
        ),
        (
            "kube-controller-manager",
            "controller-manager",
            "controller-manager-server",
            "(kube-controller-manager, kubeconfig): its extended key usage does not include clientAuth.",
        ),
    ],
    ids=["another CA", "another use"],
)
def test_pair_in_the_place_of_another(errors, material, component, name, source, message):
    files = {f"{name}.{suffix}": material[f"{source}.{suffix}"] for suffix in ("crt", "key")}
    assert f"{PKI}:{name}.crt {message}" in errors(component, files)


@pytest.mark.parametrize(
    ("component", "file", "message"),
    [
        ("etcd", "etcd-peer.key", "etcd-peer.crt (etcd, peer.crt): its key is not a usable private key"),
        ("kube-scheduler", "scheduler-server.crt", "scheduler-server.crt (kube-scheduler, tls.crt): it is not a PEM cert"),
    ],
    ids=["key", "certificate"],
)
def test_file_that_is_no_pem(errors, component, file, message):
    assert f"{PKI}:{message}" in errors(component, {file: "garbage\n"})


def test_ca_that_signed_nothing(errors, new_authority):
    files = {"kubernetes-ca.crt": new_authority("kubernetes-ca").crt}
    assert "no CA that it is used with has signed it" in errors("kube-apiserver", files)
