"""What the rehearsal of another release makes of objects that it cannot read. Both API servers are fakes."""

import json
import math
import urllib.parse

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import inventory
from k8s_core.machine.rehearsal import release
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.system.waiting import Deadline

OLD, NEW, REVISION = "1.36.3", "1.37.2", 7
DEFINITION = {
    "spec": {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "gadgets", "kind": "Gadget"},
        "versions": [{"name": "v1", "served": True, "storage": True}],
        "conversion": {"strategy": "Webhook"},
    }
}


def server(version, pages=(), **fields):
    """``pages`` has the statuses of the pages of each core resource; 204 is an empty one. ``copied`` has those of REVISION."""
    return {"name": "kube-apiserver", "home": version, "ignore": [], "pages": {"pods": [200], **dict(pages)}, **fields}


@pytest.fixture(autouse=True)
def _servers(monkeypatch):
    def api(component, path, **_):
        url = urllib.parse.urlsplit(path)
        entries = [{"name": name, "kind": name, "namespaced": True, "verbs": ["watch"]} for name in component["pages"]]
        lists = {inventory.SERVICES: component.get("services", []), inventory.DEFINITIONS: component.get("definitions", [])}
        fixed = {"/readyz": {}, "/apis": {"groups": []}, "/api/v1": {"resources": entries}}
        fixed |= {key: {"items": items, "metadata": {}} for key, items in lists.items()}
        if url.path in fixed:
            return {"status": 200, "body": json.dumps(fixed[url.path])}
        query = dict(urllib.parse.parse_qsl(url.query))
        pages = (
            component.get("copied", component["pages"]) if query.get("resourceVersion") == str(REVISION) else component["pages"]
        )
        statuses, page = pages.get(url.path.rpartition("/")[2], [500]), int(query.get("continue", 0))
        metadata = {"continue": str(page + 1)} if page + 1 < len(statuses) else {}
        body = {"items": [{"metadata": {}}] * (statuses[page] == 200), "metadata": metadata, "message": "undecodable"}
        return {"status": 200 if statuses[page] == 204 else statuses[page], "body": json.dumps(body)}

    monkeypatch.setattr(apiserver, "request", api)
    monkeypatch.setattr(release.readiness, "serves", lambda component: not component.get("down"))
    monkeypatch.setattr(release.disk, "release", lambda home: home)


def read_all(new, live, timeout_s=math.inf):
    return " ".join(release.unserved(new, live, live) + release.read_all(new, live, REVISION, Deadline(timeout_s)))


def test_object_that_only_the_live_release_reads_is_refused():
    assert read_all(server(NEW), server(OLD)) == ""
    with pytest.raises(ExerciseFailed, match=f"{NEW} cannot read the stored pods.*undecodable"):
        read_all(server(NEW, {"pods": [200, 200, 500]}), server(OLD))


@pytest.mark.parametrize(
    ("new", "live", "warning"),
    [
        (server(NEW, {"pods": [500]}), server(OLD, {"pods": [200, 500]}), "either: pods."),
        (server(NEW, {"pods": [500]}), server(OLD, down=True), "does not respond: pods."),
        (server(NEW, {"pods": [200, 410]}), server(OLD), "timeout_s has passed: pods."),
        (server(NEW, definitions=[DEFINITION]), server(OLD), "webhooks: gadgets.example.com."),
        (server(NEW, services=[{"spec": {"group": "m.io", "version": "v1", "service": {"name": "m"}}}]), server(OLD), "m.io/v1."),
    ],
)
def test_other_causes_are_named_as_not_checked(new, live, warning):
    assert warning in read_all(new, live)


def test_object_that_was_deleted_after_the_snapshot_is_not_blamed_on_the_release():
    assert "either: pods." in read_all(server(NEW, {"pods": [500]}), server(OLD, copied={"pods": [500]}))


def test_object_that_was_damaged_after_the_snapshot_excuses_no_release():
    with pytest.raises(ExerciseFailed, match="which the live release can"):
        read_all(server(NEW, {"pods": [500]}), server(OLD, {"pods": [500]}, copied={"pods": [200]}))


def test_compacted_revision_neither_blames_nor_passes_the_release():
    with pytest.raises(FormulaError, match="cannot be compared with it. Run this again") as raised:
        read_all(server(NEW, {"pods": [500]}), server(OLD, copied={"pods": [410]}))
    assert not isinstance(raised.value, ExerciseFailed)


def test_revision_of_a_backup_is_not_looked_for_in_the_cluster():
    with pytest.raises(ExerciseFailed, match="which the live release can"):
        release.read_all(
            server(NEW, {"pods": [500]}), server(OLD, copied={"pods": [410]}), REVISION, Deadline(math.inf), is_backup=True
        )


def test_deadline_refuses_nothing():
    assert "timeout_s has passed: pods." in read_all(server(NEW), server(OLD), timeout_s=0)


def test_kind_that_a_flag_turns_off():
    with pytest.raises(FormulaError, match="With these settings, the API server does not serve gone"):
        read_all(server(NEW), server(NEW, {"gone": [200]}))


def test_kind_that_is_no_longer_served():
    assert read_all(server(NEW), server(OLD, {"gone": [204]})) == ""
    with pytest.raises(FormulaError, match=r"does not serve gone.*removed-apis"):
        read_all(server(NEW), server(OLD, {"gone": [200]}))
    assert "does not serve gone" in read_all(server(NEW), server(OLD, {"gone": [200]}, ignore=["removed-apis"]))
    assert "does not serve gone" in read_all(server(OLD), server(NEW, {"gone": [200]}))
