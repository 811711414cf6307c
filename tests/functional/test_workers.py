"""What a machine needs to join as a worker is made on the master, kept up to date there, and put in place by an SLS."""

import http.server
import stat
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from cryptography import x509
from cryptography.x509.oid import NameOID

from k8s_core.master.nodes.manual import PrepareWorker, RenewWorkers, WithdrawWorker
from k8s_core.master.pki import rotation, shares
from k8s_core.model.runs.request import WorkerArguments
from tests.support import calls

WORKER = {"name": "worker-1", "address": "10.8.0.201"}
FILES = [
    *("bootstrap.kubeconfig", "ca.crt", "client-ca.crt", "kube-proxy.service", "kube-proxy.yaml"),
    *("kubelet.crt", "kubelet.key", "kubelet.service", "kubelet.yaml"),
]


def prepare(name=WORKER["name"], address=WORKER["address"], server=""):
    return PrepareWorker("Prepare", WorkerArguments(name, address, server))


@pytest.fixture(scope="module")
def master(new_minion):
    return new_minion()


@pytest.fixture
def config(resolve, tmp_path):
    """Return a function: the configuration of the cluster, whose files are in a directory of this test."""
    return lambda *layers: resolve({"pki": {"directory": str(tmp_path / "pki")}}, *layers, node=None)


@pytest.fixture
def made(steps, master, config):
    """The certificates of a cluster, and the share of a worker."""
    cfg = config()
    assert master.state("k8s_pki.managed", name="pki", pki=cfg["pki"]).result
    assert steps.attempt(prepare(), cfg).result
    return Path(cfg["pki"]["directory"])


def certificate(made):
    return x509.load_pem_x509_certificate((made / "hosts/worker-1/kubernetes_worker/kubelet.crt").read_bytes())


def test_a_share_has_all_that_a_kubelet_needs_for_root_alone(steps, config, made):
    share = made / "hosts/worker-1/kubernetes_worker"
    assert sorted(path.name for path in share.iterdir()) == FILES
    assert {stat.S_IMODE(path.stat().st_mode) for path in share.iterdir()} == {0o600}
    assert {stat.S_IMODE(path.stat().st_mode) for path in (share, share.parent)} == {0o700}
    subject = {one.oid: one.value for one in certificate(made).subject}
    assert subject == {NameOID.COMMON_NAME: "system:node:worker-1", NameOID.ORGANIZATION_NAME: "system:nodes"}
    names = certificate(made).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [str(name.value) for name in names] == ["worker-1", "10.8.0.201"]
    authority = x509.load_pem_x509_certificate((made / "authorities/kubernetes-ca.crt").read_bytes())
    certificate(made).verify_directly_issued_by(authority)  # which pods trust, metrics-server among them
    kubeconfig = yaml.safe_load((share / "bootstrap.kubeconfig").read_text())
    assert kubeconfig["clusters"][0]["cluster"]["server"] == "https://10.8.0.101:6443"
    assert yaml.safe_load((share / "kubelet.yaml").read_text())["clusterDNS"] == ["10.32.0.10"]
    assert "--hostname-override=worker-1 --node-ip=10.8.0.201" in (share / "kubelet.service").read_text()
    quiet = steps.attempt(prepare(), config())
    assert (quiet.result, quiet.changes) == (True, {})


def test_a_worker_with_an_ipv6_address_gets_commands_that_a_shell_takes():
    said = shares.guide({"directory": "/pki"}, "worker-1", "fd00::9")
    assert "  scp /pki/hosts/worker-1/kubernetes_worker/* 'root@[fd00::9]:/etc/kubernetes/'\n" in said
    assert "  ssh root@fd00::9 install " in said


def test_change_to_an_unresolvable_server_is_reported_before_it_is_written(steps, config, made, testmode):
    file = made / "hosts/worker-1/kubernetes_worker/bootstrap.kubeconfig"
    before, server = file.read_text(), "https://127.0.0.1:6443"
    ret = steps.attempt(prepare(server=server), config(), testmode)
    assert ret.result is (None if testmode else True)
    assert ret.changes == {str(file): {"old": "not as declared", "new": "as declared"}}
    assert (file.read_text() == before) is testmode
    assert ret.warnings == []
    (said,) = steps.attempt(prepare(server="https://k8s.invalid"), config(), test=True).warnings
    assert said.startswith("The kubeconfig of worker-1 points to https://k8s.invalid, but k8s.invalid has no address")


def test_worker_certificate_and_ca_follow_those_of_the_controllers(master, config, made):
    before, pki = certificate(made), config()["pki"]
    assert master.state("k8s_pki.managed", name="pki", pki=pki).changes == {}
    assert master.state("k8s_pki.managed", name="pki", pki=pki, force=True).result
    after = certificate(made)
    assert after.serial_number != before.serial_number
    assert (after.subject, after.extensions[-1]) == (before.subject, before.extensions[-1])
    rotation.advance(pki, ["kubernetes"], "trust")
    assert master.state("k8s_pki.managed", name="pki", pki=pki).result
    assert (made / "hosts/worker-1/kubernetes_worker/ca.crt").read_text().count("BEGIN CERTIFICATE") == 2
    trusted = (made / "hosts/worker-1/kubernetes_worker/client-ca.crt").read_text()
    rotation.advance(pki, ["kubernetes"], "sign")
    assert master.state("k8s_pki.managed", name="pki", pki=pki).result
    assert (made / "hosts/worker-1/kubernetes_worker/client-ca.crt").read_text() != trusted, "so the kubelet drops its former one"


@pytest.mark.parametrize(
    ("worker", "says"),
    [
        ({"name": "../controller-1"}, "'../controller-1' cannot be the name of a Node"),
        ({"address": "worker-1"}, "worker-1: 'worker-1' is not an IP address."),
        ({"server": "k8s.example.com:6443"}, "https://"),
    ],
)
def test_what_is_no_node_gets_nothing(steps, config, made, helpers, worker, says):
    before = helpers.tree(made)
    ret = steps.attempt(prepare(**worker), config())
    assert ret.result is False
    assert says in ret.comment
    assert helpers.tree(made) == before


@pytest.mark.parametrize(
    ("layer", "says"),
    [
        ({}, "There is no cluster yet for worker-1 to join."),
        ({"pki": {"authorities": {"kubernetes": {"managed": False}}}}, "the master lacks this CA's key"),
    ],
)
def test_missing_signing_ca_is_one_clear_error(steps, config, layer, says):
    ret = steps.attempt(prepare(), config(layer))
    assert ret.result is False
    assert says in ret.comment


def worker_at(address, new_minion, made, **options):
    """Return a minion with the files of worker-1 in its pillar."""
    share = made / "hosts/worker-1/kubernetes_worker"
    pillar = {"kubernetes_worker": {path.name: path.read_text() for path in share.iterdir()}}
    worker = new_minion(pillar=pillar, name="worker-1", **options)
    worker.fake("network.ip_addrs", return_value=[address])
    return worker


def test_second_machine_with_the_id_of_a_worker_starts_no_kubelet(new_minion, made):
    (refusal,), errors = worker_at("10.8.0.222", new_minion, made, synced=False).low("kubernetes_controller.worker")
    assert errors == []
    assert refusal["comment"].startswith("The files of worker-1 are for a machine with the address 10.8.0.201, which this one")


def test_a_worker_that_is_a_minion_gets_the_files_of_its_pillar(new_minion, made):
    chunks, errors = worker_at(WORKER["address"], new_minion, made, synced=False).low("kubernetes_controller.worker")
    assert errors == []
    files = {chunk["name"]: chunk["context"]["file_name"] for chunk in chunks if chunk["fun"] == "managed"}
    assert sorted(name.rpartition("/")[2] for name in files) == FILES
    assert files["/etc/systemd/system/kubelet.service"] == "kubelet.service"
    assert [chunk["name"] for chunk in chunks if chunk["state"] == "service"] == ["kubelet.service", "kube-proxy.service"]


@pytest.mark.parametrize(
    ("present", "answering", "stays"),
    [
        ("https://10.8.0.101:6443", ["10.8.0.101"], False),  # the same
        ("https://[fd00::1]:6443", ["fd00::1"], True),
        ("https://old.example.com:443", ["old.example.com"], True),
        ("https://old.example.com:443", ["old.example.com", "10.8.0.101"], False),
        ("https://old.example.com:443", [], False),  # the control plane is down, or moved already
        (None, [], False),  # it joins
    ],
)
def test_a_worker_that_is_served_is_not_led_to_where_nobody_answers(new_minion, made, present, answering, stays):
    worker = worker_at(WORKER["address"], new_minion, made)
    worker.fake("file.file_exists", return_value=bool(present))
    worker.fake("file.read", return_value=f"clusters:\n- cluster:\n    server: {present}\n  name: kubernetes\n")
    worker.fake("network.connect", lambda host, port, **kw: {"result": host in answering, "comment": "Unable to connect"})
    chunks, errors = worker.low("kubernetes_controller.worker")
    assert errors == []
    assert [chunk["state"] for chunk in chunks if chunk["state"] != "file"] == (
        ["test"] if stays else ["service", "cmd", "service", "cmd"]
    )
    if stays:
        (refusal,) = chunks
        assert refusal["comment"].startswith(
            "The new files point to 10.8.0.101:6443, but nothing responds there (Unable to connect)."
        )


def test_the_files_of_a_worker_are_kept_and_removed(apply_step, config, made, testmode):
    share = made / "hosts/worker-1/kubernetes_worker"
    ret = apply_step(testmode, WithdrawWorker("Withdraw", "worker-1"), config())
    assert ret.changes == {str(share / name): {"old": "handed out", "new": "removed"} for name in FILES}
    kept = list(made.glob("kept/*/hosts/worker-1/kubernetes_worker/*"))
    assert sorted(path.name for path in (share.iterdir() if testmode else kept)) == FILES
    assert not (kept if testmode else list(share.iterdir()))


def test_kubelets_tell_pods_the_declared_address_of_dns(steps, config, made):
    assert steps.attempt(prepare(), config({"cluster": {"dns_ip": "169.254.20.10"}})).result
    assert yaml.safe_load((made / "hosts/worker-1/kubernetes_worker/kubelet.yaml").read_text())["clusterDNS"] == ["169.254.20.10"]


@pytest.fixture
def kubelet(steps, master, minions, config, made, https_server, authorities):
    """
    A worker on the loopback, whose certificate the master has renewed since. Returns a function that lets it serve a pair, by
    default the master's present one, as Salt does if it is a minion.
    """
    share = made / "hosts/worker-1/kubernetes_worker"
    assert steps.attempt(prepare(address="127.0.0.1"), config()).result

    def serve(pair=None):
        pair = pair or SimpleNamespace(crt=(share / "kubelet.crt").read_text(), key=(share / "kubelet.key").read_text())
        handler = type("Kubelet", (http.server.BaseHTTPRequestHandler,), {})
        (share / "kubelet.yaml").write_text(f"port: {https_server(handler, pair, authorities['kubernetes'], required=False)}")

    minions.functions["state.sls"] = lambda *_, **__: serve()
    minions.functions["k8s_controller.kubelets"] = lambda _, places: calls.run(master.modules, "k8s_controller.kubelets", places)
    serve()
    assert master.state("k8s_pki.managed", name="pki", pki=config()["pki"], force=True).result
    return serve


def test_a_renewed_certificate_reaches_a_worker_that_is_a_minion(apply_step, minions, config, kubelet, testmode):
    minions.keys["minions"].append("worker-1")
    ret = apply_step(testmode, RenewWorkers(), config())
    assert (ret.result, ret.warnings) == (None if testmode else True, [])
    assert ret.changes == {"worker-1": {"old": "former certificate", "new": "renewed certificate"}}


def test_any_other_worker_is_named_until_it_has_its_certificate(steps, config, made, kubelet):
    ret = steps.attempt(RenewWorkers(), config())
    (said,) = ret.warnings
    assert (ret.result, ret.changes) == (True, {})
    assert said.startswith("These workers still use an old certificate: worker-1.")
    assert said.endswith(f"scp {made}/hosts/worker-1/kubernetes_worker/kubelet.{{crt,key}} root@127.0.0.1:/etc/kubernetes/")
    kubelet()
    assert steps.attempt(RenewWorkers(), config()).warnings == []


def test_renewal_skips_a_self_managed_kubelet_and_names_a_silent_one(steps, config, made, kubelet, new_authority):
    kubelet(new_authority("another"))
    assert steps.attempt(RenewWorkers(), config()).warnings == []
    (made / "hosts/worker-1/kubernetes_worker/kubelet.yaml").write_text("port: 1")
    ret = steps.attempt(RenewWorkers(), config())
    assert ret.result
    assert ret.warnings[0].startswith("The kubelet of worker-1 did not respond")
