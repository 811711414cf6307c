"""What etcdctl is asked, and what is made of its answers."""

import json
import os
import socket
import ssl
import threading
from unittest import mock

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import leader as etcd_leader
from k8s_core.machine.etcd import survey
from k8s_core.machine.generation import store
from k8s_core.model.etcd.types import State
from k8s_core.system import observations, waiting
from tests.support import TIMEOUT_S

SERVERS = {"ETCDCTL_ENDPOINTS": "https://nowhere.invalid:2379"}  # nobody refuses there


@pytest.mark.parametrize(("leader", "leads"), [(7, True), (8, False), (None, False)])
def test_a_member_says_whether_it_leads(node, components, tmp_path, leader, leads):
    component = {**components()["etcd"], "etcdctl": str(tmp_path / "etcdctl")}
    store.promote(component["home"], node.run(store.prepare, component))
    said = (
        json.dumps([{"Endpoint": "https://10.8.0.101:2379", "Status": {"header": {"member_id": 7}, "leader": leader}}])
        if leader
        else "no answer"
    )
    (tmp_path / "etcdctl").write_text(f"#!/bin/sh\necho '{said}'\n")
    (tmp_path / "etcdctl").chmod(0o755)
    assert etcd_leader.leads(component) is leads


def test_an_etcdctl_that_is_not_there_is_named_without_what_it_was_to_do():
    with pytest.raises(CommandExecutionError, match="^/none/etcdctl: No such file or directory$"):
        etcdctl.ask({"etcdctl": "/none/etcdctl"}, ["get", "a"], SERVERS)


@pytest.mark.parametrize(
    ("owner", "runs_as"), [((0, 1), (65533, 1)), ((2, 2), (2, 2)), ((0, 0), (0, 0)), (None, (65533, 65533))],
    ids=["a component's group reads it", "a user's own", "of a component that is root", "without a key"],
)  # fmt: skip
def test_etcdctl_has_the_rights_that_its_key_needs_and_no_others(tmp_path, owner, runs_as):
    (tmp_path / "etcdctl").write_text("#!/bin/sh\necho $(id -u) $(id -g) $(id -G)\n")
    (tmp_path / "etcdctl").chmod(0o755)
    (tmp_path / "key").touch()
    os.chown(tmp_path / "key", *(owner or (0, 0)))
    said = etcdctl.ask(
        {"etcdctl": str(tmp_path / "etcdctl")}, [], SERVERS | ({"ETCDCTL_KEY": str(tmp_path / "key")} if owner else {})
    )
    assert said.split() == [str(number) for number in (*runs_as, runs_as[1])]


def test_until_the_declared_release_is_fetched_another_one_asks(tmp_path):
    """Else the plan of an upgrade of etcd would say that no member answers."""
    declared, present = (tmp_path / release / "bin/etcdctl" for release in ("3.7.3", "3.6.9"))
    present.parent.mkdir(parents=True)
    present.write_text("#!/bin/sh\necho 3.6.9\n")
    present.chmod(0o755)
    assert etcdctl.ask({"etcdctl": str(declared)}, [], SERVERS).strip() == "3.6.9"


def test_a_member_that_has_just_become_ready_is_asked_again(node, tmp_path):
    url = SERVERS["ETCDCTL_ENDPOINTS"]
    status = {"header": {"member_id": 1, "cluster_id": 2, "revision": 3}, "leader": 1, "version": "3.7.3", "raftIndex": 4}
    output = json.dumps([{"Endpoint": url, "Status": status}])
    script = f"test -e {tmp_path}/asked || {{ : > {tmp_path}/asked; exit 1; }}\necho '{output}'"
    (tmp_path / "etcdctl").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "etcdctl").chmod(0o755)
    node.fake(etcdctl.greeting, return_value=("taken", ""))
    responses = {url: {"state": State.ANSWERS}}
    with observations.once():
        survey._update_status({"etcdctl": str(tmp_path / "etcdctl")}, SERVERS, responses, [url])
    assert responses[url]["state"] == State.ANSWERS


def test_members_that_do_not_run_are_waited_for_once(tmp_path, monkeypatch):
    """etcdctl would take 3 s for each of them, each time: a cluster that was down had to wait a minute for its repair."""
    (tmp_path / "etcdctl").write_text("#!/bin/sh\necho asked\n")
    (tmp_path / "etcdctl").chmod(0o755)
    monkeypatch.setattr(etcdctl, "WAITED", {})
    monkeypatch.setattr(etcdctl, "AGAIN_S", TIMEOUT_S)
    monkeypatch.setattr(waiting, "pause", pause := mock.Mock(wraps=waiting.pause))
    ports, has_waited = [], []
    for _ in range(3):
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            ports.append(free.getsockname()[1])
    urls = [f"https://127.0.0.1:{port}" for port in ports]
    for asked in (urls, urls[:1], urls[1:]):
        pause.reset_mock()
        with pytest.raises(CommandExecutionError, match=f"^{', '.join(asked)}: Connection refused$"):
            etcdctl.ask({"etcdctl": str(tmp_path / "etcdctl")}, [], {"ETCDCTL_ENDPOINTS": ",".join(asked)})
        has_waited.append(pause.called)
    assert has_waited == [True, False, False]
    with socket.create_server(("127.0.0.1", ports[1])):
        access = {"ETCDCTL_ENDPOINTS": ",".join(urls)}
        assert etcdctl.ask({"etcdctl": str(tmp_path / "etcdctl")}, [], access) == "asked\n"


MEMBERS = """#!/bin/sh
echo "$ETCDCTL_ENDPOINTS $*" >> {log}
case "$ETCDCTL_ENDPOINTS $*" in
*" endpoint status "*) ;;
*"move-leader b") exit {b_refuses} ;;
*) exit 0 ;;
esac
separator=[
for url in $(echo $ETCDCTL_ENDPOINTS | tr , ' '); do
    case $url in
    *:12379) continue ;;
    *101:* | *127.0.0.1:*) id=10 index=90 ;;
    *102:*) id=11 index=90 ;;
    *103:*) id=12 index=80 ;;
    esac
    printf '%s{{"Endpoint": "%s", "Status": {{"header": {{"member_id": %s}}, ' $separator $url $id
    printf '"leader": {leader}, "raftIndex": %s}}}}' $index
    separator=,
done
echo ]
"""


@pytest.mark.parametrize(
    ("leader", "b_refuses", "asked"),
    [(10, 0, ["b"]), (10, 1, ["b", "c"]), (11, 0, [])],
    ids=["the next best takes over", "it does not, so another one", "this one does not lead"],
)
def test_a_leader_hands_over_to_the_member_that_lags_least(node, components, tmp_path, leader, b_refuses, asked):
    component = {**components()["etcd"], "etcdctl": str(tmp_path / "etcdctl")}
    store.promote(component["home"], node.run(store.prepare, component))
    (tmp_path / "etcdctl").write_text(MEMBERS.format(log=tmp_path / "log", leader=leader, b_refuses=b_refuses))
    (tmp_path / "etcdctl").chmod(0o755)
    assert etcd_leader.hand_over(component) == (asked[-1] if asked else None)
    said = (tmp_path / "log").read_text().splitlines()
    own = etcdctl.environment(component)["ETCDCTL_ENDPOINTS"]
    moved = [line.split() for line in said if "move-leader" in line]
    assert [(line[0], line[-1]) for line in moved] == [(own, member) for member in asked]


def test_leader_with_several_urls_hands_over_to_another_member(node, components, tmp_path):
    urls = ["https://10.8.0.101:2379", "https://127.0.0.1:2379"]
    component = {**components({"etcd": {"settings": {"listen-client-urls": urls}}})["etcd"], "etcdctl": str(tmp_path / "etcdctl")}
    store.promote(component["home"], node.run(store.prepare, component))
    (tmp_path / "etcdctl").write_text(MEMBERS.format(log=tmp_path / "log", leader=10, b_refuses=1))
    (tmp_path / "etcdctl").chmod(0o755)
    assert etcd_leader.hand_over(component) == "c"
    said = (tmp_path / "log").read_text()
    assert "move-leader a" not in said, said


@pytest.mark.parametrize("does", ["hand_over", "leads"])
def test_a_member_is_asked_where_it_listens_already(node, components, tmp_path, does):
    """A port is moved with both URLs listed: the new flags are live, and the member that runs has the former ones."""
    urls = ["https://10.8.0.101:12379", "https://10.8.0.101:2379"]
    component = {**components({"etcd": {"settings": {"listen-client-urls": urls}}})["etcd"], "etcdctl": str(tmp_path / "etcdctl")}
    store.promote(component["home"], node.run(store.prepare, component))
    (tmp_path / "etcdctl").write_text(MEMBERS.format(log=tmp_path / "log", leader=10, b_refuses=0))
    (tmp_path / "etcdctl").chmod(0o755)
    if does == "leads":
        assert etcd_leader.leads(component) is True
    else:
        assert etcd_leader.hand_over(component) == "b"
        said = (tmp_path / "log").read_text().splitlines()
        assert [line.split()[0] for line in said if "move-leader" in line] == [urls[1]]


def test_a_member_that_does_not_answer_hands_nothing_over(node, components, tmp_path):
    component = {**components()["etcd"], "etcdctl": str(tmp_path / "none")}
    store.promote(component["home"], node.run(store.prepare, component))
    assert etcd_leader.hand_over(component) is None


# -- who listens at a URL ---------------------------------------------------------------------------------------------


@pytest.fixture
def listener(tmp_path, authorities, new_authority):
    """Return a function: let one listen who believes a CA and has a certificate of one, or says this; its URL."""
    ours, theirs, opened = authorities["etcd"], new_authority("theirs"), []

    def serve(server, trusts, certificate, says):
        while True:
            try:
                connection, _ = server.accept()
            except OSError:
                return
            if says is not None:
                connection.sendall(says)
                opened.append(connection)
                continue
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            context.load_verify_locations(cadata=trusts.crt)
            context.verify_mode = ssl.CERT_REQUIRED
            try:
                opened.append(context.wrap_socket(connection, server_side=True))
            except OSError:
                continue

    def pair(authority, name):
        made = authority.issue(name, ("serverAuth", "clientAuth"), ["127.0.0.1"])
        files = tmp_path / f"{name}.crt", tmp_path / f"{name}.key"
        for file, text in zip(files, (made.crt, made.key), strict=True):
            file.write_text(text)
        return files

    def listen(trusts="ours", has="ours", says=None, accepts=True):
        known = {"ours": ours, "theirs": theirs}
        server = socket.create_server(("127.0.0.1", 0))
        opened.append(server)
        if accepts:
            given = (server, known[trusts], pair(known[has], "server"), says)
            threading.Thread(target=serve, args=given, daemon=True).start()
        (tmp_path / "ca.crt").write_text(ours.crt)
        names = ("ETCDCTL_CERT", "ETCDCTL_KEY")
        access = {"ETCDCTL_CACERT": tmp_path / "ca.crt", **dict(zip(names, pair(ours, "client"), strict=True))}
        return f"https://127.0.0.1:{server.getsockname()[1]}", access

    yield listen
    for one in opened:
        one.close()


@pytest.mark.parametrize(
    ("who", "how"),
    [
        ({}, "taken"),
        ({"trusts": "theirs"}, "refused"),
        ({"has": "theirs"}, "refused"),
        ({"says": b"HTTP/1.0 400 Bad Request\r\n\r\n"}, "refused"),
        ({"accepts": False}, "none"),
    ],
    ids=["ours", "who does not know our CA", "whose CA we do not know", "no TLS", "who is not ready"],
)
def test_refused_identity_is_distinguished_from_a_member_that_is_not_ready(node, components, monkeypatch, listener, who, how):
    """Members that wait for the others to found a cluster listen and say nothing, not even a handshake."""
    url, access = listener(**who)
    assert etcdctl.greeting(url, access, 0.5)[0] == how
    state = {"taken": "does not answer", "refused": "does not know this node", "none": "waits for the others"}[how]
    assert node.modules.run(survey._ask, {**components()["etcd"], "etcdctl": "/none"}, access, [url])[url]["state"] == state
