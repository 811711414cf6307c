"""The types of the configuration have the keys of the defaults and of what ``resolve`` returns, and make typos fail mypy."""

import os
import subprocess
import sys
import types
import typing

import pytest

from k8s_core.model.config import sections
from k8s_core.model.config import types as resolved
from tests.support import ROOT

TYPOS = {
    'cfg["rolout"]["mode"]': "typeddict-item",
    'cfg["rollout"]["mood"]': "typeddict-item",
    'cfg["pki"]["authorities"]["signer"]["enabeld"]': "typeddict-item",
    'node["downlaods"]': "typeddict-item",
    'row["turn"]["setle"]': "typeddict-item",
    'row["files"]["tls.crt"]["relaod"]': "typeddict-item",
    'row["mode"] == "manuel"': "comparison-overlap",
    'row["name"] == "kube-apisever"': "comparison-overlap",
    'change.how == "remvoe"': "comparison-overlap",
}


def mismatches(value, annotation, path=""):
    """Return the paths at which a value does not have its type."""
    origin, parameters = typing.get_origin(annotation), typing.get_args(annotation)
    if annotation is typing.Any:
        return []
    if origin in (typing.Union, types.UnionType):
        return min((mismatches(value, member, path) for member in parameters), key=len)
    if origin is typing.Literal:
        return [] if value in parameters else [path]
    if typing.is_typeddict(annotation) and isinstance(value, dict):
        fields = typing.get_type_hints(annotation)
        keys = (value.keys() - fields.keys()) | (annotation.__required_keys__ - value.keys())
        nested = [mismatches(value[key], fields[key], f"{path}:{key}") for key in value.keys() & fields.keys()]
        return [f"{path}:{key}" for key in keys] + [place for places in nested for place in places]
    if origin in (dict, list) and isinstance(value, origin):
        items = value.items() if origin is dict else enumerate(value)
        return [place for key, item in items for place in mismatches(item, parameters[-1], f"{path}:{key}")]
    return [] if type(value) is annotation or (annotation is float and type(value) is int) else [path]


def test_defaults_match_their_type(defaults):
    assert sorted(mismatches(defaults, sections.Declared)) == [
        ":apiserver:files:encryption.yaml:encryption",  # true, until a row has the rules in its place
        ":manifests",
        ":unsaid",
        ":version",
    ]


def test_resolved_configurations_match_their_types(resolve):
    pillar, exception = {"etcd": {"managed": True}}, [":apiserver:files:encryption.yaml:encryption"]
    assert mismatches(resolve(pillar), resolved.ControllerConfig) == exception
    assert mismatches(resolve(pillar, node=None), resolved.Config) == exception


def test_typos_fail_mypy(tmp_path):
    pytest.importorskip("mypy")
    header = [
        "from k8s_core.model.config.types import Component, Config, ControllerConfig",
        "from k8s_core.model.etcd.transition import MembershipChange",
        "def check(cfg: Config, node: ControllerConfig, row: Component, change: MembershipChange) -> None:",
    ]
    source = tmp_path / "typos.py"
    source.write_text("\n".join([*header, *(f"    print({typo})" for typo in TYPOS)]))
    cache = os.environ.get("MYPY_CACHE_DIR", tmp_path / "cache")  # in tests/run, the lint has filled it
    command = [sys.executable, "-m", "mypy", f"--cache-dir={cache}", str(source)]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    errors = [line for line in output.splitlines() if ": error: " in line]
    codes = {int(line.split(":")[1]): line.rpartition("[")[2].rstrip("]") for line in errors}
    assert codes == dict(enumerate(TYPOS.values(), len(header) + 1))
