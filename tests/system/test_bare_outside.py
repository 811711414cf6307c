"""
Services that an operator runs beside the control plane: a KMS plugin, webhooks, and the proxy of an egress selector.

The tests go on from each other, on one controller, and declare what the docs declare.
"""

import base64
import hashlib
import json
import shutil
from pathlib import Path

import pytest
import yaml
from kclab import binaries, master

from tests.support import ROOT
from tests.support.nodes.stored import confirmed, last_set, objects, runner
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL

HERE = Path(__file__).parent
PLUGIN, KEYS, IDS = "/usr/local/bin/kms", "/etc/kms-keys", ["key-of-march", "key-of-april"]
SOCKET = "/run/kms/kms.sock"
UNIT = f"""
[Service]
ExecStart={PLUGIN} {SOCKET} {KEYS}
Group=kms
UMask=0007
RuntimeDirectory=kms
RuntimeDirectoryMode=0750

[Install]
WantedBy=multi-user.target
"""
WEBHOOK_PORT, SILENT_PORT = 8443, 8444
QUICK = {**SHORT_REHEARSAL, **NO_SHUTDOWN_DELAY}
DEPLOY, ROTATE = "k8s_rollout.deploy", "k8s_rollout.rotate_encryption"


@pytest.fixture(scope="session")
def lab(smaller_lab):
    """One machine in the place of three."""
    return smaller_lab


@pytest.fixture(scope="module")
def docs(code_blocks):
    """{what the first line of a block says of it: its text}, of the pages on flags and encryption."""
    pages = ("docs/flags.md", "docs/encryption.md")
    return {words.partition(" ")[2]: text for page in pages for words, text in code_blocks(page)}


@pytest.fixture(scope="module")
def declare(bare_shared, helpers):
    """Lay pillars of the docs (text) over each other and over the lab's, and more keys beside the formula's."""

    def lay(*texts, **more):
        bare_shared.lab.pillar(
            yaml.safe_dump(helpers.over({"kubernetes_controller": lay.base}, more, *map(yaml.safe_load, texts)))
        )

    lay.base = dict(QUICK)
    return lay


@pytest.fixture(scope="module")
def cluster(bare_shared, declare, tmp_path_factory):
    """A control plane with a KMS plugin beside it, which it does not use yet, and a Secret."""
    (node,) = bare_shared.nodes
    shutil.copy(binaries.build_own(HERE / "kms", tmp_path_factory.mktemp("kms") / "kms"), node.root / PLUGIN[1:])
    node.write("/etc/systemd/system/kms.service", UNIT)
    node.exec(["groupadd", "--system", "kms"])
    hold_keys(node, IDS[0])
    node.exec(["systemctl", "enable", "--now", "kms"])
    declare()
    runner(bare_shared, DEPLOY)
    bare_shared.kubectl("create", "secret", "generic", "word", "--from-literal=word=sesame")
    return bare_shared


def hold_keys(node, *ids):
    """Let the plugin have the keys of these ids; the first one encrypts."""
    keys = {name: base64.b64encode(hashlib.sha256(name.encode()).digest()).decode() for name in ids}
    node.write(KEYS, "".join(f"{name} {key}\n" for name, key in keys.items()), 0o600)


def writers(cluster):
    """Return with what etcd has the Secrets encrypted; of the KMS plugin the ids of its keys."""
    found = set()
    for key, (_, value) in objects(cluster.nodes[0]).items():
        if key.startswith("/registry/secrets/"):
            kind, _, rest = base64.b64decode(value).removeprefix(b"k8s:enc:").partition(b":")
            found |= {name for name in IDS if name.encode() in rest} if kind == b"kms" else {kind.decode()}
    return found


def word(cluster):
    return json.loads(cluster.kubectl("get", "secret", "word", "-o", "json").stdout)["data"]["word"]


def refused(cluster, *words):
    """Run a command that has to fail and to touch nothing; return what it said, as one line."""
    before = cluster.processes()
    done = cluster.orchestrate(sls=words)
    assert done.returncode != 0
    assert not cluster.renewed(before)
    return " ".join(done.stdout.split())


def test_a_kms_plugin_takes_over_what_is_stored(cluster, declare, docs):
    assert writers(cluster) == {"secretbox"}
    unit = {"apiserver": yaml.safe_load(docs["kms"])["kubernetes_controller"]["apiserver"]}
    declare(yaml.safe_dump({"kubernetes_controller": unit}))
    runner(cluster, DEPLOY)
    declare(docs["kms"])
    runner(cluster, ROTATE)
    assert writers(cluster) == {IDS[0]}
    assert word(cluster) == "c2VzYW1l"


def test_a_key_that_the_plugin_exchanges_comes_into_use(cluster, docs):
    hold_keys(cluster.nodes[0], *reversed(IDS))
    print(cluster.lab.master.exec(["bash", "-euc", docs["kms: exchanged"].replace(",controller-2,controller-3", "")]).stdout)
    assert writers(cluster) == {IDS[1]}
    hold_keys(cluster.nodes[0], IDS[1])


def test_a_rollout_without_the_plugin_names_it_and_touches_nothing(cluster, declare, docs):
    (node,) = cluster.nodes
    declare(docs["kms"], "kubernetes_controller: {apiserver: {settings: {v: 1}}}")
    node.exec(["systemctl", "stop", "kms"])
    said = refused(cluster, DEPLOY)
    assert f"dial unix {SOCKET}: connect: no such file or directory" in said
    assert "Start the plugin on this controller" in said and "Correct the pillar:" not in said
    node.exec(["systemctl", "start", "kms"])
    runner(cluster, DEPLOY)
    assert word(cluster) == "c2VzYW1l"


def test_a_backup_under_the_plugins_key_is_restored(cluster):
    runner(cluster, "k8s_rollout.backup")
    cluster.kubectl("delete", "secret", "word")
    runner(cluster, *confirmed(cluster, last_set(cluster)))
    assert word(cluster) == "c2VzYW1l"
    assert writers(cluster) == {IDS[1]}


def test_the_masters_key_takes_over_from_the_plugin(cluster, declare, docs):
    own = [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": ["encryption-key2"]}}, {"identity": {}}]}]
    declare.base["encryption"] = own  # for the later tests, too: the first key is a former one
    declare()  # the API server would have no access to the plugin in the first step
    assert f"dial unix {SOCKET}: connect: permission denied" in refused(cluster, ROTATE)
    unit = {"apiserver": yaml.safe_load(docs["kms"])["kubernetes_controller"]["apiserver"]}
    declare(yaml.safe_dump({"kubernetes_controller": unit}))
    runner(cluster, ROTATE)
    assert writers(cluster) == {"secretbox"}
    cluster.nodes[0].exec(["systemctl", "disable", "--now", "kms"])
    declare()
    runner(cluster, DEPLOY)
    assert word(cluster) == "c2VzYW1l"


@pytest.fixture(scope="module")
def webhook(cluster):
    """A webhook on the master. Returns a function: the kubeconfig that leads to it, or to a port where nobody is."""
    machine, files = cluster.lab.master, ["/root/webhook.crt", "/root/webhook.key"]
    subject = ["-subj", "/CN=webhook", "-addext", f"subjectAltName=IP:{machine.address}"]
    machine.exec(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", *subject, "-out", files[0], "-keyout", files[1]])
    serve(machine, "webhook_server", machine.address, str(WEBHOOK_PORT), *files)
    authority = base64.b64encode((machine.root / files[0][1:]).read_bytes()).decode()

    def kubeconfig(port=WEBHOOK_PORT):
        server = {"server": f"https://{machine.address}:{port}/", "certificate-authority-data": authority}
        context = {"cluster": "webhook", "user": "nobody"}
        return yaml.safe_dump({
            "apiVersion": "v1", "kind": "Config", "current-context": "webhook",
            "clusters": [{"name": "webhook", "cluster": server}], "users": [{"name": "nobody", "user": {}}],
            "contexts": [{"name": "webhook", "context": context}],
        })  # fmt: skip

    return kubeconfig


def serve(node, name, *arguments, **options):
    """Run a program of this directory on a node for as long as that runs."""
    node.write(f"/root/{name}.py", (ROOT / f"tests/support/nodes/{name}.py").read_text())
    words = [f"--property={option}={value}" for option, value in options.items()]
    node.exec(["systemd-run", f"--unit={name}", *words, master.PYTHON, f"/root/{name}.py", *arguments])


def heard(node, name):
    """Return the lines that such a program has printed."""
    return node.exec(["journalctl", "-u", name, "-o", "cat"]).stdout.splitlines()


def is_asked_about(cluster, user):
    """Ask for rights of a user whom nobody knows; tell whether the webhook was asked, too."""
    assert cluster.kubectl("auth", "can-i", "get", "pods", f"--as={user}", check=False).stdout == "no\n"
    return f"SubjectAccessReview {user}" in heard(cluster.lab.master, "webhook_server")


def test_rollout_configures_webhooks_and_tolerates_a_silent_audit_webhook(cluster, declare, docs, webhook):
    denying = docs["authorization"].replace("NoOpinion", "Deny")
    declare(denying, docs["admission"], webhooks={"authorization": webhook(), "audit": webhook(SILENT_PORT)})
    runner(cluster, DEPLOY)
    assert is_asked_about(cluster, "nobody-in-particular")
    cluster.token()  # the default service account is there
    said = cluster.kubectl("run", "power", "--image=none.invalid/none", "--privileged", "--dry-run=server", check=False).stderr
    assert 'violates PodSecurity "baseline:latest": privileged' in said
    assert cluster.health()[0] == 0


def test_a_silent_webhook_that_all_depend_on_is_refused_before_anything_is_touched(cluster, declare, docs, webhook):
    denying, silent = docs["authorization"].replace("NoOpinion", "Deny"), webhook(SILENT_PORT)
    declare(denying, webhooks={"authorization": silent})
    assert "authorization-config: with failurePolicy Deny each request waits for the webhook" in refused(cluster, DEPLOY)
    blocking = {"apiserver": {"settings": {"audit-webhook-mode": "blocking"}}}
    declare(docs["admission"], yaml.safe_dump({"kubernetes_controller": blocking}), webhooks={"audit": silent})
    assert "audit-webhook-mode: with blocking each request waits for the webhook" in refused(cluster, DEPLOY)


def test_a_webhook_is_reached_through_an_egress_selector(cluster, declare, docs, webhook):
    (node,) = cluster.nodes
    serve(node, "egress", "/run/egress/egress.sock", RuntimeDirectory="egress", UMask="0000")
    connection = {"proxyProtocol": "HTTPConnect", "transport": {"uds": {"udsName": "/run/egress/egress.sock"}}}
    document = {
        "apiVersion": "apiserver.k8s.io/v1beta1",
        "kind": "EgressSelectorConfiguration",
        "egressSelections": [{"name": "controlplane", "connection": connection}],
    }
    api = {"settings": {"egress-selector-config-file": "{live}/egress.yaml"}, "files": {"egress.yaml": {"yaml": document}}}
    egress = yaml.safe_dump({"kubernetes_controller": {"apiserver": api}})
    declare(docs["authorization"], egress, webhooks={"authorization": webhook()})
    runner(cluster, DEPLOY)
    assert is_asked_about(cluster, "somebody")
    assert f"{cluster.lab.master.address}:{WEBHOOK_PORT}" in heard(node, "egress")
    assert cluster.health()[0] == 0


def test_a_webhook_that_refuses_images_while_it_is_silent_keeps_no_rollout(cluster, declare, docs, webhook):
    policy = {
        "kubeConfigFile": "{live}/images.kubeconfig",
        "allowTTL": 50,
        "denyTTL": 50,
        "retryBackoff": 500,
        "defaultAllow": False,
    }
    admission = yaml.safe_load(docs["admission"])["kubernetes_controller"]["apiserver"]
    admission["settings"]["enable-admission-plugins"].append("ImagePolicyWebhook")
    plugins = admission["files"]["admission.yaml"]["yaml"]["plugins"]
    plugins.append({"name": "ImagePolicyWebhook", "configuration": {"imagePolicy": policy}})
    admission["files"]["images.kubeconfig"] = {"pillar": "webhooks:images"}
    silent = webhook(SILENT_PORT)
    declare(yaml.safe_dump({"kubernetes_controller": {"apiserver": admission}}), webhooks={"audit": silent, "images": silent})
    runner(cluster, DEPLOY)
    said = cluster.kubectl("run", "image", "--image=none.invalid/none", "--dry-run=server", check=False).stderr
    assert "is forbidden" in said and str(SILENT_PORT) in said
    assert cluster.health()[0] == 0
