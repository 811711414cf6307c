"""The master hands out of each brought file only what belongs in it."""

import base64
import re
import ssl
from types import SimpleNamespace

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from k8s_core.errors import FormulaError
from k8s_core.machine.generation import build
from k8s_core.master.nodes.manual import PrepareWorker
from k8s_core.master.pki import eviction, rotation
from k8s_core.model.pki import contents, pem
from k8s_core.model.runs.request import WorkerArguments
from k8s_core.model.util import encoding
from k8s_core.system.pki import expiry, issue, kubeconfig

PREPARE_WORKER = PrepareWorker("Prepare", WorkerArguments("worker-1", "10.8.0.201", ""))
BOM = "\ufeff"
FRONT_PROXY = {"pki": {"authorities": {"front-proxy": {"managed": False}}}}


@pytest.fixture
def master(node, resolve, tmp_path):
    """The master of a cluster of one."""
    root = tmp_path / "pki"

    def config(*layers):
        one = {"controllers": {"controller-2": None, "controller-3": None}, "pki": {"directory": str(root)}}
        return resolve(one, *layers, node=None)

    def put(files):
        for name, text in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_bytes(text if isinstance(text, bytes) else text.encode())

    return SimpleNamespace(
        root=root,
        config=config,
        put=put,
        apply=lambda *layers, test=False: node.state("k8s_pki.managed", str(root), test=test, pki=config(*layers)["pki"]),
        share=lambda name: (root / "hosts/controller-1/kubernetes_controller_pki" / name).read_bytes().decode(),
        leaks=lambda: [path for path in root.glob("[ha][od]*/**/*.crt") if "PRIVATE" in path.read_text()],
    )


@pytest.fixture
def proxy(master, authorities):
    """A brought front-proxy CA with a client."""
    ca = authorities["front-proxy"]
    client = ca.issue("front-proxy-client")
    master.put({"brought/front-proxy-ca.crt": ca.crt})
    master.put({"brought/front-proxy-client.crt": client.crt, "brought/front-proxy-client.key": client.key})
    return SimpleNamespace(ca=ca, client=client)


def encrypted(key):
    private = serialization.load_pem_private_key(key.encode(), None)
    passphrase = serialization.BestAvailableEncryption(b"passphrase")
    return private.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, passphrase).decode()


def patched(certificate, old, new):
    """Return a certificate with other bytes in the place of the last ``old`` ones."""
    before, _, after = ssl.PEM_cert_to_DER_cert(certificate).rpartition(old)
    assert before
    return ssl.DER_cert_to_PEM_cert(before + new + after)


WITH_KEY = {
    "key last": lambda ca: ca.crt + ca.key,
    "pkcs12": lambda ca: f"Bag Attributes\n    localKeyID: 01\n{ca.key}Bag Attributes\n{ca.crt}",
    "no line break": lambda ca: ca.crt.strip() + ca.key,
    "encrypted": lambda ca: ca.crt + encrypted(ca.key),
    "cut off": lambda ca: ca.crt + ca.key[:-30],
    "commented out": lambda ca: ca.crt + re.sub(r"(?m)^", "# ", ca.key),
    "text dump": lambda ca: f"Private-Key: (256 bit)\npriv:\n    00:01\n{ca.crt}",
}


@pytest.mark.parametrize("form", WITH_KEY)
def test_ca_key_stays_on_master(master, steps, authorities, form):
    ca = authorities["kubernetes"]
    master.put({"authorities/kubernetes-ca.crt": WITH_KEY[form](ca), "authorities/kubernetes-ca.key": ca.key})
    ret = master.apply()
    assert ret.result, ret.comment
    assert f"{master.root}/authorities/kubernetes-ca.crt" in ret.warnings[0]
    assert steps.attempt(PREPARE_WORKER, master.config()).result
    assert master.share("kubernetes-ca.crt") == ca.crt
    assert (master.root / "admin/kubernetes-ca.crt").read_text() == ca.crt
    assert (master.root / "hosts/worker-1/kubernetes_worker/ca.crt").read_text() == ca.crt
    assert master.leaks() == []
    assert master.apply().changes == {}


def test_rotation_bundle_has_no_key(master, authorities):
    ca = authorities["kubernetes"]
    master.put({"authorities/kubernetes-ca.crt": ca.crt + ca.key, "authorities/kubernetes-ca.key": ca.key})
    master.apply()
    for step in ("trust", "sign"):
        rotation.advance(master.config()["pki"], ["kubernetes"], step)
        assert master.apply().result
        assert len(pem.certificates(master.share("kubernetes-ca.crt"))) == 2
        assert master.leaks() == []


def test_exposed_key_is_withdrawn_and_reported(master, steps, testmode):
    master.apply()
    steps.attempt(PREPARE_WORKER, master.config())
    key = (master.root / "authorities/kubernetes-ca.key").read_text()
    exposed = [*master.root.glob("*/**/kubernetes-ca.crt"), *master.root.glob("hosts/worker-1/*/*ca.crt")]
    for path in exposed:
        path.write_text(path.read_text() + key)
    ret = master.apply(test=testmode)
    assert set(ret.changes) == {str(path) for path in exposed if path.parent.name != "authorities"}
    assert "hosts/worker-1" in ret.warnings[-1] and "hosts/controller-1" in ret.warnings[-1]
    assert len(master.leaks()) == (4 if testmode else 0)


@pytest.mark.parametrize(
    "form",
    [
        lambda a, b: BOM + a + b,
        lambda a, b: a + BOM + b,
        lambda a, b: a.strip() + b,
        lambda a, b: (a + b).replace("\n", "\r"),
        lambda a, b: a + re.sub(r"(?m)^(?=.)", "  ", b),
    ],
    ids=["BOM", "BOM inside", "no line break", "CR", "indented"],
)
def test_both_cas_arrive(master, proxy, authorities, form):
    master.put({"brought/front-proxy-ca.crt": form(proxy.ca.crt, authorities["etcd"].crt)})
    assert master.apply(FRONT_PROXY).result
    assert master.share("front-proxy-ca.crt") == proxy.ca.crt + authorities["etcd"].crt


@pytest.mark.parametrize(
    "form",
    [str.strip, lambda text: text.replace("\n", "\r\n"), lambda text: f"Bag Attributes\nsubject=CN = x\n{text}\n\n"],
    ids=["no last line break", "CRLF", "explanations"],
)
def test_clean_files_are_byte_identical(master, proxy, form):
    parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
    files = {"ca.crt": proxy.ca.crt, "client.crt": proxy.client.crt + proxy.ca.crt, "client.key": parameters + proxy.client.key}
    master.put({f"brought/front-proxy-{name}": form(text) for name, text in files.items()})
    ret = master.apply(FRONT_PROXY)
    assert (ret.result, ret.warnings) == (True, [])
    assert {name: master.share(f"front-proxy-{name}") for name in files} == {name: form(text) for name, text in files.items()}


def test_files_are_read_however_they_were_saved(master, proxy, material, authorities, saved):
    ca = authorities["kubernetes"]
    files = {
        "authorities/kubernetes-ca.crt": ca.crt,
        "authorities/kubernetes-ca.key": ca.key,
        "shared/service-account.key": material["service-account.key"],
        "shared/service-account.pub": material["service-account.pub"],
        "brought/front-proxy-ca.crt": proxy.ca.crt,
        "brought/front-proxy-client.crt": proxy.client.crt,
        "brought/front-proxy-client.key": proxy.client.key,
    }
    master.put({name: saved(f"{text}# für alle\n") for name, text in files.items()})
    master.put({"shared/encryption-key1": saved(material["encryption-key1"].strip() + "\n")})
    ret = master.apply(FRONT_PROXY)
    assert ret.result, ret.comment
    for name in set(files) - {"authorities/kubernetes-ca.key"}:
        assert master.share(name.partition("/")[2]).replace("\r\n", "\n").partition("#")[0] == files[name]
    assert master.share("encryption-key1").strip() == material["encryption-key1"].strip()
    assert master.apply(FRONT_PROXY).changes == {}
    assert "kubernetes-ca.crt" in expiry.ends(f"{master.root}/authorities")
    assert eviction.encryption_keys(master.config(), "controller-1") == ["encryption-key1"]


def test_ca_rotates_however_it_was_saved(master, authorities, saved):
    ca = authorities["kubernetes"]
    master.put({"authorities/kubernetes-ca.crt": saved(ca.crt), "authorities/kubernetes-ca.key": saved(ca.key)})
    master.apply()
    for step, count in (("trust", 2), ("sign", 2), ("drop", 1)):
        rotation.advance(master.config()["pki"], ["kubernetes"], step)
        assert master.apply().result
        assert len(pem.certificates(master.share("kubernetes-ca.crt"))) == count


POLICY = "kind: Policy\nrules:\n  - users: [jürgen]\n"
TOKENS = "token1,alice,1\ntoken2,bob,2\n"
BLOCK = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
OWN = {"apiserver": {"files": {"own": {"pki": ["own"]}}}}


def test_policy_arrives_or_its_encoding_is_named(master, saved):
    data = saved(POLICY)
    master.put({"brought/own": data})
    ret = master.apply(OWN)
    if data == POLICY.encode("latin-1"):
        assert ret.comment.startswith(f"{master.root}/brought/own: line 3 is not UTF-8")
    else:
        assert master.share("own").replace("\r\n", "\n") == POLICY


@pytest.mark.parametrize(
    ("text", "clean"),
    [
        (TOKENS.replace("\n", "\r"), TOKENS),
        (BLOCK + BOM + BLOCK, 2 * BLOCK),
        (BLOCK.strip() + BLOCK, 2 * BLOCK),
        (BLOCK.replace("\n", "\r"), BLOCK),
    ],
)
def test_file_of_unknown_use_that_go_would_misread_is_refused_unless_it_was_brought(text, clean):
    with pytest.raises(FormulaError):
        contents.select(text, ())
    assert contents.select(encoding.decode(encoding.migrated(text)), ()) == clean


@pytest.mark.parametrize("text", [POLICY, TOKENS.replace("\n", "\r\n"), "token\r", f"Bag Attributes\n{BLOCK}"])
def test_file_of_unknown_use_that_go_reads_stays(text):
    assert contents.select(text, ()) == text


def test_malformed_extension_is_a_problem(proxy):
    (problem,) = pem.problems(patched(proxy.ca.crt, b"\x1d\x13", b"\x1d\x11"), usage="serverAuth")
    assert "malformed extension" in problem


def test_chain_has_leaf_first_and_key_file_one_key(master, proxy):
    ca, client = proxy.ca, proxy.client
    master.put({"brought/controller-1/front-proxy-client.crt": ca.crt + ca.key + client.crt + client.key})
    master.put({"brought/front-proxy-client.key": client.key + client.crt + ca.key})
    assert master.apply(FRONT_PROXY).result
    assert master.share("front-proxy-client.crt") == client.crt + ca.crt
    assert master.share("front-proxy-client.key") == client.key


@pytest.mark.parametrize("place", ["brought", "shared"])
def test_public_key_file_gets_public_half(master, material, place):
    master.put({f"{place}/service-account.{suffix}": material["service-account.key"] for suffix in ("key", "pub")})
    assert master.apply({"pki": {"service_account": {"managed": place == "shared"}}}).result
    assert master.share("service-account.pub") == material["service-account.pub"]


@pytest.mark.parametrize(
    ("layer", "stripped"),
    [
        ({"controller_manager": {"files": {"ca.crt": {"pki": ["kubernetes-ca.crt", "own.pem"]}}}}, True),
        ({"apiserver": {"files": {"x": {"pki": ["own.pem"]}}, "settings": {"peer-ca-file": "{live}/x"}}}, True),
        ({"apiserver": {"files": {"x": {"pki": ["own.pem"]}}, "settings": {"tls-sni-cert-key": "{live}/x,{live}/x"}}}, False),
    ],
    ids=["in a CA file", "in a CA flag", "certificate and key"],
)
def test_own_material_is_judged_by_its_use(master, authorities, layer, stripped):
    ca = authorities["etcd"]
    master.put({"brought/own.pem": ca.crt + ca.key})
    assert master.apply(layer).result
    assert master.share("own.pem") == ca.crt + ca.key * (not stripped)


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("front-proxy-ca.crt", lambda proxy: proxy.client.crt, "not a CA"),
        ("front-proxy-ca.crt", lambda proxy: proxy.ca.key, "found PRIVATE KEY"),
        ("front-proxy-ca.crt", lambda proxy: proxy.ca.crt + proxy.ca.crt[:200], "incomplete"),
        ("front-proxy-ca.crt", lambda proxy: proxy.ca.crt.replace("MII", "AAA", 1), "not a PEM certificate"),
        ("front-proxy-client.crt", lambda proxy: "", "no PEM block"),
        ("front-proxy-client.key", lambda proxy: encrypted(proxy.client.key), "encrypted"),
        ("front-proxy-client.key", lambda proxy: proxy.client.crt, "found CERTIFICATE"),
        ("front-proxy-ca.crt", lambda proxy: proxy.ca.crt.encode("utf-16")[:-1], "UTF-16"),
        ("front-proxy-ca.crt", lambda proxy: ssl.PEM_cert_to_DER_cert(proxy.ca.crt), "DER"),
        (
            "front-proxy-ca.crt",
            lambda proxy: patched(proxy.ca.crt, b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x07"),
            "not a PEM",
        ),
        ("front-proxy-client.crt", lambda proxy: patched(proxy.client.crt, b"client", b"clien\xff"), "not a PEM"),
        ("front-proxy-ca.crt", lambda proxy: patched(proxy.ca.crt, b"\x1d\x13", b"\x1d\x11"), "malformed extension"),
        ("encryption-key1", lambda proxy: bytes(range(200, 232)), "base64"),
        ("encryption-key1", lambda proxy: "a passphrase of 32 characters...", "base64"),
        ("encryption-key1", lambda proxy: "0f" * 32, "32 bytes"),
    ],
)
def test_unusable_file_is_refused_first(master, proxy, material, helpers, name, content, cause):
    master.put({"brought/encryption-key1": material["encryption-key1"]})
    master.put({f"brought/{name}": content(proxy)})
    before = helpers.tree(master.root)
    ret = master.apply(FRONT_PROXY, {"pki": {"encryption": {"managed": False}}})
    assert ret.result is False
    assert ret.comment.startswith(f"{master.root}/brought/{name}: ") and cause in ret.comment
    assert set(helpers.tree(master.root)) - set(before) <= {f"{master.root}/.lock"}


@pytest.mark.parametrize(
    ("pair", "cause"),
    [
        (lambda ca, leaf: (leaf.crt, leaf.key), "not a CA"),
        (lambda ca, leaf: (leaf.crt + ca.crt, leaf.key), "not a CA"),
        (lambda ca, leaf: (leaf.crt + ca.crt, ca.key), "first"),
        (lambda ca, leaf: (ca.crt, encrypted(ca.key)), "encrypted"),
    ],
)
def test_unusable_ca_signs_nothing(master, proxy, pair, cause):
    certificate, key = pair(proxy.ca, proxy.client)
    master.put({"authorities/kubernetes-ca.crt": certificate, "authorities/kubernetes-ca.key": key})
    ret = master.apply()
    assert ret.result is False
    assert ret.comment.startswith(f"{master.root}/authorities/kubernetes-ca.") and cause in ret.comment
    assert not list(master.root.glob("hosts/*/*/*"))


def test_ed25519_ca_signs(master):
    key = ed25519.Ed25519PrivateKey.generate()
    certificate = issue.authority_certificate(x509.Name.from_rfc4514_string("CN=ca"), 10, key)
    text = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    master.put({"authorities/kubernetes-ca.crt": certificate, "authorities/kubernetes-ca.key": text})
    assert master.apply().result
    assert pem.problems(master.share("apiserver.crt"), authority=certificate) == []


def test_kubeconfig_has_no_ca_key(master, proxy):
    master.put({"brought/ca": BOM + proxy.ca.crt + proxy.ca.key, "brought/pair": proxy.client.crt + proxy.client.key})
    paths = [f"{master.root}/brought/{name}" for name in ("ca", "pair", "pair")]
    document = yaml.safe_load(kubeconfig.from_references("https://10.8.0.101:6443", "kubernetes", "admin", *paths))
    assert base64.b64decode(document["clusters"][0]["cluster"]["certificate-authority-data"]).decode() == proxy.ca.crt
    assert base64.b64decode(document["users"][0]["user"]["client-certificate-data"]).decode() == proxy.client.crt


@pytest.mark.parametrize("row", [{}, {"ca.crt": {"pki": None, "pillar": "kubernetes_controller_pki:kubernetes-ca.crt"}}])
def test_generation_drops_key_of_an_old_share(node, components, authorities, row):
    manager = components({"controller_manager": {"files": row}})["kube-controller-manager"]
    clean = node.run(build.digest, manager)
    node.opts["pillar"]["kubernetes_controller_pki"]["kubernetes-ca.crt"] += authorities["kubernetes"].key
    assert node.run(build.digest, manager) == clean


def test_file_of_the_pillar_is_read_or_refused_with_its_key(node, components, authorities, saved):
    component = components({"apiserver": {"files": {"own": {"pillar": "own"}}}})["kube-apiserver"]
    text = authorities["etcd"].crt + "# für alle\n"
    node.opts["pillar"]["own"] = data = saved(text)
    if data not in (text.encode("utf-8-sig"), text.replace("\n", "\r\n").encode()):
        with pytest.raises(FormulaError, match="pillar own: .*(UTF-8|CR)"):
            node.run(build.contents, component)
        return
    assert node.run(build.contents, component)["own"].text.replace("\r\n", "\n").startswith(authorities["etcd"].crt)
