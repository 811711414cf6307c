"""``k8s_release`` and ``k8s_csr`` refuse a wrong argument by its name before they ask anybody."""

import runpy

import pytest

from k8s_core.master.commands import pins
from k8s_core.master.minions.declaration import Declaration
from k8s_core.system import rendering


@pytest.fixture
def run(node, helpers):
    def call(command, *positional, **keywords):
        module, _, function = command.partition(".")
        return node.modules.run(runpy.run_path(str(helpers.root / f"_runners/{module}.py"))[function], *positional, **keywords)

    return call


@pytest.mark.parametrize(
    ("command", "positional", "keywords", "name"),
    [
        ("k8s_release.pin", [1.37], {}, "release"),
        ("k8s_release.pin", ["1.37"], {}, "release"),
        ("k8s_release.pin", ["1.37.2", "/srv/pillar/pins.sls"], {}, "etcd"),
        ("k8s_release.pin", [], {"path": "/nonexistent/pins.sls"}, "path"),
        ("k8s_release.pin", [], {"path": "/"}, "path"),
        ("k8s_release.pin", [], {"verify": "never"}, "verify"),
        ("k8s_release.pin", [], {"test": True}, "test"),
        ("k8s_csr.sign", [], {"test": "maybe"}, "test"),
        ("k8s_csr.sign", [], {"tset": True}, "tset"),
        ("k8s_csr.sign", [True], {}, "cluster"),
    ],
)
def test_wrong_argument(node, run, command, positional, keywords, name):
    compile_pillar = node.fake(rendering.compile_pillar)
    result = run(command, *positional, **keywords)
    assert (result["retcode"], result["error"].partition(":")[0]) == (1, name)
    compile_pillar.assert_not_called()


@pytest.mark.parametrize(("keywords", "cosign"), [({}, "/usr/bin/cosign"), ({"verify": False}, None), ({"verify": "no"}, None)])
def test_verify_decides_on_cosign(node, run, minions, declared, monkeypatch, keywords, cosign):
    monkeypatch.setattr("shutil.which", lambda name, **_: f"/usr/bin/{name}")
    monkeypatch.setattr(Declaration, "stored", {"kubernetes_controller": declared})
    minions.functions["grains.get"] = lambda node, grain: "x86_64"
    found = node.fake(pins.collect, return_value=[pins.Pin("binaries", "kubectl", "amd64", "sha256:00", "proof")])
    assert "amd64: sha256:00" in run("k8s_release.pin", "1.37.2", **keywords)
    assert found.call_args.args[2:] == ({"amd64"}, cosign)
