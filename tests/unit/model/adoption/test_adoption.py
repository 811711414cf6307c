"""From what controllers report of another installer's control plane to a pillar, and to the files on the master."""

import copy
import json
import runpy
import types
from pathlib import Path

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.operations import takeover
from k8s_core.master.adoption import predecessors
from k8s_core.master.report import adoption as report
from k8s_core.model.adoption import inspection, proposal
from k8s_core.model.config import resolve
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.sections import TABLE
from tests.support import ROOT
from tests.support.nodes import ansible_role
from tests.support.nodes.foreign import SECRET

API, MANAGER, SCHEDULER = "kube-apiserver", "kube-controller-manager", "kube-scheduler"
DEFAULTS = TABLE.completed(yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text()))
NODES = [types.SimpleNamespace(name=f"controller-{number}", address=f"10.8.0.10{number}") for number in (1, 2, 3)]
WEBHOOK = "kind: Config\nclusters: [{name: a, cluster: {certificate-authority: hook-ca.pem}}]\nusers: [{user: {token: s3cr3t}}]\n"


@pytest.fixture(scope="module")
def files():
    return ansible_role.role_files(NODES, types.SimpleNamespace(name="worker-1", address="10.8.0.201"))


@pytest.fixture
def cluster(files):
    def predecessor(name, flags):
        release, members = "3.6.16" if name == "etcd" else "1.36.3", [[f"https://{node.address}:2380"] for node in NODES]
        facts = {"sources": {}, "mounts": {}, "environment": {}, "remarks": [], "members": members * (name == "etcd")}
        return {"unit": name, "enabled": True, "flags": flags, "release": release, **facts}

    return {
        node.name: {
            "components": {name: predecessor(name, flags) for name, flags in ansible_role.flags(node, NODES).items()},
            **{
                "files": ansible_role.layout(NODES, files),
                "addresses": [node.address],
                "installed": [],
                "server": "",
                "large": [],
                "shared": [],
                "errors": [],
            },
        }
        for node in NODES
    }


def change(cluster, component, flags=(), texts=(), nodes=None, **facts):
    """None removes a flag or a file."""
    for own in (cluster[node] for node in nodes or cluster):
        predecessor = own["components"][component]
        predecessor |= {**facts, "flags": {k: v for k, v in (predecessor["flags"] | dict(flags)).items() if v is not None}}
        own["files"] = {path: text for path, text in (own["files"] | dict(texts)).items() if text is not None}


def propose(cluster):
    proposed = proposal.propose(cluster, DEFAULTS)
    assert proposed.errors == []
    return proposed


def components(proposed, node=NODES[0]):
    pillar = yaml.safe_load(report.pillar_file(proposed.pillar))["kubernetes_controller"]
    return proposal.configuration(DEFAULTS, pillar, node.name, node.address)["components"]


def text(cluster, proposed, declared=None):
    return report.text(cluster, report.findings(cluster, proposed, DEFAULTS, declared or proposed.pillar))


def test_every_flag_is_kept_or_named(cluster):
    change(cluster, API, {"feature-gates": "A=true,B=false", "service-account-issuer": ["https://a", "https://b"], "v": "007"})
    proposed = propose(cluster)
    lines = report.findings(cluster, proposed, DEFAULTS, proposed.pillar)["changes"]
    for node in NODES:
        for name, component in components(proposed, node).items():
            old, new = cluster[node.name]["components"][name]["flags"], component["settings"]
            named = " ".join(["", *lines[name]]).replace("+", " ").replace(" -", " ").lstrip("-")
            for flag in (flag for flag in {*old, *new} if (old.get(flag) or None) != new.get(flag)):
                assert flag in named.replace("=", " ").replace(",", " ").replace(".", " ").split(), (name, flag)
    assert "It is the formula's default" not in "".join(lines), "each change has a reason of its own"


def test_pillar_has_only_what_differs(cluster):
    pillar = propose(cluster).pillar
    assert "cluster" not in pillar and "scheduler" not in pillar and "controller_manager" not in pillar
    assert {"allow-privileged", "bind-address", "audit-log-path", "etcd-servers"}.isdisjoint(pillar["apiserver"]["settings"])
    assert pillar["etcd"]["settings"]["listen-client-urls"] == "https://{address}:2379,https://127.0.0.1:2379"


def test_operators_edit_is_named(cluster):
    proposed = propose(cluster)
    declared = copy.deepcopy(proposed.pillar)
    del declared["apiserver"]["settings"]["runtime-config"]
    assert "* -runtime-config. The pillar says so." in text(cluster, proposed, declared)


def test_majority_decides_a_difference(cluster):
    change(cluster, API, {"event-ttl": "2h", "max-requests-inflight": "800"}, nodes=["controller-1"])
    proposed = propose(cluster)
    assert components(proposed)[API]["settings"]["event-ttl"] == "1h"
    output = text(cluster, proposed)
    assert "event-ttl: 2h on controller-1; 1h on controller-2, controller-3" in output
    assert "* controller-1: event-ttl=1h (until now 2h), -max-requests-inflight. Other controllers" in output


@pytest.mark.parametrize(
    ("component", "arguments", "error"),
    [
        (API, {"flags": {"service-cluster-ip-range": "10.33.0.0/16"}}, "must agree on cluster:service_cidr"),
        (API, {"release": "1.37.2"}, "must agree on release: 1.36.3 on controller-1, controller-3; 1.37.2 on controller-2"),
        (API, {"release": "1.32.8"}, "controller-2: Kubernetes 1.32.8 runs, and the formula supports"),
        (API, {"flags": {"token-auth-file": "/gone.csv"}}, "controller-2: cannot read /gone.csv, which --token-auth-file"),
        (API, {"texts": {f"{ansible_role.PKI}/ca-etcd.pem": "\n"}}, "which --etcd-cafile of kube-apiserver names, is empty"),
        (API, {"flags": {"advertise-address": "192.0.2.1"}}, "advertises 192.0.2.1, which no interface has"),
        (API, {"flags": {"etcd-certfile": None}}, "connects to etcd without"),
        (API, {"flags": {"service-account-signing-key-file": None}}, "has no --service-account-signing-key-file"),
        (
            API,
            {"flags": {"service-account-signing-key-file": f"{ansible_role.PKI}/ca-etcd-key.pem"}},
            "agree on service-account.key",
        ),
        (API, {"flags": {"encryption-provider-config": None}}, "do not agree on key1: controller-1, controller-3 / controller-2"),
        ("etcd", {"flags": {"force-new-cluster": "true"}}, "etcd has --force-new-cluster"),
        ("etcd", {"flags": {"data-dir": "/data/etcd"}}, "must agree on etcd:data_dir"),
    ],
)
def test_what_cannot_be_carried_is_an_error(cluster, component, arguments, error):
    change(cluster, component, nodes=["controller-2"], **arguments)
    errors = " ".join(proposal.propose(cluster, DEFAULTS).errors)
    assert error in errors and SECRET not in errors


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        ({"release": "3.5.26"}, "etcd 3.5.26 runs"),
        ({"members": [["https://10.8.0.101:2380"], ["https://10.9.0.1:2380"]]}, "its members (https://10.8.0.101:2380, https"),
        ({"flags": {"peer-trusted-ca-file": None}}, "its clients and members do not all use TLS"),
    ],
)
def test_etcd_stays_external(cluster, facts, reason):
    change(cluster, "etcd", **facts)
    change(cluster, API, {"etcd-servers": "https://127.0.0.1:2379"})
    proposed = propose(cluster)
    assert proposed.pillar["etcd"] == {"servers": [f"https://{node.address}:2379" for node in NODES]}
    assert f"etcd stays external: {reason}" in text(cluster, proposed)


def test_documents_are_carried_exactly(cluster):
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "None", "users": ["{id}"]}]}
    login = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "anonymous": {"enabled": False}}
    texts = {"/etc/policy": json.dumps(policy), "/etc/login.yml": yaml.safe_dump(login)}
    change(cluster, API, {"audit-policy-file": "/etc/policy", "authentication-config": "/etc/login.yml"}, texts)
    declared = components(propose(cluster))[API]["files"]
    assert (declared["audit-policy.yaml"]["yaml"], declared["authentication.yaml"]["yaml"]) == (policy, login)


def test_secrets_stay_out_of_pillar_and_report(cluster, files, tmp_path):
    texts = {"/etc/hook/config": WEBHOOK, "/etc/hook/hook-ca.pem": files["ca-etcd.pem"], "/etc/tokens.csv": "s3cr3t,alice,1\n"}
    environment = {"HTTPS_PROXY": "http://alice:s3cr3t@proxy", "NO_PROXY": "10.0.0.0/8", "AWS_KEY": "s3cr3t"}
    flags = {"audit-webhook-config-file": "/etc/hook/config", "token-auth-file": "/etc/tokens.csv"}
    change(cluster, API, flags, texts, environment=environment)
    proposed = propose(cluster)
    output = (
        report.pillar_file(proposed.pillar)
        + text(cluster, proposed)
        + repr(proposed)
        + json.dumps(takeover.seal(cluster, "ab" * 32))
    )
    assert "s3cr3t" not in output and SECRET not in output and "PRIVATE KEY" not in output
    assert "variable HTTPS_PROXY may be a secret" in output and "NO_PROXY" in str(components(proposed)[API]["unit"])
    imported = {
        Path(path).name: text for path, text in predecessors.imports(pki(proposed, tmp_path), proposed.material)[0].items()
    }
    webhook = yaml.safe_load(imported["adopted-apiserver-audit-webhook-config"])
    assert webhook["clusters"][0]["cluster"]["certificate-authority"] == "/var/lib/kubernetes/live/hook-ca.pem"
    assert imported["adopted-apiserver-token-auth.csv"] == texts["/etc/tokens.csv"]


def test_further_authorities_stay_trusted(cluster, files):
    change(
        cluster, API, {"client-ca-file": "/etc/all.pem"}, {"/etc/all.pem": files["ca-etcd.pem"] + files["ca-k8s-apiserver.pem"]}
    )
    proposed = propose(cluster)
    assert components(proposed)[API]["files"]["client-ca.crt"]["pki"][-1] == "adopted-client-cas.crt"
    assert proposed.material["controller-1"]["adopted-client-cas.crt"] == files["ca-etcd.pem"]
    assert proposed.material["controller-1"]["kubernetes-ca.crt"] == files["ca-k8s-apiserver.pem"]


def pki(proposed, directory, **settings):
    declared = {**proposed.pillar.get("pki", {}), "directory": str(directory), **settings}
    return resolve.resolve(DEFAULTS, {**proposed.pillar, "pki": declared})["pki"]


def test_key_of_one_controller_is_enough(cluster, files, tmp_path):
    change(cluster, API, texts={f"{ansible_role.PKI}/ca-k8s-apiserver-key.pem": None}, nodes=["controller-1", "controller-2"])
    proposed = propose(cluster)
    imported, _ = predecessors.imports(pki(proposed, tmp_path), proposed.material)
    assert imported[f"{tmp_path}/authorities/kubernetes-ca.key"] == files["ca-k8s-apiserver-key.pem"]
    assert imported[f"{tmp_path}/shared/key1"] == SECRET


def test_without_a_key_certificates_are_brought(cluster, files, tmp_path):
    change(cluster, API, texts={f"{ansible_role.PKI}/ca-k8s-apiserver-key.pem": None})
    proposed = propose(cluster)
    imported, _ = predecessors.imports(pki(proposed, tmp_path), proposed.material)
    assert imported[f"{tmp_path}/brought/scheduler.key"] == files["cert-k8s-scheduler-key.pem"]
    assert "tls-cert-file" not in components(proposed)[SCHEDULER]["settings"]
    managed = pki(proposed, tmp_path, authorities={})
    with pytest.raises(FormulaError, match="No controller has the key of the kubernetes CA"):
        predecessors.imports(managed, proposed.material)
    (tmp_path / "authorities").mkdir()
    (tmp_path / "authorities/kubernetes-ca.key").write_text(files["ca-k8s-apiserver-key.pem"])
    assert f"{tmp_path}/authorities/kubernetes-ca.crt" in predecessors.imports(managed, proposed.material)[0]


def test_keys_of_the_master_are_never_replaced(cluster, tmp_path):
    proposed = propose(cluster)
    (tmp_path / "shared").mkdir()
    (tmp_path / "shared/key1").write_text(f"{SECRET}\n")
    assert f"{tmp_path}/shared/key1" not in predecessors.imports(pki(proposed, tmp_path), proposed.material)[0]
    (tmp_path / "shared/key1").write_text("another")
    with pytest.raises(FormulaError, match="The cluster does not use .*shared/key1"):
        predecessors.imports(pki(proposed, tmp_path), proposed.material)


def test_address_of_one_controller_stays_a_literal(cluster):
    flags = {"service-account-issuer": "https://10.8.0.101:6443", "etcd-servers-overrides": "/events#https://10.8.0.101:2383"}
    change(cluster, API, flags)
    proposed = propose(cluster)
    assert flags.items() <= components(proposed, NODES[1])[API]["settings"].items() and not proposed.differences


def test_audit_retention_stays(cluster):
    change(cluster, API, {"audit-log-maxage": None, "audit-log-maxbackup": "3", "audit-log-maxsize": None})
    change(cluster, API, {"audit-log-maxbackup": "0"}, nodes=["controller-3"])
    settings = components(propose(cluster))[API]["settings"]
    assert {flag: value for flag, value in settings.items() if flag.startswith("audit-log-max")} == {"audit-log-maxbackup": "0"}


@pytest.mark.parametrize(("name", "is_shared"), [("audit-2026-01-02T03-04-05.678.log", False), ("audit-web.log", True)])
def test_log_directory_is_judged_by_its_content_on_each_controller(cluster, tmp_path, name, is_shared):
    (tmp_path / name).touch()
    change(cluster, API, {"audit-log-path": f"{tmp_path}/audit.log"})
    cluster["controller-3"]["shared"] = takeover._shared_directories(cluster["controller-3"]["components"][API])
    assert (str(tmp_path) not in components(propose(cluster))[API]["directories"]) is is_shared


@pytest.mark.parametrize("directory", ["/etc/kubernetes", "/var/log", "/var/log/audit", ansible_role.CONF])
def test_audit_log_gets_no_shared_directory(cluster, directory):
    change(cluster, API, {"audit-log-path": f"{directory}/audit.log"})
    proposed = propose(cluster)
    assert directory not in components(proposed)[API]["directories"]
    assert "The audit log needs a directory of its own" in text(cluster, proposed)


def test_what_nothing_renews_is_named(cluster, files):
    texts = {"/etc/sni.crt": files["cert-admin.pem"], "/etc/sni.key": files["cert-admin-key.pem"]}
    change(cluster, API, {"tls-sni-cert-key": "/etc/sni.crt,/etc/sni.key:example.com"}, texts)
    change(cluster, "etcd", release="3.5.26")
    notes = " ".join(propose(cluster).notes)
    assert (
        "nothing renews the copy of /etc/sni.crt" in notes
        and "Renew brought/apiserver-etcd-client.crt yourself before 20" in notes
    )


def test_large_file_stays_at_its_path(cluster):
    change(cluster, API, {"oidc-ca-file": "/etc/ssl/certs/ca-certificates.crt"})
    for own in cluster.values():
        own["large"] = ["/etc/ssl/certs/ca-certificates.crt"]
    assert components(propose(cluster))[API]["settings"]["oidc-ca-file"] == "/etc/ssl/certs/ca-certificates.crt"


def test_key_of_a_scheduler_extender_stays_out_of_the_pillar(cluster):
    config = {"kind": "KubeSchedulerConfiguration", "extenders": [{"tlsConfig": {"keyData": "s3cr3t"}}]}
    config["clientConnection"] = {"kubeconfig": f"{ansible_role.CONF}/kube-scheduler/kubeconfig"}
    change(cluster, SCHEDULER, {"config": "/etc/scheduler"}, {"/etc/scheduler": json.dumps(config)})
    proposed = propose(cluster)
    assert "s3cr3t" not in report.pillar_file(proposed.pillar)
    assert "s3cr3t" in proposed.material["controller-1"]["adopted-scheduler-scheduler.yaml"]


@pytest.mark.parametrize(
    ("issuer", "domains", "expected"),
    [
        ("https://controller-1:6443", ["cluster"], None),
        ("https://controller-1:6443", ["cluster", "k8s", "k8s.example"], "k8s.example"),
        ("https://kubernetes.default.svc.k8s:443", ["cluster.local", "k8s"], "k8s"),
    ],
)
def test_domain_is_not_taken_from_a_shortened_name(cluster, issuer, domains, expected):
    authority = ansible_role.Authority("Kubernetes")
    certificate, key = authority.pair("api", sans=[f"kubernetes.default.svc.{domain}" for domain in domains])
    names = {"ca-k8s-apiserver": authority.certificate, "cert-k8s-apiserver": certificate, "cert-k8s-apiserver-key": key}
    change(cluster, API, {"service-account-issuer": issuer}, {f"{ansible_role.PKI}/{n}.pem": text for n, text in names.items()})
    assert propose(cluster).pillar.get("cluster", {}).get("domain") == expected


def test_cipher_suites_for_rsa_get_rsa_keys(cluster):
    change(cluster, API, {"tls-cipher-suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"})
    assert "algorithm" not in propose(cluster).pillar["pki"]
    change(cluster, "etcd", {"cipher-suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"})
    assert propose(cluster).pillar["pki"]["algorithm"] == "rsa"


def test_etcd_keeps_the_loopback_address_of_ipv6(cluster):
    certificate, key = ansible_role.Authority("Etcd").pair("etcd", sans=["localhost", "127.0.0.1", "::1"])
    change(cluster, "etcd", texts={"/etc/etcd/cert-etcd-server.pem": certificate, "/etc/etcd/cert-etcd-server-key.pem": key})
    assert propose(cluster).pillar["pki"]["certificates"]["etcd-server"] == {"extra_sans": ["::1"]}


def test_spellings_that_only_kubernetes_takes(cluster):
    change(cluster, API, {"service-cluster-ip-range": "10.97.0.0/12"})
    flags = {"cluster-cidr": "192.168.1.0/16", "service-cluster-ip-range": "10.97.0.0/12", "cluster-name": "Prod Cluster"}
    change(cluster, MANAGER, flags)
    pillar = propose(cluster).pillar
    assert pillar["cluster"] == {"pod_cidr": "192.168.0.0/16", "service_cidr": "10.96.0.0/12"}
    assert pillar["controller_manager"]["settings"] == {"cluster-name": "Prod Cluster"}


def test_privileged_port_gets_its_capability(cluster):
    change(cluster, API, {"secure-port": "443"})
    service = propose(cluster).pillar["apiserver"]["unit"]["Service"]
    assert "CAP_NET_BIND_SERVICE" in str(service["AmbientCapabilities"])


def test_what_depends_on_the_predecessors_is_named(cluster):
    providers = [{"kms": {"apiVersion": "v2", "name": "vault", "endpoint": "unix:///run/kms.sock"}}]
    document = {"kind": "EncryptionConfiguration", "resources": [{"resources": ["secrets"], "providers": providers}]}
    change(cluster, API, {"encryption-provider-config": "/kms.yaml"}, {"/kms.yaml": json.dumps(document)}, unit="")
    notes = " ".join(propose(cluster).notes)
    assert "write access to unix:///run/kms.sock" in notes and "serverTLSBootstrap" in notes and "select the static pods" in notes


def test_flags_are_read_as_the_components_do():
    words = ["--a_b=1", "--c", "2", "--d", "--e=1", "--e=2", "--feature-gates=A=true", "--feature-gates", "B=false", ""]
    assert inspection.parse_flags(words) == {"a-b": "1", "c": "2", "d": "true", "e": "2", "feature-gates": "A=true,B=false"}
    variables = {"ETCD_DATA_DIR": "/data", "ETCDCTL_KEY": "/key", "ETCD_METRICS_SERVICE_HOST": "", "ETCD_PORT_2379_TCP": ""}
    assert inspection.etcd_flags({"name": "a"}, variables, str) == {"data-dir": "/data", "name": "a"}
    config = "name: b\npeer-transport-security: {client-cert-auth: true}\n"
    assert inspection.etcd_flags({"config-file": config}, variables, str) == {"name": "b", "peer-client-cert-auth": "true"}


def test_paths_of_a_container_become_those_of_the_host():
    mounts = {"/config": "/etc/k8s", "/config/kms": "/run/kms"}
    values = ["/config/a.crt,/config/a.key:example.com", "unix:///config/kms/socket", "/configuration", "https://host/config"]
    expected = ["/etc/k8s/a.crt,/etc/k8s/a.key:example.com", "unix:///run/kms/socket", *values[2:]]
    assert inspection.on_host(mounts, values) == expected


@pytest.mark.parametrize("name", ["etcd", API, MANAGER, SCHEDULER])
def test_component_that_restarts_while_it_is_recorded_stops_the_adoption(cluster, name, tmp_path, monkeypatch):
    running = cluster[NODES[0].name]["components"]
    declared = {
        other: {"name": other, "home": str(tmp_path / other), "directories": [], "settings": {}, "user": other}
        for other in running
    }
    monkeypatch.setattr(takeover.adoption, "HOME", str(tmp_path / "records"))
    monkeypatch.setattr(takeover.service, "UNITS", str(tmp_path))
    monkeypatch.setattr(takeover, "ADMIN_KUBECONFIG", str(tmp_path / "admin.conf"))
    monkeypatch.setattr(takeover.installer, "read", lambda predecessor: {})
    monkeypatch.setattr(takeover.installer, "discover", lambda other, api: running.get(other))
    predecessor = running.pop(name)
    with pytest.raises(FormulaError, match=f"^{name} does not run"):
        takeover.record(declared)
    assert takeover.adoption.stages(declared) == {}
    running[name] = predecessor
    assert takeover.record(declared) == [*declared]
    del running[name]  # its record is enough for a resumed run
    assert takeover.record(declared) == [*declared]


def static_pod(cluster, spec="", container="", metadata="", **facts):
    """Run the API servers from a manifest with these further fields, in YAML's flow style."""
    manifest = f"""
        kind: Pod
        metadata: {{name: kube-apiserver, labels: {{tier: control-plane}}, {metadata}}}
        spec: {{hostNetwork: true, priority: 1, containers: [{{command: [kube-apiserver], {container}}}], {spec}}}
        status: {{}}
    """
    change(cluster, API, unit="", sources={"/manifests/api.yaml": {"text": manifest}}, **facts)
    return propose(cluster)


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"spec": "futureField: {key: s3cr3t}"}, "spec.futureField.key"),
        ({"spec": "hostUsers: false"}, "spec.hostUsers"),
        ({"spec": "dnsPolicy: None"}, "spec.dnsPolicy"),
        ({"spec": "securityContext: {supplementalGroups: [5], runAsUser: 1}"}, ": spec.securityContext.supplementalGroups. "),
        ({"spec": "volumes: [{name: scratch, emptyDir: {}}]"}, "volumes.scratch.emptyDir"),
        ({"spec": "initContainers: [{name: kms, restartPolicy: Always, args: [s3cr3t]}]"}, "kms of its initContainers"),
        ({"spec": "hostAliases: [{ip: 10.0.0.9, hostnames: [dex]}]"}, "`10.0.0.9 dex`"),
        ({"container": "lifecycle: {preStop: {exec: {command: [s3cr3t]}}}"}, "container.lifecycle.preStop"),
        ({"container": "resources: {limits: {cpu: 1, hugepages-2Mi: 1Gi}}"}, ": container.resources.limits.hugepages-2Mi. "),
        ({"container": "volumeMounts: [{name: a, mountPath: /a, subPathExpr: b}]"}, "mounts./a.subPathExpr"),
        ({"metadata": "annotations: {prometheus.io/scrape: s3cr3t}"}, "metadata.annotations.prometheus.io/scrape"),
    ],
)
def test_field_of_a_pod_is_named_first(cluster, fields, named):
    output = text(cluster, static_pod(cluster, **fields))
    assert named in output.splitlines()[3] and "s3cr3t" not in output


def test_dns_limits_and_mounts_are_carried_or_offered(cluster):
    mounts = {"/etc/ssl/certs/ca-certificates.crt": "/srv/ca.crt", "/plugins": "/srv/plugins", "/pki": ansible_role.PKI}
    volumes = [{"name": point, "hostPath": {"path": source}} for point, source in mounts.items()]
    points = [{"name": point, "mountPath": point, "readOnly": True} for point in mounts]
    container = f"resources: {{limits: {{cpu: 1100m, memory: 2Gi}}}}, volumeMounts: {points}"
    proposed = static_pod(
        cluster, f"dnsPolicy: ClusterFirstWithHostNet, volumes: {volumes}", container, resolver="nameserver a\n"
    )
    output = text(cluster, proposed)
    pasted = yaml.safe_load(output.partition("second pillar file:")[2].partition("\n\n")[0])["kubernetes_controller"]
    proposed.pillar = with_overrides(proposed.pillar, pasted)
    api = components(proposed)[API]
    assert api["unit"]["Service"]["BindReadOnlyPaths"] == [
        "/srv/ca.crt:/etc/ssl/certs/ca-certificates.crt",
        "-/var/lib/kubernetes/live/resolv.conf:/etc/resolv.conf",
        "/srv/plugins:/plugins",
    ]
    assert api["unit"]["Service"].items() >= {("CPUQuota", "110%"), ("MemoryMax", "2048M")}
    assert api["files"]["resolv.conf"]["text"] == "nameserver a\n"
    assert "nothing replaces" not in output and "/plugins" not in text(cluster, proposed)


def test_each_directive_is_accounted_for(cluster):
    unit = "[Unit]\nAfter=network.target vpn.service\n[Service]\nExecStart=etcd \\\n# a\n  Flag=1\nNice=-5\nMemoryMax=1G\n"
    unit += f"{ansible_role.OPTIONS}LimitNOFILE=40000\nReadWritePaths=/var/lib/etcd\n[Install]\nWantedBy=multi-user.target\n"
    drop_in = "[Service]\nMemoryMax=\nNice = -9\nExecStartPre=unlock s3cr3t\nFuture=1\n[Unit]\nRequires=vpn.service\n"
    change(cluster, "etcd", unit_files={"/usr/lib/etcd.service": unit, "/etc/a.conf": f"{drop_in}RequiresMountsFor=/data"})
    proposed = propose(cluster)
    assert proposed.pillar["etcd"]["unit"] == {
        "Unit": {"After": ["network-online.target", "vpn.service"], "RequiresMountsFor": ["/data"]},
        "Service": {"Nice": "-9"},
    }
    assert [offer[1:] for offer in proposed.offers] == [(("etcd", "unit", "Unit", "Requires"), ["vpn.service"])]
    assert "its unit: ExecStartPre, Future. " in text(cluster, proposed) and "s3cr3t" not in text(cluster, proposed)


@pytest.mark.parametrize(
    ("component", "flags", "accepted"),
    [
        (API, {"enable-bootstrap-token-auth": "true", "shutdown-delay-duration": "5m", "audit-policy-file": "/policy"}, None),
        (API, {"authentication-config": "/login"}, ["apiserver:files:authentication.yaml:yaml:anonymous"]),
        (API, {"enable-admission-plugins": None}, ["apiserver:settings:enable-admission-plugins"]),
        (MANAGER, {"cluster-cidr": "10.8.0.0/16"}, ["cluster:pod_cidr"]),
        (MANAGER, {"flex-volume-plugin-dir": "/etc/kubernetes/flex"}, None),
    ],
)
def test_generated_pillar_gets_no_note(cluster, component, flags, accepted):
    texts = {"/login": "kind: AuthenticationConfiguration", "/policy": "kind: Policy\nmetadata: {creationTimestamp: null}"}
    change(cluster, component, flags, texts)
    proposed = propose(cluster)
    findings = runpy.run_path(str(ROOT / "tools/check_pillar.py"))["_check_cluster"](DEFAULTS, proposed.pillar, {}, [])
    assert (findings.errors, findings.notes, proposed.pillar.get("accepted_notes")) == ([], [], accepted)
    assert all(key in text(cluster, proposed) for key in accepted or ())


def test_nodes_get_dns_and_proxy_of_kubespray(cluster):
    cached = {"dns": ["169.254.25.10"], "domain": "cluster.local", "manifests": "/etc/kubernetes/manifests"}
    cluster["controller-2"]["kubelets"] = {"old": {**cached, "dns": ["10.32.0.3"]}, "a": cached, "b": cached}
    for own in cluster.values():
        own["servers"] = dict.fromkeys(("kubelet", "kube-proxy"), "https://127.0.0.1:6443")
    proposed = propose(cluster)
    assert proposed.pillar["cluster"] == {"dns_ip": "169.254.25.10"} and "accepted_notes" not in proposed.pillar
    files = {"kubelet.yaml": {"staticPodPath": cached["manifests"]}, "kube-proxy.service": None}
    assert proposed.pillar["worker"] == {"server": "https://127.0.0.1:6443", "files": files}
    assert "Pods on old ask 10.32.0.3" in text(cluster, proposed) and "declare an endpoint" in text(cluster, proposed)


def test_endpoint_is_that_of_the_nodes(cluster):
    cluster["controller-3"]["servers"] = {"kube-proxy": "https://gone.example", "cluster-info": "https://kubernetes:8443"}
    cluster["controller-1"]["server"] = "https://office.example"
    pillar = propose(cluster).pillar
    assert pillar["endpoint"] == {"host": "kubernetes", "port": 8443}
    assert (pillar["worker"]["server"], pillar["admin"]["server"]) == ("https://kubernetes:8443", "https://office.example:443")


def test_settings_of_kubespray_are_translated(cluster):
    flags = {"initial-corrupt-check": "True", "watch-progress-notify-interval": "5s", "enable-v2v3": "a"}
    change(cluster, "etcd", {f"experimental-{flag}": value for flag, value in flags.items()} | {"feature-gates": "A=true"})
    change(cluster, SCHEDULER, {"profiling": "False"})
    proposed = propose(cluster)
    settings = proposed.pillar["etcd"]["settings"]
    assert (settings["feature-gates"], settings["watch-progress-notify-interval"]) == ("A=true,InitialCorruptCheck=true", "5s")
    assert "experimental" not in str(settings) and "scheduler" not in proposed.pillar
    assert "-experimental-enable-v2v3" in text(cluster, proposed) and "(until now False)" not in text(cluster, proposed)


def test_old_releases_get_their_steps(cluster):
    change(cluster, API, release="1.32.8", unit="")
    change(cluster, "etcd", {"enable-v2": "true"}, release="3.4.30")
    kubernetes, etcd = proposal.propose(cluster, DEFAULTS).errors
    assert "to 1.33, then 1.34, then 1.35. " in kubernetes and "kubeadm upgrade apply" in kubernetes
    assert "to 3.5, then 3.6. " in etcd and "Remove --enable-v2" in etcd


def test_member_that_was_restored_by_hand_gets_its_command(cluster):
    change(cluster, "etcd", members=[["http://localhost:2380"]], member=["8e9e", ["http://localhost:2380"]])
    note = propose({"controller-1": cluster["controller-1"]}).notes[0]
    assert "member update 8e9e --peer-urls=https://10.8.0.101:2380`" in note and "renew its own certificates" in note


@pytest.mark.parametrize("unit", ["etcd", "etcd3"])
def test_dependency_on_etcd_stays_only_if_it_is_external(cluster, unit):
    change(cluster, "etcd", unit=unit, unit_files={"/etcd": "[Install]\nAlias=etcd2.service"})
    lines = [f"{name}={unit}.service etcd2.service" for name in ("Wants", "After", "Requires", "BindsTo")]
    change(cluster, API, unit_files={"/api": "\n".join(["[Unit]", *lines])})
    proposed = propose(cluster)
    assert "unit" not in proposed.pillar["apiserver"] and [offer.path[-1] for offer in proposed.offers] == ["Alias"]
    change(cluster, "etcd", members=[])
    assert f"{unit}.service" in propose(cluster).pillar["apiserver"]["unit"]["Unit"]["Wants"]


def test_directive_of_a_minority_is_not_listed_as_kept(cluster):
    change(cluster, "etcd", unit_files={"/etcd": "[Service]\nNice=-5"})
    change(cluster, "etcd", unit_files={"/etcd": "[Service]\nNice=-5\n[Unit]\nRequiresMountsFor=/data"}, nodes=["controller-1"])
    proposed = propose(cluster)
    assert proposed.carried == ["etcd: Nice."] and ("etcd", "unit", "Unit", "RequiresMountsFor") in proposed.differences
