"""Certificates are judged by real ones."""

import contextlib
import datetime
import http.server
import json
import subprocess
import textwrap

import pytest
import yaml
from salt.exceptions import CommandExecutionError

from k8s_core.model.pki import pem
from k8s_core.system import https
from k8s_core.system.pki import expiry
from k8s_core.system.pki import kubeconfig as pki_kubeconfig

SANS = ["controller-1", "10.8.0.101", "fd00::1", "*.example.com"]


@pytest.fixture(scope="module")
def made(authorities, new_authority):
    """What the table below calls by name."""
    ca, other = authorities["kubernetes"], authorities["etcd"]
    between = new_authority("between", ca)
    expired = new_authority("expired-ca", days=(-20, -10))
    things = {
        "good": ca.issue("good", ["serverAuth"], SANS),
        "plain": ca.issue("plain", usage=()),
        "expired": ca.issue("expired", days=(-10, -2)),
        "future": ca.issue("future", days=(2, 10)),
        "foreign": other.issue("foreign"),
        "below": between.issue("below", ["serverAuth"]),
        "of_expired": expired.issue("of_expired"),
    }
    texts = {"garbage": "garbage", "empty": "", "ca": ca.crt, "other_ca": other.crt, "both_ca": other.crt + ca.crt}
    texts |= {"expired_ca": expired.crt, "between": between.crt}
    for name, pair in things.items():
        texts |= {name: pair.crt, f"{name}_key": pair.key}
    texts["chain"] = texts["below"] + between.crt
    texts["cut_key"] = texts["good_key"][:60]
    return texts


@pytest.mark.parametrize(
    ("certificate", "asked", "says"),
    [
        ("good", {"key": "good_key", "authority": "ca", "usage": "serverAuth", "sans": SANS[:3]}, None),
        ("good", {"sans": ["CONTROLLER-1", "", "a.example.com"]}, None),
        ("good", {"authority": "both_ca"}, None),
        ("plain", {"usage": "serverAuth"}, None),
        ("chain", {"authority": "ca", "usage": "serverAuth"}, None),
        ("good", {"key": "plain_key"}, "the key belongs to another certificate"),
        ("good", {"key": "garbage"}, "its key is not a usable private key (ValueError)"),
        ("good", {"key": "cut_key"}, "its key is not a usable private key"),
        ("good", {"key": "ca"}, "its key is not a usable private key"),
        ("good", {"authority": "other_ca"}, "no CA that it is used with has signed it (issuer CN=kubernetes-ca; CA CN=etcd-ca)"),
        ("foreign", {"authority": "ca"}, "no CA that it is used with has signed it"),
        ("below", {"authority": "ca"}, "no CA that it is used with has signed it"),
        ("good", {"authority": "garbage"}, "its CA file is not a PEM certificate"),
        ("of_expired", {"authority": "expired_ca"}, "expired"),
        ("good", {"usage": "clientAuth"}, "its extended key usage does not include clientAuth"),
        (
            "good",
            {"sans": ["10.8.0.102"]},
            "it is not valid for 10.8.0.102 (it has controller-1, *.example.com, 10.8.0.101, fd00::1)",
        ),
        ("good", {"sans": ["a.b.example.com"]}, "it is not valid for a.b.example.com"),
        ("plain", {"sans": ["controller-1"]}, "it is not valid for controller-1 (it has no names)"),
        ("garbage", {}, "it is not a PEM certificate"),
        ("empty", {}, "it is not a PEM certificate"),
        ("good_key", {}, "it is not a PEM certificate"),
    ],
)
def test_a_certificate_is_judged_for_its_use(made, certificate, asked, says):
    asked = {name: made[value] if name in ("key", "authority") else value for name, value in asked.items()}
    found = pem.problems(made[certificate], **asked)
    if says is None:
        assert found == []
    else:
        assert len(found) == 1, found
        assert says in found[0]


@pytest.mark.parametrize(("name", "says"), [("expired", "it expired on "), ("future", "it is not valid before ")])
def test_dates_are_judged_in_utc_at_the_moment_asked_for(made, name, says):
    (found,) = pem.problems(made[name])
    assert says in found
    assert found.removesuffix(" (is the clock right?)").endswith("UTC")
    then = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=-5 if name == "expired" else 5)
    assert pem.problems(made[name], now=then) == []


def test_all_faults_of_a_certificate_are_reported_at_once(made):
    found = pem.problems(
        made["expired"], key=made["good_key"], authority=made["other_ca"], usage="serverAuth", sans=["x", "10.0.0.1"]
    )
    assert len(found) == 6, found


@pytest.mark.parametrize(
    ("name", "passes"), [("apiserver", True), ("controller-manager-server", False), ("scheduler-server", False)]
)
def test_only_the_api_servers_own_pair_passes_as_the_api_server(resolve, authorities, tmp_path, https_server, name, passes):
    """Clients of the API server verify by the cluster's CA and the name or address that they ask at."""
    rows = {row["name"]: row for row in resolve(node=None)["pki"]["certificates"] if row["minion"] == "controller-1"}
    authority = authorities[rows[name]["authority"]]
    pair = authority.issue(rows[name]["common_name"], rows[name]["usage"], names(rows[name]))
    port = https_server(http.server.SimpleHTTPRequestHandler, pair, authority, required=False)
    (tmp_path / "ca.crt").write_text(authorities["kubernetes"].crt)
    for at in ("127.0.0.1", "localhost"):
        with contextlib.nullcontext() if passes else pytest.raises(https.NoAnswer, match="certificate verify failed"):
            https.request(at, port, "/", str(tmp_path / "ca.crt"))
    assert bool(set(names(rows[name])) & set(names(rows["apiserver"]))) is passes


def names(row):
    return [san.partition(":")[2] for san in row["sans"]]


def test_a_key_is_never_part_of_an_answer(made):
    answers = [pem.problems(made["good"], key=made[name]) for name in ("plain_key", "cut_key")]
    answers.append(pem.key_problem(made["cut_key"]))
    body = made["good_key"].splitlines()[1]
    assert body[:12] not in str(answers)


def test_an_encrypted_key_is_not_usable(made):
    from cryptography.hazmat.primitives import serialization as s

    key = s.load_pem_private_key(made["good_key"].encode(), None)
    locked = key.private_bytes(s.Encoding.PEM, s.PrivateFormat.PKCS8, s.BestAvailableEncryption(b"x")).decode()
    assert pem.key_problem(locked) == "not a usable private key (TypeError)"
    assert pem.key_problem(made["good_key"]) is None


def test_a_key_as_openssl_writes_it_with_its_curve_in_front_is_usable(made):
    from cryptography.hazmat.primitives import serialization as s

    key = s.load_pem_private_key(made["good_key"].encode(), None)
    text = key.private_bytes(s.Encoding.PEM, s.PrivateFormat.TraditionalOpenSSL, s.NoEncryption()).decode()
    text = f"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{text}"
    assert pem.problems(made["good"], key=text) == []
    assert pem.public_keys(text) == pem.public_keys(made["good"])


def test_a_certificate_is_described_in_one_line(made):
    described = pem.describe(made["chain"])
    assert described.startswith("CN=below, serial ")
    assert "\n" not in described
    with pytest.raises(CommandExecutionError, match="not a PEM certificate"):
        pem.describe(made["garbage"])


def test_expiry_of_every_certificate_in_a_directory_is_listed(made, tmp_path):
    pair = [made["ca"], made["good"], made["good_key"]]
    kubeconfig = pki_kubeconfig.render("https://10.8.0.101:6443", "kubernetes", "me", *pair)
    texts = {"tls.crt": made["good"], "bundle.crt": made["both_ca"] + made["expired"], "kubeconfig": kubeconfig}
    for name, text in {**texts, "tls.key": made["good_key"], "start": "#!/bin/sh"}.items():
        (tmp_path / name).write_text(text)
    found = expiry.ends(str(tmp_path))
    assert list(found) == ["bundle.crt", "kubeconfig", "tls.crt"]
    assert (found["tls.crt"]["days"], found["tls.crt"]["subject"]) == (364, "CN=good")
    assert expiry.describe(found["tls.crt"]).startswith("364 days, until 20")
    assert found["kubeconfig"] == found["tls.crt"]
    assert found["bundle.crt"]["days"] < 0
    assert list(expiry.ends(str(tmp_path), within_days=30)) == ["bundle.crt"]


@pytest.mark.parametrize(("left", "days"), [(1.5, 1), (0.5, 0), (-0.1, -1), (-1.5, -1), (-2.5, -2)])
def test_expiry_is_shown_in_whole_days_or_as_a_past_date(authorities, tmp_path, left, days):
    (tmp_path / "tls.crt").write_text(authorities["etcd"].issue("a", days=(-9, left)).crt)
    (facts,) = expiry.ends(str(tmp_path)).values()
    assert facts["days"] == days
    assert expiry.describe(facts) == (f"{days} days, until " if days >= 0 else "expired on ") + f"{facts['until']} (CN=a)"


def test_a_certificate_inside_a_structured_file_makes_it_no_certificate_file(made, tmp_path):
    document = {"jwt": [{"issuer": {"certificateAuthority": made["ca"]}}]}
    for name, text in {"a.yaml": yaml.safe_dump(document), "a.json": json.dumps(document)}.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "b.yaml").write_text("jwt:\n- issuer:\n    certificateAuthority: |\n" + textwrap.indent(made["ca"], " " * 6))
    (tmp_path / "tls.crt").write_text(f"\n# of the provider\nsubject=CN=good\n{made['good']}")
    assert list(expiry.ends(str(tmp_path))) == ["tls.crt"]


@pytest.mark.parametrize("within_days", [None, 30])
def test_unreadable_certificate_is_listed_beside_the_others(made, tmp_path, within_days):
    (tmp_path / "broken.crt").write_text("-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n")
    (tmp_path / "tls.crt").write_text(made["expired"])
    found = expiry.ends(str(tmp_path), within_days)
    assert list(found) == ["broken.crt", "tls.crt"]
    assert expiry.describe(found["broken.crt"]) == "no certificate that can be read"


def test_renewed_ca_counts_beside_its_expired_copy(new_authority, monkeypatch):
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    monkeypatch.setattr(ec, "generate_private_key", lambda curve: key)
    expired, renewed = new_authority("ca", days=(-20, -10)), new_authority("ca")
    leaf = renewed.issue("leaf").crt
    assert pem.problems(leaf, authority=expired.crt + renewed.crt) == []
    (said,) = pem.problems(leaf, authority=expired.crt)
    assert said.startswith("the CA that signed it expired on ")


def test_key_on_an_unsupported_curve_is_reported_without_a_traceback(made, tmp_path):
    key, certificate = tmp_path / "x.key", tmp_path / "x.crt"
    words = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:secp224k1", "-nodes"]
    subprocess.run([*words, "-keyout", key, "-out", certificate, "-subj", "/CN=x"], check=True, capture_output=True)
    text = certificate.read_text()
    assert "its key is of a kind that nothing here can read" in pem.problems(text)[0]
    assert pem.problems(made["good"], key=key.read_text()) == ["its key is not a usable private key (UnsupportedAlgorithm)"]
    assert len(pem.problems(made["good"], authority=text)) == 1
    for function in (pem.public_keys, pem.authorities):
        assert function(text) == []
    assert pem.signed_by(made["good"], [text]) is None
