"""What keeps a damaged member of etcd from serving, and what does not: three real members on the loopback, no nodes."""

import json
import subprocess
import time

import pytest

from k8s_core.machine.clients import etcdctl
from k8s_core.model.config.derive import corruption
from tests.support.loopback import free_url

TIMEOUT_S = 90


class Member:
    """Runs etcd, and the commands that its unit has."""

    def __init__(self, name, directory, binaries):
        self.directory, self.binaries, self.process = directory, binaries, None
        self.url, self.log = free_url("https"), directory / f"{name}.log"
        self.flags = {"name": name, "data-dir": str(directory / name), "client-cert-auth": "true", "unsafe-no-fsync": "true"}
        self.flags |= dict.fromkeys(("listen-client-urls", "advertise-client-urls"), self.url)
        self.flags |= dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), free_url("https"))
        for flag, file in {"trusted-ca-file": "ca", "cert-file": "crt", "key-file": "key"}.items():
            self.flags |= dict.fromkeys((flag, f"peer-{flag}"), str(directory / file))
        self.flags = corruption.with_gate(self.flags)
        self.database, self.mark = directory / name / "member/snap/db", directory / name / corruption.MARK

    def start(self):
        with open(self.log, "w") as log:
            arguments = [f"--{flag}={value}" for flag, value in self.flags.items()]
            self.process = subprocess.Popen([self.binaries["etcd"], *arguments], stdout=log, stderr=log)

    def stop(self):
        self.process.terminate()
        self.process.wait(TIMEOUT_S)

    def damage(self):
        self.stop()
        self.database.write_bytes(self.database.read_bytes().replace(b"replicas=3", b"replicas=0"))

    def ask(self, words, check=True):
        access = etcdctl.access_to(self.url, *(str(self.directory / file) for file in ("ca", "crt", "key")))
        command = [self.binaries["etcdctl"], f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={TIMEOUT_S}s", *words.split()]
        process = subprocess.run(command, env=access, capture_output=True, text=True, check=check)
        return (process.stderr if process.returncode else process.stdout).strip()

    def value(self):
        return self.ask("get --print-value-only precious")

    def compact(self):
        self.ask("put later value")
        self.ask(f"compact --physical {json.loads(self.ask('put later value --write-out=json'))['header']['revision']}")

    def passes(self, moment):
        command = ["/bin/sh", self.directory / corruption.FILE, moment, self.mark]
        return subprocess.call(command, env={"PATH": "/usr/bin:/bin", "MAINPID": str(self.process.pid)}) == 0

    def is_refused(self):
        self.start()
        return self.process.wait(TIMEOUT_S) == 1 and "found data inconsistency with peers" in self.log.read_text()


@pytest.fixture
def members(request, real_binaries, authorities, tmp_path):
    """Three running members with one value. A parameter has further flags."""
    pair = authorities["etcd"].issue("etcd", ["serverAuth", "clientAuth"], ["127.0.0.1"])
    for name, text in {
        "ca": authorities["etcd"].crt,
        "crt": pair.crt,
        "key": pair.key,
        corruption.FILE: corruption.SCRIPT,
    }.items():
        (tmp_path / name).write_text(text)
    members = [Member(name, tmp_path, real_binaries) for name in ("first", "second", "third")]
    cluster = ",".join(f"{member.flags['name']}={member.flags['listen-peer-urls']}" for member in members)
    try:
        for member in members:
            member.flags |= {"initial-cluster": cluster, **getattr(request, "param", {})}
            member.start()
        members[0].ask("put precious replicas=3")
        assert [member.value() for member in members] == ["replicas=3"] * 3
        yield members
    finally:
        for process in filter(None, (member.process for member in members)):
            process.kill()
            process.wait()


def serve_damaged(members):
    """Let the last member serve a wrong value, as it does after it has missed a compaction."""
    members[-1].damage()
    members[0].compact()
    members[-1].start()
    assert members[-1].value() == "replicas=0"


def test_etcd_refuses_a_damaged_member_and_the_others_take_writes(members):
    members[-1].damage()
    assert members[0].ask("put later value") == "OK"
    assert members[-1].is_refused()


def test_damaged_member_that_etcd_lets_in_is_stopped_for_good(members):
    serve_damaged(members)
    assert members[-1].passes("before")
    assert not members[-1].passes("after")
    assert not members[-1].passes("before")


def test_healthy_member_is_refused_by_a_damaged_one_only_until_the_next_compaction(members):
    serve_damaged(members)
    members[1].ask("put later value")  # at the very revision of a compaction, etcd compares nothing
    members[1].stop()
    assert members[1].is_refused()
    members[0].compact()
    members[1].start()
    assert members[1].value() == "replicas=3"
    assert members[1].passes("after")
    assert not members[1].mark.exists()


def test_healthy_members_start_once_the_damaged_one_that_started_first_is_stopped(members):
    *healthy, damaged = members
    damaged.damage()
    for member in healthy:
        member.stop()
    damaged.start()
    deadline = time.monotonic() + TIMEOUT_S
    while "initial corruption checking passed" not in damaged.log.read_text():
        assert time.monotonic() < deadline
        time.sleep(0.5)
    assert all(member.is_refused() for member in healthy)
    damaged.stop()
    for member in healthy:
        member.start()
    assert [member.value() for member in healthy] == ["replicas=3"] * 2
    assert damaged.is_refused()


def test_no_member_is_stopped_without_a_majority_against_it(members):
    serve_damaged(members)
    members[1].stop()
    assert [member.passes("after") for member in (members[0], members[-1])] == [True, True]


@pytest.mark.parametrize("members", [{"feature-gates": "CompactHashCheck=true", "compact-hash-check-time": "1s"}], indirect=True)
def test_alarm_stops_all_writes_and_not_the_damaged_reads(members):
    """This is why the formula leaves CompactHashCheck off."""
    serve_damaged(members)
    deadline = time.monotonic() + TIMEOUT_S
    while "CORRUPT" not in members[0].ask("alarm list"):
        assert time.monotonic() < deadline
        time.sleep(0.5)
    assert all("corrupt cluster" in member.ask("put later value", check=False) for member in members)
    assert [member.value() for member in members] == ["replicas=3", "replicas=3", "replicas=0"]
