"""Which clusters enforce Pod Security, with a real etcd on the loopback. These tests need no nodes."""

import itertools
import os
import shutil
import subprocess

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import founding
from k8s_core.machine.generation import build, enforcement, store
from k8s_core.model.config.derive import pod_security
from tests.support.loopback import free_url, running

NUMBERS = itertools.count()
UID, OTHER_UID = "11111111-2222-3333-4444-555555555555", "66666666-2222-3333-4444-555555555555"


class Etcd:
    """An external etcd, of which each test has its own prefix."""

    def __init__(self, program, access):
        self.program, self.access = program, access

    def ask(self, *arguments):
        command = [self.program, "--dial-timeout=60s", "--command-timeout=60s", *arguments]
        return subprocess.run(command, env=self.access, check=True, capture_output=True, text=True).stdout


@pytest.fixture(scope="module")
def etcd(real_binaries, authorities, tmp_path_factory):
    directory, url = tmp_path_factory.mktemp("founding"), free_url("https")
    pair = authorities["etcd"].issue("root", ["serverAuth", "clientAuth"], ["127.0.0.1"])
    texts = {"trusted-ca-file": authorities["etcd"].crt, "cert-file": pair.crt, "key-file": pair.key}
    for name, text in texts.items():
        (directory / name).write_text(text)
    paths = {name: str(directory / name) for name in texts}
    flags = {"data-dir": directory / "data", "listen-client-urls": url, "advertise-client-urls": url, **paths}
    flags["listen-peer-urls"] = free_url("http")
    with running([real_binaries["etcd"], *(f"--{flag}={value}" for flag, value in flags.items())]):
        server = Etcd(real_binaries["etcdctl"], etcdctl.access_to(url, *paths.values()))
        server.ask("endpoint", "health")
        yield server


class Cluster:
    """One controller at a time, and the data that it finds. Each step does what a state run does, without a process."""

    def __init__(self, node, components, etcd):
        self.node, self.components, self.etcd, self.prefix = node, components, etcd, f"/cluster-{next(NUMBERS)}"

    def api(self, *layers):
        external = {"etcd": {"managed": False, "servers": etcdctl.servers(self.etcd.access)}}
        own = {"apiserver": {"settings": {"etcd-prefix": self.prefix}}}
        return self.components(external, own, *layers)["kube-apiserver"] | {"etcdctl": str(self.etcd.program)}

    def deploy(self, *layers):
        """Return the level that the API server enforces."""
        api = self.api(*layers)
        self.node.run(founding.learn, api)
        name = self.node.run(store.prepare, api)
        store.promote(api["home"], name)
        if not self.etcd.ask("get", f"{self.prefix}/namespaces/kube-system"):
            self.fill(UID)
        store.promote(api["home"], name, link="good")
        self.node.run(founding.learn, api)
        assert self.node.run(build.digest, api) == name, "the next run would restart it"
        with open(f"{api['home']}/live/{pod_security.FILE}") as file:
            return yaml.safe_load(file)["plugins"][0]["configuration"]["defaults"]["enforce"]

    def fill(self, uid):
        self.etcd.ask("put", f"{self.prefix}/namespaces/kube-system", f"k8s {uid}")

    def replace_controller(self):
        shutil.rmtree(self.api()["home"])

    def drop_fact(self):
        assert self.etcd.ask("del", f"/kubernetes_controller/enforces-pod-security{self.prefix}") == "1\n"


@pytest.fixture
def site(node, components, etcd):
    return Cluster(node, components, etcd)


def mode(value):
    return {"apiserver": {"pod_security": value}}


def test_new_cluster_enforces_also_on_a_controller_that_comes_later(site):
    assert site.deploy() == "baseline"
    site.replace_controller()
    assert site.deploy() == "baseline"


def test_cluster_with_data_never_begins_to_enforce(site):
    site.fill(UID)
    assert site.deploy() == "privileged"
    site.replace_controller()
    assert site.deploy() == "privileged"


def test_first_deploy_that_was_interrupted_after_the_first_start_ends_enforcing(site):
    site.node.run(founding.learn, site.api())
    site.fill(UID)
    site.replace_controller()
    assert site.deploy() == "baseline"


@pytest.mark.parametrize(
    ("has_data", "key", "levels"), [(True, "enforce", "baseline privileged"), (False, "warn", "privileged baseline")]
)
def test_pillar_overrules_the_fact_without_changing_it(site, has_data, key, levels):
    if has_data:
        site.fill(UID)
    assert [site.deploy(mode(key)), site.deploy()] == levels.split()


def test_restored_data_of_an_older_cluster_end_the_enforcement(site):
    site.deploy()
    site.drop_fact()
    site.fill(OTHER_UID)
    assert site.deploy() == "privileged"


def test_fact_that_the_same_data_have_lost_is_written_again(site):
    site.deploy()
    site.drop_fact()
    assert site.deploy() == "baseline"
    site.replace_controller()
    assert site.deploy() == "baseline"


def test_installed_api_server_founds_nothing_on_an_etcd_that_has_lost_its_data(site):
    site.fill(UID)
    site.deploy()
    site.etcd.ask("del", f"{site.prefix}/namespaces/kube-system")
    assert site.deploy() == "privileged"


@pytest.mark.parametrize(("has_data", "level"), [(True, "privileged"), (False, "baseline")])
def test_api_server_stays_as_it_is_without_its_record_and_without_etcd(site, has_data, level):
    if has_data:
        site.fill(UID)
    site.deploy()
    os.remove(enforcement.record_path(site.api()))
    site.node.fake(etcdctl.ask, side_effect=etcdctl.EtcdError("no leader"))
    assert site.deploy() == level


def test_first_start_is_refused_if_etcd_does_not_tell(site, monkeypatch):
    monkeypatch.setattr(founding, "FIRST_START_S", 0)
    site.node.fake(etcdctl.ask, side_effect=etcdctl.EtcdError("no leader"))
    with pytest.raises(FormulaError, match="etcd does not tell whether this cluster is new: no leader"):
        site.deploy()
