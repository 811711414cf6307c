"""
The formula on a real salt-master and a minion of it, both on the loopback (pytest-salt-factories).

What is applied here touches nothing but the pytest directory: certificates on the master, and phases that only look.
"""

import base64
import datetime
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from tests.support import TIMEOUT_S

MINION = "controller-1"
DEPLOY, PKI = ("kubernetes_controller.orchestrate.deploy", "kubernetes_controller.orchestrate.pki")
UNKNOWABLE = "no modules of this version of the formula. They are synced by the first real run, or now by"
SURVEY = "Survey the controllers"
pytestmark = pytest.mark.xdist_group("master and minion")  # one master for all of them


@pytest.fixture(scope="module")
def directory(tmp_path_factory, helpers):
    directory = tmp_path_factory.mktemp("salted")
    for name in ("formula", "pillar", "pki"):
        (directory / name).mkdir()
    # Links: a file root as wide as the checkout would make Salt walk all that lies in it.
    for part in ("kubernetes_controller", "_utils", "_modules", "_states", "_pillar", "_runners"):
        (directory / "formula" / part).symlink_to(helpers.root / part)
    (directory / "pillar/top.sls").write_text(yaml.safe_dump({"base": {"*": ["declared"]}}))
    return directory


@pytest.fixture(scope="module")
def master(salt_factories, directory):
    overrides = {
        "file_roots": {"base": [str(directory / "formula")]},
        "pillar_roots": {"base": [str(directory / "pillar")]},
        "runner_dirs": [str(directory / "formula/_runners")],
        "ext_pillar": [{"file_tree": {"root_dir": str(directory / "pki"), "keep_newline": True}}],
    }
    master = salt_factories.salt_master_daemon("salt-master", overrides=overrides)
    with master.started():
        yield master


@pytest.fixture(scope="module")
def _salted(master, directory, new_salted):
    """A minion that was never synced: it may not do so by itself when it starts."""
    (directory / "pillar/declared.sls").write_text("#!yaml\n{}\n")
    minion = master.salt_minion_daemon(MINION, overrides={"enable_fqdns_grains": False, "enable_gpu_grains": False})
    with minion.started():
        yield new_salted(master, directory)


@pytest.fixture
def salted(_salted):
    _salted.pillar(_salted.declared)
    return _salted


def said(states):
    """Return the comments of all states, and the names, as test runs put the sentence there."""
    return " ".join(" ".join(f"{state['name']} {state['comment']}" for state in states.values()).split())


# -- nothing is made, and nothing is synced yet ------------------------------------------------------------------------


def test_first_orchestration_syncs_the_master_and_lists_its_steps(salted):
    salted.pillar({**salted.declared, "controllers": {"controller-9": "10.8.0.109"}})
    states, status = salted.orchestrate("kubernetes_controller.orchestrate.controllers")
    assert any(state["changes"] for name, state in states.items() if name.startswith("The core of"))
    assert (status, states[SURVEY]["result"]) == (1, False)
    assert "controllers:controller-9" in states[SURVEY]["comment"]
    (record,) = salted.records()
    assert (record["result"], [step["name"] for step in record["steps"]]) == ("failed", [SURVEY])


BAD = {
    "no pillar": (
        None,
        "Pillar has no key `kubernetes_controller` for the master's own minion id",
    ),
    "no controllers": (
        {"interface": "lo"},
        "kubernetes_controller:controllers: empty. List each controller as `minion-id: address`.",
    ),
    "an unknown key": (
        {"controllers": {MINION: "10.8.0.101"}, "interfase": "lo"},
        "kubernetes_controller:interfase: no such key (nearest: interface).",
    ),
}


@pytest.mark.parametrize(
    ("kind", "sls", "mode"),
    [  # every pair of values occurs
        (kind, sls, ["test=True"] if (row + column) % 2 else [])
        for row, kind in enumerate(BAD)
        for column, sls in enumerate([DEPLOY, PKI])
    ],
)
def test_incomplete_pillar_of_the_master_is_one_error(salted, helpers, kind, sls, mode):
    declared, sentence = BAD[kind]
    salted.pillar(declared)
    states, status = salted.orchestrate(sls, *mode)
    if mode and UNKNOWABLE in said(states):  # the master was not synced either
        assert not any(state["changes"] for state in states.values())
    else:
        assert status != 0
        assert said(states).count(sentence) == 1, said(states)
    assert helpers.tree(salted.pki) == {}


def test_dry_run_of_the_rollout_names_the_unsynced_minion(salted, helpers):
    salted.orchestrate(PKI, "test=True")
    states, _ = salted.orchestrate(DEPLOY, "test=True")
    assert states[SURVEY]["result"] is None
    assert f"\n  Next: salt -L {MINION} saltutil.sync_all\n" in states[SURVEY]["comment"]
    assert helpers.tree(salted.pki) == {}
    assert salted.functions() == []


def test_dry_run_on_an_unsynced_minion_names_the_sync_command(salted):
    states = salted.apply("kubernetes_controller.encryption", "test=True")
    assert f"{UNKNOWABLE} `salt {MINION} saltutil.sync_all`" in said(states)
    assert not any(state["changes"] for state in states.values())
    assert salted.functions() == []


def test_state_apply_syncs_the_modules_and_uses_them_in_the_same_run(salted):
    sls = "kubernetes_controller.encryption"
    states = salted.apply(sls)
    assert all(state["result"] for state in states.values()), said(states)
    assert f"{sls} is applied with the synced modules" in states
    assert "k8s_config.load" in salted.functions()
    again = salted.apply(sls)
    assert list(again) == ["All stored objects are encrypted with the current key"]
    assert not any(state["changes"] for state in again.values())


# -- certificates -------------------------------------------------------------------------------------------------------

CERTIFICATES = "Issue the certificates"


@pytest.fixture(scope="module")
def _synced(_salted):
    _salted.pillar(_salted.declared)
    _salted.orchestrate(PKI, "pillar={kubernetes_controller: {controllers: null}}")


@pytest.fixture
def synced(_synced, salted):
    """The master has the modules and states of the formula, as after its first run."""
    return salted


def test_a_test_run_says_what_would_be_made_and_makes_nothing(synced, helpers):
    states, status = synced.orchestrate(PKI, "test=True")
    assert status == 0
    assert states[CERTIFICATES]["result"] is None
    assert str(synced.pki / "authorities/kubernetes-ca.key") in states[CERTIFICATES]["changes"]
    assert helpers.tree(synced.pki) == {}


def test_certificates_are_made_once(synced, helpers):
    states, status = synced.orchestrate(PKI)
    assert status == 0, said(states)
    assert states[CERTIFICATES]["result"] is True
    made = helpers.tree(synced.pki)
    assert set(states[CERTIFICATES]["changes"]) <= {str(synced.pki), *made}
    for mode in ([], ["test=True"]):
        again, status = synced.orchestrate(PKI, *mode)
        assert (status, again[CERTIFICATES]["result"], again[CERTIFICATES]["changes"]) == (0, True, {}), said(again)
        assert helpers.tree(synced.pki) == made


def test_named_cluster_has_its_own_files_which_its_minion_gets_by_a_link(synced):
    """The other one names a controller that does not exist, and has a fault."""
    own = {**synced.declared, "pki": {"directory": f"{synced.directory}/a", "file_tree": str(synced.pki)}}
    own |= {"rollout": {"record_dir": f"{synced.directory}/records-a"}}
    other = {"controllers": {"x": "127.0.0.2"}, "a": 1, "rollout": {"record_dir": f"{synced.directory}/records-b"}}
    named = {"a": {"kubernetes_controller": own}, "b": {"kubernetes_controller": other}}
    of_master, of_minion = (
        json.dumps(one) for one in ({"kubernetes_controller_clusters": named}, {"kubernetes_controller": own})
    )
    text = f"#!jinja|yaml\n{{% if grains.get('id') == '{MINION}' %}}\n{of_minion}\n{{% else %}}\n{of_master}\n{{% endif %}}\n"
    (synced.directory / "pillar/declared.sls").write_text(text)
    shutil.rmtree(synced.pki / "hosts", ignore_errors=True)
    states, status = synced.orchestrate(PKI, "pillar={kubernetes_controller_cluster: a}")
    assert status == 0, said(states)
    assert (synced.pki / f"hosts/{MINION}").resolve() == synced.directory / f"a/hosts/{MINION}"
    assert f"Delivered to {MINION}." in said(states)
    for words, sentence in (((), "This master has a, b: add `cluster=a`"), (("b",), "kubernetes_controller:a: no such key")):
        refused = synced.run("k8s_rollout.plan", *words)
        assert refused.returncode == 1
        assert sentence in refused.stdout
    synced.run("k8s_rollout.plan", "a")
    assert [record["test"] for record in synced.records("records-a")] == [False, True]
    synced.pillar(synced.declared)
    assert f"{MINION} belongs to another cluster" in said(synced.orchestrate(PKI)[0])
    shutil.rmtree(synced.directory / "a")  # as the error advises. Later tests need the minion again
    states, status = synced.orchestrate(PKI)
    assert status == 0, said(states)


# -- the runner's answers, as the shell sees them ------------------------------------------------------------------------


def test_a_refused_plan_and_a_page_have_the_exit_status_that_their_docs_name(synced, helpers):
    """A plan with changes (2) or without (0) is tried on nodes: a minion here may have no systemd, and is refused then."""
    records = synced.directory / "records"
    synced.pillar({**synced.declared, "rollout": {"record_dir": str(records)}})
    made = helpers.tree(synced.pki)
    plan, page = synced.run("k8s_rollout.plan"), synced.run("k8s_rollout.report")
    assert "Nothing was changed" in plan.stderr  # as --out=json has the other one
    assert page.returncode == 0
    assert f"{records}/rollout-" in page.stdout
    assert len(list(records.glob("rollout-*.html"))) == 1
    assert synced.run("k8s_rollout.report", "none").returncode == 1
    synced.pillar({**synced.declared, "rollout": {"record_dir": str(records)}, "interfase": "lo"})
    refused = synced.run("k8s_rollout.plan")
    assert refused.returncode == 1
    assert "kubernetes_controller:interfase: no such key (nearest: interface)." in refused.stdout
    assert helpers.tree(synced.pki) == made


def test_a_release_is_pinned_in_a_file_of_the_pillar_and_refused_pins_leave_it(synced, mirror):
    base, path = mirror.row("x", "/")["source"].rpartition("/")[0], synced.directory / "pillar/pins.sls"
    places = {"binaries": {"mirror": base}, "etcd": {"managed": True, "mirror": base}, "rollout": {"ignore": []}}
    synced.pillar({**synced.declared, **places})
    names = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")
    for name in names:
        mirror.files |= {f"/v1.37.1/bin/linux/{arch}/{name}.sha256": b"a" * 64 for arch in ("amd64", "arm64")}
    done = synced.run("k8s_release.pin", "1.37.1", f"path={path}", "verify=False")
    assert done.returncode == 0, done
    pins = yaml.safe_load(path.read_text())["kubernetes_controller"]["binaries"]["checksums"]
    assert [set(pins[name].values()) for name in names] == [{f"sha256:{'a' * 64}"}] * 4
    before = path.read_text()
    refused = synced.run("k8s_release.pin", "1.37.2", f"path={path}", "verify=False")
    assert refused.returncode == 1
    assert "1.37.2/bin/linux" in refused.stdout and "404" in refused.stdout
    assert path.read_text() == before


def test_an_emergency_kubeconfig_needs_the_master_alone(synced):
    done = synced.run("k8s_rollout.emergency_kubeconfig")
    path = synced.pki / "admin/emergency"
    assert (done.returncode, done.stdout.strip()) == (0, str(path)), done
    assert "RBAC does not limit it" in done.stderr
    assert path.stat().st_mode & 0o777 == 0o600
    pair = yaml.safe_load(path.read_text())["users"][0]["user"]
    certificate = x509.load_pem_x509_certificate(base64.b64decode(pair["client-certificate-data"]))
    assert certificate.subject.rfc4514_string() == "CN=kubernetes-emergency,O=system:masters"
    lasts = certificate.not_valid_after_utc - datetime.datetime.now(datetime.timezone.utc)
    assert datetime.timedelta(hours=23) < lasts <= datetime.timedelta(days=1)
    assert list(path.parent.glob("tmp*")) == []


def test_a_master_without_a_checkout_gets_the_runner_by_the_command_of_the_docs(master, directory, tmp_path, helpers):
    """As with gitfs: nothing lies beside the runner, which needs the core all the same."""
    shutil.rmtree(directory / "records", ignore_errors=True)
    own = {"runner_dirs": [], "extension_modules": str(tmp_path / "extmods")}
    config = {**yaml.safe_load(Path(master.config_file).read_text()), **own}
    (tmp_path / "master").write_text(yaml.safe_dump(config))
    (command,) = re.findall(r"^salt-run (saltutil\..+)", (helpers.root / "docs/install.md").read_text(), re.MULTILINE)
    for words in (command, "k8s_rollout.last"):
        done = subprocess.run(
            ["salt-run", "-c", tmp_path, *words.split()], capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
    assert "last.json" in done.stdout, done


def test_stored_pillar_keys_steer_nothing_but_passed_ones_do(synced, helpers):
    synced.orchestrate(PKI)
    stored = {"kubernetes_controller": synced.declared, "force": True, "confirm": True, "overlap": "never", "rollout": {}}
    (synced.directory / "pillar/declared.sls").write_text(f"#!yaml\n{yaml.safe_dump(stored)}")
    states, status = synced.orchestrate(PKI, "test=True")
    assert status == 0, said(states)
    states, status = synced.orchestrate(PKI, "test=True", "pillar={overlap: sometimes}")
    assert (status, "overlap: " in said(states)) == (1, True), said(states)
    before = helpers.tree(synced.pki)
    states, status = synced.orchestrate("kubernetes_controller.orchestrate.rotate_ca", "pillar={authority: etcd, overlap: false}")
    assert (status, "confirm=True" in said(states)) == (1, True)
    assert helpers.tree(synced.pki) == before


def test_renewal_before_the_first_deploy_is_refused_and_issues_nothing(synced, helpers):
    before = helpers.tree(synced.pki)
    states, status = synced.orchestrate("kubernetes_controller.orchestrate.renew", "pillar={force: true}")
    assert (status, "There is no cluster to renew yet" in said(states)) == (1, True), said(states)
    assert helpers.tree(synced.pki) == before


@pytest.mark.parametrize(("pillar", "argument"), [("{confirm: n}", "confirm"), ("{rollout: {adopt: true}}", "pillar")])
def test_state_orchestrate_checks_its_arguments(synced, pillar, argument):
    states, status = synced.orchestrate(PKI, f"pillar={pillar}")
    ((_, state),) = states.items()
    assert (status, state["comment"].partition(":")[0]) == (1, argument)


@pytest.mark.parametrize("words", [["deploy", "tset=True"], ["evict", "controller-4", "controller-5"], ["restore"]])
def test_salt_run_exits_with_1_after_a_wrong_argument(synced, words):
    done = synced.run(f"k8s_rollout.{words[0]}", *words[1:])
    assert (done.returncode, "Nothing was started" in done.stdout) == (1, True)
