"""The shared address has exactly one holder."""

import ipaddress
import itertools

import pytest

from k8s_core.machine.probe import vip
from k8s_core.model.controllers.causes import Check
from k8s_core.system import link
from tests.support.clock import Clock

ADDRESS = "10.8.0.100"
CONTROLLERS = {"controller-2": {"m2"}, "controller-3": {"m3", "m3-second"}}
PROXIED = {"controller-2": {"proxy"}, "controller-3": {"proxy"}}


@pytest.mark.parametrize(
    ("claimants", "controllers", "here", "names"),
    [
        (set(), CONTROLLERS, False, []),
        (set(), CONTROLLERS, True, [vip.HERE]),
        ({"m2", "m3"}, CONTROLLERS, False, ["controller-2", "controller-3"]),
        ({"m2", "m9"}, CONTROLLERS, True, [vip.HERE, "controller-2", "m9"]),
        ({"m3", "m3-second"}, CONTROLLERS, False, ["controller-3"]),
        ({"proxy"}, PROXIED, True, [vip.HERE]),
        ({"proxy"}, PROXIED, False, ["proxy"]),
    ],
    ids=["nobody", "here", "two others", "a stranger", "two interfaces", "proxy and here", "behind a proxy"],
)
def test_identify(claimants, controllers, here, names):
    assert vip.identify(claimants, controllers, here) == names


@pytest.fixture
def check(monkeypatch):
    """Run ``vip.check`` on a simulated clock. Each argument is what one count finds; the last one repeats."""
    clock = Clock().install(monkeypatch)
    monkeypatch.setattr(vip, "probe", lambda *_: Check("serves"))

    def run(*counts, advertised=True, ignore=(), timeout_s=0):
        results = itertools.chain(counts, itertools.repeat(counts[-1]))
        monkeypatch.setattr(vip, "holders", lambda *_: next(results))
        monkeypatch.setattr(vip, "is_here", lambda _: vip.HERE in counts[-1])
        monkeypatch.setattr(vip.link, "receives", lambda *_: advertised)
        monkeypatch.setattr(vip.messages, "override", lambda name: f"ignore {name}")
        api = {"ignore": ignore, "neighbours": CONTROLLERS}
        return vip.check({"address": ADDRESS}, api, timeout_s)._replace(seconds=clock.slept_s)

    return run


@pytest.mark.parametrize(
    ("names", "advertised", "fact"),
    [
        ([vip.HERE, "controller-2", "controller-3"], True, "IP protocol 112"),
        (["controller-2", "controller-3"], True, "controller-2, controller-3"),
        ([vip.HERE, "m9"], True, "m9 is not a declared controller"),
        ([], False, "no holder"),
        (["controller-2"], False, "IP protocol 112"),
    ],
    ids=["three", "two others", "a stranger", "none", "about to take it"],
)
def test_fault_is_named(check, names, advertised, fact):
    answer = check(names, advertised=advertised)
    assert not answer.ok
    assert fact in answer.message


def test_handover_is_no_fault(check):
    assert check([], [], [vip.HERE, "controller-2"], ["controller-2"]).ok


def test_holder_needs_no_advertisement(check):
    assert check([vip.HERE], advertised=False).ok


def test_conflict_fails_before_the_timeout(check):
    assert vip.HANDOVER_S <= check([vip.HERE, "controller-2"], timeout_s=75).seconds < 2 * vip.HANDOVER_S


def test_override(check):
    assert check([vip.HERE, "controller-2"], ignore=["holders"]).ok


def test_own_solicitation_is_no_claim():
    source, target = (ipaddress.ip_address(address).packed for address in ("fd10:8::101", "fd10:8::100"))
    packet, destination = link._solicitation(bytes(6), source, target)
    assert destination.hex(":") == "33:33:ff:00:01:00"
    assert link._claimed(link.IPV6, packet) == b""
    assert link._claimed(link.IPV6, packet[:40] + bytes([136]) + packet[41:]) == target
