"""What the master tells a test run of the files that a rollout would make first."""

import pytest

from k8s_core.master.pki import forecast, material
from k8s_core.model.pki import pem

NAMES = {"pki": {"certificates": {"apiserver": {"sans": ["k8s.example.org", "{address}"]}}}}


@pytest.fixture
def pki(resolve, tmp_path):
    """Return a function: the key ``pki`` of the configuration of a cluster of one, whose files are below tmp_path."""
    one = {"controllers": {"controller-2": None, "controller-3": None}, "pki": {"directory": str(tmp_path / "pki")}}
    return lambda *layers: resolve(one, *layers, node=None)["pki"]


def test_forecast_shows_new_certificates_and_the_reuse_of_former_ones(node, pki):
    node.state("k8s_pki.managed", pki()["directory"], pki=pki())
    assert forecast.coming(pki()) == {}
    (told,) = forecast.coming(pki(NAMES)).values()
    assert set(told) == {"apiserver.crt", "apiserver.key"}
    assert told["apiserver.crt"] == {"sans": ["DNS:k8s.example.org", "IP:10.8.0.101"], "key": ""}
    share = next(row["path"] for row in pki()["certificates"] if row["name"] == "apiserver")
    with open(share, encoding="utf-8") as file:
        before = pem.public_keys(file.read())[0]
    node.state("k8s_pki.managed", pki()["directory"], pki=pki(NAMES))
    assert {one["key"] for one in forecast.coming(pki())["controller-1"].values()} == {before}


def test_a_renewal_by_force_makes_all_of_them_and_a_lost_directory_none(node, pki):
    node.state("k8s_pki.managed", pki()["directory"], pki=pki())
    assert len(forecast.coming(pki(), force=True)["controller-1"]) > 6
    node.fake(material.differences, side_effect=OSError)
    assert forecast.coming(pki()) == {}
