"""A certificate that its source has renewed in the pillar is no edit. Any other new value is one."""

import pytest

from k8s_core.model.config import pillar_copy, reissued
from tests.support.authority import Authority

CA = Authority("vault")
FILES = {name: {"pillar": f"vault:{name}"} for name in ("crt", "key", "ca", "signing")}


def issue(authority=CA, name="api", sans=("api.test",), days=90):
    return vars(authority.issue(name, ["serverAuth"], sans, days=(-1, days)))


def pillar(**values):
    return {"kubernetes_controller": {"apiserver": {"files": FILES}}, "vault": values}


OLD = {**issue(days=10), "ca": CA.crt, "signing": CA.key}
DEPLOYED = pillar_copy.of(pillar(**OLD), {})


def test_successor_is_taken_with_its_key_and_nothing_else():
    new, other = issue(), Authority("vault", days=(-1, 4000))
    copy = reissued.taken(DEPLOYED, pillar(**new, ca=other.crt, signing=other.key))
    assert copy.pillar == pillar(**{**OLD, **new})


@pytest.mark.parametrize(
    "new",
    [issue(name="admin"), issue(sans=["other.test"]), issue(Authority("other")), issue(days=5), {"crt": "text", "key": 1}, {}],
    ids=["subject", "names", "issuer", "older", "garbage", "missing"],
)
def test_other_value_waits_for_a_deploy(new):
    assert reissued.taken(DEPLOYED, pillar(**new)) == DEPLOYED
