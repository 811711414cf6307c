"""A rotation whose files on the master are ahead of the controllers, as release 0.2.0 left them after Ctrl-C."""

import shutil
from pathlib import Path

import pytest

from k8s_core.master.pki import material, rotation
from k8s_core.master.rotations import overlap
from k8s_core.model.controllers.status import trust_fingerprint
from k8s_core.model.pki import pem
from k8s_core.system import files

NAMES = {"front-proxy": ("front-proxy-ca", "front-proxy-client.crt"), "service-account": ("service-account", None)}


class Killed(BaseException):
    pass


@pytest.fixture
def pki(resolve, tmp_path):
    layer = {"controllers": {"controller-2": None, "controller-3": None}, "pki": {"directory": str(tmp_path / "pki")}}
    pki = resolve(layer, node=None)["pki"]
    material.make(pki)
    return pki


def advance(pki, name, *steps):
    for step in steps:
        rotation.advance(pki, [name], step)
        material.make(pki)


def state(pki, name):
    """Return the public keys in each file of a rotation."""
    paths = rotation.paths_of(pki["directory"], name)
    return {role: pem.public_keys(files.text(path)) for role, path in paths.items() if Path(path).exists()}


def report(kind, accepted, signing):
    def fingerprint(text):
        return trust_fingerprint(kind, (pem.authorities(text) or pem.public_keys(text))[0])

    return {"accepts": {kind: [*map(fingerprint, accepted)]}, "signs": [fingerprint(signing)]}


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(
    ("master", "controllers", "expected"),
    [
        ("sign", ["none", "none"], "trust"),
        ("sign", ["trust", "none"], "trust"),
        ("sign", ["sign", "trust"], None),
        ("drop", ["trust", "none"], "trust"),
        ("drop", ["sign", "trust"], "sign"),
        ("drop", ["drop", "sign"], None),
        ("drop", ["drop", "none"], None),
    ],
)
def test_step_follows_the_slowest_controller(pki, name, master, controllers, expected):
    public, kind = rotation.paths_of(pki["directory"], name)["public"], NAMES[name][0]
    former = files.text(public)
    advance(pki, name, *rotation.STEPS[: rotation.STEPS.index(master) + 1])
    new = files.text(public)
    at = {"none": ([former], former), "trust": ([former, new], former), "sign": ([new, former], new), "drop": ([new], new)}
    back = overlap.rewind(pki, name, master, [report(kind, *at[step]) for step in controllers])
    assert (back and back.stage) == expected
    assert not back or files.text(back.former) == former


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(("ahead", "step"), [("sign", "trust"), ("drop", "trust"), ("drop", "sign")])
def test_rewind_restores_the_files_even_if_it_is_killed(pki, tmp_path, monkeypatch, name, ahead, step):
    steps, states = rotation.STEPS[: rotation.STEPS.index(ahead) + 1], {}
    former = tmp_path / "former"
    shutil.copy(rotation.paths_of(pki["directory"], name)["public"], former)
    for reached in steps:
        advance(pki, name, reached)
        states[reached] = state(pki, name)
    shutil.copytree(pki["directory"], tmp_path / "stuck")
    write, finished, writes_left = files.write, False, 0

    def write_until_killed(*args):
        nonlocal writes_left
        if not writes_left:
            raise Killed
        writes_left -= 1
        write(*args)

    for writes in range(20):
        shutil.rmtree(pki["directory"])
        shutil.copytree(tmp_path / "stuck", pki["directory"])
        writes_left = writes
        with monkeypatch.context() as patch:
            patch.setattr(files, "write", write_until_killed)
            try:
                rotation.rewind(pki, name, step, str(former))
                finished = True
            except Killed:
                pass
        if not finished:
            material.make(pki)  # any rollout in between
            rotation.rewind(pki, name, step, str(former))
        material.make(pki)
        assert state(pki, name) == states[step]
        assert rotation.plan(pki, [name])["steps"][0] == step
        if finished:
            break
    assert finished
    assert writes > 1
    if leaf := NAMES[name][1]:
        signer = files.text(rotation.paths_of(pki["directory"], name)["public"])
        assert pem.vouches(signer, files.text(f"{pki['directory']}/hosts/controller-1/{pki['pillar']}/{leaf}"))
