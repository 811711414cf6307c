"""What a controller reports to the survey."""

import pytest
import yaml

from k8s_core.machine.report import health, inspection
from k8s_core.model.config.schema import file_fingerprint
from k8s_core.model.controllers import causes
from k8s_core.model.runs.view import VIEW
from k8s_core.system import pillar as system_pillar
from k8s_core.system import processes, salt_minion
from k8s_core.system.processes import Process
from tests.support import calls


@pytest.fixture
def survey(node):
    node.fake(salt_minion.refresh, return_value=node.opts["pillar"])
    node.fake("k8s_salt.errors", return_value=[])
    return lambda: calls.run(node.modules, "k8s_controller.survey")


def test_files_are_reported_as_fingerprints(survey, node, declared, material, resolve):
    pillar = {"kubernetes_controller": declared, "kubernetes_controller_pki": {**material, "a": {"directory": "in it"}}}
    node.fake(salt_minion.refresh, return_value=pillar)
    node.fake(system_pillar.load, return_value=resolve())
    node.fake(processes.of_unit, lambda name: Process("active" if name == "etcd" else "inactive"))
    status = survey()
    assert (status["errors"], status["controllers"]) == ([], declared["controllers"])
    assert (status["runs"], status["live"], status["data"], status["member"]) == (["etcd"], {}, False, {"down": False})
    assert status["due"] == ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
    assert status["files"] == {name: file_fingerprint(text) for name, text in material.items()}
    text = yaml.safe_dump(status)
    assert [name for name, content in material.items() if content.strip() in text] == []


def test_invalid_pillar_is_reported_alone(survey, node):
    node.fake(system_pillar.load, return_value={"errors": ["kubernetes_controller:a: no such key."]})
    node.opts["pillar"][VIEW] = {"source": "pillar"}
    status = survey()
    assert (status["errors"], status["unrendered"]) == (["kubernetes_controller:a: no such key."], False)
    assert status.keys() == {"code", "saltenv", "errors", "pillar", "unrendered"}


def test_unrendered_pillar_is_marked(survey, node):
    node.fake(salt_minion.refresh, return_value={"_errors": ["Rendering SLS 'own' failed."]})
    status = survey()
    assert (status["unrendered"], len(status["errors"])) == (True, 1)


def test_fingerprint_ignores_type_and_outer_white_space():
    assert file_fingerprint("a\n") == file_fingerprint(b"a") == file_fingerprint(" a\n\n")
    assert file_fingerprint("a") != file_fingerprint("b")


@pytest.mark.parametrize("is_serving", [True, False])
def test_survey_names_a_check_that_could_not_run_unless_the_api_server_is_down(monkeypatch, is_serving):
    monkeypatch.setattr(health, "_host", lambda config: [])
    monkeypatch.setattr(health, "_of_cluster", lambda *_, **__: [causes.unknown("admission webhooks", "status 500")])
    notes = inspection._risks({"node": {"id": "c1"}, "controllers": {"c1": "10.8.0.101"}}, is_serving)
    assert ["admission webhooks failed: status 500" in note for note in notes] == [True] * is_serving
