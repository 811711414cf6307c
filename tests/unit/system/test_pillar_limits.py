"""Nested YAML aliases are refused before anything expands them, wherever in the pillar they are."""

import pytest
import salt.config

from k8s_core.model.config.parse import limits
from k8s_core.system import rendering

CLUSTER = "kubernetes_controller: {release: 1.37.2}\n"
LEVELS = [
    "  a0: &a0 [x, x, x, x, x, x, x, x, x, x]",
    *(f"  a{n}: &a{n} [{', '.join(10 * [f'*a{n - 1}'])}]" for n in range(1, 10)),
]
BOMB = "site:\n" + "\n".join(LEVELS) + "\n"


@pytest.fixture
def compiled(tmp_path):
    def compile_files(cluster=CLUSTER, site="other: 1\n", imported=""):
        files = {"top.sls": "base: {'*': [cluster, site]}", "cluster.sls": cluster, "site.sls": site, "data.yaml": imported}
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        opts = salt.config.apply_master_config({"root_dir": str(tmp_path / "root"), "pillar_roots": {"base": [str(tmp_path)]}})
        return rendering.compile_pillar(opts, {}, "salt_master", "base")

    return compile_files


@pytest.mark.parametrize(
    ("files", "name"),
    [
        ({"cluster": CLUSTER + BOMB}, "cluster.sls"),
        ({"cluster": BOMB + CLUSTER}, "cluster.sls"),
        ({"site": BOMB}, "site.sls"),
        ({"site": '{% import_yaml "data.yaml" as data %}other: {{ data | json }}', "imported": BOMB}, "data.yaml"),
        ({"site": '{% import_yaml "da" ~ "ta.yaml" as data %}', "imported": BOMB}, "data.yaml"),
        ({"site": "#!yaml\n" + BOMB}, "site.sls"),
    ],
    ids=["after the cluster", "before the cluster", "in another file", "imported by another file", "computed", "no Jinja"],
)
def test_nested_aliases_are_refused_with_file_and_key(compiled, files, name):
    with pytest.raises(rendering.Unrendered, match=rf"{name}, line \d+: site has more than 250,000 values"):
        compiled(**files)


def test_limit_is_for_the_clusters_whole_file_and_spares_the_plain_text_of_others(compiled, monkeypatch):
    monkeypatch.setattr(limits, "MAX_VALUES", 100)
    text = "".join(f"key{number}: [{', '.join(60 * 'x')}]\n" for number in range(2)) + "one: &one 1\ntwo: *one\n"
    assert compiled(site=text)["two"] == 1
    with pytest.raises(rendering.Unrendered, match="cluster.sls, line 3: the file has more than"):
        compiled(cluster=CLUSTER + text)


def test_import_in_a_comment_is_not_checked(compiled):
    assert compiled(site='{# {% import_yaml "data.yaml" as data %} #}other: 1', imported=BOMB)["other"] == 1
