"""Generations on a real disk, from real certificates; the tests run as root because owners belong to a generation."""

import base64
import json
import os
import re
import resource
import shutil
import time
from pathlib import Path

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import build, difference, disk, store
from k8s_core.model.controllers import change as controllers_change


class Generations:
    """The generations of one component."""

    def __init__(self, minion, component):
        self.minion, self.component = minion, component

    @property
    def home(self):
        return Path(self.component["home"])

    def intact(self, name):
        """Tell whether a generation has the digest that it is named after."""
        return disk.digest_of(disk.read(str(self.home / "generations" / name))) == name.partition(".")[0]

    def live(self):
        """Prepare and promote the declared generation."""
        name = self.minion.run(store.prepare, self.component)
        store.promote(str(self.home), name)
        return name


@pytest.fixture
def scheduler(node, components):
    return Generations(node, components()["kube-scheduler"])


@pytest.fixture
def apiserver(node, components):
    return Generations(node, components()["kube-apiserver"])


def set_pillar(minion, name, text):
    minion.opts["pillar"]["kubernetes_controller_pki"][name] = text


# -- digest -----------------------------------------------------------------------------------------------------------


def test_the_same_declaration_is_the_same_generation(scheduler, components):
    assert re.fullmatch(r"[0-9a-f]{16}", scheduler.minion.run(build.digest, scheduler.component))
    assert scheduler.minion.run(build.digest, scheduler.component) == scheduler.minion.run(
        build.digest, components()["kube-scheduler"]
    )


@pytest.mark.parametrize(
    "change",
    [
        {"settings": {"v": 2}},
        {"settings": {"profiling": None}},
        {"files": {"extra.txt": {"text": "a"}}},
        {"files": {"ca.crt": {"mode": "0600"}}},
        {"files": {"ca.crt": {"pki": ["etcd-ca.crt"]}}},
        {"group": "adm"},
        {"unit": {"Service": {"Nice": 5}}},
        {"config": {"parallelism": 8}},
    ],
    ids=str,
)
def test_the_digest_covers_flags_files_modes_owners_and_unit(scheduler, components, change):
    assert scheduler.minion.run(build.digest, components({"scheduler": change})["kube-scheduler"]) != scheduler.minion.run(
        build.digest, scheduler.component
    )


def test_the_digest_covers_the_content_of_secrets_and_of_the_binary(scheduler, material):
    before = scheduler.minion.run(build.digest, scheduler.component)
    set_pillar(scheduler.minion, "scheduler-server.key", material["scheduler.key"])
    other_key = scheduler.minion.run(build.digest, scheduler.component)
    Path(scheduler.component["binary"]).write_text("#!/bin/sh\n")
    assert len({before, other_key, scheduler.minion.run(build.digest, scheduler.component)}) == 3


def test_a_missing_binary_or_certificate_is_named(scheduler, components, monkeypatch):
    with pytest.raises(CommandExecutionError, match=re.escape(scheduler.component["binary"])):
        Path(scheduler.component["binary"]).unlink()
        scheduler.minion.run(build.digest, scheduler.component)
    renamed = components({"pki": {"files": {"kubernetes-ca.crt": "ca.pem"}}})["kube-scheduler"]
    ways = {
        "remote": "On the master, run `salt-run state.orchestrate kubernetes_controller.orchestrate.pki`.",
        "local": "Run `salt-call --local state.apply kubernetes_controller.certificates`.",
    }
    for file_client, way in ways.items():
        monkeypatch.setitem(scheduler.minion.opts, "file_client", file_client)
        with pytest.raises(CommandExecutionError) as raised:
            scheduler.minion.run(build.digest, renamed)
        said = str(raised.value)
        assert said.startswith(
            "pillar kubernetes_controller_pki:ca.pem (kubernetes-ca.crt by kubernetes_controller:pki:files) is missing"
        )
        assert f"needs it. {way}" in said
        assert "/srv/kubernetes_controller/pki/brought/" in said


# -- prepare ----------------------------------------------------------------------------------------------------------


def test_a_prepared_generation_is_whole_and_owned_by_root_and_the_group(apiserver, material):
    import grp

    name = apiserver.minion.run(store.prepare, apiserver.component)
    directory = apiserver.home / "generations" / name
    assert {path.name for path in directory.iterdir()} == {"start", "unit", *apiserver.component["files"]}
    assert name == apiserver.minion.run(build.digest, apiserver.component)
    for path in [directory.parent, apiserver.home]:
        assert (path.stat().st_uid, path.stat().st_gid, path.stat().st_mode & 0o7777) == (0, 0, 0o711), path
    for path in [directory, *directory.iterdir()]:
        assert (path.stat().st_uid, path.stat().st_gid) == (0, grp.getgrnam("daemon").gr_gid), path
    modes = {path.name: oct(path.stat().st_mode & 0o7777) for path in directory.iterdir()}
    assert (modes.pop("start"), modes.pop("unit")) == ("0o750", "0o644")
    assert set(modes.values()) == {"0o640"}
    assert (directory / "client-ca.crt").read_text() == material["kubernetes-ca.crt"] + material["signer-ca.crt"]
    assert apiserver.intact(name)


def test_preparing_again_writes_nothing(apiserver, helpers):
    name = apiserver.minion.run(store.prepare, apiserver.component)
    before = helpers.tree(apiserver.home)
    assert apiserver.minion.run(store.prepare, apiserver.component) == name
    assert helpers.tree(apiserver.home) == before


def test_preparing_moves_no_link(scheduler):
    scheduler.minion.run(store.prepare, scheduler.component)
    assert disk.links(str(scheduler.home)) == {"live": None, "good": None}


@pytest.mark.parametrize(
    "damage",
    [
        lambda path: (path / "ca.crt").write_text("other"),
        lambda path: (path / "ca.crt").unlink(),
        lambda path: (path / "more").write_text("x"),
        lambda path: (path / "start").write_bytes(b"\xff\xfe"),
        lambda path: (path / "more").mkdir(),
        lambda path: (path / "more").symlink_to("nowhere"),
    ],
    ids=["content", "missing", "more", "binary", "directory", "dangling"],
)
def test_a_damaged_generation_is_left_alone_and_a_new_one_gets_a_number(scheduler, helpers, damage):
    name = scheduler.live()
    directory = scheduler.home / "generations" / name
    damage(directory)
    before = helpers.tree(directory)
    assert not scheduler.intact(name)
    changes = scheduler.minion.run(difference.differences, scheduler.component)
    assert changes
    assert controllers_change.for_changes(scheduler.component, changes).action == "restart"
    assert scheduler.minion.run(store.prepare, scheduler.component) == f"{name}.2"
    assert scheduler.minion.run(store.prepare, scheduler.component) == f"{name}.2"
    assert helpers.tree(directory) == before
    assert scheduler.intact(f"{name}.2")
    store.promote(str(scheduler.home), f"{name}.2")
    assert scheduler.minion.run(difference.differences, scheduler.component) == {}


@pytest.mark.parametrize(
    "damage",
    [lambda path: (path / "ca.crt").chmod(0o666), lambda path: os.chown(path / "start", 1, 1), lambda path: path.chmod(0o700)],
    ids=["mode", "owner", "directory"],
)
def test_a_generation_that_has_only_other_owners_or_modes_gets_its_own_again(scheduler, helpers, damage):
    name = scheduler.live()
    directory = scheduler.home / "generations" / name
    before = helpers.tree(scheduler.home)
    damage(directory)
    assert scheduler.minion.run(difference.differences, scheduler.component) == {}
    assert scheduler.minion.run(store.prepare, scheduler.component) == name
    assert scheduler.intact(name)
    assert helpers.tree(scheduler.home) == before


def test_a_file_whose_declared_mode_changes_is_a_new_generation(scheduler, components):
    scheduler.live()
    changed = components({"scheduler": {"files": {"scheduler.yaml": {"mode": "0600"}}}})["kube-scheduler"]
    assert scheduler.minion.run(difference.differences, changed)["files"] == {
        "scheduler.yaml": "root:daemon 0640 to root:daemon 0600"
    }


def test_another_group_makes_a_new_generation_and_a_restart(scheduler, components):
    scheduler.live()
    changed = components({"scheduler": {"user": "bin", "group": "bin"}})["kube-scheduler"]
    found = scheduler.minion.run(difference.differences, changed)
    assert "+User=bin" in found["unit"]
    assert set(found["files"].values()) == {"root:daemon 0640 to root:bin 0640"}
    assert controllers_change.for_changes(changed, found).action == "restart"


def test_what_a_killed_run_left_half_written_is_removed(scheduler):
    parent = scheduler.home / "generations"
    leftover = parent / ".prepare-killed"
    leftover.mkdir(parents=True)
    (leftover / "start").write_text("half")
    name = scheduler.minion.run(store.prepare, scheduler.component)
    assert [path.name for path in parent.iterdir()] == [name]


def test_a_disk_that_is_full_leaves_nothing_behind(scheduler, helpers):
    scheduler.live()
    before = helpers.tree(scheduler.home)
    scheduler.component = {**scheduler.component, "files": {**scheduler.component["files"], "big": {"text": "x" * 100_000}}}
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (50_000, limits[1]))
    try:
        with pytest.raises(CommandExecutionError, match=r"\.prepare-.*: File too large\. Nothing was promoted\."):
            scheduler.minion.run(store.prepare, scheduler.component)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert helpers.tree(scheduler.home) == before


@pytest.mark.parametrize("blocked", ["home", "generations"])
def test_unwritable_directory_is_named_in_the_error(scheduler, blocked):
    path = scheduler.home if blocked == "home" else scheduler.home / "generations"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("a file")
    with pytest.raises(CommandExecutionError, match=re.escape(str(path))):
        scheduler.minion.run(store.prepare, scheduler.component)


def test_a_missing_group_names_the_sls_that_makes_it(scheduler):
    with pytest.raises(CommandExecutionError, match="group nobodys does not exist; apply kubernetes_controller.prepare first"):
        scheduler.minion.run(store.prepare, {**scheduler.component, "group": "nobodys"})


# -- promote ----------------------------------------------------------------------------------------------------------


def test_promoting_is_one_rename_of_one_link(scheduler, components, helpers, monkeypatch):
    first = scheduler.live()
    second = scheduler.minion.run(store.prepare, components({"scheduler": {"settings": {"v": 3}}})["kube-scheduler"])
    before, renames, rename = helpers.tree(scheduler.home), [], os.rename

    def seen(source, target):
        assert disk.links(str(scheduler.home))["live"] == first
        rename(source, target)
        renames.append(os.path.basename(target))
        assert disk.links(str(scheduler.home))["live"] == second

    monkeypatch.setattr(os, "rename", seen)
    (scheduler.home / ".live.new").symlink_to("left by a killed run")
    store.promote(str(scheduler.home), second)
    assert renames == ["live"]
    after = helpers.tree(scheduler.home)
    assert {path for path in {*before, *after} if before.get(path) != after.get(path)} == {str(scheduler.home / "live")}


def test_a_generation_that_is_not_there_is_not_promoted(scheduler):
    name = scheduler.live()
    with pytest.raises(CommandExecutionError, match="nothing: there is no such generation"):
        store.promote(str(scheduler.home), "nothing")
    assert disk.links(str(scheduler.home))["live"] == name


@pytest.mark.parametrize(("keep", "kept"), [(1, "ac"), (2, "ac"), (3, "acb"), (4, "acbe"), (5, "acbed")])
def test_oldest_generations_are_pruned_but_never_live_or_good(tmp_path, keep, kept):
    for name in (".prepare-1", *(digit.zfill(16) for digit in "cadeb")):
        (tmp_path / "generations" / name).mkdir(parents=True)
        time.sleep(0.02)  # a ctime cannot be set, and the kernel's clock ticks as seldom as every 10 ms
    (tmp_path / "live").symlink_to("generations/000000000000000a")
    (tmp_path / "good").symlink_to("generations/000000000000000c")
    store.prune(str(tmp_path), keep)
    assert {name.lstrip("0") for name in os.listdir(tmp_path / "generations")} == {".prepare-1", *kept}


# -- flags, differences, action ---------------------------------------------------------------------------------------


def test_flags_are_read_back_from_the_start_script_as_declared(node, components):
    odd = {"a-space": "a b", "quote": 'it\'s "x"', "dollar": "$HOME", "dashes": "a --b=c", "empty": "", "equals": "a=b,c=d"}
    one = Generations(node, components({"scheduler": {"settings": odd}})["kube-scheduler"])
    assert disk.flags(str(one.home)) == {}
    assert disk.release(str(one.home)) is None
    one.live()
    assert disk.flags(str(one.home)) == one.component["settings"]
    assert disk.release(str(one.home)) == "1.37.2"


def test_a_repeated_flag_is_read_back_compared_and_exchanged_as_a_whole(node, components):
    two = {"service-account-issuer": ["https://b", "it's a"], "service-account-key-file": ["{live}/service-account.pub", "/x"]}
    one = Generations(node, components({"apiserver": {"settings": two}})["kube-apiserver"])
    one.live()
    assert disk.flags(str(one.home)) == one.component["settings"]
    start = (one.home / "live/start").read_text()
    assert start.index("--service-account-issuer=https://b") < start.index("--service-account-issuer=it")
    staged = disk.staged_flags(one.component, "/run/x")
    assert staged["service-account-key-file"] == ["/run/x/service-account.pub", "/x"]
    swapped = components({"apiserver": {"settings": {**two, "service-account-issuer": ["it's a", "https://b"]}}})[
        "kube-apiserver"
    ]
    changes = one.minion.run(difference.differences, swapped)["flags"]
    assert changes == {"service-account-issuer": {"old": ["https://b", "it's a"], "new": ["it's a", "https://b"]}}
    assert disk.with_flags(start, {}) == start
    assert disk.with_flags(start, {"service-account-issuer": None}).count("--service-account-issuer=") == 0
    other = disk.with_flags(start, {"service-account-issuer": "https://c"})
    assert (other.count("--service-account-issuer="), other.count("--service-account-key-file=")) == (1, 2)


def test_nothing_differs_from_what_was_promoted(apiserver):
    apiserver.live()
    assert apiserver.minion.run(difference.differences, apiserver.component) == {}


@pytest.mark.parametrize("first", ["plain", "a b"])
@pytest.mark.parametrize("after", ["other", "c d"])
def test_a_changed_flag_is_that_flag_and_nothing_else(node, components, first, after):
    one = Generations(node, components({"scheduler": {"settings": {"a-first": first}}})["kube-scheduler"])
    name = one.live()
    changed = components({"scheduler": {"settings": {"a-first": after, "profiling": None, "v": 2}}})["kube-scheduler"]
    found = one.minion.run(difference.differences, changed)
    assert found.pop("generation") == {"old": name, "new": one.minion.run(build.digest, changed)}
    assert found == {
        "flags": {
            "a-first": {"old": first, "new": after},
            "profiling": {"old": "false", "new": None},
            "v": {"old": None, "new": "2"},
        }
    }
    assert str(controllers_change.for_changes(changed, found)) == "restart (flag a-first, flag profiling, flag v)"


def test_a_binary_exchanged_under_the_same_release_is_a_release_change(scheduler):
    scheduler.live()
    with Path(scheduler.component["binary"]).open("a") as binary:
        binary.write("# patched\n")
    found = scheduler.minion.run(difference.differences, scheduler.component)
    assert set(found) == {"generation", "release"}
    assert controllers_change.for_changes(scheduler.component, found).action == "restart"


def test_differences_never_show_a_secret(node, components, material):
    files = {"token.csv": {"pillar": "kubernetes_controller_pki:token"}, "note.txt": {"text": "password-of-old"}}
    set_pillar(node, "token", "password-of-old,me,1")
    one = Generations(node, components({"apiserver": {"files": files}})["kube-apiserver"])
    one.live()
    for name in material:
        if name.endswith(".key"):
            set_pillar(node, name, material["admin.key"])
        elif name.startswith("encryption-key"):
            set_pillar(node, name, material["encryption-key2"])
    set_pillar(node, "token", "password-of-new,me,1")
    files = {**files, "note.txt": {"text": "password-of-new"}}
    found = one.minion.run(difference.differences, components({"apiserver": {"files": files}})["kube-apiserver"])
    assert {"tls.key", "encryption.yaml", "token.csv", "note.txt"} <= set(found["files"])
    assert found["files"]["tls.key"] == "changed (secret, not shown)"
    assert found["files"]["note.txt"] == "changed (secret, not shown)"
    assert_no_secrets(str(found), {**material, "a": "password-of-old", "b": "password-of-new"})


def test_a_secret_that_becomes_a_plain_text_is_not_shown_either(node, components, material):
    set_pillar(node, "token", "password-of-old,me,1")
    one = Generations(
        node, components({"apiserver": {"files": {"token.csv": {"pillar": "kubernetes_controller_pki:token"}}}})["kube-apiserver"]
    )
    one.live()
    found = one.minion.run(
        difference.differences, components({"apiserver": {"files": {"token.csv": {"text": "nothing"}}}})["kube-apiserver"]
    )
    assert "password-of-old" not in str(found)


WEBHOOK = "apiVersion: v1\nkind: Config\nusers:\n- name: a\n  user: {token: TOKEN}\n"


@pytest.mark.parametrize(
    "layer",
    [
        {"files": {"webhook": {"pki": ["brought"]}}},
        {"files": {"webhook": {"text": WEBHOOK}}},
        {"files": {"webhook": {"yaml": {"kind": "KubeSchedulerConfiguration", "extenders": [{"bearerToken": "TOKEN"}]}}}},
        {"files": {"webhook": {"yaml": {"kind": "Config", "users": [{"name": "a", "user": {"password": "TOKEN"}}]}}}},
        {"unit": {"Service": {"Environment": ["PROXY=https://me:TOKEN@proxy", "A=TOKEN"]}}},
    ],
)
def test_what_is_no_pem_can_be_a_secret_too(node, components, layer):
    """Whatever kind of row it comes by, a diff would put it into the job cache, events and the terminal."""
    found = []
    for token in ("TOKEN-OF-BEFORE", "TOKEN-OF-NOW"):
        set_pillar(node, "brought", WEBHOOK.replace("TOKEN", token))
        component = components({"apiserver": json.loads(json.dumps(layer).replace("TOKEN", token))})["kube-apiserver"]
        one = Generations(node, component)
        found.append(one.minion.run(difference.differences, component))
        one.live()
    (what,) = found[1]["files"].values() if "files" in found[1] else [found[1]["unit"]]
    assert "not shown" in what
    assert "TOKEN-OF" not in str(found)


def assert_no_secrets(text, material):
    for name, secret in material.items():
        if not name.endswith((".crt", ".pub")):
            lines = [line for line in secret.splitlines() if "-----" not in line]
            forms = [secret, *lines, base64.b64encode(secret.encode()).decode()]
            assert not [form for form in forms if form in text], name


def test_certificate_change_shows_subject_serial_and_date(apiserver, authorities):
    apiserver.live()
    new = authorities["kubernetes"].issue("new-one", ["serverAuth"], ["10.8.0.101"])
    set_pillar(apiserver.minion, "apiserver.crt", new.crt)
    found = apiserver.minion.run(difference.differences, apiserver.component)["files"]
    assert set(found) == {"tls.crt"}
    assert found["tls.crt"]["old"].startswith("CN=kube-apiserver, serial ")
    assert found["tls.crt"]["new"].startswith("CN=new-one, serial ")


def test_change_of_the_second_certificate_in_a_bundle_is_reported(apiserver, new_authority):
    apiserver.live()
    set_pillar(apiserver.minion, "signer-ca.crt", new_authority("new-signer").crt)
    found = apiserver.minion.run(difference.differences, apiserver.component)["files"]["client-ca.crt"]
    assert found["old"] != found["new"]


def test_structured_file_with_a_certificate_is_shown_as_a_diff(node, components, authorities):
    def declared(url):
        document = {
            "kind": "AuthenticationConfiguration",
            "jwt": [{"issuer": {"certificateAuthority": authorities["kubernetes"].crt, "url": url}}],
        }
        return components({"apiserver": {"files": {"authentication.yaml": {"yaml": document}}}})["kube-apiserver"]

    one = Generations(node, declared("https://old"))
    one.live()
    found = one.minion.run(difference.differences, declared("https://new"))["files"]["authentication.yaml"]
    assert [line.strip() for line in found.splitlines() if "https" in line] == ["-    url: https://old", "+    url: https://new"]


@pytest.mark.parametrize(
    ("change", "how", "why"),
    [
        ({"files": {"tls.crt": "x"}}, "reload", "file tls.crt"),
        ({"files": {"tls.crt": "x", "tls.key": "x"}}, "reload", "file tls.crt, file tls.key"),
        ({"files": {"encryption.yaml": "x"}}, "restart", "file encryption.yaml"),
        ({"files": {"tls.crt": "x", "ca.crt": "x"}}, "restart", "file tls.crt, file ca.crt"),
        ({"files": {"gone.txt": "removed"}}, "restart", "file gone.txt"),
        ({"files": {"tls.crt": "x"}, "flags": {"v": {}}}, "restart", "flag v, file tls.crt"),
        ({"files": {"tls.crt": "x"}, "unit": "x"}, "restart", "unit, file tls.crt"),
        ({"release": {}}, "restart", "release"),
    ],
)
def test_only_what_the_component_takes_up_by_itself_is_a_reload(resolve, change, how, why):
    component = resolve()["components"]["kube-apiserver"]
    assert controllers_change.for_changes(component, {"generation": {}, **change}) == (how, why, False, False, False)


def test_touching_changes_times_and_no_content(apiserver, helpers):
    directory = apiserver.home / "generations" / apiserver.live()
    for path in directory.iterdir():
        os.utime(path, (1, 1))
    before = helpers.tree(apiserver.home)
    store.touch(str(apiserver.home))
    assert helpers.tree(apiserver.home) == before
    assert all(path.stat().st_mtime > 1 for path in directory.iterdir())


# -- the rest ----------------------------------------------------------------------------------------------------------


def test_the_home_may_vanish_between_runs(scheduler):
    scheduler.live()
    shutil.rmtree(scheduler.home)
    assert disk.links(str(scheduler.home)) == {"live": None, "good": None}
    assert scheduler.minion.run(difference.differences, scheduler.component)["release"] == {"old": None, "new": "1.37.2"}
