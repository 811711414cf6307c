"""What an extraction takes from a backup, how it cleans it, and the file that the master makes of it."""

import base64
import contextlib
import gzip
import json

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.master.backup import extraction as on_master
from k8s_core.master.engine.step import Run, Stopped
from k8s_core.model.backups import manifests, resources
from k8s_core.model.backups.backup import ArchivedFile, Contents
from k8s_core.model.backups.extraction import Extraction
from k8s_core.model.backups.resources import Resource, Selection

SERVED = [
    Resource("", ("v1",), "endpoints", "Endpoints", True),
    Resource("", ("v1",), "events", "Event", True),
    Resource("", ("v1",), "namespaces", "Namespace", False, ("ns",)),
    Resource("", ("v1",), "persistentvolumeclaims", "PersistentVolumeClaim", True, ("pvc",)),
    Resource("", ("v1",), "persistentvolumes", "PersistentVolume", False),
    Resource("", ("v1",), "pods", "Pod", True, categories=("all",)),
    Resource("", ("v1",), "secrets", "Secret", True),
    Resource("", ("v1",), "serviceaccounts", "ServiceAccount", True),
    Resource("", ("v1",), "services", "Service", True),
    Resource("apps", ("v1",), "deployments", "Deployment", True, ("deployment", "deploy"), ("all",)),
    Resource("batch", ("v1",), "jobs", "Job", True),
    Resource("apiextensions.k8s.io", ("v1",), "customresourcedefinitions", "CustomResourceDefinition", False),
    Resource("example.com", ("v1",), "widgets", "Widget", True, custom=True, writable_status=True),
    Resource("example.com", ("v1",), "deployments", "Rollout", True, custom=True),
]
BY_KIND = {resource.kind: resource for resource in SERVED}
OWNED = {"ownerReferences": [{"kind": "Widget", "uid": "1", "controller": True}]}
LIVE = {"metadata": {}}


def stored(kind, name="a", metadata=None, **fields):
    resource = BY_KIND[kind]
    place = {"name": name} | ({"namespace": "shop"} if resource.namespaced else {})
    return {"apiVersion": resource.api_version("v1"), "kind": kind, "metadata": place | (metadata or {}), **fields}


def extract(objects, live=LIVE, **selection):
    """Return the manifests by kind/name, and the extraction. ``live`` is the cluster's answer for any object."""

    def read(resource, namespace, name):
        for item in objects:
            metadata = item["metadata"]
            if item["kind"] == resource.kind and namespace in ("", metadata.get("namespace")) and name in ("", metadata["name"]):
                yield item

    extraction = Extraction(Selection(**selection), SERVED, read, live if callable(live) else lambda *_: live)
    taken = [(f"{item['kind']}/{item['metadata']['name']}", item) for item in extraction.manifests()]
    assert len(dict(taken)) == len(taken)
    return dict(taken), extraction


@pytest.mark.parametrize("word", ["deployments", "Deployment", "deploy", "deploy.apps", "Deployment.v1.apps", "deployments.app"])
def test_kind_has_any_name_that_kubectl_takes(word):
    assert resources.named(word, SERVED)[0] is BY_KIND["Deployment"]


def test_unknown_and_ambiguous_kinds_are_named():
    assert resources.named("deployments.example.com", SERVED) == [BY_KIND["Rollout"]]
    assert "deployments.example.com" in extract([], kinds=("deployments",))[1].notes[0]
    with pytest.raises(FormulaError, match=r"no kind sercets \(nearest: secrets\)"):
        extract([], kinds=("sercets",))


@pytest.mark.parametrize(
    ("item", "is_taken"),
    [
        (stored("Pod"), True),
        (stored("Pod", metadata=OWNED), False),
        (stored("Pod", status={"phase": "Succeeded"}), False),
        (stored("Secret", metadata=OWNED), True),
        (stored("Secret", type=manifests.TOKEN), False),
        (stored("Event"), False),
        (stored("Job", status={"conditions": [{"type": "Complete", "status": "True"}]}), False),
        (stored("ServiceAccount", "default"), False),
        (stored("ServiceAccount", "default", imagePullSecrets=[{"name": "registry"}]), True),
        (stored("Endpoints", "selecting"), False),
        (stored("Endpoints", "manual"), True),
    ],
)
def test_omitted_objects_are_counted_and_can_be_selected_by_kind(item, is_taken):
    item = {"spec": {"template": {}}, **item}
    objects = [item, stored("Service", "selecting", spec={"selector": {"a": "b"}}), stored("Service", "manual", spec={})]
    taken, extraction = extract(objects, namespaces=("shop",))
    assert (len(taken) - 2, len(extraction.omitted)) == (is_taken, not is_taken)
    assert len(extract(objects, kinds=(item["kind"],))[0]) == 1


def test_category_does_not_take_what_controllers_make():
    assert [*extract([stored("Pod", metadata=OWNED), stored("Deployment")], kinds=("all",))[0]] == ["Deployment/a"]


def test_fields_of_the_cluster_are_removed():
    metadata = {**OWNED, **dict.fromkeys(("uid", "resourceVersion", "deletionTimestamp"), "1"), "finalizers": ["orphan"]}
    labelled = {"labels": {"controller-uid": "1", "app": "a"}}
    spec = {"selector": {"matchLabels": {"controller-uid": "1"}}, "template": {"metadata": labelled}}
    job = manifests.clean(BY_KIND["Job"], stored("Job", metadata=metadata, spec=spec, status={"active": 1}))
    assert job == stored("Job", spec={"template": {"metadata": {"labels": {"app": "a"}}}})
    assert manifests.clean(BY_KIND["Widget"], stored("Widget", status="data"))["status"] == "data"


@pytest.mark.parametrize(
    ("address", "chosen", "stays"), [("10.0.0.1", {}, False), ("None", {}, True), ("::1", {"f:clusterIP": {}}, True)]
)
def test_service_keeps_only_what_a_client_chose(address, chosen, stays):
    fields = {"f:spec": {**chosen, "f:ports": {'k:{"port":80,"protocol":"TCP"}': {"f:nodePort": {}}}}}
    spec = {"clusterIP": address, "ports": [{"port": 80, "nodePort": 30080}, {"port": 81, "nodePort": 31234}]}
    service = manifests.clean(BY_KIND["Service"], stored("Service", "a", {"managedFields": [{"fieldsV1": fields}]}, spec=spec))
    assert ("clusterIP" in service["spec"], service["spec"]["ports"]) == (stays, [{"port": 80, "nodePort": 30080}, {"port": 81}])


@pytest.mark.parametrize(
    ("live", "count", "note"),
    [
        (LIVE, 1, "has them"),
        ({}, 3, "again"),
        (None, 3, "did not respond"),
        ({"metadata": {"deletionTimestamp": "1"}}, 3, "wait"),
    ],
)
def test_namespace_and_definition_are_added_unless_the_cluster_has_them(live, count, note):
    objects = [stored("Widget"), stored("Namespace", "shop"), stored("CustomResourceDefinition", "widgets.example.com")]
    taken, extraction = extract(objects, live, names=("a",))
    assert len(taken) == count
    assert note in extraction.notes[0]


@pytest.mark.parametrize(
    ("policy", "phase", "claim", "has_volume", "is_bound"),
    [
        ("Retain", "absent", "a", True, True),
        ("Retain", "Released", "a", True, True),
        ("Retain", "Released", "another", False, True),
        ("Retain", "Bound", "a", False, True),
        ("Delete", "absent", "a", False, False),
        ("Delete", "unknown", "a", True, True),
    ],
)
def test_claim_finds_its_volume(policy, phase, claim, has_volume, is_bound):
    reference = {"namespace": "shop", "name": "a", "uid": "1"}
    volume = stored("PersistentVolume", "v", spec={"claimRef": reference, "persistentVolumeReclaimPolicy": policy})
    present = {**LIVE, "spec": {"claimRef": {**reference, "name": claim}}, "status": {"phase": phase}}
    live = {"absent": {}, "unknown": None}.get(phase, present)
    taken, extraction = extract([volume, stored("PersistentVolumeClaim", spec={"volumeName": "v"})], live, kinds=("pvc",))
    assert ("PersistentVolume/v" in taken, "volumeName" in taken["PersistentVolumeClaim/a"]["spec"]) == (has_volume, is_bound)
    assert any("EMPTY" in note for note in extraction.notes) is not is_bound
    if has_volume:
        assert taken["PersistentVolume/v"]["spec"]["claimRef"].get("uid", "absent") == (None if live else "absent")
    assert extraction.reclaimed == (["shop/a"] if has_volume and live else [])


@pytest.mark.parametrize(
    ("policy", "claim", "kinds", "note"),
    [
        ("Retain", {}, ["PersistentVolume/v", "PersistentVolumeClaim/a"], ""),
        ("Retain", {"metadata": {"deletionTimestamp": "now"}}, ["PersistentVolume/v", "PersistentVolumeClaim/a"], "wait until"),
        ("Delete", {"metadata": {"deletionTimestamp": "now"}}, ["PersistentVolumeClaim/a"], "EMPTY"),
        ("Retain", {**LIVE, "spec": {"volumeName": "new"}}, [], "with other volumes"),
    ],
)
def test_volume_that_is_not_released_yet(policy, claim, kinds, note):
    spec = {"claimRef": {"namespace": "shop", "name": "a", "uid": "1"}, "persistentVolumeReclaimPolicy": policy}
    objects = [stored("PersistentVolume", "v", spec=spec), stored("PersistentVolumeClaim", spec={"volumeName": "v"})]
    live = {"v": {**LIVE, "spec": spec, "status": {"phase": "Bound"}}, "shop/a": claim, "shop": LIVE}
    taken, extraction = extract(objects, lambda _, name: live[name], kinds=("pvc",))
    assert ([*taken], note in " ".join(extraction.notes)) == (kinds, True)
    assert "PersistentVolume/v" not in taken or taken["PersistentVolume/v"]["spec"]["claimRef"]["uid"] is None


def test_name_without_a_match_is_noted():
    assert extract([stored("Secret")], names=("a", "b"))[1].notes == ["The backup has nothing for: name=b."]


def test_keys_of_backup_and_master_read_any_resource(tmp_path):
    former, present, reused = (base64.b64encode(bytes([number]) * 32).decode() for number in range(3))
    (tmp_path / "shared").mkdir()
    for name, text in {"key1": reused, "key2": present, "service-account.key": "-----BEGIN"}.items():
        (tmp_path / "shared" / name).write_text(text)
    config = {"pki": {"directory": str(tmp_path), "files": {}, "encryption": {"managed": True}}, "encryption": []}
    contents = Contents("backup")
    contents.pki = {"shared/key1": ArchivedFile(0o600, former.encode())}
    (entry,) = on_master.encryption_config(contents, config, "c1")["resources"]
    keys = {"keys": [{"name": "key1", "secret": former}, {"name": "key2", "secret": present}]}
    assert entry == {
        "resources": ["*.*"],
        "providers": [{"identity": {}}, {"aescbc": keys}, {"aesgcm": keys}, {"secretbox": keys}],
    }
    contents.distrust = "not signed"
    with pytest.raises(FormulaError, match="not signed"):
        on_master.encryption_config(contents, config, "c1")


def test_file_is_private_ordered_and_replaces_nothing(tmp_path):
    source, target = tmp_path / "fetched", tmp_path / "objects.yaml"
    kinds = ["Widget", "Secret", "ServiceAccount", "Namespace"]
    source.write_bytes(gzip.compress("".join(f"{json.dumps(stored(kind))}\n" for kind in kinds).encode()))

    def write(stop=False):
        with contextlib.ExitStack() as cleanup:
            on_master.write(Run(None, {}, None, None, interrupted=lambda: stop, cleanup=cleanup), str(source), str(target))

    with pytest.raises(Stopped):
        write(stop=True)
    write()
    assert [item["kind"] for item in yaml.safe_load_all(target.read_text())] == kinds[::-1]
    assert target.stat().st_mode & 0o777 == 0o600
    with pytest.raises(FormulaError, match="exists"):
        write()
    assert sorted(tmp_path.iterdir()) == [source, target]


RELEASE = {"annotations": {"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"}}
SEALED = {"ownerReferences": [{"kind": "SealedSecret", "controller": True}]}


def managed_by(manager, operation="Apply", **fields):
    return {"managedFields": [{"manager": manager, "operation": operation, **fields}]}


@pytest.mark.parametrize(
    ("metadata", "ending"),
    [
        (RELEASE | managed_by("helm"), "add --force-conflicts: shop/web."),
        (managed_by("Terraform"), "--force-conflicts: Terraform."),
        (SEALED, "sealedsecrets.bitnami.com/managed=true: shop/a, shop/b, shop/c, shop/d, shop/e, shop/f."),
        (OWNED, "Secret shop/e (Widget) and 1 more."),
        (RELEASE | managed_by("helm", "Update"), None),
        (managed_by("kubectl"), None),
        (managed_by("operator", subresource="status"), None),
        (SEALED | {"annotations": {"sealedsecrets.bitnami.com/managed": "true"}}, None),
    ],
)
def test_lost_manager_or_owner_is_noted(metadata, ending):
    notes = extract([stored("Secret", name, metadata) for name in "abcdef"], namespaces=("shop",))[1].notes
    assert [note.endswith(ending) for note in notes] == ([True] if ending else [])


def test_managers_are_noted_for_exactly_what_the_file_has():
    objects = [stored("Namespace", "shop", managed_by("added")), stored("Pod", metadata=OWNED | managed_by("omitted"))]
    (note,) = extract([*objects, stored("Deployment")], live={}, kinds=("all",))[1].notes
    assert note.endswith(": added.")
