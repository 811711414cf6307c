"""HAProxy and keepalived read what is written for them. These tests need no lab, but the programs on this machine."""

import shutil
import socket
import subprocess

import pytest
from salt.exceptions import CommandExecutionError

INTERFACE = socket.if_nameindex()[-1][1]  # keepalived refuses the first, the loopback


@pytest.fixture
def check(node, disk, rows, tmp_path):
    """Return a function: the result of a program's own check of its configuration."""
    api = rows(binaries=False)["kube-apiserver"]

    def checked(program, minion, interface=INTERFACE, network="10.8.0."):
        if not shutil.which(program):
            pytest.skip(f"{program} is not installed")
        words = {"id": minion, "controllers": {minion: f"{network}1", "other": f"{network}2"}, "peers": [f"{network}2"]}
        words |= {"interface": interface, "address": f"{network}100", "port": 8443, "api_port": 6443}
        path = tmp_path / f"{program}.conf"
        path.write_text(node.core["node.rollout.balancer.contents"](api, words)[path.name].text)
        options = node.core.names("node.rollout.balancer")["CHECKS"][program]
        return subprocess.run([program, *options, path], capture_output=True, text=True, check=False)

    return checked


@pytest.mark.parametrize("program", ["haproxy", "keepalived"])
@pytest.mark.parametrize(("minion", "network"), [("#1", "10.8.0."), ('!a"b', "fd00::"), ("{é}$a'", "10.8.0."), ("}", "10.8.0.")])
def test_any_minion_id_is_accepted(check, program, minion, network):
    result = check(program, minion, network=network)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("interface", ["a#b", "!a", "a{b}", "{a", "a'b", "a$b", "a\\b"])
def test_keepalived_looks_for_the_whole_name_of_an_interface(check, interface):
    assert f"interface {interface} " in check("keepalived", "controller-1", interface).stderr


def test_an_interface_that_keepalived_cannot_read_is_refused(check):
    with pytest.raises(CommandExecutionError, match="kubernetes_controller:interface: keepalived cannot read"):
        check("haproxy", "controller-1", 'a"b')
