"""A name in a printed command reaches the program as it is."""

import shlex

import pytest

from k8s_core.master.minions import minion_keys
from k8s_core.master.pki import shares
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.formats import shell

ODD = ["w;$(id)", "w'`id`", 'w"&x']


@pytest.mark.parametrize("name", ODD)
def test_next_command_quotes_for_the_masters_shell_and_for_the_minions(name):
    *words, inner = shlex.split(Finding(Cause.CRASHING, subject=name).problem(name)["next"])
    assert (words, inner) == (["salt", name, "cmd.run"], f"journalctl -n 100 -u {shlex.quote(name)}")


@pytest.mark.parametrize("name", ODD)
def test_instructions_for_a_worker_quote_its_name(tmp_path, name):
    pki = {"directory": str(tmp_path)}
    guide = shares.guide(pki, name, "10.8.0.201")
    assert f"salt {shlex.quote(name)} state.apply" in guide
    assert f"scp {shlex.quote(shares.share(pki, name))}/* " in guide
    assert f"salt-key -a {shlex.quote(name)}" in minion_keys.no_response(name, {"minions_pre": [name]})


def test_id_that_looks_like_a_pattern_is_addressed_as_a_list():
    assert [shell.target(name) for name in ("worker-1", "w*", "w[12]")] == ["worker-1", "-L 'w*'", "-L 'w[12]'"]
