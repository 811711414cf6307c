"""The checks of etcd's data are on by default, leave the operator's settings alone, and reach a member only by a deploy."""

import pytest

from k8s_core.model.config import resolve
from k8s_core.model.config.derive import corruption

ON = "InitialCorruptCheck=true"
FACTS = {"id": "c1", "arch": "amd64", "interfaces": {"tap0": ["10.8.0.101"]}}
COMMAND = "/bin/sh /var/lib/kubernetes-etcd/live/compare-data {} /data/member/differs-from-majority"


def declared(**etcd):
    return {"interface": "tap0", "controllers": {"c1": "10.8.0.101"}, "etcd": {"managed": True, **etcd}}


def member(defaults, **etcd):
    return resolve.resolve(defaults, declared(**etcd), FACTS)["components"]["etcd"]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, ON),
        ({"feature-gates": {}}, ON),
        ({"feature-gates": "CompactHashCheck=true"}, f"CompactHashCheck=true,{ON}"),
        ({"feature-gates": ["A=true", "B=false"]}, f"A=true,B=false,{ON}"),
        ({"feature-gates": {"A": True}}, f"A=true,{ON}"),
        ({"feature-gates": f"{ON},A=true"}, f"{ON},A=true"),
        ({"feature-gates": {"InitialCorruptCheck": False}}, "InitialCorruptCheck=false"),
        ({"experimental-initial-corrupt-check": True}, None),
    ],
)
def test_gate_is_added_unless_the_operator_has_decided(defaults, settings, expected):
    assert member(defaults, settings=settings)["settings"].get("feature-gates") == expected


def test_unit_compares_the_data_and_keeps_the_operators_commands(defaults):
    etcd = member(defaults, data_dir="/data", unit={"Service": {"ExecStartPost": "/bin/true"}})
    assert etcd["unit"]["Service"]["ExecCondition"] == [COMMAND.format("before")]
    assert etcd["unit"]["Service"]["ExecStartPost"] == [COMMAND.format("after"), "/bin/true"]
    assert etcd["files"][corruption.FILE] == {"text": corruption.SCRIPT}


def test_one_key_turns_all_checks_off(defaults):
    etcd = member(defaults, corruption_check=False)
    assert {*etcd["settings"], *etcd["files"], *etcd["unit"]["Service"]}.isdisjoint(
        {"feature-gates", corruption.FILE, "ExecCondition", "ExecStartPost"}
    )


@pytest.mark.parametrize(
    ("live", "etcd", "is_checked"),
    [
        (["start"], {}, False),
        (["start", corruption.FILE], {}, True),
        ([], {}, True),
        (["start"], {"corruption_check": True}, True),
    ],
    ids=["of release 1.3.0", "on a new master", "empty machine", "edit"],
)
def test_assumed_configuration_has_the_checks_that_are_live(defaults, live, etcd, is_checked):
    pillar, texts = declared(conf_dir="/etc/member", **etcd), {f"/etc/member/live/{name}": "text" for name in live}
    kept = corruption.kept(defaults, pillar, lambda path: texts.get(path, ""))
    assert resolve.resolve(kept, pillar, FACTS)["etcd"]["corruption_check"] is is_checked
