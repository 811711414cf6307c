"""With a real master and minion, the fingerprint of the operator's SLS shows a correction, and nothing else."""

import json
import shutil

import pytest
import salt.client
import yaml

from k8s_core.model.nodes import patch
from tests.support import TIMEOUT_S

MINION = "patched"
PASSWORD = "a-password-that-only-the-pillar-has"  # noqa: S105 (made up)
PILLAR = {"version": "1", "motd": "hello", "password": PASSWORD, "unused": 1, "kubernetes_controller": {"release": "1.37.1"}}
PLAIN = {
    "patches/init.sls": """
{%- from tpldir ~ "/map.jinja" import package %}
include: [.more, patches.extra.*]
Install:
  cmd.run:
    - name: touch {{ pillar.machine }}/ran {{ package }} {{ pillar.version }} {{ salt["pillar.get"]("password") }}
Script:
  cmd.script:
    - name: salt://patches/fix.sh --password={{ pillar.password }}
Tree:
  file.recurse:
    - name: {{ pillar.machine }}/tree
    - source: salt://patches/tree
""",
    "patches/map.jinja": "{% set package = 'linux' %}",
    "patches/more.sls": "More: test.nop",
    "patches/extra/first.sls": "First: test.nop",
    "patches/fix.sh": "true",
    "patches/tree/a b": "a",
}
TEMPLATE = {
    "patches.sls": "/etc/motd: {file.managed: [source: 'salt://motd', template: jinja]}",
    "motd": "{% from 'words.jinja' import word %}{{ word }} {{ pillar.motd }}",
    "words.jinja": "{% set word = 'a' %}",
}
FROM_PILLAR = {"patches.sls": "/etc/motd: {file.managed: [contents_pillar: motd]}"}
RANDOM = {"patches.sls": "Log: {cmd.run: [name: 'echo {{ salt['random.get_str'](punctuation=False) }}']}"}
KERNEL = {
    "patches.sls": """
{%- set kernel = salt["cp.get_file_str"]("file://" ~ pillar.machine ~ "/kernel") %}
/lib/driver: {file.managed: [source: "salt://drivers/{{ kernel }}"]}
{%- if kernel == "old" %}
include: [upgrade]
{%- endif %}
""",
    "upgrade.sls": "Upgrade: test.nop",
    "drivers/old": "old",
    "drivers/new": "new",
}
pytestmark = pytest.mark.xdist_group("patch")


class Site:
    """The files and the pillar of a master, and its minion."""

    def __init__(self, directory, client):
        self.directory, self.client = directory, client

    def write(self, files=(), pillar=(), saltenv="base"):
        for name, text in dict(files).items():
            path = self.directory / saltenv / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        (self.directory / "pillar/site.sls").write_text(yaml.safe_dump(PILLAR | {"machine": str(self.directory)} | dict(pillar)))

    def fingerprint(self, earlier=None, **environment):
        options = {"args": [["patches"], {MINION: [*earlier["files"]]} if earlier else {}], **environment}
        response = self.client.cmd(MINION, "k8s_node.run", ["fingerprint", options], timeout=TIMEOUT_S)[MINION]
        assert isinstance(response, dict), response
        return response["value"]


@pytest.fixture(scope="module")
def running(salt_factories, tmp_path_factory, helpers):
    directory = tmp_path_factory.mktemp("patch")
    for name in ("formula", "pillar", "base", "staging"):
        (directory / name).mkdir()
    for part in ("_utils", "_modules"):
        (directory / "formula" / part).symlink_to(helpers.root / part)
    (directory / "pillar/top.sls").write_text(yaml.safe_dump({"base": {"*": ["site"]}}))
    settings = {
        "file_roots": {"base": [f"{directory}/base", f"{directory}/formula"], "staging": [f"{directory}/staging"]},
        "pillar_roots": {"base": [f"{directory}/pillar"]},
        "fileserver_list_cache_time": 0,
    }
    master = salt_factories.salt_master_daemon("patching", overrides=settings)
    (directory / "pillar/site.sls").touch()
    with (
        master.started(),
        master.salt_minion_daemon(MINION).started(),
        salt.client.get_local_client(master.config_file) as client,
    ):
        client.cmd(MINION, "saltutil.sync_all", timeout=TIMEOUT_S)
        yield Site(directory, client)


@pytest.fixture
def site(running):
    shutil.rmtree(running.directory / "base")
    return running


@pytest.mark.parametrize(
    ("files", "edits", "pillar"),
    [
        pytest.param(PLAIN, {"patches/more.sls": "Other: test.nop"}, {}, id="include"),
        pytest.param(PLAIN, {"patches/extra/second.sls": "Second: test.nop"}, {}, id="new file in a glob"),
        pytest.param(PLAIN, {"patches/map.jinja": "{% set package = 'libc' %}"}, {}, id="import"),
        pytest.param(PLAIN, {"patches/fix.sh": "false"}, {}, id="script"),
        pytest.param(PLAIN, {"patches/tree/a b": "b"}, {}, id="file of a directory"),
        pytest.param(PLAIN, {"patches/tree/c": "c"}, {}, id="new file in a directory"),
        pytest.param(PLAIN, {}, {"version": "2"}, id="pillar"),
        pytest.param(PLAIN, {}, {"password": "another"}, id="pillar.get"),
        pytest.param(TEMPLATE, {"words.jinja": "{% set word = 'b' %}"}, {}, id="import of a template"),
        pytest.param(TEMPLATE, {}, {"motd": "bye"}, id="pillar of a template"),
        pytest.param(FROM_PILLAR, {}, {"motd": "bye"}, id="contents_pillar"),
        pytest.param(RANDOM, {"patches.sls": RANDOM["patches.sls"].replace("echo", "logger")}, {}, id="random"),
    ],
)
def test_correction_shows(site, files, edits, pillar):
    site.write(files)
    earlier = site.fingerprint()
    site.write(edits, pillar)
    present = site.fingerprint(earlier)
    assert earlier["states"] and present["states"] and patch.is_corrected(earlier, present)


@pytest.mark.parametrize(
    ("files", "edits", "pillar"),
    [
        pytest.param(PLAIN, {"patches/more.sls": "# Why\nMore: test.nop"}, {"unused": 2}, id="comment and unused pillar"),
        pytest.param(TEMPLATE, {"other.sls": ""}, {"kubernetes_controller": {}}, id="other file and the formula's pillar"),
        pytest.param(TEMPLATE, {}, {"kubernetes_worker": {"kubelet.crt": "renewed"}}, id="a node's certificate"),
        pytest.param(RANDOM, {"other.sls": ""}, {}, id="random"),
    ],
)
def test_other_differences_are_no_correction(site, files, edits, pillar):
    site.write(files)
    earlier = site.fingerprint()
    site.write(edits, pillar)
    assert earlier["states"] and not patch.is_corrected(earlier, site.fingerprint(earlier))


def test_states_that_differ_on_a_patched_machine_are_no_correction_until_they_are_edited(site):
    site.write(KERNEL)
    (site.directory / "kernel").write_text("old")
    earlier = site.fingerprint()
    (site.directory / "kernel").write_text("new")
    present = site.fingerprint(earlier)
    assert earlier["states"] != present["states"] and not patch.is_corrected(earlier, present)
    site.write({"upgrade.sls": "Corrected: test.nop"})
    assert patch.is_corrected(earlier, site.fingerprint(earlier))


def test_fingerprint_runs_no_state_and_tells_no_secret(site):
    site.write(PLAIN)
    fingerprint = site.fingerprint()
    assert (
        PASSWORD not in json.dumps(fingerprint)
        and not (site.directory / "ran").exists()
        and not (site.directory / "tree").exists()
    )
    assert fingerprint["files"].keys() == {f"salt://{name.removesuffix('/a b')}?saltenv=base" for name in PLAIN}


@pytest.mark.parametrize("files", [{"other.sls": ""}, {"patches.sls": "{{ pillar.password }}: {{ nothing }}"}])
def test_sls_that_does_not_render_has_no_states(site, files):
    site.write(files)
    fingerprint = site.fingerprint()
    assert fingerprint["states"] == "" and PASSWORD not in json.dumps(fingerprint)


def test_files_are_those_of_the_named_environment(site):
    site.write(PLAIN)
    site.write(PLAIN, saltenv="staging")
    earlier = site.fingerprint(saltenv="staging")
    site.write({"patches/fix.sh": "false"})
    assert not patch.is_corrected(earlier, site.fingerprint(earlier, saltenv="staging"))
    site.write({"patches/fix.sh": "false"}, saltenv="staging")
    assert patch.is_corrected(earlier, site.fingerprint(earlier, saltenv="staging"))
