"""The rotation of a CA and of the service-account key on the master: cut off anywhere it goes on, and nothing is lost."""

import itertools
import os
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError
from k8s_core.master.controllers.rotation import AdvanceRotation
from k8s_core.master.pki import archive, material, rotation
from k8s_core.model.pki import pem
from k8s_core.model.runs.request import parse_arguments
from k8s_core.system.pki import kubeconfig

STEPS = ("trust", "sign", "drop", "end")
PKI = "kubernetes_controller_pki"
ONE = {"controllers": {"controller-2": None, "controller-3": None}}
SIGNS = {"kubernetes": "apiserver.crt", "front-proxy": "front-proxy-client.crt", "etcd": "etcd-server.crt"}
CAS = ["kubernetes", "signer", "etcd", "front-proxy"]


class Killed(BaseException):
    """What a SIGKILL is to a test: nothing of the code catches it."""


class Master:
    """The directory of certificates of a cluster of one, as it was after its first rollout."""

    def __init__(self, pki, root):
        self.pki, self.root = pki, root

    def text(self, name):
        return (self.root / name).read_text()

    def share(self, name):
        return self.text(f"hosts/controller-1/{PKI}/{name}")

    def run(self, names, until=None):
        """Do what the orchestration does to the master's files, and tell of each step when it is done."""
        for step in rotation.plan(self.pki, names, until=until)["steps"]:
            rotation.advance(self.pki, names, step)
            material.make(self.pki)
            yield step


@pytest.fixture(scope="module")
def _made(resolve, tmp_path_factory):
    root = tmp_path_factory.mktemp("master") / "pki"
    pki = resolve(ONE, {"pki": {"directory": str(root)}}, node=None)["pki"]
    material.make(pki)
    shutil.copytree(root, root.with_name("fresh"))
    return Master(pki, root)


def fresh(master):
    shutil.rmtree(master.root)
    shutil.copytree(master.root.with_name("fresh"), master.root)


@pytest.fixture
def master(_made):
    fresh(_made)
    return _made


@pytest.fixture
def kill(monkeypatch):
    """A function: the n-th change of a name in a directory does not happen any more, and neither does what follows it."""
    real = {name: getattr(os, name) for name in ("replace", "unlink")}

    def armed(at):
        left = [at]

        def counted(function):
            def call(*args, **kw):
                left[0] -= 1
                if left[0] == 0:
                    raise Killed
                return function(*args, **kw)

            return call

        for name, function in real.items():
            monkeypatch.setattr(os, name, counted(function))

    yield armed
    monkeypatch.undo()


def certificates(text):
    return x509.load_pem_x509_certificates(text.encode())


def public(pem):
    form = serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    if "PRIVATE" in pem:
        return serialization.load_pem_private_key(pem.encode(), None).public_key().public_bytes(*form)
    if "CERTIFICATE" in pem:
        return certificates(pem)[0].public_key().public_bytes(*form)
    return serialization.load_pem_public_key(pem.encode()).public_bytes(*form)


def is_signed(leaf, bundle):
    def by(one):
        try:
            certificates(leaf)[0].verify_directly_issued_by(one)
        except Exception:
            return False
        return True

    return any(map(by, certificates(bundle)))


def kept(master, name):
    return [Path(path).read_text() for path in archive.listed(str(master.root), name)]


def half(name):
    return ("shared/service-account", "pub") if name == "service-account" else (f"authorities/{name}-ca", "crt")


def assert_right(master, name, before):
    """What a rollout at this moment would hand out is right: the present pair is one, all that signs is trusted."""
    base, kind = half(name)
    assert public(master.text(f"{base}.key")) == public(master.text(f"{base}.{kind}"))
    bundle = master.share(f"{base.rpartition('/')[2]}.{kind}")
    assert master.text(f"{base}.{kind}") in bundle
    stands = rotation.status(str(master.root)).get(name, "")
    if "trust:" in stands or "sign:" in stands:
        assert before in bundle
        assert len(bundle) > len(before)
    if name in SIGNS:
        assert is_signed(master.share(SIGNS[name]), bundle)


def assert_rotated(master, name, key, half_before):
    base, kind = half(name)
    assert_right(master, name, half_before)
    assert master.text(f"{base}.key") != key
    assert key in kept(master, f"{base}.key")
    assert half_before in kept(master, f"{base}.{kind}")
    share = f"{base.rpartition('/')[2]}.{kind}"
    assert master.share(share) == master.text(f"{base}.{kind}")
    left = {path.name for path in (master.root / base).parent.iterdir() if name in path.name}
    assert left == {f"{os.path.basename(base)}.{end}" for end in ("key", kind)}
    if name in SIGNS:
        assert is_signed(master.share(SIGNS[name]), master.text(f"{base}.{kind}"))
    assert not list(master.root.rglob(".new-*"))
    open_to_others = [path for path in master.root.rglob("*") if path.stat().st_mode & 0o077]
    assert [path for path in open_to_others if "hosts" not in path.parts] == []


@pytest.mark.slow
@pytest.mark.parametrize("name", ["kubernetes", "front-proxy", "service-account"])
def test_a_rotation_that_is_killed_between_any_two_changes_goes_on_to_its_end(master, kill, monkeypatch, name):
    base, kind = half(name)
    before = {end: master.text(f"{base}.{end}") for end in ("key", kind)}
    for at in range(1, 500):
        fresh(master)
        kill(at)
        try:
            done = list(master.run([name]))
        except Killed:
            done = None
        monkeypatch.undo()
        if done:
            break
        material.make(master.pki)  # any rollout in between
        assert_right(master, name, before[kind])
        list(master.run([name]))
        assert_rotated(master, name, before["key"], before[kind])
    assert at > (30 if name == "kubernetes" else 12)


def test_each_step_hands_out_and_signs_what_it_says(master):
    old = master.text("authorities/kubernetes-ca.crt")
    seen = {}
    for step in master.run(["kubernetes"]):
        seen[step] = (certificates(master.share("kubernetes-ca.crt")), master.share("apiserver.crt"))
        assert master.share("kubernetes-ca.crt") == master.text("admin/kubernetes-ca.crt")
        assert material.make(master.pki) == {}
    new = master.text("authorities/kubernetes-ca.crt")
    assert list(seen) == list(STEPS)
    assert seen["trust"][0] == certificates(old) + certificates(new)
    assert seen["sign"][0] == certificates(new) + certificates(old)
    assert seen["drop"][0] == seen["end"][0] == certificates(new)
    assert is_signed(seen["trust"][1], old)
    assert is_signed(seen["sign"][1], new)
    assert seen["end"][1] == seen["drop"][1] == seen["sign"][1][: len(seen["end"][1])]


def test_former_ca_verifies_each_certificate_until_it_is_dropped(master):
    old = master.text("authorities/kubernetes-ca.crt")
    for step in master.run(["kubernetes"]):
        for name, usage in (("apiserver", "serverAuth"), ("apiserver-kubelet-client", "clientAuth"), ("scheduler", "clientAuth")):
            leaf, key = master.share(f"{name}.crt"), master.share(f"{name}.key")
            for trusted in (old, master.share("kubernetes-ca.crt")):
                faults = pem.problems(leaf, key=key, authority=trusted, usage=usage)
                assert bool(faults) == (trusted == old and step in ("drop", "end")), (step, name, faults)
            assert len(certificates(leaf)) == (2 if step == "sign" else 1)


def handshake(kubelet, client):
    """Return "" when a server lets a client in that shows its certificate, and else what the server says."""
    for context in (kubelet, client):
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as in Go
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        (client.wrap_bio(to_client, to_server, server_hostname="kubelet"), "client"),
        (kubelet.wrap_bio(to_server, to_client, server_side=True), "server"),
    ]
    for _ in range(4):
        for end, name in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLError as exc:
                return f"{name}: {exc.verify_message if hasattr(exc, 'verify_message') else exc.reason}"
    return "" if dict(map(reversed, ends))["server"].getpeercert() else "no certificate came"


def test_kubelet_with_the_former_ca_accepts_the_api_server_until_the_drop(master, authorities, tmp_path):
    served, pair = authorities["kubernetes"].issue("kubelet", ["serverAuth"], ["kubelet"]), tmp_path / "kubelet.pem"
    pair.write_text(served.crt + served.key)
    kubelet = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=master.text("authorities/kubernetes-ca.crt"))
    kubelet.load_cert_chain(pair)
    kubelet.verify_mode = ssl.CERT_REQUIRED
    for step in master.run(["kubernetes"]):
        client = ssl.create_default_context(cadata=authorities["kubernetes"].crt)
        client.load_cert_chain(
            *(master.root / f"hosts/controller-1/{PKI}/apiserver-kubelet-client.{end}" for end in ("crt", "key"))
        )
        said = handshake(kubelet, client)
        assert (said == "") is (step in ("trust", "sign")), (step, said)


def test_the_operators_kubeconfig_shows_the_former_cas_word_too(master):
    list(master.run(["kubernetes"], until="sign"))
    pair = {part: master.text(f"admin/admin.{part}") for part in ("crt", "key")}
    said = kubeconfig.render("https://x:6443", "c", "u", authority="ca", certificate=pair["crt"], key=pair["key"])
    assert list(kubeconfig.pair(said)) == [pair["crt"], pair["key"]]
    assert len(certificates(kubeconfig.certificate(said))) == 2


def test_openssl_builds_a_chain_from_the_former_ca_to_a_server_certificate(master, tmp_path):
    (tmp_path / "old").write_text(master.text("authorities/kubernetes-ca.crt"))
    list(master.run(["kubernetes"], until="sign"))
    leaf = str(master.root / f"hosts/controller-1/{PKI}/apiserver.crt")
    verify = ["openssl", "verify", "-purpose", "sslserver", "-CAfile", str(tmp_path / "old")]
    assert subprocess.run([*verify, "-untrusted", leaf, leaf], capture_output=True, check=False).returncode == 0
    assert subprocess.run([*verify, leaf], capture_output=True, check=False).returncode != 0


def test_the_private_half_of_what_is_next_stays_on_the_master(master):
    list(master.run([*CAS, "service-account"], until="trust"))
    private = {master.text(f"{half(name)[0]}.next.key") for name in [*CAS, "service-account"]}
    shared = {path.read_text() for path in (master.root / "hosts").rglob("*") if path.is_file()}
    assert not private & shared


def test_cas_rotate_together_and_one_that_is_ahead_waits(master):
    list(master.run(["signer"], until="sign"))
    assert rotation.plan(master.pki, ["signer", "etcd"])["steps"] == list(STEPS)
    assert rotation.advance(master.pki, ["signer", "etcd"], "trust") == {"etcd": {"old": None, "new": "trust"}}
    list(master.run(["signer", "etcd"]))
    assert rotation.status(str(master.root)) == {}


@pytest.mark.parametrize(
    ("authority", "until", "expected"),
    [
        ("kubernetes", None, (["kubernetes"], list(STEPS))),
        ("kubernetes", "trust", (["kubernetes"], ["trust"])),
        (["etcd", "signer", "etcd"], "sign", (["etcd", "signer"], ["trust", "sign"])),
        ("all", None, (CAS, list(STEPS))),
        ("service-account", None, (["service-account"], list(STEPS))),
    ],
)
def test_a_plan_has_the_steps_that_are_left(master, authority, until, expected):
    plan = rotation.plan(master.pki, authority, until=until)
    assert (plan["names"], plan["steps"], plan["fault"], plan["begins"]) == (*expected, "", True)


@pytest.mark.parametrize(
    ("stands", "until", "steps"),
    [
        ("trust", None, ["trust", "sign", "drop", "end"]),
        ("sign", None, ["sign", "drop", "end"]),
        ("sign", "trust", []),
        ("drop", None, ["drop", "end"]),
    ],
)
def test_a_plan_goes_on_with_the_rollout_of_the_step_at_which_it_stands(master, stands, until, steps):
    for step in STEPS[: STEPS.index(stands) + 1]:
        rotation.advance(master.pki, ["kubernetes"], step)
    plan = rotation.plan(master.pki, "kubernetes", until=until)
    assert (plan["steps"], plan["begins"], plan["waited"]) == (steps, False, stands == "drop")
    assert rotation.signing(str(master.root)) == ({} if stands == "trust" else {"kubernetes": stands})


def test_a_plan_remembers_the_wait_and_follows_a_rewind(master):
    for step in STEPS[:2]:
        rotation.advance(master.pki, ["signer"], step)
    rotation.wait(master.pki, ["signer"])
    assert rotation.plan(master.pki, "signer")["waited"] is True
    assert rotation.plan(master.pki, "signer", rewound={"signer": "trust"})["steps"] == list(STEPS)
    assert rotation.plan(master.pki, "signer", rewound={"etcd": "trust"})["steps"] == list(STEPS[1:])


def test_a_plan_without_overlap_has_one_step(master):
    expected = {"names": ["signer"], "steps": ["drop", "end"], "fault": ""}
    assert rotation.plan(master.pki, "signer", overlap=False) == {**expected, "begins": True}
    rotation.exchange(master.pki, ["signer"])
    assert rotation.plan(master.pki, "signer", overlap=False) == {**expected, "begins": False}
    assert rotation.signing(str(master.root)) == {}


def test_a_plan_names_a_damaged_mark_of_another_rotation(master):
    (master.root / "authorities/etcd-ca.rotation").write_text("step: none")
    plan = rotation.plan(master.pki, "signer")
    assert ("etcd-ca.rotation" in plan["fault"], plan["steps"], plan["begins"]) == (True, [], False)


@pytest.mark.parametrize(
    ("layer", "authority", "says"),
    [
        (
            {},
            None,
            'Say which CA to rotate: pillar=\'{"authority": "kubernetes"}\'. Valid names: kubernetes, signer, etcd,',
        ),
        ({}, "kubernets", "There is no CA 'kubernets' to rotate. Valid names: kubernetes, signer, etcd, front-proxy"),
        ({"authorities": {"etcd": {"managed": False}}}, "etcd", "etcd is your own, and this master does not"),
        ({"authorities": {"signer": {"enabled": False}}}, "signer", "The signer CA is disabled"),
        ({"service_account": {"managed": False}}, "service-account", "service-account is your own"),
    ],
)
def test_what_cannot_be_rotated_is_one_sentence(resolve, tmp_path, layer, authority, says):
    pki = resolve({"pki": {"directory": str(tmp_path), **layer}}, node=None)["pki"]
    plan = rotation.plan(pki, authority)
    assert plan["fault"].startswith(says), plan["fault"]
    assert (plan["names"], plan["steps"]) == ([], [])


@pytest.mark.parametrize("pillar", [{"authority": {"a": 1}}, {"until": "drop"}])
def test_malformed_arguments_do_not_reach_the_plan(pillar):
    with pytest.raises(ConfigError, match=f"{next(iter(pillar))}: expected"):
        parse_arguments(pillar)


def test_a_step_that_is_left_out_is_refused_and_nothing_changes(master, helpers):
    before = helpers.tree(master.root)
    for step in ("sign", "drop"):
        with pytest.raises(CommandExecutionError, match=f"kubernetes: {step} does not follow no rotation"):
            rotation.advance(master.pki, ["kubernetes"], step)
    after = helpers.tree(master.root)
    after.pop(str(master.root / ".lock"))
    before.pop(str(master.root / ".lock"), None)
    assert after == before


@pytest.mark.parametrize(
    ("step", "lost", "says"),
    [
        ("trust", "kubernetes-ca.next.key", "kubernetes-ca.next.key is lost, and a rotation needs it"),
        ("sign", "kubernetes-ca.former.crt", "kubernetes-ca.former.crt is lost, and a rotation needs it"),
        ("sign", "kubernetes-ca.key", "kubernetes-ca.key is lost"),
        ("sign", "kubernetes-ca.cross.crt", "kubernetes-ca.cross.crt is lost, and a rotation needs it"),
        ("trust", "kubernetes-ca.rotation", "kubernetes-ca.rotation is lost, .* write `step: trust` into it"),
        ("sign", "kubernetes-ca.rotation", "kubernetes-ca.rotation is lost, .* write `step: sign` into it"),
    ],
)
def test_what_is_lost_in_the_middle_is_an_error(master, step, lost, says):
    list(master.run(["kubernetes"], until=step))
    (master.root / "authorities" / lost).unlink()
    with pytest.raises(CommandExecutionError, match=says):
        material.make(master.pki)
    assert not (master.root / "authorities" / lost).exists()


@pytest.mark.parametrize("name", ["signer", "kubernetes"])
def test_an_expired_ca_is_rotated_without_its_word_for_the_next(master, new_authority, kill, name):
    old = new_authority("old", days=(-20, -10))
    for kind in ("crt", "key"):
        (master.root / f"authorities/{name}-ca.{kind}").write_text(getattr(old, kind))
    rotation.advance(master.pki, [name], "trust")
    assert not (master.root / f"authorities/{name}-ca.cross.crt").exists()
    kill(2)  # after the mark is written
    with pytest.raises(Killed):
        rotation.advance(master.pki, [name], "sign")
    assert rotation.chain(master.pki, name) is None
    rotation.settle(master.pki, name)
    for step in ("sign", "drop", "end"):
        rotation.advance(master.pki, [name], step)
        material.make(master.pki)
    assert public(master.text(f"authorities/{name}-ca.crt")) != public(old.crt)
    assert material.make(master.pki) == {}


def test_rotated_ca_keeps_its_name_so_that_the_former_one_can_be_dropped(master, new_authority):
    """That of kubeadm is called `kubernetes`."""
    adopted = new_authority("kubernetes")
    for part in ("crt", "key"):
        (master.root / f"authorities/kubernetes-ca.{part}").write_text(getattr(adopted, part))
    material.make(master.pki)
    bundles = [master.share("kubernetes-ca.crt") for _ in master.run(["kubernetes"])]
    assert [pem.lost_authorities(*two) for two in itertools.pairwise([adopted.crt, *bundles])] == [[]] * 4
    assert adopted.crt not in bundles[-1]
    rotation.exchange(master.pki, ["kubernetes"])  # there the pillar counts
    assert "CN=kubernetes-ca" in pem.describe(master.text("authorities/kubernetes-ca.crt"))


@pytest.mark.parametrize(("file", "error"), [("signer-ca.key", "not a usable private key"), ("signer-ca.crt", "")])
def test_certificate_that_cannot_be_made_is_refused_before_a_rotation(master, file, error):
    (master.root / "authorities" / file).write_text("damaged")
    with pytest.raises(CommandExecutionError, match=f"{file}: {error}"):
        rotation.advance(master.pki, ["signer"], "trust")
    assert not (master.root / "authorities/signer-ca.rotation").exists()


@pytest.mark.parametrize("file", ["signer-ca.next.key", "signer-ca.next.crt"])
def test_half_a_next_pair_never_signs(master, file):
    rotation.advance(master.pki, ["signer"], "trust")
    (master.root / "authorities" / file).unlink()
    with pytest.raises(CommandExecutionError, match=file):
        rotation.advance(master.pki, ["signer"], "sign")
    assert rotation.marks(str(master.root))["signer"]["step"] == "trust"


def test_a_next_pair_that_is_lost_before_it_signs_is_made_once_more(master):
    list(master.run(["kubernetes"], until="trust"))
    for kind in ("key", "crt"):
        (master.root / f"authorities/kubernetes-ca.next.{kind}").unlink()
    made = material.make(master.pki)
    assert {os.path.basename(path) for path in made} >= {
        "kubernetes-ca.next.key",
        "kubernetes-ca.next.crt",
        "kubernetes-ca.cross.crt",
    }
    list(master.run(["kubernetes"], until="sign"))
    leaf = master.share("apiserver.crt")
    assert public(leaf.partition("-----END CERTIFICATE-----\n")[2]) == public(master.text("authorities/kubernetes-ca.crt"))


def test_path_lengths_allow_the_next_ca_and_no_ca_below_it(master):
    list(master.run(["kubernetes"], until="trust"))
    found = {}
    for part in ("", ".next", ".cross"):
        certificate = x509.load_pem_x509_certificate(master.text(f"authorities/kubernetes-ca{part}.crt").encode())
        found[part] = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length
    assert found == {"": 1, ".next": 1, ".cross": 0}


def test_before_the_first_rollout_there_is_nothing_to_rotate(resolve, tmp_path):
    pki = resolve({"pki": {"directory": str(tmp_path / "none")}}, node=None)["pki"]
    with pytest.raises(CommandExecutionError, match="there is nothing to rotate"):
        rotation.advance(pki, ["kubernetes"], "trust")


# -- without overlap ----------------------------------------------------------------------------------------------------


def assert_exchanged(master, name, before):
    base, kind = half(name)
    assert public(master.text(f"{base}.key")) == public(master.text(f"{base}.{kind}")) != before
    assert material.make(master.pki) == {}
    handed = [path.read_text() for path in (master.root / "hosts").rglob(f"{os.path.basename(base)}.*")]
    assert handed and {public(one) for text in handed for one in parts(text)} == {public(master.text(f"{base}.{kind}"))}
    if name in SIGNS:
        assert is_signed(master.share(SIGNS[name]), master.text(f"{base}.{kind}"))


def parts(text):
    return [f"-----BEGIN {one}" for one in text.split("-----BEGIN ")[1:]]


@pytest.mark.parametrize("name", [*CAS, "service-account"])
@pytest.mark.parametrize("stands", [None, "trust", "sign", "drop"])
def test_without_overlap_nobody_trusts_what_anybody_had_before(master, name, stands):
    base, kind = half(name)
    if stands:
        list(master.run([name], until=stands) if stands != "drop" else itertools.islice(master.run([name]), 3))
    known = {public(one) for path in (master.root / "hosts").rglob("*") if path.is_file() for one in parts(path.read_text())}
    old = public(master.text(f"{base}.{kind}"))
    assert rotation.exchange(master.pki, [name]) == {name: {"old": stands, "new": "drop"}}
    material.make(master.pki)
    assert_exchanged(master, name, old)
    if stands != "trust":  # the public half of the next pair was handed out then, and its key never left the master
        assert public(master.text(f"{base}.{kind}")) not in known
    assert rotation.exchange(master.pki, [name]) == {}
    rotation.advance(master.pki, [name], "end")
    assert rotation.status(str(master.root)) == {}


@pytest.mark.parametrize("name", ["kubernetes", "service-account"])
@pytest.mark.parametrize("lost", ["key", "public"])
def test_a_pair_that_is_lost_is_exchanged_without_overlap(master, name, lost):
    base, kind = half(name)
    old = public(master.text(f"{base}.{kind}"))
    (master.root / f"{base}.{'key' if lost == 'key' else kind}").unlink()
    rotation.exchange(master.pki, [name])
    material.make(master.pki)
    assert_exchanged(master, name, old)


def test_a_stolen_pair_of_an_unfinished_exchange_is_replaced_once_more(master):
    file = "authorities/signer-ca.key"
    first = master.text(file)
    rotation.exchange(master.pki, ["signer"], stolen=["signer"])
    second = master.text(file)
    assert kept(master, file) == [first]
    assert rotation.exchange(master.pki, ["signer"], stolen=["signer"]) == {"signer": {"old": "drop", "new": "drop"}}
    assert master.text(file) not in (first, second)


def test_an_exchange_without_overlap_that_is_killed_anywhere_goes_on(master, kill, monkeypatch):
    old = public(master.text("authorities/kubernetes-ca.crt"))
    for at in range(1, 100):
        fresh(master)
        kill(at)
        try:
            done = rotation.exchange(master.pki, ["kubernetes"])
        except Killed:
            done = None
        monkeypatch.undo()
        if done:
            break
        if rotation.exchanged(str(master.root)):
            assert rotation.plan(master.pki, "kubernetes")["fault"].endswith("rotate_ca kubernetes overlap=False confirm=True`.")
            assert rotation.plan(master.pki, "signer", overlap=False)["names"] == ["signer", "kubernetes"]
        rotation.exchange(master.pki, ["kubernetes"])
        material.make(master.pki)
        assert_exchanged(master, "kubernetes", old)
    assert at > 8


def test_rotation_without_overlap_has_no_stages_and_needs_existing_keys(master):
    assert "leave it out" in rotation.plan(master.pki, "kubernetes", until="sign", overlap=False)["fault"]
    shutil.rmtree(master.root / "authorities")
    with pytest.raises(CommandExecutionError, match="there is nothing to replace"):
        rotation.exchange(master.pki, ["kubernetes"])


# -- what is kept, and put back ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["crt", "key"])
def test_a_renewed_leaf_is_kept_once(master, kind):
    name = f"hosts/controller-1/{PKI}/scheduler.{kind}"
    old = master.text(name)
    material.make(master.pki, force=True)
    assert master.text(name) != old
    assert kept(master, name) == [old]
    material.make(master.pki)
    assert kept(master, name) == [old]


def test_a_stolen_key_is_worth_nothing_when_its_ca_was_exchanged(master):
    rows = [row for row in master.pki["certificates"] if row["authority"] == "kubernetes"]
    leaves = [row[part] for row in rows for part in ("key", "path")]
    stolen = {Path(path).read_text() for path in leaves}
    list(master.run(["kubernetes"]))
    assert len(stolen) == len(leaves) > 10
    assert not stolen & {Path(path).read_text() for path in leaves}


def test_a_renewal_that_is_cut_off_anywhere_leaves_pairs_that_the_next_run_makes_fit(master, kill, monkeypatch):
    row = next(row for row in master.pki["certificates"] if row["path"].endswith("/scheduler.crt"))
    others = [path.name for path in Path(row["path"]).parent.iterdir()]  # that this walk passes over
    pki = {**master.pki, "certificates": [row], "by_hand": others}
    name = os.path.relpath(row["key"], master.root)
    old = Path(row["key"]).read_text()
    reasons = set()
    for at in range(1, 50):
        fresh(master)
        kill(at)
        try:
            done = material.make(pki, force=True)
        except Killed:
            done = None
        monkeypatch.undo()
        if done:
            break
        cut = Path(row["key"]).read_text()
        healed = material.make(pki)
        assert set(healed) <= {row["path"]}
        reasons |= {change.why for change in healed.values()}
        assert public(Path(row["key"]).read_text()) == public(Path(row["path"]).read_text())
        assert Path(row["key"]).read_text() == cut  # what is there already is not exchanged once more
        assert cut == old or kept(master, name) == [old]
    assert reasons == {"it does not belong to the key"}
    assert set(done) == {row["key"], row["path"]}


def test_bounded_archive_drops_its_oldest_file(tmp_path):
    path = tmp_path / "kubeconfig"
    for day in range(1, 8):
        path.write_text(f"of day {day}")
        archive.keep(str(tmp_path), str(path), name="admin/kubeconfig", stamp=f"2026110{day}T000000Z", most=5)
    found = archive.listed(str(tmp_path), "admin/kubeconfig")
    assert [Path(one).read_text() for one in found] == [f"of day {day}" for day in (7, 6, 5, 4, 3)]


def test_replaced_brought_file_is_archived_from_the_host_directory(resolve, tmp_path, authorities):
    layer = {"pki": {"directory": str(tmp_path / "pki"), "authorities": {"front-proxy": {"managed": False}}}}
    pki = resolve(ONE, layer, node=None)["pki"]
    brought = tmp_path / "pki/brought"
    brought.mkdir(parents=True)
    first = authorities["front-proxy"]
    client = first.issue("front-proxy-client")
    for name, text in {"ca.crt": first.crt, "client.crt": client.crt, "client.key": client.key}.items():
        (brought / f"front-proxy-{name}").write_text(text)
    material.make(pki)
    (brought / "front-proxy-ca.crt").write_text(authorities["etcd"].crt)
    material.make(pki)
    (path,) = archive.listed(str(tmp_path / "pki"))
    assert path.endswith(f"hosts/controller-1/{PKI}/front-proxy-ca.crt")
    assert Path(path).read_text() == first.crt


@pytest.mark.parametrize("name", ["authorities/kubernetes-ca.key", "shared/service-account.key", "shared/encryption-key1"])
def test_a_lost_key_is_restored_from_a_backup_that_fits(master, tmp_path, name):
    backup = tmp_path / "backup"
    shutil.copy(master.root / name, backup)
    (master.root / name).unlink()
    with pytest.raises(CommandExecutionError, match=f"{name} is lost .* k8s_archive.restore {master.root} {name}"):
        material.make(master.pki)
    (tmp_path / "wrong").write_text(master.text("authorities/etcd-ca.key"))
    with pytest.raises(CommandExecutionError, match="not an encryption key|does not belong to"):
        archive.restore(str(master.root), name, str(tmp_path / "wrong"))
    assert not (master.root / name).exists()
    assert archive.restore(str(master.root), name, str(backup)) == f"{master.root}/{name} was restored from {backup}."
    assert material.make(master.pki) == {}
    assert (master.root / name).stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("name", ["signer-ca.key", "service-account.key", "encryption-key1"])
def test_what_a_minion_has_a_share_of_is_restored_without_a_backup(master, name):
    place = next(path for path in master.root.glob(f"*/{name}"))
    text = place.read_text()
    place.unlink()
    with pytest.raises(CommandExecutionError, match=f"` from {master.root}/hosts/controller-1/{PKI}/{name}"):
        material.make(master.pki)
    archive.restore(str(master.root), str(place.relative_to(master.root)))
    assert place.read_text() == text
    assert material.make(master.pki) == {}


@pytest.mark.parametrize("name", CAS)
def test_a_lost_certificate_of_a_ca_is_never_signed_anew_and_comes_back_from_a_share(master, name):
    path = master.root / f"authorities/{name}-ca.crt"
    text = path.read_text()
    path.unlink()
    share = f"{master.root}/hosts/controller-1/{PKI}/{name}-ca.crt"
    for judge in (lambda: material.make(master.pki), lambda: material.differences(master.pki)):
        with pytest.raises(CommandExecutionError, match=f"{name}-ca.crt is lost .but {share} exists.* from {share}"):
            judge()
    assert not path.exists()
    archive.restore(str(master.root), f"authorities/{name}-ca.crt")
    assert path.read_text() == text
    assert material.make(master.pki) == {}


def test_a_bundle_of_a_rotation_is_no_source_for_a_lost_certificate(master):
    list(master.run(["kubernetes"], until="trust"))
    (master.root / "authorities/kubernetes-ca.crt").unlink()
    with pytest.raises(CommandExecutionError, match="kubernetes-ca.crt FILE`"):
        material.make(master.pki)


def test_a_first_run_cut_off_between_a_cas_key_and_its_certificate_goes_on(resolve, tmp_path, kill, monkeypatch):
    pki = resolve(ONE, {"pki": {"directory": str(tmp_path / "pki")}}, node=None)["pki"]
    kill(2)
    with pytest.raises(Killed):
        material.make(pki)
    monkeypatch.undo()
    assert [path.name for path in (tmp_path / "pki/authorities").glob("k*")] == ["kubernetes-ca.key"]
    material.make(pki)
    assert material.differences(pki) == {}


@pytest.mark.parametrize("name", ["authorities/signer-ca.key", "authorities/etcd-ca.crt", "shared/encryption-key1"])
@pytest.mark.parametrize("place", ["hosts", "kept/20260101T000000Z/hosts"])
def test_lost_file_is_detected_under_its_declared_name_and_in_the_archive(resolve, tmp_path, name, place):
    file = name.rpartition("/")[2]
    layer = {"pki": {"directory": str(tmp_path / "pki"), "files": {file: f"our-{file}"}}}
    pki = resolve(ONE, layer, node=None)["pki"]
    material.make(pki)
    for lost in (tmp_path / "pki").glob(f"{name.rpartition('.')[0]}.*" if "." in name else name):
        lost.unlink()
    (tmp_path / "pki" / place).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / "pki/hosts").rename(tmp_path / "pki" / place)
    with pytest.raises(CommandExecutionError, match=f"{place}/controller-1/{PKI}/our-.* exists"):
        material.make(pki)


def test_without_anything_that_fits_restore_says_so(master):
    (master.root / "authorities/kubernetes-ca.key").unlink()
    with pytest.raises(CommandExecutionError, match="this master has no matching copy"):
        archive.restore(str(master.root), "authorities/kubernetes-ca.key")


def test_a_pair_that_was_mixed_up_is_restored_from_what_is_kept(master):
    list(master.run(["kubernetes"]))
    old = kept(master, "authorities/kubernetes-ca.crt")[0]
    new = master.text("authorities/kubernetes-ca.key")
    (master.root / "authorities/kubernetes-ca.crt").write_text(old)  # by a careless hand
    with pytest.raises(CommandExecutionError, match="kubernetes-ca.key is not the key of .* from .*/kept/"):
        material.make(master.pki)
    archive.restore(str(master.root), "authorities/kubernetes-ca.key")
    assert new in kept(master, "authorities/kubernetes-ca.key")
    assert_right(master, "signer", master.text("authorities/signer-ca.crt"))


@pytest.mark.parametrize("name", ["hosts/controller-1/x", "../x", "authorities/../../x", "authorities/"])
def test_only_what_cannot_be_made_again_is_restored(master, name):
    with pytest.raises(Exception, match="expected authorities/NAME or shared/NAME"):
        archive.restore(str(master.root), name, "/etc/hostname")


@pytest.mark.slow
@pytest.mark.parametrize("text", [b"`step: sign`", b"step: [", b"\0", b"\xff", b"step: 2026-99-99", b"nonsense"])
def test_unreadable_stage_is_one_error_that_says_what_to_write(master, node, steps, text):
    list(master.run(["signer"], until="trust"))
    path = master.root / "authorities/signer-ca.rotation"
    path.write_bytes(text)
    said = f"{path}: expected a step (trust, sign, drop). Restore it from a backup, or replace its content by step: trust"
    assert rotation.plan(master.pki, "signer")["fault"] == said
    assert rotation.status(str(master.root)) == {"signer": said}
    managed = node.state("k8s_pki.managed", str(master.root), pki=master.pki)
    advanced = steps.attempt(AdvanceRotation("Advance", ["signer"], "sign"), {"pki": master.pki})
    for ret in (managed, advanced):
        assert (ret.result, ret.comment) == (False, said)
    path.write_text("step: trust")
    assert rotation.plan(master.pki, "signer")["steps"] == list(STEPS)


def test_restore_recreates_the_directory_and_keeps_line_breaks_in_keys(master, tmp_path):
    backup = tmp_path / "backup"
    backup.write_text(master.text("shared/encryption-key1") + "\n")
    shutil.rmtree(master.root / "shared")
    archive.restore(str(master.root), "shared/encryption-key1", str(backup))
    assert master.text("shared/encryption-key1") == backup.read_text()
    assert (master.root / "shared").stat().st_mode & 0o777 == 0o700
    backup.write_text("\n")
    with pytest.raises(CommandExecutionError, match="not an encryption key"):
        archive.restore(str(master.root), "shared/encryption-key1", str(backup))
    backup.write_text("c2VjcmV0")
    with pytest.raises(CommandExecutionError, match=f"{tmp_path}/none: there is no such directory. Mount it"):
        archive.restore(str(tmp_path / "none"), "shared/encryption-key1", str(backup))
