"""etcd accepts a peer only from an address that its certificate covers."""

import socket

import pytest

from k8s_core.machine.clients import readiness
from k8s_core.machine.preflight import etcd_safety
from k8s_core.system import link

DECLARED, SOURCE = "10.8.0.101", "10.8.0.7"
SKIP = {"etcd": {"settings": {"peer-skip-client-san-verification": True}}}


@pytest.fixture
def refusals(node, components, authorities, tmp_path, monkeypatch):
    """Run the check on controller-1, whose own name and etcd.example.com resolve to SOURCE."""

    def resolve(name, _):
        if name not in ("controller-1", "etcd.example.com"):
            raise socket.gaierror
        return [(0, 0, 0, "", (SOURCE, 0))]

    monkeypatch.setattr(socket, "gethostname", lambda: "controller-1")
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(socket, "gethostbyaddr", lambda _: ("dhcp-7.example.org", [], []))
    node.fake(link.interface_of, return_value="tap0")

    def run(sans, layer=None, source=SOURCE, serves=False):
        node.fake(link.route, side_effect=lambda address: {"prefsrc": source if address == "10.8.0.103" else DECLARED})
        node.fake(readiness.serves, return_value=serves)
        (tmp_path / "peer.crt").write_text(authorities["etcd"].issue("peer", sans=sans).crt)
        return etcd_safety.rejected_sources(components(layer or {}, binaries=False)["etcd"], str(tmp_path))

    return run


def test_other_source_is_refused(refusals):
    (error,) = refusals([DECLARED, "controller-1", "etcd-peer"])
    assert f"controller-3 from {SOURCE}" in error
    assert "controller-2" not in error


@pytest.mark.parametrize(
    ("sans", "arguments"),
    [
        ([DECLARED], {"source": DECLARED}),
        ([DECLARED, SOURCE], {}),
        ([DECLARED, "etcd.example.com"], {}),
        ([DECLARED, "*.example.org"], {}),
        ([DECLARED, "controller-1"], {"serves": True}),
        ([DECLARED], {"layer": SKIP}),
        ([DECLARED], {"layer": {"rollout": {"ignore": ["source-address"]}}}),
    ],
    ids=["declared", "in the certificate", "forward lookup", "reverse lookup", "own name that works", "etcd skips", "override"],
)
def test_accepted_source(refusals, sans, arguments):
    assert refusals(sans, **arguments) == []
