"""The plan of a rotation of encryption keys: readable by everybody at each moment."""

import base64
import hashlib
import itertools
import json
import os
import time
import traceback
from types import SimpleNamespace

import pytest
import yaml
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import apiserver, etcdctl, readiness
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.cluster import kms as cluster_kms
from k8s_core.machine.generation import disk
from k8s_core.master.preflight import former_keys
from k8s_core.model.keys import configuration
from k8s_core.system import pillar, run

NODES = ("controller-1", "controller-2", "controller-3")


def entry(*providers, resources=("secrets",)):
    return {"resources": list(resources), "providers": list(providers)}


def box(*keys):
    return {"secretbox": {"keys": list(keys)}}


PLAIN = {"identity": {}}
OLD, NEW, NONE = [entry(box("key1"), PLAIN)], [entry(box("key2"), PLAIN)], [entry(PLAIN)]


@pytest.fixture
def encryption():
    class Encryption:
        def plan(self, declared, lives):
            answer = configuration.plan(declared, lives)
            assert answer["fault"] == ""
            return answer["steps"]

        def flat(self, entries):
            """What ``live`` says of a node that has this configuration."""
            found = {}
            for one in entries:
                pairs = []
                for provider in one["providers"]:
                    for kind, options in provider.items():
                        word = json.dumps(options, sort_keys=True) if options else ""
                        pairs += [[kind, key] for key in (options or {}).get("keys", [word])]
                found |= {resource: pairs for resource in one["resources"]}
            return found

        def lives(self, *configurations):
            return {node: self.flat(one) for node, one in zip(NODES, configurations, strict=True)}

    return Encryption()


def test_nothing_is_to_do_where_all_is_as_declared(encryption):
    assert encryption.plan(NEW, encryption.lives(NEW, NEW, NEW)) == []


def test_a_new_key_is_added_promoted_and_the_old_one_dropped_last(encryption):
    steps = encryption.plan(NEW, encryption.lives(OLD, OLD, OLD))
    assert [step["step"] for step in steps] == ["add", "promote", "rewrite", "drop"]
    add, promote, _, drop = (step["encryption"] for step in steps)
    assert add == [entry(box("key1"), PLAIN, box("key2"))]
    assert promote == [entry(box("key2"), PLAIN, box("key1"))]
    assert drop == NEW


def test_from_no_encryption_to_encryption(encryption):
    steps = encryption.plan(OLD, encryption.lives(NONE, NONE, NONE))
    assert [step["encryption"] for step in steps] == [[entry(PLAIN, box("key1"))], [entry(box("key1"), PLAIN)], None, OLD]


@pytest.mark.parametrize("liar", range(3))
def test_a_controller_that_says_it_writes_plain_text_does_not_make_the_others_do_so(encryption, liar):
    steps = encryption.plan(NEW, encryption.lives(*([entry(PLAIN, box("key1"))] if which == liar else OLD for which in range(3))))
    assert [next(iter(step["encryption"][0]["providers"][0])) for step in steps if step["encryption"]] == ["secretbox"] * 3


@pytest.mark.parametrize(
    "said",
    [
        7, [], {}, {"providers": []}, {"providers": {"secrets": []}}, {"providers": {"secrets": [["secretbox"]]}},
        {"providers": {"secrets": [["secretbox", "service-account.key"]]}}, {"providers": {"secrets": [["none", ""]]}},
        {"providers": {"secrets": [["identity", "x"]]}}, {"providers": {"a b": [["identity", ""]]}},
        {"providers": {"secrets": [["identity", ""]]}, "elsewhere": [7]},
    ],
)  # fmt: skip
def test_implausible_response_is_named_and_rejected(encryption, said):
    good = {"serves": True, "providers": encryption.flat(OLD), "elsewhere": []}
    assert configuration.judged({"controller-1": good}, {"key1"}) == []
    (fault,) = configuration.judged({"controller-1": good, "controller-2": said}, {"key1"})
    assert fault.startswith("controller-2: it reports an encryption key that this master never had.")


def test_a_controller_with_another_encryption_in_its_pillar_is_named(etcd, node):
    """Its rollout asked for a rotation, and that said all was as declared: by the master's pillar."""
    held = etcd("secrets")
    components = {"kube-apiserver": {**held.component, "name": "kube-apiserver"}}
    node.fake(readiness.serves, return_value=True)
    node.fake(pillar.load, return_value={"components": components, "encryption": NEW})
    answers = {"controller-1": {"providers": {}}, "controller-2": json.loads(json.dumps(node.run(encrypted.live)))}
    assert configuration.judged({"controller-2": answers["controller-2"]}, {"key1", "key2"}) == []
    assert configuration.differing(NEW, answers) == []
    (said,) = configuration.differing(OLD, answers)
    assert said.startswith(
        "controller-2: kubernetes_controller:encryption differs from that in the pillar of the master's own id"
    )
    where = [{**kms("one")[0], "resources": ["secrets"]}]
    named = configuration.named(where)
    assert configuration.differing(kms("one", endpoint="unix:///b"), {"controller-1": {"declared": named}}) == []


@pytest.mark.parametrize(
    ("wanted", "live", "made", "notes"),
    [
        ("key1", "key2", {"key1": 1, "key2": 2}, ["key1"]),
        ("key3", "key2", {"key1": 1, "key2": 2}, []),
        ("key3", "key2", {"key2": 2, "key3": 3}, []),
        ("key1", "key1", {"key1": 1, "key2": 2}, []),
        ("key1", None, {"key1": 1}, []),
    ],
    ids=["a former one", "a new one", "one of a rotation that was cut off", "nothing changes", "encryption is turned on"],
)
def test_a_former_key_of_an_earlier_release_is_told_by_its_age(resolve, tmp_path, wanted, live, made, notes):
    """The master has it still, and took it: whoever had stolen it could read all again."""
    (tmp_path / "shared").mkdir()
    for name, moment in made.items():
        (tmp_path / "shared" / name).touch()
        os.utime(tmp_path / "shared" / name, (moment, moment))
    layer = {"pki": {"directory": str(tmp_path)}, "encryption": [entry(box(wanted), PLAIN)]}
    assert [error.split()[1] for error in former_keys.errors(resolve(layer, node=None), [live] if live else [])] == notes


def test_a_resource_that_joins_is_read_everywhere_before_it_is_encrypted(encryption):
    both = [entry(box("key1"), PLAIN, resources=["secrets", "configmaps"])]
    add = encryption.plan(both, encryption.lives(OLD, OLD, OLD))[0]["encryption"]
    assert add == [entry(box("key1"), PLAIN), entry(PLAIN, box("key1"), resources=["configmaps"])]


@pytest.mark.parametrize(
    ("live", "declared", "names"),
    [
        ([entry(box("key1"), PLAIN, resources=["*.*"])], [entry(box("key2"), PLAIN)], "the keys of secrets, *.* would change"),
        ([entry(box("key1"), PLAIN, resources=["*."])], [entry(box("key2"), PLAIN)], "the keys of secrets, *. would change"),
        (
            [entry(box("key1"), PLAIN, resources=["*.*"])],
            [entry(box("key2"), PLAIN), entry(box("key1"), PLAIN, resources=["*.*"])],
            "the keys of secrets would change, and *.* is live or declared",
        ),
        (OLD, [entry(box("key1"), PLAIN, resources=["*.*"])], "the keys of *.* would change"),
        (
            [*OLD, entry(box("key1"), PLAIN, resources=["*.apps"])],
            [entry(box("key2"), PLAIN, resources=["secrets"]), entry(box("key1"), PLAIN, resources=["*.apps"])],
            "the keys of secrets would change, and *.apps is live or declared",
        ),
        (
            [entry(box("key1"), PLAIN, resources=["*.apps"])],
            [entry(box("key2"), PLAIN, resources=["deployments.apps"]), entry(box("key1"), PLAIN, resources=["*.apps"])],
            "the keys of deployments.apps would change, and *.apps is live or declared",
        ),
    ],
)
def test_keys_are_not_exchanged_beside_a_wildcard(encryption, live, declared, names):
    plan = configuration.plan(declared, encryption.lives(live, live, live))
    assert plan["steps"] == []
    assert plan["fault"].startswith(f"kubernetes_controller:encryption: {names}")


@pytest.mark.parametrize(
    "declared",
    [
        [entry(box("key1"), PLAIN, resources=["*.*"])],
        [entry(box("key1"), PLAIN), entry(box("key1"), PLAIN, resources=["*.*"])],
        [entry(box("key1"), PLAIN, resources=["deployments.apps", "*."]), entry(box("key1"), PLAIN, resources=["*.*"])],
    ],
)
def test_what_a_wildcard_says_of_a_resource_counts(encryption, declared):
    live = [entry(box("key1"), PLAIN, resources=["*.*"])]
    assert encryption.plan(declared, encryption.lives(live, live, live)) == []


@pytest.mark.parametrize("declared", [NEW, [entry({"aescbc": {"keys": ["key9"]}}, box("key1"), PLAIN)], NONE])
def test_at_each_moment_each_node_reads_what_any_other_writes(encryption, declared):
    """Whatever is interrupted where: the next run plans from what it finds, and no step needs a key that a node lacks."""
    steps = [step["encryption"] for step in encryption.plan(declared, encryption.lives(OLD, OLD, OLD)) if step["encryption"]]
    states, chain = [], [OLD, *steps]
    for before, after in itertools.pairwise(chain):
        states += [[after] * done + [before] * (3 - done) for done in (1, 2, 3)]
    for state in states:
        flats = [encryption.flat(one)["secrets"] for one in state]
        assert all(other[0] in one for one in flats for other in flats), state
        rest = encryption.plan(declared, encryption.lives(*state))
        if rest:
            assert [step["step"] for step in rest][-2:] == ["rewrite", "drop"]
            following = next(step["encryption"] for step in rest if step["encryption"])
            after = encryption.flat(following)["secrets"]
            assert all(one[0] in after and after[0] in one for one in flats), (state, following)


@pytest.mark.parametrize("elsewhere", [["events", "secrets"], ["*."]])
def test_keys_are_not_exchanged_of_what_lies_in_an_etcd_of_its_own(encryption, elsewhere):
    lives = encryption.lives(OLD, OLD, OLD)
    plan = configuration.plan(NEW, lives, elsewhere)
    assert plan["steps"] == []
    assert plan["fault"].startswith("kubernetes_controller:encryption: secrets is kept in an etcd of its own")
    assert configuration.plan(OLD, lives, elsewhere) == {"steps": [], "fault": ""}
    assert configuration.plan(NEW, lives, ["events", "*.apps"])["fault"] == ""


def kms(name, version="v2", endpoint="unix:///a"):
    return [entry({"kms": {"apiVersion": version, "name": name, "endpoint": endpoint}}, PLAIN)]


def test_a_kms_is_its_name_and_version_and_not_where_it_is_reached(encryption):
    live = kms("one")
    assert encryption.plan(kms("one", endpoint="unix:///b"), encryption.lives(live, live, live)) == []
    for other in (kms("two"), kms("one", "v1")):
        steps = encryption.plan(other, encryption.lives(live, live, live))
        assert [step["step"] for step in steps] == ["add", "promote", "rewrite", "drop"]
    other = [entry(*box_and(kms("one", endpoint="unix:///b")))]
    add = encryption.plan(other, encryption.lives(live, live, live))[0]["encryption"]
    names = [options["endpoint"] for provider in add[0]["providers"] for kind, options in provider.items() if kind == "kms"]
    assert names == ["unix:///b"]


def box_and(configuration):
    return [box("key1"), *configuration[0]["providers"]]


def under(key_id, data=b"x" * 200):
    """What a KMS of version 2 stores: a message whose second field is the id of its key."""
    sized = len(data).to_bytes(1, "big") + b"\x01"  # 200 takes two bytes, seven bits each
    return b"k8s:enc:kms:v2:one:" + b"\x0a" + sized + data + b"\x12" + bytes([len(key_id)]) + key_id + b"\x28\x01"


def told(*keys, at=4e9):
    """What the API server tells of the keys that a KMS named, the last one last, and when (at first in the future)."""
    metric = "apiserver_envelope_encryption_key_id_hash_status_last_timestamp_seconds"
    return "\n".join(
        f'{metric}{{apiserver_id_hash="sha256:0",key_id_hash="sha256:{hashlib.sha256(key).hexdigest()}",provider_name="{name}"}} '
        f"{at + number:.9e}"
        for number, (name, key) in enumerate(keys)
    )


@pytest.mark.parametrize("version", ["v1", "v2"])
def test_what_a_kms_wrote_begins_with_its_version(etcd, version):
    held = etcd("secrets")
    held.metrics = told(("one", b"a"))
    held.config.write_text(yaml.safe_dump({"resources": kms("one", version)}))
    held.held |= {b"/registry/secrets/a/v1": "k8s:enc:kms:v1:one:…".encode(), b"/registry/secrets/a/v2": under(b"a")}
    assert encrypted.left(held.component) == {"secrets": 1}


def test_objects_under_a_replaced_kms_key_count_as_left(etcd):
    held = etcd("secrets")
    held.config.write_text(yaml.safe_dump({"resources": kms("one")}))
    held.held |= {f"/registry/secrets/a/{key}".encode(): under(key.encode()) for key in ("old", "new")}
    held.metrics = told(("one", b"old"), ("one", b"new"), ("two", b"old"))
    assert encrypted.left(held.component) == {"secrets": 1}
    assert encrypted.rewrite(held.component) == {"secrets": 1}
    assert held.asked[-1] == "PUT /api/v1/namespaces/a/secrets/old"


def test_a_key_that_a_kms_told_before_does_not_count(etcd, monkeypatch):
    """The API server asks the plugin once a minute: right after an exchange it still named the former key, and all was green."""
    held, now, asked = etcd("secrets"), time.time(), []
    held.config.write_text(yaml.safe_dump({"resources": kms("one")}))
    held.held |= {b"/registry/secrets/a/b": under(b"old"), b"/registry/secrets/a/c": under(b"new")}
    held.metrics = told(("one", b"old"), at=now - 30)

    def sleep(seconds):
        asked.append(held.asked[-1])
        held.held[b"/registry/secrets/a/c"] = under(b"old")  # the API server writes, and has not asked yet
        if len(asked) == 3:
            held.metrics += "\n" + told(("one", b"new"), at=now + 60)

    monkeypatch.setattr(time, "sleep", sleep)
    assert encrypted.left(held.component) == {"secrets": 2}
    assert asked == ["GET /readyz"] * 3
    held.metrics = told(("one", b"old"), at=now - 30)
    monkeypatch.setattr(cluster_kms, "TIMEOUT_S", -1)
    with pytest.raises(CommandExecutionError, match=r"^KMS one has not responded to the API server for 3\d s, so the key"):
        encrypted.left(held.component)


def test_where_nobody_tells_the_key_of_a_kms_it_is_not_called_done(etcd):
    held = etcd("secrets")
    held.config.write_text(yaml.safe_dump({"resources": kms("one")}))
    assert encrypted.left(held.component) == {}
    held.held[b"/registry/secrets/a/b"] = under(b"a")
    with pytest.raises(CommandExecutionError, match="^the API server's /metrics has no key of KMS one"):
        encrypted.left(held.component)


# -- what etcd holds ---------------------------------------------------------------------------------------------------


class Etcd:
    """What etcd holds, as etcdctl gives it page by page; and the API server that is asked for it, which encrypts."""

    def __init__(self, node, home, resources):
        self.held, self.asked, self.node, self.metrics = {}, [], node, ""
        self.served = [resource.partition(".")[0] for resource in resources]
        self.config = home / "encryption.yaml"
        providers = [{"secretbox": {"keys": [{"name": "key2", "secret": "x"}, {"name": "key1", "secret": "y"}]}}, PLAIN]
        self.config.write_text(yaml.safe_dump({"resources": [{"resources": resources, "providers": providers}]}))
        node.fake(disk.flags, return_value={"encryption-provider-config": str(self.config)})
        node.fake(etcdctl.environment, return_value={"ETCDCTL_ENDPOINTS": ""})
        node.fake(etcdctl.reach, return_value={"state": "answers"})
        node.fake(apiserver.request, self.api)
        self.component = {"home": str(home), "etcdctl": "etcdctl"}

    def run(self, command, *_, **__):
        begin, end = command[4:6]
        limit = int(command[6].partition("=")[2])
        found = [(key, value) for key, value in sorted(self.held.items()) if begin <= key < end][:limit]
        kvs = [
            {what: base64.b64encode(text).decode() for what, text in zip(("key", "value"), pair, strict=True)} for pair in found
        ]
        return SimpleNamespace(returncode=0, stdout=json.dumps({"kvs": kvs}), stderr="")

    def put(self, key, name="key1"):
        self.held[key.encode()] = f"k8s:enc:secretbox:v1:{name}:…".encode()

    def api(self, component, path, method="GET", body=None, session=None, probe=False):
        self.asked.append(f"{method} {path}")
        if path == "/metrics":
            return {"status": 200, "body": self.metrics}
        answer = {}
        if path.startswith("/apis/") and path.count("/") == 2:
            answer = {"versions": [{"groupVersion": f"{path[6:]}/{version}"} for version in ("v2", "v1")]}
        elif path.startswith("/apis/") and path.count("/") == 3:
            answer = {"resources": [{"name": name} for name in self.served if path.endswith("/v1")]}
        return {"status": 200, "body": json.dumps(answer)}


@pytest.fixture
def etcd(node, tmp_path, monkeypatch):
    def made(*resources):
        one = Etcd(node, tmp_path, list(resources))
        node.fake(run.program, one.run)
        return one

    return made


@pytest.mark.parametrize(
    ("resource", "key", "path"),
    [
        ("secrets", "/registry/secrets/a/b", "/api/v1/namespaces/a/secrets/b"),
        ("services", "/registry/services/specs/a/b", "/api/v1/namespaces/a/services/b"),
        ("endpoints", "/registry/services/endpoints/a/b", "/api/v1/namespaces/a/endpoints/b"),
        ("nodes", "/registry/minions/b", "/api/v1/nodes/b"),
        ("replicationcontrollers", "/registry/controllers/a/b", "/api/v1/namespaces/a/replicationcontrollers/b"),
        ("ingresses.networking.k8s.io", "/registry/ingress/a/b", "/apis/networking.k8s.io/v1/namespaces/a/ingresses/b"),
        ("deployments.apps", "/registry/deployments/a/b", "/apis/apps/v1/namespaces/a/deployments/b"),
        ("roles.rbac.authorization.k8s.io", "/registry/roles/a/b", "/apis/rbac.authorization.k8s.io/v1/namespaces/a/roles/b"),
        ("services.example.com", "/registry/example.com/services/a/b", "/apis/example.com/v1/namespaces/a/services/b"),
        ("ingresses.example.com", "/registry/example.com/ingresses/a/b", "/apis/example.com/v1/namespaces/a/ingresses/b"),
        (
            "customresourcedefinitions.apiextensions.k8s.io",
            "/registry/apiextensions.k8s.io/customresourcedefinitions/b",
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/b",
        ),
        (  # a custom one of the community's
            "gateways.gateway.networking.k8s.io",
            "/registry/gateway.networking.k8s.io/gateways/a/b",
            "/apis/gateway.networking.k8s.io/v1/namespaces/a/gateways/b",
        ),
        ("things.new.k8s.io", "/registry/things/a/b", "/apis/new.k8s.io/v1/namespaces/a/things/b"),  # perhaps compiled in
    ],
)
def test_what_is_under_a_former_key_is_found_where_the_api_server_puts_it(etcd, resource, key, path):
    held = etcd(resource)
    held.put(key)
    held.put(f"{key}2", "key2")
    assert encrypted.left(held.component) == {resource: 1}
    assert encrypted.rewrite(held.component) == {resource: 1}
    assert held.asked[-2:] == [f"GET {path}", f"PUT {path}"]


@pytest.mark.parametrize(("prefix", "root"), [("kubernetes.io", "/kubernetes.io"), ("/a/b/", "/a/b"), ("/", "")])
def test_the_prefix_in_etcd_is_read_as_the_api_server_reads_it(etcd, node, prefix, root):
    """It stores /kubernetes.io/secrets/… for kubernetes.io, where nothing was found: all in plain text, and green."""
    held = etcd("secrets")
    node.fake(disk.flags, return_value={"encryption-provider-config": str(held.config), "etcd-prefix": prefix})
    held.put(f"{root}/secrets/a/b")
    assert encrypted.left(held.component) == encrypted.rewrite(held.component) == {"secrets": 1}


@pytest.mark.parametrize(
    ("resource", "key"),
    [
        ("services.example.com", "/registry/services/specs/a/b"),
        ("secrets.example.com", "/registry/secrets/a/b"),
        ("services", "/registry/services/endpoints/a/b"),
        ("services", "/registry/example.com/services/a/b"),
        ("deployments.apps", "/registry/apps/deployments/a/b"),
        ("customresourcedefinitions.apiextensions.k8s.io", "/registry/customresourcedefinitions/b"),
    ],
)
def test_what_only_has_the_same_plural_is_not_counted(etcd, resource, key):
    held = etcd(resource)
    held.put(key)
    assert encrypted.left(held.component) == {}


def test_what_etcd_holds_is_asked_to_the_last_page(etcd):
    held = etcd("nodes")
    for number in range(450):
        held.put(f"/registry/minions/node-{number}", "key1" if number % 3 == 0 else "key2")
    assert encrypted.left(held.component) == {"nodes": 150}


def test_no_name_is_left_out_between_two_pages(etcd):
    """Names of roles may go on with what sorts before all that other names have."""
    held = etcd("clusterroles.rbac.authorization.k8s.io")
    for number in range(199):
        held.put(f"/registry/clusterroles/a{number:03}", "key2")
    for name in ("foo", "foo\x01", "foo bar", "foo!"):
        held.put(f"/registry/clusterroles/{name}")
    assert encrypted.left(held.component) == {"clusterroles.rbac.authorization.k8s.io": 4}


@pytest.mark.parametrize(
    ("name", "quoted"), [("who?", "who%3F"), ("a#b", "a%23b"), ("a b", "a%20b"), ("system:x", "system%3Ax"), ("é", "%C3%A9")]
)
def test_a_name_is_quoted_where_the_api_server_is_asked_for_it(etcd, name, quoted):
    held = etcd("roles.rbac.authorization.k8s.io")
    held.put(f"/registry/roles/a/{name}")
    assert encrypted.rewrite(held.component) == {"roles.rbac.authorization.k8s.io": 1}
    assert held.asked[-1] == f"PUT /apis/rbac.authorization.k8s.io/v1/namespaces/a/roles/{quoted}"


@pytest.mark.parametrize(
    ("resource", "flag", "elsewhere"),
    [
        ("secrets", "/secrets#https://a:2379;https://b:2379,/events#https://c:2379", True),
        ("leases.coordination.k8s.io", "coordination.k8s.io/leases#https://a:2379", True),
        ("deployments.apps", "apps/*#https://a:2379", True),
        ("secrets", "/*#https://a:2379", True),
        ("deployments.apps", "/*#https://a:2379,/events#https://a:2379", False),
        ("secrets", "/events#https://a:2379", False),
    ],
)
def test_resource_in_a_separate_etcd_is_an_error_and_not_a_count_of_zero(etcd, node, resource, flag, elsewhere):
    held = etcd(resource)
    flags = {"encryption-provider-config": str(held.config), "etcd-servers-overrides": flag}
    node.fake(disk.flags, return_value=flags)
    if not elsewhere:
        assert encrypted.left(held.component) == {}
        return
    with pytest.raises(CommandExecutionError, match=f"^kubernetes_controller:encryption: {resource} is kept in an etcd of its"):
        encrypted.left(held.component)


def test_execution_function_uses_the_api_server_of_the_pillar(encryption, etcd, node):
    """As docs/security.md has it: salt controller-1 k8s_encryption.left"""
    held = etcd("secrets")
    held.put("/registry/secrets/a/b")
    node.fake(pillar.load, return_value={"components": {"kube-apiserver": held.component}})
    assert node.modules["k8s_encryption.left"]() == {"secrets": 1}


def test_resource_in_etcd_that_the_api_lacks_is_named(etcd):
    held = etcd("things.example.com")
    held.put("/registry/example.com/things/a/b")
    held.served = ["others"]
    with pytest.raises(CommandExecutionError, match="^things.example.com: the API server has no such resource"):
        encrypted.rewrite(held.component)


# -- what is no configuration -------------------------------------------------------------------------------------------

SECRET = "c2VjcmV0LW9mLXRoZS1maXJzdC1rZXktMzItYnl0ZXM="
HEAD = "kind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers:\n"
KEYS = HEAD + "  - secretbox:\n      keys:\n      - name: key1\n"


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (f"{KEYS}\tsecret: {SECRET}\n", " (line 8)"),
        (f"{KEYS}        secret: '{SECRET}\n", " (line 9)"),
        (f"{KEYS}        secret: {SECRET}: {SECRET}\n", " (line 8)"),
        (f"{KEYS}        secret: [{SECRET}]\n", ""),
        (f"{KEYS}        secrt: {SECRET}\n", ""),
        (f"{HEAD}  - secretbox: {SECRET}\n", ""),
        (f"{HEAD}  - {SECRET}\n", ""),
        (f"resources: {SECRET}\n", ""),
        (f"resources: [{{resources: {SECRET}, providers: []}}]", ""),
        (f"[{SECRET}]\n", ""),
        (f"{SECRET}\n", ""),
        (f"\0{SECRET}", ""),
        ("", ""),
    ],
)
def test_invalid_configuration_is_one_error_that_quotes_nothing(text, line):
    with pytest.raises(CommandExecutionError) as raised:
        configuration.parse(text, "/etc/enc.yaml")
    said = f"/etc/enc.yaml is not an EncryptionConfiguration{line}. Correct it where it is declared; its text is not shown"
    assert str(raised.value).startswith(said)
    assert SECRET[:8] not in "".join(traceback.format_exception(raised.value))


def test_unreadable_live_configuration_is_reported_without_a_key(etcd, node):
    held = etcd("secrets")
    held.config.write_text(f"{KEYS}\tsecret: {SECRET}\n")
    assert encrypted.resources(held.component) == []
    for asked in (encrypted.left, encrypted.rewrite):
        with pytest.raises(CommandExecutionError, match=rf"^{held.config} is not an EncryptionConfiguration \(line 8\)"):
            asked(held.component)
