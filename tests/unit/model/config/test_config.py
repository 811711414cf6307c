"""What the pillar over the defaults means, and what is said when it means nothing."""

import subprocess
from pathlib import Path

import pytest
import salt.utils.secret
import yaml
from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import script
from k8s_core.model.config import resolve
from k8s_core.model.config.grammar import kinds
from k8s_core.model.config.parse import merge, normalise
from k8s_core.model.config.sections import TABLE
from k8s_core.system import pillar as system_pillar

FAULTS = yaml.safe_load(Path(__file__).with_name("config_faults.yaml").read_text())
EXTERNAL = {"etcd": {"managed": False, "servers": ["https://etcd-1.example.com:2379"]}}
ENCRYPTED = {"encryption": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": ["mine"]}}, {"identity": {}}]}]}
SIGNER_OFF = {"pki": {"authorities": {"signer": {"enabled": False}}}}
BROUGHT = {"pki": {"authorities": {name: {"managed": False} for name in ("kubernetes", "signer", "etcd", "front-proxy")}}}


def settings(resolve, component, given):
    key = {"kube-apiserver": "apiserver", "kube-scheduler": "scheduler"}[component]
    return resolve({key: {"settings": given}})["components"][component]["settings"]


# -- merge ------------------------------------------------------------------------------------------------------------


def test_defaults_alone_are_enough_but_for_the_controllers(resolve, defaults):
    components = resolve()["components"]
    assert list(components) == ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
    assert set(components["kube-apiserver"]["settings"]) == {*defaults["apiserver"]["settings"], "admission-control-config-file"}


def test_dictionaries_merge_and_lists_and_scalars_replace(resolve):
    found = settings(resolve, "kube-apiserver", {"enable-admission-plugins": ["A", "B"], "audit-log-maxage": 40, "v": 2})
    assert (found["enable-admission-plugins"], found["audit-log-maxage"], found["v"]) == ("A,B", "40", "2")
    assert found["audit-log-maxbackup"] == "10"


def test_null_removes_an_entry_of_an_open_table_and_nothing_else(resolve):
    cfg = resolve(
        {
            "apiserver": {"settings": {"profiling": None}, "directories": {"{log_dir}/kube-apiserver": None}},
            "unit": {"Service": {"ProtectHome": None}},
            "objects": {"kubelet-client-role": None},
            "controllers": {"controller-3": None},
        }
    )
    component = cfg["components"]["kube-apiserver"]
    assert "profiling" not in component["settings"]
    assert component["directories"] == {}
    assert "ProtectHome" not in component["unit"]["Service"]
    bindings = ["kubelet-client-binding", "kubelet-certificate-binding", "kube-proxy-binding", "admins-binding"]
    assert list(cfg["objects"]) == bindings
    assert list(cfg["controllers"]) == ["controller-1", "controller-2"]


def test_the_defaults_are_never_changed_by_a_pillar(resolve, defaults, helpers):
    before = helpers.over(defaults, {})
    resolve(
        {
            "apiserver": {"settings": {"v": 1}, "files": {"ca.crt": {"pki": ["mine"]}}},
            "objects": {"x": {"apiVersion": "v1", "kind": "X", "metadata": {"name": "x"}}},
        }
    )
    assert defaults == before


@pytest.mark.parametrize("node", ["controller-1", None], ids=["node", "master"])
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: f"{fault['at']} {fault['pillar']}"[:70])
def test_each_fault_is_one_error_that_names_its_place(resolve, fault, node):
    if fault.get("ok") or (fault.get("seen_by") == ("master" if node else "node")):
        resolve(fault["pillar"], node=node)
        return
    with pytest.raises(CommandExecutionError) as raised:
        resolve(fault["pillar"], node=node)
    (sentence,) = raised.value.errors
    assert sentence.startswith(f"kubernetes_controller{':' * bool(fault['at'])}{fault['at']}: "), sentence
    assert sentence.endswith((".", "Quote it.")), sentence
    assert [words for words in fault["says"] if words not in sentence] == [], sentence


def test_all_faults_are_told_at_once(resolve):
    with pytest.raises(CommandExecutionError) as raised:
        resolve({"release": 1, "apiserver": {"porrt": 1}, "interface": []})
    assert len(raised.value.errors) == 3


@pytest.mark.parametrize(
    ("node", "who"), [({"id": "web-1", "interfaces": {}}, "minion web-1"), (None, "the master's own minion id, controller-1")]
)
@pytest.mark.parametrize("pillar", [None, {}, "", []])
def test_without_a_pillar_it_is_said_who_lacks_it(defaults, node, who, pillar):
    with pytest.raises(CommandExecutionError) as raised:
        resolve.resolve(defaults, pillar, node, master_id="controller-1")
    assert f"Pillar has no key `kubernetes_controller` for {who}." in str(raised.value)
    assert "pillar.example" in str(raised.value)


# -- the table of the schema ------------------------------------------------------------------------------------------


def test_each_key_has_a_default_and_each_default_a_key(defaults):
    def differences(section, cfg, above=""):
        if not above.endswith("unit:"):  # a component need not have options in each section
            yield from (above + key for key in section.keys.keys() ^ cfg.keys())
        for key, kind in section.keys.items():
            if isinstance(kind, kinds.Section) and key in cfg:
                yield from differences(kind, cfg[key], f"{above}{key}:")

    assert list(differences(TABLE, defaults)) == ["version"]


def test_no_default_is_written_twice(defaults_yaml):
    def repeated(section, data, above=""):
        yield from (above + key for key in section.defaults.keys() & data.keys())
        for key, kind in section.keys.items():
            if isinstance(kind, kinds.Section):
                yield from repeated(kind, data.get(key, {}), f"{above}{key}:")

    assert list(repeated(TABLE, defaults_yaml)) == []


def test_defaults_that_a_caller_passes_replace_the_declared_ones(defaults_yaml, declared):
    rollout = resolve.resolve(defaults_yaml | {"rollout": {"gate": {"timeout_s": 7}}}, declared)["rollout"]
    assert (rollout["gate"]["timeout_s"], rollout["gate"]["consecutive"]) == (7, 3)


def test_the_defaults_are_in_normal_form(defaults):
    pillar = {key: value for key, value in defaults.items() if key != "version"}
    assert normalise.read(pillar) == (pillar, [])
    assert merge.over(defaults, pillar) == (pillar, [])


# -- flags ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "flag"),
    [
        (True, "true"),
        (False, "false"),
        (0, "0"),
        (0.001, "0.001"),
        ("", ""),
        ("text", "text"),
        (["b", "a", 1, True], "b,a,1,true"),
        ([], ""),
        ({"b": 2, "a": True}, "a=true,b=2"),
        ("{address}:{port}", "10.8.0.101:10259"),
        (["{id}", "{endpoint_host}", ""], "controller-1,"),
        ({"{id}": "{live}"}, "controller-1=/var/lib/kube-scheduler/live"),
        ("{release} {domain} {cluster_name} {service_ip}", "1.37.2 cluster.local kubernetes 10.32.0.1"),
        ("{user}:{group}", "kube-scheduler:kube-scheduler"),
        ("{Unknown} {} {A}", "{Unknown} {} {A}"),
    ],
)
def test_a_setting_becomes_one_flag(resolve, value, flag):
    assert settings(resolve, "kube-scheduler", {"x": value})["x"] == flag


@pytest.mark.parametrize(
    ("flag", "value", "given"),
    [
        ("service-account-issuer", ["https://{id}", "https://a"], ["https://controller-1", "https://a"]),
        ("service-account-issuer", ["https://b,https://a"], "https://b,https://a"),
        ("service-account-issuer", ["https://{id}", "{endpoint_host}"], "https://controller-1"),
        ("service-account-key-file", ["/b.pub", "/a.pub"], ["/b.pub", "/a.pub"]),
        ("tls-sni-cert-key", ["/b.crt,/b.key:b.com", "/a.crt,/a.key"], ["/b.crt,/b.key:b.com", "/a.crt,/a.key"]),
        ("oidc-required-claim", {"b": 1, "a": "x,y"}, ["a=x,y", "b=1"]),
        ("oidc-required-claim", {"a": True}, "a=true"),
        ("oidc-required-claim", ["b=1", "a=2"], ["b=1", "a=2"]),
        ("api-audiences", ["b", "a"], "b,a"),
    ],
)
def test_a_flag_that_kubernetes_repeats_is_given_once_per_element(resolve, flag, value, given):
    layer = {"settings": {"authentication-config": None, flag: value}, "files": {"authentication.yaml": None}}
    component = resolve({"apiserver": layer})["components"]["kube-apiserver"]
    assert component["settings"][flag] == given
    lines = [line for line in script.start_script(component, "abc").splitlines() if f"--{flag}=" in line]
    assert len(lines) == (len(given) if isinstance(given, list) else 1)


@pytest.mark.parametrize(
    ("flag", "value", "joined"),
    [
        ("x", ["a", "b"], True),
        ("x", {"a": 1, "b": 2}, True),
        ("x", ["a"], False),
        ("x", "a,b", False),
        ("tls-sni-cert-key", ["a", "b"], False),
    ],
)
def test_joined_flags_are_listed_for_the_check_by_the_binary(resolve, flag, value, joined):
    cfg = resolve({"scheduler": {"settings": {"requestheader-allowed-names": "x", "tls-cipher-suites": "y", flag: value}}})
    assert cfg["components"]["kube-scheduler"]["joined"] == [flag] * joined


def test_flags_are_sorted_whatever_the_order_of_the_pillar(resolve):
    found = list(settings(resolve, "kube-scheduler", {"zz": 1, "aa": 1}))
    assert found == sorted(found)


@pytest.mark.parametrize(
    "value",
    [
        ["{live}/tls.crt", "{live}/tls.key"],
        "{live}/tls.crt,{live}/tls.key:example.com",
        "{live}/kubeconfig.authority",
        "/elsewhere/live/x",
    ],
)
def test_a_flag_may_name_several_files_of_the_generation(resolve, value):
    kubeconfig = {"kubeconfig": {"kubeconfig": {"embed": False}}}
    component = resolve({"scheduler": {"settings": {"x": value}, "files": kubeconfig}})["components"]["kube-scheduler"]
    assert "x" in component["settings"]


@pytest.mark.parametrize(
    "value", ["a b", "it's", '"quoted"', "$HOME", "`id`", "a\\b", "*", "#x", "a=b,c", "é", "--x", "", "; exit 1"]
)
def test_the_start_script_hands_every_value_to_the_binary_as_it_is(resolve, tmp_path, value):
    component = resolve({"scheduler": {"settings": {"a-odd": value, "z-odd": value}}})["components"]["kube-scheduler"]
    spy = tmp_path / "spy"
    spy.write_text('#!/bin/sh\nfor word; do printf "%s\\0" "$word"; done\n')
    spy.chmod(0o755)
    start = tmp_path / "start"
    start.write_text(script.start_script({**component, "binary": str(spy)}, "abc"))
    seen = subprocess.run(["/bin/sh", str(start)], capture_output=True, check=True).stdout.decode().split("\0")[:-1]
    assert seen == [f"--{flag}={text}" for flag, text in component["settings"].items()]


def test_the_start_script_names_release_and_checksum(resolve):
    text = script.start_script(resolve()["components"]["kube-scheduler"], "abc123")
    assert text.startswith(
        "#!/bin/sh\n# kube-scheduler 1.37.2 sha256:abc123\n# never shown: kubeconfig\n"
        "exec /opt/kubernetes/1.37.2/bin/kube-scheduler \\\n"
    )
    assert text.endswith("\n")


# -- units ------------------------------------------------------------------------------------------------------------


def test_a_components_unit_lies_over_the_common_one(resolve):
    layer = {"unit": {"Service": {"Nice": 5}}, "scheduler": {"unit": {"Service": {"Nice": 7, "Environment": ["A=1", "B=2"]}}}}
    components = resolve(layer)["components"]
    text = script.unit_text(components["kube-scheduler"]["unit"])
    assert "\nNice=7\n" in text
    assert "\nEnvironment=A=1\nEnvironment=B=2\n" in text
    assert "\nExecStart=/bin/sh /var/lib/kube-scheduler/live/start\n" in text
    assert "\nUser=kube-scheduler\n" in text
    assert "\nNoNewPrivileges=true\n" in text
    assert text.index("[Unit]") < text.index("[Service]") < text.index("[Install]")
    assert "\nNice=5\n" in script.unit_text(components["kube-apiserver"]["unit"])


def test_a_component_may_write_to_its_directories(resolve):
    def writable(layer):
        text = script.unit_text(resolve(layer)["components"]["kube-apiserver"]["unit"])
        return [line.partition("=")[2] for line in text.splitlines() if line.startswith("ReadWritePaths=")]

    own = "/var/log/kubernetes/kube-apiserver"
    assert writable({}) == [own]
    assert writable({"apiserver": {"directories": {"/srv/audit": "0750"}}}) == [own, "/srv/audit"]
    # As it had to be declared until release 0.2.0, a list or a string: the unit stays as it is.
    listed = {"apiserver": {"unit": {"Service": {"ReadWritePaths": ["/srv/x", "{log_dir}/kube-apiserver"]}}}}
    assert writable(listed) == ["/srv/x", own]


def test_directories_of_other_components_are_hidden_unless_a_flag_names_them(resolve):
    layer = {"scheduler": {"settings": {"authorization-kubeconfig": "/var/lib/kubernetes/live/x"}}}
    components = resolve(layer)["components"]
    closed = {name: component["unit"]["Service"]["InaccessiblePaths"] for name, component in components.items()}
    assert closed["kube-apiserver"] == [
        f"-/var/lib/{name}" for name in ("kubernetes-etcd", "kube-controller-manager", "kube-scheduler", "etcd")
    ]
    assert closed["etcd"] == [f"-/var/lib/{name}" for name in ("kubernetes", "kube-controller-manager", "kube-scheduler")]
    assert closed["kube-scheduler"] == [f"-/var/lib/{name}" for name in ("kubernetes-etcd", "kube-controller-manager", "etcd")]
    within = resolve({"conf_dir": "/srv/k8s", "scheduler": {"conf_dir": "/srv/k8s/scheduler"}})["components"]["kube-scheduler"]
    assert "-/srv/k8s" not in within["unit"]["Service"]["InaccessiblePaths"]


# -- shapes of clusters -----------------------------------------------------------------------------------------------


def test_managed_etcd_is_named_by_all_controllers(resolve):
    components = resolve()["components"]
    servers = "https://10.8.0.101:2379,https://10.8.0.102:2379,https://10.8.0.103:2379"
    assert components["kube-apiserver"]["settings"]["etcd-servers"] == servers
    flags = components["etcd"]["settings"]
    assert flags["name"] == "controller-1"
    first = components["etcd"]["first_start"]
    assert first["initial-cluster"].split(",")[2] == "controller-3=https://10.8.0.103:2380"
    assert first["initial-cluster-token"] == "kubernetes"
    assert flags["listen-client-urls"] == "https://10.8.0.101:2379"


def test_a_member_finds_its_own_name_in_the_list_of_all(resolve):
    """etcdutl refused each restore: couldn't find local name."""
    etcd = resolve({"etcd": {"settings": {"name": "etcd-{id}"}}})["components"]["etcd"]
    assert etcd["settings"]["name"] == "etcd-controller-1"
    assert etcd["first_start"]["initial-cluster"].startswith("etcd-controller-1=https://10.8.0.101:2380,controller-2=https://")


def test_external_etcd_is_not_run_and_its_certificates_are_brought(resolve):
    assert "etcd" not in resolve(EXTERNAL)["components"]
    cluster = resolve(EXTERNAL, node=None)
    assert ["etcd"] not in cluster["phases"]
    assert not {"apiserver-etcd-client", "etcd-server"} & {row["name"] for row in cluster["pki"]["certificates"]}
    brought = {row["name"]: row["sources"] for row in cluster["pki"]["deliveries"] if row["minion"] == "controller-1"}
    for name in ("etcd-ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"):
        base = "/srv/kubernetes_controller/pki/brought"
        assert brought[name] == [f"{base}/controller-1/{name}", f"{base}/{name}"]


def test_one_controller_is_a_cluster(resolve):
    cfg = resolve({"controllers": {"controller-2": None, "controller-3": None}})
    assert cfg["components"]["kube-apiserver"]["settings"]["etcd-servers"] == "https://10.8.0.101:2379"
    assert cfg["components"]["etcd"]["first_start"]["initial-cluster"] == "controller-1=https://10.8.0.101:2380"


def test_what_only_a_first_start_reads_is_no_part_of_a_members_generation(resolve, defaults):
    etcd = resolve()["components"]["etcd"]
    fewer = resolve({"controllers": {"controller-3": None}})["components"]["etcd"]
    assert not [flag for flag in etcd["settings"] if flag.startswith("initial-")]
    assert (etcd["settings"], etcd["unit"]) == (fewer["settings"], fewer["unit"])
    kept = resolve({"etcd": {"settings": {"initial-election-tick-advance": False}}})["components"]["etcd"]
    assert kept["settings"]["initial-election-tick-advance"] == "false"  # read at each start


def test_a_member_without_data_ends_unless_it_was_allowed_to_start(resolve):
    service = resolve({"etcd": {"unit": {"Service": {"Environment": ["GOGC=50"]}}}})["components"]["etcd"]["unit"]["Service"]
    assert service["Environment"] == ["GOGC=50", "ETCD_INITIAL_CLUSTER_STATE=existing"]
    assert service["EnvironmentFile"] == ["-/run/kubernetes-controller-first-start.env"]


def test_a_flag_that_makes_one_member_a_cluster_of_its_own_is_refused(resolve):
    with pytest.raises(Exception, match="kubernetes_controller:etcd:settings:force-new-cluster: "):
        resolve({"etcd": {"settings": {"force-new-cluster": True}}})


def test_ipv6_controllers_have_brackets_in_urls_only(resolve):
    addresses = {f"controller-{number}": f"fd00::{number}" for number in (1, 2, 3)}
    layer = {"controllers": addresses, "cluster": {"service_cidr": "fd01::/112", "pod_cidr": "fd02::/48"}}
    flags = resolve(layer)["components"]["kube-apiserver"]["settings"]
    assert (flags["bind-address"], flags["advertise-address"]) == ("fd00::1", "fd00::1")
    assert flags["etcd-servers"].startswith("https://[fd00::1]:2379,https://[fd00::2]:2379")
    (api,) = [
        row
        for row in resolve(layer, node=None)["pki"]["certificates"]
        if (row["name"], row["minion"]) == ("apiserver", "controller-1")
    ]
    assert {"IP:fd00::1", "IP:fd01::1", "IP:127.0.0.1", "DNS:localhost"} <= set(api["sans"])
    assert resolve(layer, node=None)["admin"]["server"] == "https://[fd00::1]:6443"


def test_dual_stack_uses_the_first_service_range_for_the_first_address(resolve):
    cfg = resolve({"cluster": {"service_cidr": "10.32.0.0/16,fd01::/112", "pod_cidr": "10.200.0.0/16,fd02::/48"}}, node=None)
    assert "IP:10.32.0.1" in cfg["pki"]["certificates"][0]["sans"]


def test_without_the_signer_nothing_of_it_is_left(resolve):
    component = resolve(SIGNER_OFF)["components"]["kube-controller-manager"]
    assert not [flag for flag in component["settings"] if flag.startswith("cluster-signing-")]
    assert not {"signer.crt", "signer.key"} & set(component["files"])
    assert component["files"]["client-ca.crt"]["pki"] == ["kubernetes-ca.crt"]
    assert "signer.crt" not in component["pairs"]
    assert not [row for row in resolve(SIGNER_OFF, node=None)["pki"]["deliveries"] if "signer" in row["name"]]


def test_what_the_operator_says_of_signing_stays_without_the_signer(resolve):
    """Flags of his own vanished with those of the formula, and nobody told it."""
    own = {
        "cluster-signing-duration": "1h",
        "cluster-signing-cert-file": "/etc/mine.crt",
        "cluster-signing-key-file": "/etc/mine.key",
    }
    component = resolve(SIGNER_OFF, {"controller_manager": {"settings": own}})["components"]["kube-controller-manager"]
    assert {flag: value for flag, value in component["settings"].items() if "signing" in flag} == own


def test_switched_off_components_are_not_there(resolve):
    cfg = resolve({"scheduler": {"enabled": False}, "apiserver": {"enabled": False}})
    assert list(cfg["components"]) == ["etcd", "kube-controller-manager"]
    assert cfg["components"]["kube-controller-manager"]["api"] is None
    assert cfg["after"] == {}


def test_each_component_waits_for_what_it_needs_on_its_node(resolve):
    assert resolve()["after"] == {
        "kube-apiserver": "etcd",
        "kube-controller-manager": "kube-apiserver",
        "kube-scheduler": "kube-apiserver",
    }


def test_an_endpoint_is_in_the_certificate_and_in_the_operators_kubeconfig(resolve):
    layer = {"endpoint": {"host": "k8s.example.com", "port": 443}}
    cluster = resolve(layer, node=None)
    assert cluster["admin"]["server"] == "https://k8s.example.com:443"
    assert "DNS:k8s.example.com" in cluster["pki"]["certificates"][0]["sans"]
    component = resolve(layer)["components"]["kube-apiserver"]
    assert component["pairs"]["tls.crt"]["sans"] == ["10.8.0.101", "k8s.example.com"]
    assert resolve()["components"]["kube-apiserver"]["pairs"]["tls.crt"]["sans"] == ["10.8.0.101"]


# -- certificates and deliveries --------------------------------------------------------------------------------------


def test_the_master_makes_each_minions_certificates_and_its_own(resolve):
    pki = resolve(node=None)["pki"]
    made = {(row["minion"], row["name"]) for row in pki["certificates"]}
    assert (None, "admin") in made
    assert ("controller-1", "admin") not in made
    for minion in ("controller-1", "controller-2", "controller-3"):
        assert {name for who, name in made if who == minion} == {
            "apiserver", "apiserver-kubelet-client", "apiserver-etcd-client", "front-proxy-client", "controller-manager",
            "controller-manager-server", "scheduler", "scheduler-server", "etcd-server", "etcd-peer",
        }  # fmt: skip
    own = next(row for row in pki["certificates"] if (row["minion"], row["name"]) == ("controller-2", "etcd-peer"))
    directory = "/srv/kubernetes_controller/pki/hosts/controller-2/kubernetes_controller_pki"
    assert (own["path"], own["key"]) == (f"{directory}/etcd-peer.crt", f"{directory}/etcd-peer.key")
    assert own["sans"] == ["DNS:controller-2", "IP:10.8.0.102", "DNS:etcd-peer"]
    assert own["common_name"] == "controller-2"


def test_the_api_servers_certificate_for_etcd_is_no_members(resolve):
    """At its peer port etcd looks for the client's address in the certificate, if that has any: tests/system/test_ask_etcd.py."""
    rows = [row for row in resolve(node=None)["pki"]["certificates"] if row["name"] == "apiserver-etcd-client"]
    assert [row["sans"] for row in rows] == [["IP:0.0.0.0"]] * 3


def test_ca_keys_stay_on_the_master_but_for_the_signers(resolve):
    names = {row["name"] for row in resolve(node=None)["pki"]["deliveries"]}
    assert {name for name in names if name.endswith("-ca.key")} == {"signer-ca.key"}


def test_the_operators_rights_are_a_matter_of_rbac_and_end_after_a_month(resolve):
    """Nobody can take back what a certificate of system:masters may do, unless the CA is exchanged."""
    cfg = resolve(node=None)
    rows = {row["name"]: row for row in cfg["pki"]["certificates"]}
    assert "system:masters" not in {row.get("organization") for row in rows.values()}
    (group,) = cfg["objects"]["admins-binding"]["subjects"]
    assert (rows["admin"]["organization"], rows["admin"]["days_valid"]) == (group["name"], 30)


def test_no_token_lasts_longer_than_a_day(resolve):
    """Who may create tokens got one for 136 years. That a real API server keeps to this: tests/system/test_cis.py."""
    assert resolve()["components"]["kube-apiserver"]["settings"]["service-account-max-token-expiration"] == "24h"


def test_a_minion_gets_each_file_that_its_rows_name_once(resolve, defaults):
    pki = resolve(node=None)["pki"]
    targets = [row["target"] for row in pki["deliveries"] if row["minion"] == "controller-1"]
    targets += [row[key] for row in pki["certificates"] if row["minion"] == "controller-1" for key in ("path", "key")]
    assert len(targets) == len(set(targets))
    wanted = set()
    for component in resolve()["components"].values():
        for file in component["files"].values():
            asked = file.get("kubeconfig", {})
            wanted |= {
                *file.get("pki", []),
                *asked.get("authority", []),
                *([asked["certificate"], asked["key"]] if asked else []),
            }
    assert {target.rpartition("/")[2] for target in targets} == wanted | {"encryption-key1", "cluster.json"}


def test_brought_files_have_the_names_of_the_operator(resolve):
    files = {
        "kubernetes-ca.crt": "ca-k8s-apiserver.pem",
        "apiserver.crt": "cert-k8s-apiserver.pem",
        "admin.key": "cert-admin-key.pem",
    }
    cluster = resolve(BROUGHT, {"pki": {"files": files}}, node=None)
    assert cluster["pki"]["certificates"] == []
    rows = {row["name"]: row for row in cluster["pki"]["deliveries"] if row["minion"] == "controller-2"}
    assert "kubernetes-ca.crt" not in rows
    assert (
        rows["cert-k8s-apiserver.pem"]["sources"][0]
        == "/srv/kubernetes_controller/pki/brought/controller-2/cert-k8s-apiserver.pem"
    )
    assert cluster["admin"]["authority"] == "/srv/kubernetes_controller/pki/brought/ca-k8s-apiserver.pem"
    assert cluster["admin"]["made"] is False
    assert cluster["admin"]["key"] == "/srv/kubernetes_controller/pki/brought/cert-admin-key.pem"


def test_a_managed_ca_keeps_its_place_on_the_master_whatever_it_is_called_on_minions(resolve):
    cluster = resolve({"pki": {"files": {"kubernetes-ca.crt": "ca.pem"}}}, node=None)
    (row,) = [row for row in cluster["pki"]["deliveries"] if (row["minion"], row["name"]) == ("controller-1", "ca.pem")]
    assert row["sources"] == ["/srv/kubernetes_controller/pki/authorities/kubernetes-ca.crt"]
    (own,) = [row for row in cluster["pki"]["deliveries"] if row["minion"] is None]
    assert (own["sources"], cluster["admin"]["authority"]) == (row["sources"], own["target"])


def test_encryption_keys_are_made_once_each_and_delivered(resolve):
    keys = [{"secretbox": {"keys": ["new", "old"]}}, {"aescbc": {"keys": ["old"]}}, {"identity": {}}]
    layer = {"encryption": [{"resources": ["secrets"], "providers": keys}, {"resources": ["configmaps"], "providers": keys[:1]}]}
    pki = resolve(layer, node=None)["pki"]
    assert pki["encryption_keys"] == ["new", "old"]
    sources = {row["name"]: row["sources"] for row in pki["deliveries"]}
    assert sources["new"] == ["/srv/kubernetes_controller/pki/shared/new"]
    brought = resolve(layer, {"pki": {"encryption": {"managed": False}}}, node=None)["pki"]["deliveries"]
    assert {row["name"]: row["sources"] for row in brought}["old"][-1] == "/srv/kubernetes_controller/pki/brought/old"


def test_service_account_keys_can_be_brought(resolve):
    pki = resolve({"pki": {"service_account": {"managed": False}}}, node=None)["pki"]
    sources = {row["name"]: row["sources"] for row in pki["deliveries"]}
    assert sources["service-account.key"][-1] == "/srv/kubernetes_controller/pki/brought/service-account.key"


@pytest.mark.parametrize(
    ("text", "means"),
    [
        ("{{id}}", "{id}"),
        ("a {{address}} {address}", "a {address} 10.8.0.101"),
        ("${{id}} {{end}} {{.x}} {{ id }} {other}", "${id} {{end}} {{.x}} {{ id }} {other}"),
    ],
)
def test_a_brace_can_be_written_as_such(resolve, text, means):
    files = resolve({"apiserver": {"files": {"x": {"text": text}}}})["components"]["kube-apiserver"]["files"]
    assert files["x"]["text"] == means
    assert settings(resolve, "kube-apiserver", {"x": "{{id}}"})["x"] == "{id}"


@pytest.mark.parametrize("minion", ["Controller-1.Example.com", "ctl_1", "10.8.0.101", "1", "a" * 52 + ".example.org"])
def test_any_minion_id_names_a_member_its_certificates_and_its_share(resolve, minion):
    layer = {"controllers": {"controller-1": None, minion: "10.8.0.101"}}
    rows = resolve(layer, node=minion)["components"]
    assert rows["etcd"]["settings"]["name"] == minion
    assert f"{minion}=https://10.8.0.101:2380" in rows["etcd"]["first_start"]["initial-cluster"].split(",")
    pki = resolve(layer, node=None)["pki"]
    share = f"/srv/kubernetes_controller/pki/hosts/{minion}/kubernetes_controller_pki/"
    assert f"{share}apiserver.crt" in [row["path"] for row in pki["certificates"]]
    (sans,) = [row["sans"] for row in pki["certificates"] if row["path"] == f"{share}apiserver.crt"]
    assert f"{'IP' if minion.startswith('10.') else 'DNS'}:{minion}" in sans


# -- releases ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "release", "says"),
    [
        ("release", "1.29.3", "is not supported, this formula supports 1.35 to 1.37. Declare one of them. To override"),
        ("release", "1.38.0", "Use a formula that supports it, or declare one of them. To override"),
        ("release", "1.35.0", None),
        ("release", "1.37.99-rc.1", None),
        ("etcd:release", "3.5.21", "this formula supports 3.6 to 3.7"),
        ("etcd:release", "3.6.1", None),
    ],
)
def test_a_release_that_the_formula_is_not_made_for_is_not_fetched(resolve, key, release, says):
    layer = {"etcd": {"release": release}} if key == "etcd:release" else {"release": release}
    rows = resolve(layer)["downloads"]
    told = {row["unsupported"] for row in rows if (row["name"] == "etcd") == (key == "etcd:release")}
    assert len(told) == 1
    (said,) = told
    assert (says in said and said.startswith(f"kubernetes_controller:{key}: {release} ")) if says else said == ""
    assert {row["unsupported"] for row in resolve(layer, {"rollout": {"ignore": ["release"]}})["downloads"]} == {""}


# -- downloads --------------------------------------------------------------------------------------------------------


# -- leaders ----------------------------------------------------------------------------------------------------------


def election(**words):
    return {"config": {"leaderElection": words}}


@pytest.mark.parametrize(
    ("section", "layer", "lease"),
    [
        ("controller_manager", {}, "kube-controller-manager"),
        ("controller_manager", {"settings": {"leader-elect": False}}, ""),
        ("controller_manager", {"settings": {"leader-elect": "False"}}, ""),
        ("controller_manager", {"settings": {"leader-elect": "true", "leader-elect-resource-name": "mine"}}, "mine"),
        ("controller_manager", {"settings": {"leader-elect-resource-namespace": "a"}}, "a/kube-controller-manager"),
        ("controller_manager", {"settings": {"leader-elect": False}, "probe": {"lease": "theirs"}}, "theirs"),
        ("controller_manager", {"probe": {"lease": ""}}, ""),
        ("scheduler", {}, "kube-scheduler"),
        ("scheduler", election(leaderElect=False), ""),
        ("scheduler", election(leaderElect="false"), ""),
        ("scheduler", election(resourceName="mine", resourceNamespace="kube-system"), "mine"),
        ("scheduler", election(resourceName="mine", resourceNamespace="a"), "a/mine"),
        ("scheduler", {"settings": {"leader-elect": False}}, ""),
        ("scheduler", {"settings": {"leader-elect": True}, **election(leaderElect=False)}, "kube-scheduler"),
        ("scheduler", {"settings": {"config": None, "kubeconfig": "/x"}, **election(leaderElect=False)}, "kube-scheduler"),
        ("scheduler", {"config": {"leaderElection": None}}, "kube-scheduler"),
        ("scheduler", {"files": {"scheduler.yaml": {"config": None, "text": "leaderElection: {leaderElect: false}"}}}, ""),
        ("scheduler", {"files": {"scheduler.yaml": {"config": None, "text": "a: ["}}}, "kube-scheduler"),
    ],
    ids=str,
)
def test_probed_lease_is_the_one_that_the_component_takes(resolve, section, layer, lease):
    name = {"controller_manager": "kube-controller-manager", "scheduler": "kube-scheduler"}[section]
    alone = {"controllers": {"controller-2": None, "controller-3": None}}  # several need a leader
    assert resolve({section: layer, **alone})["components"][name]["probe"]["lease"] == lease


# -- downloads --------------------------------------------------------------------------------------------------------


def test_downloads_are_at_the_mirror_for_this_architecture(resolve):
    rows = {row["name"]: row for row in resolve({"binaries": {"mirror": "http://mirror/"}})["downloads"]}
    assert rows["kubectl"]["source"] == "http://mirror/v1.37.2/bin/linux/amd64/kubectl"
    assert rows["kubectl"]["sums"] == "http://mirror/v1.37.2/bin/linux/amd64/kubectl.sha256"
    assert rows["kubectl"]["links"] == {"/usr/local/bin/kubectl": "/opt/kubernetes/1.37.2/bin/kubectl"}
    assert rows["etcd"]["members"]["etcdctl"] == "etcd-v3.7.3-linux-amd64/etcdctl"


@pytest.mark.parametrize(("machine", "arch"), [("aarch64", "arm64"), ("ppc64le", "ppc64le"), ("sparc", "sparc")])
def test_a_node_fetches_for_its_own_architecture(minion, declared, defaults, machine, arch):
    one = minion({"kubernetes_controller": declared}, grains={"cpuarch": machine})
    one.fake("network.interfaces", return_value={"tap0": {"inet": [{"address": "10.8.0.101"}]}})
    rows = {row["name"]: row for row in one.run(system_pillar.load, defaults)["downloads"]}
    assert rows["kubectl"]["source"] == f"https://dl.k8s.io/v1.37.2/bin/linux/{arch}/kubectl"
    assert rows["etcd"]["source"].endswith(f"/v3.7.3/etcd-v3.7.3-linux-{arch}.tar.gz")
    assert rows["etcd"]["members"]["etcdctl"] == f"etcd-v3.7.3-linux-{arch}/etcdctl"


def test_a_binary_that_is_not_fetched_is_not_the_formulas(resolve):
    cfg = resolve({"binaries": {"names": ["kubectl"]}})
    assert cfg["components"]["kube-scheduler"]["binary_managed"] is False
    assert "kube-scheduler" not in [row["name"] for row in cfg["downloads"]]


@pytest.mark.parametrize("layer", [{}, {"scheduler": {"enabled": False}}, EXTERNAL], ids=["all", "no scheduler", "no etcd"])
def test_release_of_an_undeclared_but_running_component_is_kept(resolve, layer):
    cfg = resolve(layer)
    homes = ["kubernetes-etcd", "kubernetes", "kube-controller-manager", "kube-scheduler"]
    for row in [*cfg["releases"], *cfg["downloads"]]:
        assert row["homes"] == [f"/var/lib/{home}" for home in homes]


# -- load -------------------------------------------------------------------------------------------------------------


@pytest.fixture
def loaded(minion, declared):
    """Return a function: k8s_config.load on a minion whose tap0 has controller-1's address."""
    facts = {"tap0": {"up": True, "inet": [{"address": "10.8.0.101"}], "inet6": [{"address": "fd00::1"}]}, "lo": {"up": True}}

    def load(layer=None, defaults=None, secondary=(), drop=(), **kw):
        facts["tap0"]["secondary"] = list(secondary)
        known = {key: value for key, value in declared.items() if key not in drop}
        one = minion({"kubernetes_controller": {**known, **(layer or {})}}, **kw)
        one.fake("network.interfaces", return_value=facts)
        return one.run(system_pillar.load, defaults)

    return load


def test_load_tells_masked_pillars_apart_whatever_their_keys(minion, declared):
    for name in ("eu", "us"):
        pillar = {**declared, "cluster": {"name": name}, "scheduler": {"config": {9000: "a", "other": "b"}}}
        assert (
            minion({}, master=True).run(system_pillar.load, pillar=salt.utils.secret.hide({"kubernetes_controller": pillar}))[
                "cluster"
            ]["name"]
            == name
        )


def test_load_reads_the_defaults_from_the_file_server_and_the_nodes_facts(loaded):
    cfg = loaded()
    assert "errors" not in cfg, cfg
    assert cfg["node"] == {
        "id": "controller-1",
        "arch": "amd64",
        "interfaces": {"tap0": ["10.8.0.101", "fd00::1"], "lo": []},
        "address": "10.8.0.101",
    }


@pytest.mark.parametrize("address", ["10.8.0.111", "fd00::11"])
def test_a_secondary_address_of_the_interface_can_be_a_controllers(loaded, address):
    secondary = [{"type": "inet", "address": "10.8.0.111"}, {"type": "inet6", "address": "fd00::11"}]
    ranges = {"service_cidr": "fd01::/112", "pod_cidr": "fd02::/48"} if ":" in address else {}
    cfg = loaded({"controllers": {"controller-1": address}, "cluster": ranges}, secondary=secondary)
    assert "errors" not in cfg, cfg
    assert cfg["node"]["interfaces"]["tap0"] == ["10.8.0.101", "fd00::1", "10.8.0.111", "fd00::11"]
    (sentence,) = loaded({"controllers": {"controller-1": address}, "cluster": ranges})["errors"]
    assert "(it has 10.8.0.101, fd00::1)" in sentence


@pytest.mark.parametrize("section", ["apiserver", "scheduler", "etcd"])
@pytest.mark.parametrize("said", [False, True])
def test_a_newer_formula_upgrades_nothing_by_itself(loaded, defaults, tmp_path, section, said):
    """Its default release is another one: what runs goes on, and it is told; a release that the pillar names counts."""
    key, live = ("etcd:release", "3.6.9") if section == "etcd" else ("release", "1.36.5")
    homes = {one: {"conf_dir": str(tmp_path / one)} for one in ("scheduler", "etcd")}
    layer = {"conf_dir": str(tmp_path / "apiserver"), **homes, "etcd": {"managed": True, **homes["etcd"]}}
    (tmp_path / section / "live").mkdir(parents=True)
    (tmp_path / section / "live/start").write_text(f"#!/bin/sh\n# {section} {live} sha256:{'0' * 64}\nexec /x\n")
    layer["release"] = "1.37.1" if said else None
    layer["etcd"] |= {"release": "3.7.1"} if said else {}
    cfg = loaded({name: value for name, value in layer.items() if value}, drop=() if said else ("release",))
    assert "errors" not in cfg, cfg
    found = cfg["etcd"]["release"] if section == "etcd" else cfg["release"]
    assert found == {"etcd:release": "3.7.1", "release": "1.37.1"}[key] if said else live
    assert (
        cfg["notes"] == []
        if said
        else cfg["notes"][0].startswith(f"kubernetes_controller:{key} is not declared: this controller keeps {live}")
    )
    assert len(cfg["notes"]) == (not said)
    assert [component["release"] for component in cfg["components"].values() if component["key"] == section] == [found]


@pytest.mark.parametrize(
    ("layer", "says"),
    [
        ({}, None),
        ({"controllers": {"controller-1": "10.8.0.101"}}, None),
        (
            {"controllers": {"controller-1": "10.8.0.101", "b": "10.8.0.102"}},
            "2 members of etcd have no quorum while one restarts",
        ),
        (
            {"controllers": {"controller-1": "10.8.0.101", "b": "10.8.0.2", "c": "10.8.0.3", "d": "10.8.0.4"}},
            "4 members of etcd tolerate the loss of 1, as 3 do. Use 5.",
        ),
        ({"cluster": {"pod_cidr": "10.32.0.0/12"}}, "10.32.0.0/16 and the range of pods 10.32.0.0/12"),
        ({"cluster": {"pod_cidr": "fd00::/48,10.200.0.0/16"}}, None),
        ({"cluster": {"service_cidr": "10.8.0.0/16"}}, "10.8.0.0/16 contains 10.8.0.101, the address of controller-1"),
        ({"cluster": {"pod_cidr": "10.0.0.0/12"}}, "If a pod gets it, too"),
        ({"cluster": {"service_cidr": "10.32.0.0/16,fd01::/112"}}, "cluster:pod_cidr: has no range of IPv6, as"),
        ({"cluster": {"pod_cidr": "10.200.0.0/16,fd02::/48"}}, None),
        ({"rollout": {"ignore": ["identity"]}}, "rollout: ignore: for one run only"),
        ({"rollout": {"ignore": ["plain-mirror"]}}, None),
        ({"pki": {"days_valid": 1}}, "pki:days_valid: 1 day: all certificates expire before a daily renewal"),
        ({"pki": {"days_valid": 2}}, None),
        ({"apiserver": {"settings": {"shutdown-delay-duration": "1m"}}}, None),
        ({"apiserver": {"settings": {"shutdown-delay-duration": "70s"}}}, "TimeoutStopSec: is too short, so systemd would kill"),
        ({"rollout": {"gate": {"timeout_s": 30}}}, "rollout:gate:timeout_s: is too short, so a rollout may time out"),
        (
            {"apiserver": {"settings": {"shutdown-delay-duration": "2m9s"}, "unit": {"Service": {"TimeoutStopSec": 144}}}},
            "takes 144 seconds to stop, as its shutdown-delay-duration is 2m9s. Raise the timeout to 204.",
        ),
        (
            {
                "apiserver": {"settings": {"shutdown-delay-duration": "2m9s"}, "unit": {"Service": {"TimeoutStopSec": "3min"}}},
                "rollout": {"gate": {"timeout_s": 240}},
            },
            None,
        ),
        ({"apiserver": {"settings": {"enable-admission-plugins": ["AlwaysPullImages"]}}}, "NodeRestriction is not in this list"),
        ({"apiserver": {"settings": {"enable-admission-plugins": "A,NodeRestriction"}}}, None),
        ({"scheduler": {"config": {"profiles": [{"schedulerName": "batch"}]}}}, "default-scheduler is not among them (batch)"),
        ({"scheduler": {"config": {"profiles": [{"schedulerName": "batch"}, {"plugins": {}}]}}}, None),
        # What is declared never vanishes without a word.
        (ENCRYPTED, None),
        ({**ENCRYPTED, "apiserver": {"settings": {"encryption-provider-config": None}}}, "encryption: has no effect"),
        (
            {**ENCRYPTED, "apiserver": {"files": {"encryption.yaml": {"encryption": None, "text": "own"}}}},
            "encryption: has no effect",
        ),
        (
            {"scheduler": {"config": {"parallelism": 3}, "files": {"scheduler.yaml": {"config": None, "text": "own"}}}},
            "scheduler:config: has no effect",
        ),
        ({"etcd": {**EXTERNAL["etcd"], "settings": {"v": 2}}}, "etcd:settings: has no effect, as"),
    ],
)
def test_what_few_mean_is_told_and_not_refused(loaded, layer, says):
    notes = loaded(layer)["notes"]
    assert len(notes) == bool(says), notes
    assert not says or says in notes[0]


@pytest.mark.parametrize(
    ("delay", "minimums"), [("70s", {"TimeoutStopSec": 85}), ("2m9s", {"TimeoutStopSec": 144, "timeout_s": 204})]
)
def test_each_short_timeout_gets_a_note_with_its_minimum(loaded, delay, minimums):
    notes = loaded({"apiserver": {"settings": {"shutdown-delay-duration": delay}}})["notes"]
    for note, (key, minimum) in zip(notes, minimums.items(), strict=True):
        assert f":{key}: is too short" in note
        assert note.endswith(f"Raise the timeout to {minimum}.")


@pytest.mark.parametrize(
    ("key", "name", "on", "off"),
    [
        ("etcd", "etcd", {"managed": True}, {"managed": False, "servers": ["https://10.8.0.101:2379"]}),
        ("controller_manager", "kube-controller-manager", {"enabled": True}, {"enabled": False}),
        ("scheduler", "kube-scheduler", {"enabled": True}, {"enabled": False}),
    ],
)
def test_disabled_component_that_still_runs_causes_a_note(loaded, tmp_path, key, name, on, off):
    home = {"conf_dir": str(tmp_path)}
    assert loaded({key: off | home})["notes"] == [], "the formula never ran it here"
    (tmp_path / "live").symlink_to("generations/x")
    (said,) = loaded({key: off | home})["notes"]
    assert said.startswith(
        f"kubernetes_controller:{key}:{next(iter(on))} is false, but this controller still has the {name} that the"
    )
    assert f"`systemctl disable --now {name}`, and move {tmp_path} away." in said
    assert loaded({key: on | home})["notes"] == []


def test_load_on_the_master_is_the_clusters_view(loaded):
    assert loaded(master=True)["components"] == {}


@pytest.mark.parametrize("address", [None, ""])
@pytest.mark.parametrize("master", [False, True])
def test_controller_without_an_address_is_an_error(loaded, address, master):
    (error,) = loaded({"controllers": {"controller-1": "10.8.0.101", "controller-2": address}}, master=master)["errors"]
    assert error.startswith("kubernetes_controller:controllers:controller-2: has no address.")


def test_load_tells_faults_instead_of_raising(loaded):
    assert loaded({"interface": "eth9"})["errors"][0].startswith("kubernetes_controller:interface: ")


def test_defaults_of_another_version_are_an_error(loaded, defaults):
    assert "sync" in loaded(defaults={**defaults, "version": "9.9.9"})["errors"][0]


class Broken(dict):
    """Defaults that the modules do not understand; what they say of it is a secret."""

    def __iter__(self):  # or else Python copies it without asking for its keys
        return super().__iter__()

    def keys(self):
        raise KeyError("c2VjcmV0")


@pytest.mark.parametrize("master", [False, True], ids=["node", "master"])
def test_what_is_not_understood_is_an_error(loaded, defaults, master):
    (sentence,) = loaded(defaults=Broken(defaults), master=master)["errors"]
    assert sentence.startswith("the pillar of kubernetes_controller is not understood (KeyError in kinds.py, completed, line ")
    assert "saltutil.sync_all" in sentence
    assert "c2VjcmV0" not in sentence


@pytest.mark.parametrize(
    "layer",
    [
        {"apiserver": {"settings": {"authorization-mode": ["Webhook"]}}},
        {"apiserver": {"settings": {"authorization-mode": ["Node", "Webhook", "RBAC"]}}},
        {"controller_manager": {"settings": {"controllers": ["deployment-controller", "replicaset-controller"]}}},
        {"controller_manager": {"settings": {"controllers": ["*", "-ttl-controller"]}}},
        {"etcd": {"settings": {"initial-advertise-peer-urls": "https://{address}:2380,https://{id}.example.com:2380"}}},
        {"cluster": {"pod_cidr": "10.200.0.0/16,fd00:200::/56"}},
    ],
    ids=str,
)
def test_what_may_be_right_is_not_refused(resolve, layer):
    assert resolve(layer)["components"]
