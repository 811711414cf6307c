"""The master's pillar, as Salt's own compiler reads it from real files."""

import pytest
import salt.config

from k8s_core.errors import ConfigError
from k8s_core.master.controllers import survey
from k8s_core.master.minions import remote
from k8s_core.master.minions.declaration import RECORD_DIR, Declaration

GOOD = "kubernetes_controller: {controllers: {controller-1: 10.8.0.101}}\n"
BROKEN = "kubernetes_controller:\n  token: s3cret\n\tinterface: eth0\n"


@pytest.fixture
def declare(tmp_path):
    """Return a function: the declaration of a master with these files in its pillar."""

    def write(**files):
        for name, text in {"top": "base: {'*': [cluster]}\n", **files}.items():
            (tmp_path / f"{name}.sls").write_text(text)
        places = {"cachedir": str(tmp_path / "cache"), "extension_modules": str(tmp_path / "ext")}
        own = {"id": "salt_master", "grains": {"id": "salt_master"}, "pillar_roots": {"base": [str(tmp_path)]}}
        return Declaration({**salt.config.master_config(None), **places, **own})

    return write


def test_broken_pillar_is_one_error_with_file_and_line(declare, tmp_path, caplog):
    caplog.set_level("WARNING")
    with pytest.raises(ConfigError) as raised:
        declare(cluster=BROKEN).declared(None)
    (error,) = raised.value.errors
    assert error.startswith(f"{tmp_path}/cluster.sls, line 3: ")
    assert "\n" not in error
    assert "s3cret" not in error + caplog.text


def test_broken_pillar_of_a_controller_is_located_by_the_master(declare, new_run, minions, node_status, tmp_path):
    """The controller does not have the file."""
    run = new_run()
    run.declaration = declare(top="base: {'salt_master': [cluster], 'controller-1': [own]}\n", cluster=GOOD, own=BROKEN)
    minions.functions["k8s_controller.survey"] = lambda node, **_: node_status(node, errors=["own"], unrendered=True)
    (error,) = survey.gather(run, {"controller-1": "10.8.0.101"}, {}, remote.controller.survey()).errors
    assert error.startswith(f"controller-1: {tmp_path}/own.sls, line 3: ")


@pytest.mark.parametrize("declared", [None, "text", {"rollout": None}, {"rollout": {"record_dir": "relative"}}])
def test_record_dir_defaults_to_that_of_the_formula(defaults, declared, master_opts):
    declaration = Declaration(master_opts)
    declaration.stored = {"kubernetes_controller": declared}
    directory = declaration.record_dir(None)
    assert directory == RECORD_DIR == defaults["rollout"]["record_dir"]
