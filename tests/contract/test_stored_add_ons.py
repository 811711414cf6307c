"""What a release has noted of manifests, CoreDNS and Flannel keeps its meaning. stored_add_ons.py lets the release write it."""

import json
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.machine.kubelet import layout
from k8s_core.model.config import node_schema
from k8s_core.model.nodes import dns_objects
from k8s_core.model.nodes.dns_change import DEPLOYMENT
from k8s_core.model.objects import outcome, record
from k8s_core.model.runs.result import Outcome
from tests.support import interface
from tests.support.simulated.simulated_dns import tag

SCRIPT = Path(__file__).with_name("stored_add_ons.py")
script = SimpleNamespace(**runpy.run_path(str(SCRIPT)))
RELEASES = interface.releases(since="1.3.0")
pytestmark = pytest.mark.xdist_group("stored add-ons")  # so that only one of pytest's workers runs each release


@pytest.fixture(scope="module", params=RELEASES)
def stored(request, tmp_path_factory):
    """The directory with what the release wrote."""
    root, directory = tmp_path_factory.mktemp("release"), tmp_path_factory.mktemp("stored")
    interface.export(RELEASES[request.param]["commit"], root)
    subprocess.run(["env", f"PYTHONPATH={root}:{root}/_utils", sys.executable, SCRIPT, directory], check=True)
    return directory


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return script.found(tmp_path_factory.mktemp("checkout") / "pki")


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


@pytest.fixture
def api(stored):
    return script.Api(json.loads((stored / "manifests.json").read_text()))


def test_applied_files_are_not_applied_again_and_their_job_does_not_run_again(cluster, api):
    del api.objects["/apis/batch/v1/namespaces/default/jobs/migrate"]  # as after its time to live
    reports = script.apply_files(cluster, api, script.FILES)
    assert reports["add-on"] | {"is_due": False} == outcome.blank() and {*api.applied} <= {record.name_of("add-on")}
    api.applied.clear()  # the record is migrated by now
    assert (script.apply_files(cluster, api, script.FILES), api.applied) == (dict.fromkeys(script.FILES, outcome.blank()), [])


def test_job_that_the_release_has_run_does_not_run_again_after_a_file_without_it(cluster, api):
    del api.objects["/apis/batch/v1/namespaces/default/jobs/migrate"]
    script.apply_files(cluster, api, {**script.FILES, "add-on": [script.SETTINGS]})
    script.apply_files(cluster, api, script.FILES)
    assert "migrate" not in api.applied


def test_record_reveals_an_object_that_the_file_has_dropped(cluster, api):
    (note,) = script.apply_files(cluster, api, {**script.FILES, "add-on": [script.JOB]})["add-on"]["notes"]
    assert "kubectl -n default delete configmap/settings" in note


def test_file_that_was_applied_once_stays_finished(cluster, api):
    reports = script.apply_files(cluster, api, {**script.FILES, "bootstrap": [script.SEED | {"data": {"size": "2"}}]})
    assert reports["bootstrap"] == outcome.blank() and {*api.applied} <= {record.name_of("add-on")}


def test_record_reveals_a_field_that_the_file_has_dropped(cluster, api):
    reports = script.apply_files(
        cluster, api, {**script.FILES, "add-on": [script.SETTINGS | {"data": {"size": "1"}}, script.JOB]}
    )
    assert {*api.applied} == {"settings", record.name_of("add-on")}
    assert [*reports["add-on"]["changed"]] == ["ConfigMap settings"]


@pytest.fixture
def inherit_dns(cluster, stored):
    """Return a function that gives the cluster the release's objects of CoreDNS."""

    def inherit(situation):
        cluster.coredns.objects, cluster.coredns.serving = json.loads((stored / f"{situation}.json").read_text())
        cluster.coredns.applied.clear()

    return inherit


def test_deploy_leaves_the_dns_server_as_it_is(cluster, inherit_dns):
    inherit_dns("settled")
    assert (cluster.run("deploy").errors, cluster.coredns.applied) == ([], [])


def test_interrupted_change_of_dns_is_judged_by_its_notes_and_undone(cluster, inherit_dns):
    inherit_dns("interrupted")
    script.declare_deaf_image(cluster)
    assert tag(cluster.coredns.serving) == "deaf"
    trace = cluster.run("deploy")
    # Only the notes know that this name resolved before the change, and which pods served then.
    assert trace.outcome is Outcome.FAILED and "example.com does not resolve" in trace.text
    assert tag(cluster.coredns.serving) == "1"


def test_undone_change_of_dns_is_still_known(cluster, inherit_dns):
    """The note is a digest of the declaration, so the checkout must compute the same one."""

    def notes():
        return json.loads(cluster.coredns.objects[DEPLOYMENT]["metadata"]["annotations"][dns_objects.NOTES])

    script.undone(cluster)
    own = notes()
    inherit_dns("undone")
    assert own["undone"] and notes() == own


def test_generation_with_flannel_is_what_the_same_pillar_declares_now(stored, tmp_path, monkeypatch):
    """Any difference restarts flanneld or the kubelet, which CHANGELOG.md would have to announce."""
    monkeypatch.setattr(layout, "HOME", str(stored / "flannel"))
    texts = script.flannel_files(tmp_path / "pki", layout.read("good")[node_schema.MANIFEST])
    assert f"{node_schema.FLANNEL}.service" in texts and layout.read("good") == texts
