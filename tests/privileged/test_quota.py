"""Whether etcd has room for writes, and what leads out where it has none."""

import json
import socket

import pytest

from k8s_core.machine.clients import etcdctl as clients_etcdctl
from k8s_core.machine.etcd import quota, restart_lock
from k8s_core.machine.generation import store
from k8s_core.machine.operations import defragmentation
from k8s_core.model.etcd import space

MIB = 1 << 20
ALARM = "memberID:7 alarm:NOSPACE "


@pytest.fixture
def members():
    """Return a function: the rooms of members with (size, in use, quota) in MiB."""

    def made(*sizes, full=True):
        statuses = [{"dbSize": size * MIB, "dbSizeInUse": used * MIB, "dbSizeQuota": quota * MIB} for size, used, quota in sizes]
        return [space.of({**one, "errors": [ALARM] if full else None}) for one in statuses]

    return made


@pytest.mark.parametrize(
    ("sizes", "declared", "way"),
    [
        ([(16, 15, 16)] * 3, 16, "full"),
        ([(16, 4, 16), (4, 4, 16)], 16, "full"),  # one has yet to be defragmented
        ([(4, 4, 16)] * 3, 16, "disarm"),
        ([(16, 15, 16)] * 3, 64, "wait"),
        ([(16, 15, 64), (16, 15, 16)], 64, "wait"),
        ([(16, 15, 64)] * 3, 64, "disarm"),
        ([(16, 15, 16)], 17, "full"),  # the next write would raise the alarm again
        ([(16, 15, 16)], None, "full"),  # nobody declares the quota of an external etcd
        ([(2048, 900, 0)], 4096, "wait"),  # a member without a quota has 2 GiB
        ([(2048, 900, 0)], 0, "wait"),  # and a negative one is none
    ],
)
def test_what_leads_out_of_an_alarm(members, sizes, declared, way):
    assert space.remedy(members(*sizes), declared and declared * MIB) == way
    assert space.remedy(members(*sizes, full=False), declared and declared * MIB) == "none"


@pytest.mark.parametrize(
    ("sizes", "full", "refused"),
    [([(16, 8, 2048)] * 3, False, False), ([(17, 8, 2048), (8, 8, 2048)], False, True), ([(17, 8, 17)], True, False)],
)
def test_a_quota_without_room_for_the_data_is_refused_while_etcd_takes_writes(node, components, members, sizes, full, refused):
    component = components({"etcd": {"settings": {"quota-backend-bytes": 18 * MIB + 1}}})["etcd"]
    node.fake(quota.ask, return_value=members(*sizes, full=full))
    said = node.run(quota.too_small, component)
    assert len(said) == refused
    assert not refused or "18 MiB are declared, and etcd's data take 17 MiB (8 MiB in use)" in said[0]


def test_a_quota_of_the_pillar_means_what_it_means_to_etcd():
    assert [space.limit(value) for value in (None, 0, "0", "8G", "-1", "16000000")] == [2048 * MIB] * 4 + [
        0,
        16000000,
    ]


@pytest.mark.parametrize(
    ("sizes", "full", "ok", "said"),
    [
        ((100, 90, 2048), False, True, "100 of 2048 MiB"),
        ((1700, 900, 2048), False, True, "WARNING: etcd is nearly full. `salt-run k8s_rollout.defragment` frees"),
        ((2048, 2048, 2048), True, False, "accepts no writes (NOSPACE). `salt-run k8s_rollout.defragment` frees"),
    ],
)
def test_health_tells_of_the_room_before_there_is_none(members, sizes, full, ok, said):
    (room,) = members(sizes, full=full)
    answer = space.assess(room)
    assert answer[0] is ok
    assert said in answer[1]


@pytest.mark.parametrize(("size", "used", "worth_it"), [(4, 1, False), (40, 20, True), (1000, 950, False), (1000, 800, True)])
def test_a_member_answers_nobody_for_a_moment_only_if_that_gives_room_back(members, size, used, worth_it):
    """Even a small cluster at rest frees some pages every second, so a second run would find something again."""
    (room,) = members((size, used, 2048), full=False)
    assert defragmentation.is_worth_it(room) is worth_it


@pytest.fixture
def etcdctl(node, components, tmp_path_factory):
    """Return a function: a live etcd, whose etcdctl prints this of the members' status and writes down what it was asked."""

    place = tmp_path_factory.mktemp("etcdctl")

    def made(size=16, script="exit 0"):
        component = {
            **components({"etcd": {"settings": {"quota-backend-bytes": 16 * MIB}}})["etcd"],
            "etcdctl": str(place / "etcdctl"),
        }
        store.promote(component["home"], node.run(store.prepare, component))
        head = {"member_id": 7, "revision": 40}
        status = {"header": head, "leader": 7, "dbSize": size * MIB, "dbSizeQuota": 16 * MIB, "errors": [ALARM]}
        said = json.dumps([{"Endpoint": "https://10.8.0.101:2379", "Status": status}])
        asked = f'echo "$*" >> {place}/asked\ncase "$*" in *"endpoint status"*) echo \'{said}\'; exit 0;; esac\n'
        (place / "etcdctl").write_text(f"#!/bin/sh\n{asked}{script}\n")
        (place / "etcdctl").chmod(0o755)
        (place / "asked").touch(0o666)
        (place / "asked").chmod(0o666)
        return component, lambda: [line for line in (place / "asked").read_text().splitlines() if "endpoint status" not in line]

    return made


def test_full_etcd_refuses_the_restart_lock_and_the_error_names_the_fixes(node, etcdctl):
    component, _ = etcdctl(script='echo "Error: etcdserver: mvcc: database space exceeded" >&2; exit 1')
    with pytest.raises(Exception, match="database space exceeded; nothing was touched. A full etcd cannot store") as raised:
        node.run(restart_lock.acquire, component)
    assert "`salt-run k8s_rollout.defragment`" in str(raised.value)
    assert '"ignore": ["lock"]' in str(raised.value)


def test_a_full_etcd_answers_all_the_same(etcdctl):
    """It can be read, so its members change one after another, as those of any other."""
    told = "https://x is unhealthy: failed to commit proposal: Active Alarm(s): NOSPACE "
    component, _ = etcdctl(script=f"echo 'Error: unhealthy cluster' >&2; echo '{told}'; exit 1")
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"https://127.0.0.1:{server.getsockname()[1]}"
        assert clients_etcdctl._trouble(component, url, {"ETCDCTL_CACERT": "", "ETCDCTL_CERT": "", "ETCDCTL_KEY": ""}) is None


def test_an_alarm_goes_when_there_is_room_and_etcd_has_to_take_a_write_then(etcdctl, minion, apply, testmode):
    component, asked = etcdctl(size=4)
    ret = apply(testmode, minion({"a": "b"}), "k8s_etcd.writable", "etcd accepts writes", component=component, again=False)
    assert ret.result is (None if testmode else True), ret.comment
    assert ret.changes == {"alarm": {"old": "NOSPACE", "new": None}}
    assert [word for line in asked() for word in ("disarm", "put") if word in line] == ([] if testmode else ["disarm", "put"])


def test_an_alarm_stays_where_there_is_no_room(etcdctl, minion, testmode):
    component, asked = etcdctl()
    ret = minion({"a": "b"}).state("k8s_etcd.writable", "etcd accepts writes", component=component, test=testmode)
    assert (ret.result, ret.changes, asked()) == (False, {}, [])
    assert "etcd is full and accepts no writes (NOSPACE): 16 of 16 MiB" in ret.comment
