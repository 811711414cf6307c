"""A file of manifests is read as kubectl reads it, and a fault names its place but no value."""

import json

import pytest

from k8s_core.model.config.derive import coredns
from k8s_core.model.nodes import dns_objects
from k8s_core.model.objects import documents, outcome

ENTRY = {"source": "salt://a.yaml"}


def text(kind="ConfigMap", name="a", version="v1", rest="", **metadata):
    return f"apiVersion: {version}\nkind: {kind}\nmetadata: {json.dumps({'name': name, **metadata})}\n{rest}\n---\n"


def hook(occasion, **arguments):
    return text(annotations={"helm.sh/hook": occasion}, **arguments)


def read(content, inline=None, has_dns=False, **others):
    contents, config = {"a": content, **others}, {"objects": inline or {}, "coredns": {"managed": has_dns}}
    return documents.read_all(dict.fromkeys(contents, ENTRY), contents, documents.reserved(config))


def bodies(content):
    manifests, errors = read(content)
    assert errors == {}
    return [manifest.body for manifest in manifests]


PLAIN = text(rest="data: {x: '{{ é }}'}") + text(name="b")


@pytest.mark.parametrize(
    "content",
    [
        ("\ufeff" + PLAIN.replace("\n", "\r\n")).encode(),
        PLAIN.encode("utf-16"),
        PLAIN.replace("---\n", "---\n\ufeff").encode(),
        "---\n# Source: empty.yaml\n---\n\n--- # next\n" + PLAIN + "...\n",
        PLAIN + text(name="b"),
        PLAIN + text(kind="Job", name="c", annotations={"helm.sh/hook": "pre-delete"}) + hook("test, post-upgrade", name="d"),
        hook("pre-install", name="a") + PLAIN,
        PLAIN.replace('"b"}', '"b", creationTimestamp: null, uid: a, labels: null}\nstatus: {}'),
        json.dumps({"kind": "List", "items": bodies(PLAIN)}, indent="\t"),
        json.dumps({"apiVersion": "v1", "kind": "ConfigMapList", "items": [bodies(PLAIN)[0], {"metadata": {"name": "b"}}]}),
        "kind: List\nitems:\n---\n" + PLAIN,
    ],
    ids=["Windows", "UTF-16", "joined", "empty", "twice", "hooks", "hook twice", "exported", "List", "typed list", "empty list"],
)
def test_other_spellings_give_the_same_objects(content):
    assert bodies(content) == bodies(PLAIN) and bodies(PLAIN)[0]["data"] == {"x": "{{ é }}"}


def test_values_have_the_types_that_go_gives_them():
    (body,) = bodies(text(rest="spec: [=, on, y, 0644, 0o17, 1e3, 2026-01-02, 12:30, '1', ~]"))
    assert json.dumps(body["spec"]) == '["=", true, true, 420, 15, 1000, "2026-01-02", "12:30", "1", null]'


def test_objects_of_all_files_come_in_the_order_of_their_needs():
    kinds = ["Namespace", "CustomResourceDefinition", "Secret", "DaemonSet", "ValidatingWebhookConfiguration"]
    first = text("Installation", version="operator.tigera.io/v1") + text(kinds[4]) + hook("post-install,test", kind=kinds[3])
    manifests, _ = read(first, b="".join(map(text, reversed(kinds[:3]))))
    assert [manifest.kind for manifest in manifests] == [*kinds, "Installation"]


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (None, " is not on Salt's file server"),
        ({"kind": "s3cret"}, " is not a text"),
        ("# nothing\n---\n", " has no object to apply"),
        ("s3cret", ", document 1 (line 1): expected an object, found a single value."),
        ("---\n---\n" + text() + "Pulled: s3cret\n", ", document 2 (line 8): has no apiVersion."),
        (text() + "a: b: s3cret", ", document 2, line 6: mapping values are not allowed"),
        (text(rest="a:\n\tb: s3cret"), "line 5: has a tab in its indentation, or a value that begins with @, % or `"),
        (text(rest="a: *s3cret"), ", document 1, line 4: has an alias without an anchor"),
        (text(rest="a: {{ .Values.s3cret }}"), "line 4: has a key that is no text. If {{ }} is left of a template"),
        (text(rest="a: .inf"), "line 4: has a number that JSON cannot hold"),
        (text(rest="a: " + "[" * 300), "is nested too deeply"),
        (text(rest="a0: &a0 [a]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))), "stand for too much"),
        (text(rest="a: s3cret é").encode("latin-1"), ", line 4: has a control character, or is not text in UTF-8."),
        (PLAIN.replace("---\n", ""), ", document 1, line 6: has a second `kind`"),
        (text(name=None, generateName="a-"), "has no metadata.name. generateName"),
        (text(name=1), "metadata.name is not a text. Write it in quotes."),
        (text(name="../b"), "metadata.name is not a name without /"),
        (text(version="v1?a"), "apiVersion is not a version such as"),
        (text(namespace=1), "metadata.namespace is not a text."),
        ("kind: List\nitems: [s3cret]", ", item 1 of document 1 (line 1): expected an object"),
        (text() + text(namespace="default", rest="data: {a: s3cret}"), "ConfigMap default/a is also document 1 (line 1), with"),
    ],
    ids=lambda value: str(value)[-30:],
)
def test_fault_names_file_and_place_and_leaves_the_other_files_usable(content, error):
    manifests, errors = read(content, b=text(name="other"))
    assert errors["a"].startswith("kubernetes_controller:objects:a: salt://a.yaml") and error in errors["a"]
    assert "s3cret" not in errors["a"] and [manifest.name for manifest in manifests] == ["other"]


@pytest.mark.parametrize(
    ("volumes", "is_network"),
    [("[{hostPath: {path: /etc/cni/net.d/}}]", True), ("[{hostPath: {path: /etc}}, a]", False), ("1", False)],
)
def test_daemon_set_that_writes_the_cni_list_is_a_pod_network(volumes, is_network):
    (manifest,), _ = read(text("DaemonSet", version="apps/v1", rest=f"spec: {{template: {{spec: {{volumes: {volumes}}}}}}}"))
    assert manifest.installs_network is is_network


def test_file_may_bring_its_own_dns_server_only_if_the_pillar_has_none():
    service = text("Service", "kube-dns", namespace="kube-system", rest="spec: {}")
    assert read(service)[1] == {} and "kube-dns is also in coredns:managed," in read(service, has_dns=True)[1]["a"]


def test_file_cannot_have_any_object_of_the_managed_dns_server(resolve):
    config = resolve({"coredns": {"managed": True}})
    own = [
        *dns_objects.access(),
        dns_objects.service(coredns.server(config)),
        dns_objects.budget(2),
        dns_objects.deployment({}, 2),
    ]
    assert all("coredns:managed" in read(json.dumps(document), has_dns=True)[1]["a"] for document in own)


def test_inline_object_cannot_depend_on_a_file():
    inside, widget = bodies(text(namespace="shop") + text("Widget", version="example.com/v1"))
    namespace, definition = text("Namespace", "shop"), text("CustomResourceDefinition", "widgets.example.com")
    assert "its Namespace shop is needed by objects:own" in read(namespace, {"own": inside})[1]["a"]
    assert "widgets.example.com is needed by objects:own" in read(definition, {"own": widget})[1]["a"]
    assert read(namespace + definition, {"own": bodies(text())[0]})[1] == {}
    assert read(namespace, {"own": inside, "shop": bodies(namespace)[0]})[1] == {}


def test_custom_kind_has_namespaces_whatever_its_name():
    assert len(bodies("".join(text("ClusterClass", version="cluster.x-k8s.io/v1", namespace=own) for own in "ab"))) == 2


def test_two_entries_may_share_an_object_but_not_contradict_each_other():
    assert read(text("Namespace"), b=text("Namespace"))[1] == {}
    assert "is also in objects:a, document 1" in read(text("ClusterRole"), b=text("ClusterRole", namespace="stray"))[1]["b"]
    assert "is also in objects:own," in read(text(), {"own": bodies(text(rest="data: {}"))[0]})[1]["a"]


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        ({"status": 1, "metadata": {"resourceVersion": "1"}}, {"status": 2, "metadata": {"resourceVersion": "2"}}, []),
        ({"a": "x\ny\nz"}, {"a": "x\nY\nz"}, ["- a: y", "+ a: Y"]),
        ({"a": [{"name": "x"}, {"name": "y"}]}, {"a": [{"name": "y"}, {"name": "x"}]}, ["~ a: another order"]),
        ({"a": {}}, {}, ["- a: {}"]),
        ({}, {"a": [{"name": "x", "value": 1}, {"name": "y"}]}, ["+ a[x].value: 1", "+ a[y]: {}"]),
        ({"a": {"openAPIV3Schema": {"x": 1}}}, {"a": {"openAPIV3Schema": {"x": 2}}}, ["~ a.openAPIV3Schema: differs"]),
        (
            {"env": [{"name": "DB_PASSWORD"}]},
            {"env": [{"name": "DB_PASSWORD", "value": "a"}]},
            ["+ env[DB_PASSWORD].value: (masked)"],
        ),
        ({"data": {}}, {"data": {"token.txt": "a"}}, ["+ data.token.txt: (masked)"]),
        ({}, {"url": "https://me:s3cret@example.com"}, ['+ url: "https://(masked)@example.com"']),
        ({"a": "-----BEGIN PRIVATE KEY-----\nx"}, {"a": "-----BEGIN PRIVATE KEY-----\ny"}, ["- a: (masked)", "+ a: (masked)"]),
    ],
)
def test_difference_shows_fields_but_no_secrets(old, new, lines):
    assert outcome.differences(old, new, False) == lines


def test_output_is_bounded_however_large_the_file_is():
    fields = outcome.differences({}, {f"{number}{'k' * 999}": "v " * 999 for number in range(999)}, False)
    names = [f"ConfigMap {number}" for number in range(999)]
    report = outcome.blank() | {"created": names, "changed": dict.fromkeys(names, fields), "refused": names}
    assert len(outcome.listing(report)) < 600 and max(map(len, fields)) < 310 and len(outcome.errors(report)) == 6
