"""The master never makes the key of a CA anew. test_states.py has the Kubernetes CA and the shared keys."""

import pytest


@pytest.mark.parametrize("authority", ["etcd", "signer", "front-proxy"])
def test_lost_key_is_an_error(node, resolve, helpers, tmp_path, authority):
    directory = tmp_path / "pki"
    layer = {"controllers": {"controller-2": None, "controller-3": None}, "pki": {"directory": str(directory)}}
    pki, key = resolve(layer, node=None)["pki"], directory / f"authorities/{authority}-ca.key"
    assert node.state("k8s_pki.managed", str(directory), pki=pki).result
    key.unlink()
    before = helpers.tree(key.parent)
    ret = node.state("k8s_pki.managed", str(directory), pki=pki)
    assert (ret.result, helpers.tree(key.parent)) == (False, before)
    assert f"{key} is lost (but " in ret.comment
    assert "k8s_archive.restore" in ret.comment
