"""A file of manifests is read as kubectl reads it, and a fault names its place but no value."""

import json

import pytest

from k8s_core.errors import ConfigError
from k8s_core.model.config.derive import coredns
from k8s_core.model.nodes import dns_objects
from k8s_core.model.objects import documents, outcome, pod_ranges, stream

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
        PLAIN + hook("test", kind="Pod", name=None, generateName="test-") + hook("post-delete", name="../x", namespace=1),
        "".join(json.dumps(body, indent=2) for body in bodies(PLAIN)),
        "\n".join(map(json.dumps, bodies(PLAIN))).encode("utf-16"),
        json.dumps(bodies(PLAIN)[0]) + "\n---\n" + text(name="b"),
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {x: '{{ é }}'}}\n---#next\n" + text(name="b"),
        json.dumps({"items": bodies(PLAIN)}),
    ],
    ids=[
        *("Windows", "UTF-16", "joined", "empty", "twice", "hooks", "hook twice", "exported", "List", "typed list", "empty list"),
        *("nameless hook", "jq", "JSON lines", "JSON and YAML", "flow style", "items"),
    ],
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


@pytest.mark.parametrize("version", ["gateway.networking.k8s.io/v1", "snapshot.storage.k8s.io/v1", "serving.knative.dev/v1"])
@pytest.mark.parametrize("kind", ["HTTPRoute", "Namespace", "Job"])
def test_custom_resource_comes_last_whatever_its_group_and_kind(version, kind):
    assert bodies(text(kind, version=version) + text("Deployment", version="apps/v1"))[-1]["apiVersion"] == version


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (None, " is not on Salt's file server"),
        ({"kind": "s3cret"}, " is not a text"),
        ("# nothing\n---\n", " has no object to apply"),
        ("s3cret", ", document 1 (line 1): expected an object, found a single value."),
        ("---\n---\n" + text() + "other: s3cret\n", ", document 2 (line 8): has no apiVersion."),
        ("Pulled: s3cret\nDigest: sha256:0\n---\n" + text(), ", document 1, line 1: is a message of helm's"),
        (text(rest="Pulled: s3cret") + text(name="b"), ", document 1, line 4: is a message of helm's"),
        ("WARNING: this is insecure. Location: s3cret\n---\n" + text(), "line 1: is a message of helm's"),
        ("walk.go:74: found symbolic link in path: s3cret\n---\n" + text(), "line 1: is a message of helm's"),
        ("apiVersion: v1\nkind: Secret\nmetadata:\n\xa0\xa0name: s3cret\n", "line 4: has a no-break space"),
        (text(rest="data:\n \xa0a: s3cret"), "line 5: has a no-break space"),
        (text().replace("kind: ", "kind:\xa0"), "line 2: has a no-break space"),
        ("```yaml\n" + text() + "```", "line 1: is the fence of a code block"),
        ("404: Not Found", "line 1: is a web server's page"),
        (json.dumps(bodies(text())[0]) * 2 + '\n{"a": s3cret}', "document 3, line 2: is not valid JSON"),
        ('{"a": NaN}', "line 1: has a number that JSON cannot hold"),
        ('{"a": ' + "[" * 100_000, "is nested too deeply"),
        (text(rest=f"a: &a {'x' * 200_000}\nb: [{'*a, ' * 10_000}]"), "aliases stand for more than 16 MiB"),
        (
            text(rest=f"data: {{a: {'x' * 2**20}, b: s3cret}}"),
            "has data of 1,048,582 bytes, and Kubernetes takes at most 1,048,576",
        ),
        (text("Secret", rest=f"stringData: {{a: {'é' * 2**19}x}}"), "Secret a has data of 1,048,577 bytes"),
        (text(annotations={"a": "x" * 2**18}), "has annotations of 262,145 bytes"),
        (text("Widget", version="example.com/v1", rest=f"spec: {'x' * 2**21}"), "Widget a has a size of"),
        (text() + "a: b: s3cret", ", document 2, line 6: mapping values are not allowed"),
        (text(rest="a:\n\tb: s3cret"), "line 5: has a tab in its indentation, or a value that begins with @, % or `"),
        (text(rest="a: *s3cret"), ", document 1, line 4: has an alias without an anchor"),
        (text(rest="a: {{ .Values.s3cret }}"), "line 4: has a key that is no text. If {{ }} is left of a template"),
        (text(rest="a: .inf"), "line 4: has a number that JSON cannot hold"),
        (text(rest="a: " + "[" * 300), "is nested too deeply"),
        (
            text(
                "Secret", rest="a0: &a0 a\n" + "".join(f"a{n + 1}: &a{n + 1} {'{a: ' * 90}*a{n} {'}' * 90}\n" for n in range(20))
            ),
            "line 7: is nested too deeply",
        ),
        (text(rest="a0: &a0 [a]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))), "stand for more than"),
        (text(rest="a: s3cret é").encode("latin-1"), ", line 4: is not text in UTF-8."),
        (text(rest="a: s3cret\0"), "line 4: has a control character."),
        (PLAIN.replace("---\n", ""), ", document 1, line 6: has a second `kind`"),
        (text(name=None, generateName="a-"), "has no metadata.name. generateName"),
        (text(name=1), "metadata.name is not a text. Write it in quotes."),
        (text(name="../b"), "metadata.name is not a name without /"),
        (text(version="v1?a"), "apiVersion is not a version such as"),
        (text(namespace=1), "metadata.namespace is not a text."),
        (text(namespace="shop\n"), "metadata.namespace is not a name without /"),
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


def test_limits_of_a_file_are_stated(monkeypatch):
    monkeypatch.setattr(documents, "MAX_OBJECTS", 2)
    assert read(PLAIN)[1] == {} and "at most 2 objects" in read(PLAIN + text(name="c") + "not: [read")[1]["a"]
    assert "at most 2 objects" in read(json.dumps({"items": bodies(PLAIN) * 2}))[1]["a"]
    assert "above the limit of 32 MiB" in read(b"#" * (stream.MAX_BYTES + 1))[1]["a"]


def test_object_in_the_pillar_has_the_same_limit(resolve):
    with pytest.raises(ConfigError, match="objects:own: this object has annotations of"):
        resolve({"objects": {"own": bodies(text())[0] | {"metadata": {"name": "a", "annotations": {"a": "x" * 2**18}}}}})


@pytest.mark.parametrize(
    ("version", "kind", "scope", "is_shared"),
    [
        ("cert-manager.io/v1", "ClusterIssuer", "", True),
        ("cert-manager.io/v1", "Issuer", "", False),
        ("postgresql.cnpg.io/v1", "Cluster", "", False),
        ("flowcontrol.apiserver.k8s.io/v1", "FlowSchema", "", True),
        ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", "", True),
        ("example.com/v1", "Widget", "Cluster", True),
        ("cluster.x-k8s.io/v1", "ClusterClass", "Namespaced", False),
    ],
)
def test_files_in_two_namespaces_cannot_share_a_cluster_wide_object(version, kind, scope, is_shared):
    contents = {name: text(kind, "site", version, f"spec: {name}") for name in ("one", "two")}
    if scope:
        spec = f"spec: {{scope: {scope}, names: {{kind: {kind}}}}}"
        contents["two"] += text("CustomResourceDefinition", f"all.{version.partition('/')[0]}", "apiextensions.k8s.io/v1", spec)
    _, errors = documents.read_all({name: ENTRY | {"namespace": name} for name in contents}, contents, [])
    assert ["is also in objects:one" in error for error in errors.values()] == [True] * is_shared


NETWORKS = {
    "operator": text("Installation", version="operator.tigera.io/v1", rest="spec: {calicoNetwork: {ipPools: [{cidr: RANGE}]}}"),
    "pool": text("IPPool", version="crd.projectcalico.org/v1", rest="spec: {cidr: RANGE}"),
    "flannel": text(rest="""data: {net-conf.json: '{"Network": "RANGE"}'}"""),
    "cilium": text(rest="data: {ipam: cluster-pool, cluster-pool-ipv4-cidr: RANGE}"),
    "calico": text(
        "DaemonSet",
        version="apps/v1",
        rest="spec: {template: {spec: {volumes: [{hostPath: {path: /etc/cni/net.d}}], "
        "containers: [{env: [{name: CALICO_IPV4POOL_CIDR, value: RANGE}]}]}}}",
    ),
}


@pytest.mark.parametrize("name", NETWORKS)
@pytest.mark.parametrize(("pods", "is_noted"), [("192.168.0.0/16", True), ("10.0.0.0/8", True), ("10.200.0.0/17", False)])
def test_pod_network_with_another_range_gets_a_note(name, pods, is_noted):
    notes = pod_ranges.notes(read(NETWORKS[name].replace("RANGE", pods))[0], {"a": ENTRY}, "10.200.0.0/16,fd00::/56")
    assert [f"{pods}, but kubernetes_controller:cluster:pod_cidr" in note for note in notes.values()] == [True] * is_noted


def test_custom_kind_has_namespaces_whatever_its_name():
    assert len(bodies("".join(text("ClusterClass", version="cluster.x-k8s.io/v1", namespace=own) for own in "ab"))) == 2


def test_two_entries_may_share_an_object_but_not_contradict_each_other():
    assert read(text("Namespace"), b=text("Namespace"))[1] == {}
    role = {"kind": "ClusterRole", "version": "rbac.authorization.k8s.io/v1"}
    assert "is also in objects:a, document 1" in read(text(**role), b=text(**role, namespace="stray"))[1]["b"]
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
