"""A record says who has started its run, and with which command. It has no secret."""

import os

import pytest

from k8s_core.master.commands import origin
from k8s_core.model.runs import invocation

TYPED = {"fun": "k8s_rollout.renew"}


@pytest.mark.parametrize(
    ("command", "opts", "salt_user", "environment", "expected"),
    [
        ("renew", TYPED, "salt", {}, ("salt-run", "alice")),
        ("renew", TYPED, "salt", {"SUDO_USER": "carol"}, ("salt-run", "carol")),
        ("renew", TYPED, "salt", {"SUDO_USER": "root"}, ("salt-run", "alice")),
        ("renew", TYPED, "salt", {"INVOCATION_ID": "1"}, ("salt-run", "alice")),
        ("scheduled", TYPED, "salt", {}, ("salt-run", "alice")),
        ("scheduled", TYPED, "salt", {"INVOCATION_ID": "1"}, ("timer", None)),
        ("scheduled", TYPED, "salt", {"INVOCATION_ID": "1", "SUDO_USER": "carol"}, ("salt-run", "carol")),
        ("renew", {}, "bob", {"SUDO_USER": "carol"}, ("api", "bob")),  # carol has started the salt-master
        ("renew", {}, "UNKNOWN", {}, ("api", None)),
        ("renew", {}, "Reactor", {}, ("reactor", None)),
    ],
)
def test_caller(monkeypatch, command, opts, salt_user, environment, expected):
    monkeypatch.setattr(os, "environ", environment)
    monkeypatch.setattr(os, "getlogin", lambda: "alice")
    with origin.noted(f"k8s_rollout.{command}", {}, opts, salt_user):
        assert (origin.current()["via"], origin.current()["user"]) == expected
    assert origin.current() is None


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"remove": ["w1", "w2"], "skip": ["db-*"], "confirm": True, "test": None}, "remove=w1,w2 skip='db-*' confirm=True"),
        ({"identity": "open-sesame"}, "identity=(masked)"),
        ({"server": "https://me:open-sesame@k8s"}, "server='https://(masked)@k8s'"),
        ({"pillar": {"site": {"pin": 1234, "db": ["a"]}}}, """pillar='{"site": {"pin": "(masked)", "db": "(masked)"}}'"""),
        ({"pillar": {"evict": "c2", "confirm": True}}, """pillar='{"evict": "c2", "confirm": true}'"""),
        (
            {"pillar": {"kubernetes_controller": {"rollout": {"ignore": ["skew"], "other": "a"}}}},
            """pillar='{"kubernetes_controller": {"rollout": {"ignore": ["skew"], "other": "(masked)"}}}'""",
        ),
    ],
)
def test_command_has_no_secret(arguments, expected):
    assert invocation.line("command", arguments) == f"command {expected}"


def test_refused_run_has_its_origin_too(runner, master_opts, master_pillar, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "carol")
    master_opts["fun"], master_pillar["release"] = "state.orchestrate", "none"
    record = runner.renew(force=True)
    assert record["result"] == "failed"
    assert record["origin"] == {"user": "carol", "via": "salt-run", "command": "k8s_rollout.renew force=True"}
