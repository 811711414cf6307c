"""A machine holds its downloads to the pins that the master has recorded, with a real mirror on the loopback."""

import hashlib

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import binaries
from k8s_core.machine.kubelet import lifecycle
from k8s_core.model.config.derive import pins

FIRST, OTHER = b"#!/bin/sh\necho first\n", b"#!/bin/sh\necho other\n"


def sha256(content):
    return hashlib.sha256(content).hexdigest()


RECORDED = {"kubectl 1.37.2 (amd64)": {"sha256": sha256(FIRST), "by": "c1", "at": "2027-01-01T00:00:00Z"}}


def publish(mirror, content):
    mirror.files |= {"/kubectl": content, "/kubectl.sha512": hashlib.sha512(content).hexdigest().encode()}


@pytest.fixture
def row(mirror, tmp_path):
    publish(mirror, OTHER)
    return mirror.row("kubectl", tmp_path / "bin")


@pytest.fixture
def controller(minion):
    return minion({pins.SHARE: {pins.FILE: pins.dump(RECORDED)}})


def test_state_refuses_a_file_that_the_mirror_has_replaced_with_its_checksum(controller, row, tmp_path):
    outcome = controller.state("k8s_binary.installed", "kubectl", row=row)
    assert (outcome.result, (tmp_path / "bin/kubectl").exists()) == (False, False)
    assert f"has sha256 {sha256(OTHER)}, but was pinned to {sha256(FIRST)} at its first use, on c1" in outcome.comment
    assert "kubernetes_controller:binaries:checksums:kubectl: a pin in the pillar wins" in outcome.comment


def test_pin_in_the_pillar_wins(controller, row, tmp_path):
    assert controller.state("k8s_binary.installed", "kubectl", row=row | {"checksum": sha256(OTHER)}).result is True
    assert (tmp_path / "bin/kubectl").read_bytes() == OTHER


def test_file_from_before_the_pin_is_replaced_by_the_pinned_one(node, controller, row, mirror):
    node.run(binaries.install, row)
    assert (binaries.fetched(row), binaries.fetched(pins.held(row, RECORDED))) == (sha256(OTHER), "")
    assert controller.state("k8s_binary.installed", "kubectl", row=row).result is False
    publish(mirror, FIRST)
    assert controller.state("k8s_binary.installed", "kubectl", row=row).result is True
    assert binaries.fetched(row) == sha256(FIRST)


def test_node_holds_a_program_without_a_published_checksum_to_its_pin(node, row):
    with pytest.raises(CommandExecutionError, match=f"{sha256(OTHER)}, but was pinned to {sha256(FIRST)}"):
        node.run(lifecycle.fetch, [pins.held(row | {"sums": ""}, RECORDED)])


def test_recorded_pin_does_not_replace_the_published_checksum(controller, row, mirror):
    mirror.files["/kubectl"] = FIRST
    assert "/kubectl.sha512 says" in controller.state("k8s_binary.installed", "kubectl", row=row).comment


def test_recorded_pin_does_not_allow_plain_http(controller, row, mirror):
    publish(mirror, FIRST)
    outcome = controller.state("k8s_binary.installed", "kubectl", row=row | {"ignore": []})
    assert (outcome.result, "is plain http" in outcome.comment, mirror.asked) == (False, True, [])
