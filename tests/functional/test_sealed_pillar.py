"""What the master's ``file_tree`` seals, and who can open it. Salt's own compiler and stores of keys work on real files here."""

import json

import pytest
import salt.cache
import salt.config
import salt.crypt
import salt.pillar
import salt.utils.data

from k8s_core.model.util.job import Job
from k8s_core.system import deployed, rendering, sealed_pillar
from tests.support import ROOT

MINION, PKI, WORKER, DEPLOYED = "node-1", "kubernetes_controller_pki", "kubernetes_worker", "kubernetes_controller_deployed"
KEY = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n"


class Site:
    """A master with the formula's pillar module, and the Salt key of one minion."""

    def __init__(self, directory, store="localfs_key"):
        self.directory, self.minion = directory, {"id": MINION, "pki_dir": str(directory / "minion")}
        self.opts = {
            **salt.config.master_config(None),
            **{key: str(directory / key) for key in ("cachedir", "pki_dir", "extension_modules")},
            "pillar_roots": {"base": [str(directory / "pillar")]},
            "ext_pillar": [{"file_tree": {"root_dir": str(directory / "pki"), "keep_newline": True}}],
            "keys.cache_driver": store,
        }
        for name in ("extension_modules", "minion", "pillar", "pki_dir"):
            (directory / name).mkdir(parents=True)
        (directory / "extension_modules/pillar").symlink_to(ROOT / "_pillar")

    def new_key(self, key_type="rsa", state="accepted"):
        private, public = salt.crypt.gen_keys(2048, key_type=key_type)
        (self.directory / "minion/minion.pem").write_text(private)
        salt.cache.Cache(self.opts, driver=self.opts["keys.cache_driver"]).store("keys", MINION, {"state": state, "pub": public})

    def pillar(self, shares):
        """Put these files into the host directory, and return the pillar that the minion gets."""
        for share, files in shares.items():
            for name, content in files.items():
                path = self.directory / "pki/hosts" / MINION / share / name
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content.encode() if isinstance(content, str) else content)
        pillar = salt.pillar.Pillar(dict(self.opts), {"id": MINION}, MINION, "base").compile_pillar()
        assert "_errors" not in pillar
        return salt.utils.data.decode(pillar, keep=True)  # as Salt's transport does


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path / "site")
    site.new_key()
    return site


def readable(pillar):
    return {f"{key}:{name}" for key, share in pillar.items() for name in share if not sealed_pillar.is_sealed(share[name])}


@pytest.mark.parametrize(("key_type", "store"), [("rsa", "localfs_key"), ("rsa", "mmap_key"), ("ed25519", "localfs_key")])
def test_only_the_present_key_opens_the_files(tmp_path, key_type, store):
    site, files = Site(tmp_path, store), {PKI: {"a.key": KEY, "empty": "", "binary": b"\xff\x00"}}
    site.new_key(key_type)
    before = site.pillar(files)
    assert (readable(before), sealed_pillar.opened(before, site.minion)) == (set(), files)
    former = site.pillar(files)
    site.new_key(key_type)
    with pytest.raises(sealed_pillar.SealedForAnotherKey, match=f"Next: `salt {MINION} saltutil.refresh_pillar`"):
        sealed_pillar.opened(former, site.minion)
    assert sealed_pillar.opened(site.pillar(files), site.minion) == files


def test_only_public_files_and_those_of_the_site_stay_readable(site):
    files = {
        PKI: {"a.crt": "public", "a.pub": "public", "cluster.json": "{}", "with-key.crt": KEY, "encryption-key1": "secret"},
        DEPLOYED: {"pillar.json": json.dumps({"pillar": {"kubernetes_controller": {"pki": {"pillar": "renamed"}}}})},
        WORKER: {"node.json": "{}", "ca.crt": "public", "kubelet.service": "secret", "kubelet.key": KEY},
        "renamed": {"a.key": KEY},
        "site": {"own.key": KEY},
    }
    pillar = site.pillar(files)
    assert readable(pillar) == {f"{PKI}:a.crt", f"{PKI}:a.pub", f"{PKI}:cluster.json", f"{WORKER}:ca.crt", "site:own.key"}
    assert sealed_pillar.opened(pillar, site.minion) == files


def test_keys_of_the_sites_pillar_merge_with_a_renamed_share(site):
    declared = {"kubernetes_controller": {"pki": {"pillar": "renamed"}}, "renamed": {"own.key": "own", "a.key": "hidden"}}
    (site.directory / "pillar/top.sls").write_text("base: {'*': [own]}")
    (site.directory / "pillar/own.sls").write_text(f"#!yaml\n{json.dumps(declared)}")
    pillar = site.pillar({"renamed": {"a.key": KEY}})
    assert sealed_pillar.is_sealed(pillar["renamed"]["a.key"])
    assert sealed_pillar.opened(pillar, site.minion)["renamed"] == {"own.key": "own", "a.key": KEY}


@pytest.mark.parametrize("state", ["pending", "rejected"])
def test_key_that_is_not_accepted_gets_nothing(site, state):
    site.new_key(state=state)
    assert site.pillar({PKI: {"a.key": KEY}}) == {PKI: {"a.key": {sealed_pillar.SEALED: ""}}}


def test_key_that_can_only_sign_still_gets_its_files(site):
    site.new_key("mldsa65")
    assert site.pillar({PKI: {"a.key": KEY}}) == {PKI: {"a.key": KEY}}


def test_masterless_machine_reads_its_files_as_they_are(site):
    site.opts["__role"] = "minion"
    assert site.pillar({PKI: {"a.key": KEY}}) == {PKI: {"a.key": KEY}}


def test_pillar_that_a_command_compiles_for_itself_unseals_no_later_one(site):
    site.pillar({PKI: {"a.key": KEY}})
    assert rendering.compile_pillar(site.opts, {}, MINION) == {PKI: {"a.key": KEY.encode()}}
    assert readable(site.pillar({})) == set()


def test_controller_notices_a_master_that_does_not_seal(site):
    job, files = Job({"file_client": "remote"}, {}, {}, {}, {}), {DEPLOYED: {"pillar.json": "{}"}}
    assert [deployed.is_unsealed(job, pillar, PKI) for pillar in (files, site.pillar(files), {})] == [True, False, False]


def test_controller_notices_keys_in_the_clear_before_the_first_deploy(site):
    job, files = Job({"file_client": "remote"}, {}, {}, {}, {}), {PKI: {"cluster.json": "{}", "a.key": KEY}}
    assert deployed.is_unsealed(job, files, PKI)
    assert not deployed.is_unsealed(job, {PKI: {**site.pillar(files)[PKI], "own.key": KEY}}, PKI)
    assert not deployed.is_unsealed(job, {PKI: {"own.key": KEY}}, PKI)
    assert not deployed.is_unsealed(Job({"file_client": "local"}, {}, {}, {}, {}), files, PKI)


def test_manual_worker_without_modules_installs_its_key_or_nothing(site, new_minion, tmp_path):
    files = {WORKER: {"kubelet.key": KEY, "kubelet.crt": "public"}}

    def install(pillar):
        worker = new_minion(pillar=pillar, name=MINION, synced=False)
        (keys := tmp_path / worker.opts["pki_dir"]).mkdir(parents=True, exist_ok=True)
        (keys / "minion.pem").write_text((site.directory / "minion/minion.pem").read_text())
        chunks, errors = worker.low("kubernetes_controller.worker")
        assert errors == []
        chunks = [{**chunk, "name": f"{tmp_path}{chunk['name']}"} for chunk in chunks if chunk["fun"] == "managed"]
        return [worker.compiler.call(chunk) for chunk in chunks]

    stale = site.pillar(files)
    site.new_key()
    assert ["sealed for another Salt key" in state["comment"] for state in install(stale)] == [True, True]
    assert not (tmp_path / "etc").exists()
    assert [state["result"] for state in install(site.pillar(files))] == [True, True]
    assert {path.name: path.read_text() for path in tmp_path.glob("etc/*/*")} == {"kubelet.key": KEY, "kubelet.crt": "public\n"}
    assert [state["changes"] for state in install(site.pillar(files))] == [{}, {}]
