"""
A pillar that worked with a release restarts only what CHANGELOG.md announces: apart from that, the release and this checkout
build the same start scripts, units and files.

Only the binaries' checksums and the pillar's keys and certificates are stand-ins.
"""

import json
import pickle
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import jinja2
import pytest
import salt.utils.yaml
import yaml

from tests.support import interface

HERE, ROOT = Path(__file__).parent, interface.ROOT
# 0.1.0 has no core to import.
RELEASES = interface.releases(since="0.2.0")
*EARLIER, NEWEST = RELEASES
KEY, DEFAULTS = "kubernetes_controller", "kubernetes_controller/defaults.yaml"
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
SPELLINGS = {
    f"{kind}: {json.dumps(pillar)}": pillar
    for kind, pillars in salt.utils.yaml.safe_load((HERE / "spellings.yaml").read_text()).items()
    for pillar in pillars
}
pytestmark = pytest.mark.xdist_group("generations")  # so that only one of pytest's workers builds each


def with_intended_changes(defaults):
    """Return the release's defaults with the changes of units that CHANGELOG.md announces. Any other change fails the tests."""
    defaults["unit"]["Service"]["OOMScoreAdjust"], defaults["etcd"]["unit"]["Service"]["OOMScoreAdjust"] = -998, -999
    if defaults["version"] != "0.2.0":
        return defaults
    del defaults["unit"]["Service"]["ProcSubset"]
    unit = defaults["etcd"]["unit"]
    unit["Unit"]["JobRunningTimeoutSec"] = 90
    unit["Service"]["TimeoutStartSec"] = "infinity"
    unit["Service"]["SystemCallFilter"] = ["@system-service", "~@privileged @resources", "chown fchownat"]
    return defaults


def without_new_defaults(defaults):
    """Return the checkout's defaults without those of release 2.0.0, for which CHANGELOG.md announces a restart."""
    etcd, apiserver = {**defaults["etcd"], "corruption_check": False}, {**defaults["apiserver"], "pod_security": "none"}
    return {**defaults, "etcd": etcd, "apiserver": apiserver}


def documented(root):
    """Yield (name, pillar) for the YAML blocks of a checkout's documents that are a pillar, or a part of one."""
    sections = set(interface.defaults(root))
    for path in [root / "README.md", *sorted(root.glob("docs/*.md"))]:
        for number, block in enumerate(re.findall(r"^ *```yaml[^\n]*\n(.*?)^ *```", path.read_text(), re.S | re.M), 1):
            try:
                text = jinja2.Template(textwrap.dedent(block)).render()
                document = salt.utils.yaml.safe_load(text.replace("age1…", RECIPIENT))
            except (jinja2.TemplateError, yaml.YAMLError):  # needs Salt's functions, or is several documents
                continue
            if isinstance(document, dict) and (KEY in document or set(document) <= sections):
                yield f"{path.name}, block {number}", document.get(KEY, document)


def in_tables(root):
    """Yield (name, pillar) for the valid pillars in a checkout's tables of tests."""
    for name, cluster in yaml.safe_load((root / "tests/render/clusters.yaml").read_text()).items():
        yield name, cluster["pillar"]
    for row in yaml.safe_load(next(root.glob("tests/unit/**/config_faults.yaml")).read_text()):
        if row.get("ok"):
            yield str(row["pillar"]), row["pillar"]


@pytest.fixture(scope="module", params=[*(pytest.param(name, marks=pytest.mark.long) for name in EARLIER), NEWEST])
def release(request, tmp_path_factory):
    interface.export(RELEASES[request.param]["commit"], directory := tmp_path_factory.mktemp("release"))
    return directory


@pytest.fixture(scope="session")
def run():
    """Return a function: {name: result} of a checkout for some pillars. It builds each once, as releases share most of them."""
    built = {}

    def run_(root, defaults, pillars, *options):
        results = built.setdefault((root, repr(defaults), options), {})
        if missing := {repr(pillar): pillar for pillar in pillars.values() if repr(pillar) not in results}:
            command = ["env", f"PYTHONPATH={root}/_utils", sys.executable, HERE / "generations.py", *options]
            results |= json.loads(subprocess.check_output(command, input=pickle.dumps((defaults, missing))))
        return {name: results[repr(pillar)] for name, pillar in pillars.items()}

    return run_


@pytest.fixture(scope="module")
def build(release, defaults_yaml, declared, helpers, run):
    """Return a function: {name: (result of the release, result of this checkout)} for layers over the declared pillar."""
    old_defaults = with_intended_changes(yaml.safe_load((release / DEFAULTS).read_text()))

    def build_(layers):
        pillars = {name: helpers.over(declared, layer) for name, layer in layers.items() if isinstance(layer, dict)}
        old, new = run(release, old_defaults, pillars), run(ROOT, without_new_defaults(defaults_yaml), pillars)
        return {name: (old[name], new[name]) for name in pillars}

    return build_


@pytest.fixture(scope="module")
def spellings(build):
    return build(SPELLINGS)


def assert_same(name, old, new):
    assert "files" in old, f"{name}: the release refuses it: {old['error']}"
    assert "files" in new, f"{name}: is refused now: {new['error']}"
    assert list(new["files"]) == list(old["files"]), name
    for path, text in old["files"].items():
        assert new["files"][path] == text, f"{name}: {path}"


@pytest.mark.parametrize("name", SPELLINGS)
def test_odd_spelling_keeps_its_generations(spellings, name):
    assert_same(name, *spellings[name])


@pytest.mark.parametrize(("source", "at_least"), [(documented, 20), (in_tables, 30)])
@pytest.mark.parametrize("version", ["release", "checkout"])
def test_pillars_that_the_release_took_keep_their_generations(build, release, version, source, at_least):
    results = build(dict(source(release if version == "release" else ROOT)))
    accepted = {name: pair for name, pair in results.items() if "files" in pair[0]}
    assert len(accepted) >= at_least
    for name, pair in accepted.items():
        assert_same(name, *pair)


def test_example_of_the_release_keeps_its_generations(build, release):
    example = salt.utils.yaml.safe_load((release / "pillar.example").read_text())[KEY]
    example["etcd"]["managed"] = True  # it repeats the defaults, which name no controllers and no etcd
    assert_same("pillar.example", *build({"example": example})["example"])


def test_new_defaults_restart_only_etcd_and_the_api_server(run, release, defaults_yaml, declared, helpers):
    pillars = {"managed": helpers.over(declared, {"etcd": {"managed": True}})}
    old_defaults = with_intended_changes(yaml.safe_load((release / DEFAULTS).read_text()))
    old, new = run(release, old_defaults, pillars)["managed"]["files"], run(ROOT, defaults_yaml, pillars)["managed"]["files"]
    assert {path for path in {*old, *new} if old.get(path) != new.get(path)} == {
        *(f"/var/lib/kubernetes-etcd/{name}" for name in ("start", "unit", "compare-data")),
        *(f"/var/lib/kubernetes/{name}" for name in ("start", "pod-security-defaults.yaml")),
    }


def test_stored_copy_of_a_pillar_gives_the_same_generations(run, release, defaults_yaml, declared, helpers):
    example = salt.utils.yaml.safe_load((release / "pillar.example").read_text())[KEY]
    layers = {**SPELLINGS, **dict(documented(release)), **dict(in_tables(release))}
    layers["pillar.example"] = helpers.over(example, {"etcd": {"managed": True}})
    pillars = {name: helpers.over(declared, layer) for name, layer in layers.items() if isinstance(layer, dict)}
    direct, stored = run(ROOT, defaults_yaml, pillars), run(ROOT, defaults_yaml, pillars, "--stored")
    accepted = [name for name in pillars if "files" in direct[name]]
    assert len(accepted) >= len(SPELLINGS) + 50
    for name in accepted:
        assert_same(name, direct[name], stored[name])


def test_a_changed_flag_shows_in_one_start_script(build):
    results = build({"default": {}, "changed": {"scheduler": {"settings": {"v": 7}}}})
    default, changed = (new["files"] for _, new in results.values())
    assert [path for path in default if default[path] != changed[path]] == ["/var/lib/kube-scheduler/start"]
