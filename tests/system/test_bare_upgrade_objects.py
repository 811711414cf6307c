"""The rehearsal of another release reads all stored objects, and refuses only what that release is the cause of."""

import json

import pytest
import yaml
from kclab import binaries
from kclab.master import RELEASE

from tests.support.nodes import stored
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, variant
from tests.support.prepare import PREVIOUS_RELEASE

OLD, NEW = PREVIOUS_RELEASE, RELEASE
OBJECTS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: gadgets, kind: Gadget}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
    - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.metrics.example.com}
spec:
  group: metrics.example.com
  version: v1
  groupPriorityMinimum: 1
  versionPriority: 1
  service: {namespace: default, name: gone}
"""
WEBHOOK = {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1/convert"}}


@pytest.fixture(scope="session")
def lab(smaller_lab):
    return smaller_lab


@pytest.fixture(scope="module")
def controller(bare_shared):
    cluster = variant(bare_shared, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY)
    binaries.ensure(kubernetes=[OLD, NEW])
    cluster.pillar({"release": OLD})
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    cluster.kubectl("create", "-f", "-", input=OBJECTS)
    cluster.kubectl("wait", "--for=condition=Established", "crd/gadgets.example.com")
    cluster.kubectl("create", "-f", "-", input="apiVersion: example.com/v1\nkind: Gadget\nmetadata: {name: old}")
    spec = next(yaml.safe_load_all(OBJECTS))["spec"] | {"conversion": {"strategy": "Webhook", "webhook": WEBHOOK}}
    for version in spec["versions"]:
        version["storage"] = not version["storage"]
    cluster.kubectl("patch", "crd/gadgets.example.com", "--type=merge", "-p", json.dumps({"spec": spec}))
    return cluster


def test_kind_that_is_no_longer_served_is_refused(controller):
    before = controller.processes()
    controller.pillar(
        {"release": NEW, "apiserver": {"settings": {"runtime-config": "autoscaling/v1=false,autoscaling/v2=false"}}}
    )
    result = controller.orchestrate(sls=["k8s_rollout.deploy"])
    assert result.returncode == 1
    assert f"{NEW} does not serve horizontalpodautoscalers.autoscaling" in result.stdout
    assert "removed-apis" in result.stdout
    assert not controller.renewed(before)


def test_other_causes_are_named_and_refuse_nothing(controller):
    controller.nodes[0].exec(["bash", "-euc", f"{stored.ACCESS}$etcdctl put /registry/podtemplates/default/damaged garbage"])
    controller.pillar({"release": NEW})
    output = controller.orchestrate(sls=["k8s_rollout.deploy"]).stdout
    for text in ("elsewhere: metrics.example.com/v1.", "webhooks: gadgets.example.com.", "either: podtemplates."):
        assert text in output
    assert f"v{NEW}" in controller.kubectl("get", "--raw", "/version").stdout


def test_downgrade_names_the_kinds_that_it_leaves_behind(controller):
    controller.nodes[0].exec(["bash", "-euc", f"{stored.ACCESS}$etcdctl del /registry/podtemplates/default/damaged"])
    migration = {"apiVersion": "storagemigration.k8s.io/v1", "kind": "StorageVersionMigration", "metadata": {"name": "new"}}
    controller.kubectl("create", "-f", "-", input=json.dumps({**migration, "spec": {"resource": {"resource": "configmaps"}}}))
    controller.pillar({"release": OLD, "rollout": {"ignore": ["downgrade", "plain-mirror"]}})
    output = controller.orchestrate(sls=["k8s_rollout.deploy"]).stdout
    kinds = output.partition(f"{OLD} does not serve ")[2].partition(", so ")[0].split(", ")
    # The new release also creates objects by itself.
    assert "storageversionmigrations.storagemigration.k8s.io (new)" in kinds
    assert f"v{OLD}" in controller.kubectl("get", "--raw", "/version").stdout
