"""One controller goes from 1.36 to 1.37 with a client of a removed API and a real worker, and migrates on both releases."""

import base64
import json

import pytest
from kclab import binaries, worker

from tests.support.nodes import stored
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, variant

OLD, NEW = "1.36.3", "1.37.2"
BETA = "networking.k8s.io/v1beta1"  # 1.37 removes it
WIDGET = "/registry/example.com/widgets/default/sample"


@pytest.fixture(scope="session")
def lab(smaller_lab):
    return smaller_lab


@pytest.fixture(scope="module")
def controller(bare_shared):
    """A cluster of the old release with a custom resource, stored as v1."""
    cluster = variant(bare_shared, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY)
    binaries.ensure(kubernetes=[OLD, NEW])
    cluster.lab.boot_with_mirror(workers=1)
    cluster.pillar({"release": OLD, "apiserver": {"settings": {"runtime-config": f"{BETA}=true"}}})
    assert run(cluster, "deploy").returncode == 0
    store_widgets_as(cluster, "v1")
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "sample"}}
    cluster.kubectl("create", "-f", "-", input=json.dumps(widget))
    yield cluster
    cluster.lab.boot(workers=0)


def run(cluster, command, *arguments, ignore=()):
    overrides = {"kubernetes_controller": {"rollout": {"ignore": [*ignore, "plain-mirror"]}}}
    return cluster.orchestrate(*arguments, f"pillar={json.dumps(overrides)}", sls=[f"k8s_rollout.{command}"])


def store_widgets_as(cluster, storage):
    schema = {"openAPIV3Schema": {"type": "object"}}
    versions = [{"name": name, "served": True, "storage": name == storage, "schema": schema} for name in ("v1", "v2", "v3")]
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"}},
    }
    definition["spec"]["versions"] = versions
    cluster.kubectl("apply", "-f", "-", input=json.dumps(definition))
    cluster.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")


def stored_version(cluster):
    return json.loads(base64.b64decode(stored.objects(cluster.nodes[0])[WIDGET][1]))["apiVersion"].rpartition("/")[2]


def test_migration_rewrites_without_a_migrator(controller):
    store_widgets_as(controller, "v2")
    assert (run(controller, "migrate", "test=True").returncode, stored_version(controller)) == (0, "v1")
    result = run(controller, "migrate")
    assert (result.returncode, stored_version(controller)) == (0, "v2")
    assert "rewriting" in result.stdout


def test_removed_api_is_refused_until_overridden(controller):
    controller.kubectl("get", "--raw", f"/apis/{BETA}/servicecidrs")
    before = controller.processes()
    controller.pillar({"release": NEW})
    for command in ("plan", "deploy"):
        result = run(controller, command)
        assert result.returncode == 1
        assert f"{BETA} servicecidrs" in result.stdout
        assert "removed-apis" in result.stdout
    assert not controller.renewed(before)

    result = run(controller, "deploy", ignore=["removed-apis"])
    assert result.returncode == 0
    assert f"{BETA} servicecidrs" in result.stdout
    assert "k8s_rollout.migrate" in result.stdout.strip().splitlines()[-1]
    assert f"v{NEW}" in controller.kubectl("get", "--raw", "/version").stdout


def test_newer_kubelet_refuses_a_downgrade(controller):
    worker.declare(controller.lab, coredns=False)
    assert run(controller, "deploy").returncode == 0
    before = controller.processes()
    controller.pillar({"release": OLD, "rollout": {"ignore": ["downgrade", "plain-mirror"]}})
    result = run(controller, "deploy", ignore=["downgrade"])
    (states,) = controller.apply().values()
    controller.pillar({"release": NEW})
    assert (result.returncode, states.ok) == (1, False)
    for output in (result.stdout, "\n".join(states.failures)):
        assert f"worker-1 ({NEW})" in output
        assert "kubelet-skew" in output
    assert not controller.renewed(before)


def test_migration_uses_the_migrator(controller):
    store_widgets_as(controller, "v3")
    result = run(controller, "migrate")
    assert (result.returncode, stored_version(controller)) == (0, "v3")
    assert "rewriting" not in result.stdout
    assert controller.kubectl("get", "crd/widgets.example.com", "-o", "jsonpath={.status.storedVersions[*]}").stdout == "v3"
    assert controller.kubectl("get", "storageversionmigrations", "-o", "name").stdout == ""
