"""Transfers between the master's code and that of controllers. Only Salt's channels and etcd are replaced."""

import base64
import contextlib
import gzip
import hashlib
import io
import json
import os
import random
import shutil
import subprocess
import tarfile
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import packing
from k8s_core.machine.backup import transfer as node_transfer
from k8s_core.master.backup import identity, making, transfer
from k8s_core.master.engine.step import Run, Stopped
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.model.backups import backup, sealed
from k8s_core.model.backups.sealed import PIECE
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.view import DEPLOYED
from k8s_core.model.util.job import Job
from k8s_core.system import age, files
from tests.support import TIMEOUT_S

DATA = random.Random(1).randbytes(4 * PIECE + 123)  # three windows
SNAPSHOT = DATA + hashlib.sha256(DATA).digest()
NODES = ["controller-1", "controller-2"]


def declaration_of(pillar):
    declaration = Declaration({})
    declaration.stored = pillar
    return declaration


class Network:
    """The master's transport. ``wire`` has all that Salt has carried, and ``alter`` changes it on its way."""

    def __init__(self, root, monkeypatch):
        self.root, self._monkeypatch, self._listener = root, monkeypatch, None
        self.opts = {"cachedir": str(root / "cache"), "file_recv": True, "file_recv_max_size": 100}
        self.opts["file_roots"] = {"base": [str(root / "served")]}
        self.jobs, self.wire, self.channels, self.alter, self.refuses = [], [], set(), lambda data: data, False
        self.snapshot, self.warnings = SNAPSHOT, []
        self.loses_notices = False  # that a window is uploaded
        for name in ("cache", "served", "master", *NODES):
            (root / name).mkdir()
        functions = {"cp.push": self._push, "cp.get_file": self._get_file, "event.fire_master": self._fire}
        self.job = Job({"file_buffer_size": 1}, {}, {}, {}, functions)

    ask, environment, view = Transport.ask, {}, DEPLOYED

    def call(self, nodes, function, step, options, meanwhile, **_):
        responses = {node: self._respond(node, step, json.loads(json.dumps(options["args"]))) for node in nodes}
        meanwhile()
        return responses

    def _respond(self, node, step, arguments):
        try:
            return {"value": self.step(node, step, *arguments)}
        except (FormulaError, ValueError) as exc:
            if step not in ("give", "take"):
                raise
            return f"ERROR: {exc}"

    def step(self, node, step, *arguments):
        windows = arguments[1] if step == "give" else arguments[:1] if step == "take" else [{}]
        self.jobs += [(step, window.get("offset")) for window in windows]
        self.job.opts["id"] = node
        self._monkeypatch.setattr(node_transfer, "PRIVATE_KEY", str(self.root / f"{node}.key"))
        path = self.root / node / "snapshot"
        if step == "take" and (parcel := arguments[0])["data"]:
            parcel["data"] = sealed.as_text(self._carry("jobs", base64.b64decode(parcel["data"])))
        if step == "save":
            path.write_bytes(self.snapshot)
            sha256 = packing.pack(str(path))
            return {"revision": 7, "quorum": True, "warnings": self.warnings, **node_transfer.offer(f"{path}.gz", sha256)}
        if step == "stored":
            return node_transfer.offer(f"{path}.gz")
        if step == "clear":
            return node_transfer.clear(str(path))
        if step == "expect":
            return node_transfer.expect(str(path), str(path.parent), *arguments[2:5])
        return getattr(node_transfer, step)(self.job, *arguments)

    @contextlib.contextmanager
    def listening(self, tag, listener):
        self._listener = listener
        yield

    def files(self, *directories):
        return sorted(path.name for name in directories for path in (self.root / name).rglob("*") if path.is_file())

    def offsets(self, step):
        return [offset // PIECE for name, offset in self.jobs if name == step]

    def _carry(self, channel, data):
        self.channels.add(channel)
        self.wire.append(data)
        return self.alter(data)

    def _push(self, path, upload_path):
        if not self.refuses:
            target = self.root / "cache/minions" / self.job.minion / f"files{upload_path}"
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(self._carry("push", Path(path).read_bytes()))
        return not self.refuses

    def _get_file(self, url, target, saltenv):
        if not self.refuses:
            Path(target).write_bytes(self._carry("served", (self.root / "served" / url.removeprefix("salt://")).read_bytes()))
        return "" if self.refuses else target

    def _fire(self, event, tag, preload):
        assert len(json.dumps(event)) < 1 << 20  # Salt's max_event_size
        if "piece" in event:
            self._listener({**event, "piece": sealed.as_text(self._carry("events", base64.b64decode(event["piece"])))})
        elif not self.loses_notices:
            self._listener(event)


def at_once(monkeypatch, windows):
    for name in ("UPLOADS_AT_ONCE", "DOWNLOADS_AT_ONCE"):
        monkeypatch.setattr(node_transfer, name, windows)


@pytest.fixture
def network(tmp_path, monkeypatch):
    monkeypatch.setattr(transfer, "WINDOW", 2 * PIECE)
    monkeypatch.setattr(transfer, "SERVED_WINDOW", 2 * PIECE)
    monkeypatch.setattr(transfer, "UPLOADS", 2)
    at_once(monkeypatch, 1)  # so that the order on the wire is known
    monkeypatch.setattr(transfer, "EVENT_WINDOW", 2 * PIECE)
    return Network(tmp_path, monkeypatch)


@pytest.fixture
def run(network, resolve, declared, tmp_path, monkeypatch):
    subprocess.run(["age-keygen", "-o", tmp_path / "identity"], check=True, capture_output=True)
    monkeypatch.setattr(identity, "path", lambda _: str(tmp_path / "identity"))
    (tmp_path / "pki").mkdir()
    config = resolve({"backups": {"sets": str(tmp_path / "master")}, "pki": {"directory": str(tmp_path / "pki")}}, node=None)
    status = {"live": {"kube-apiserver": "1.37.2"}, "runs": ["etcd"], "member": {}, "keys": {"encryption": {}, "trusted": {}}}
    status["saltenv"] = "base"
    cluster = ClusterStatus(controllers=dict.fromkeys(NODES, status))
    declaration = declaration_of({"kubernetes_controller": declared})
    return Run(Request(Workflow.BACKUP), config, declaration, network, cluster=cluster)


@pytest.fixture(params=["push", "events"])
def fetch(request, run, network, tmp_path):
    """Return a function that fetches a file of the first controller, and returns its content."""
    network.opts["file_recv"] = request.param == "push"
    (tmp_path / NODES[0] / "snapshot.gz").write_bytes(DATA)
    offer, target = network.step(NODES[0], "stored"), tmp_path / "master/file"

    def fetch(**changes):
        transfer.fetch(run, NODES[0], {**offer, **changes}, str(target))
        return target.read_bytes()

    fetch.channel = request.param
    return fetch


@pytest.fixture(params=["served", "jobs"])
def deliver(request, run, network, tmp_path):
    if request.param == "jobs":
        network.opts["file_roots"] = {}
    (tmp_path / "source").write_bytes(DATA)

    def deliver():
        return transfer.deliver(run, NODES, "snapshot", "", str(tmp_path / "source"))

    deliver.channel, deliver.received = request.param, lambda: [(tmp_path / node / "snapshot").read_bytes() for node in NODES]
    return deliver


def interrupt(run, function):
    run.stop_requested = lambda: True
    with pytest.raises(Stopped):
        function()
    run.stop_requested = lambda: False
    run.transport.jobs.clear()


def flipped(data):
    return bytes([data[0] ^ 1]) + data[1:]


def fill_disk(monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=PIECE))


def test_window_is_for_its_recipient_and_offset():
    key, private = sealed.new_key(), sealed.new_key()
    wrapped = sealed.wrap(key, sealed.public(private))
    assert sealed.unwrap(wrapped, private) == key
    with pytest.raises(ValueError, match="decrypted"):
        sealed.unwrap(wrapped, sealed.new_key())
    with pytest.raises(ValueError, match="decrypted"):
        sealed.decrypt(key, PIECE, sealed.encrypt(key, 0, b"piece"))


def test_fetch(fetch, network, tmp_path):
    assert fetch() == DATA
    assert network.channels == {fetch.channel}
    assert DATA[:32] not in b"".join(network.wire)
    assert network.files("cache", "master", NODES[0]) == ["file", "snapshot.gz"]
    assert (tmp_path / "master/file").stat().st_mode & 0o777 == 0o600


def test_fetch_resumes(fetch, run, network, tmp_path):
    interrupt(run, fetch)
    assert network.files("cache") == []
    with open(tmp_path / "master/file.part", "ab") as file:
        file.write(b"half a piece")
    assert fetch() == DATA
    assert network.offsets("give") == ([4] if fetch.channel == "push" else [2, 4])


def test_fetch_starts_over_if_what_it_resumes_is_damaged(fetch, run, tmp_path):
    interrupt(run, fetch)
    partial = tmp_path / "master/file.part"
    partial.write_bytes(flipped(partial.read_bytes()))
    with pytest.raises(FormulaError, match="its checksum differs. Run this again"):
        fetch()
    assert fetch() == DATA


@pytest.mark.parametrize("fetch", ["push"], indirect=True)
def test_master_with_little_room_takes_one_window_at_a_time(fetch, run, network, monkeypatch):
    monkeypatch.setattr(backup, "RESERVE", 0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=5 * PIECE))
    interrupt(run, fetch)
    assert len(network.wire) == 1


@pytest.mark.parametrize("fetch", ["push"], indirect=True)
def test_window_is_taken_before_the_next_is_uploaded(fetch, network):
    cached = []
    network.alter = lambda data: cached.append(network.files("cache")) or data
    assert fetch() == DATA
    assert cached == [[], [], []]


def overtake(network, monkeypatch, function, is_held):
    """Hold back the calls of a Salt function for which ``is_held`` is true, until another call has ended."""
    original, ended = network.job.functions[function], threading.Event()

    def call(*arguments, **keywords):
        if is_held(*arguments, **keywords):
            assert ended.wait(TIMEOUT_S)
            return original(*arguments, **keywords)
        try:
            return original(*arguments, **keywords)
        finally:
            ended.set()

    at_once(monkeypatch, 2)
    network.job.functions[function] = call


@pytest.mark.parametrize("fetch", ["push"], indirect=True)
def test_upload_that_overtakes_another_waits_for_its_turn(fetch, network, monkeypatch):
    names, lock, fire = iter("abc"), threading.Lock(), network.job.functions["event.fire_master"]

    def one_at_a_time(*arguments, **keywords):  # as the master reads its event bus
        with lock:
            fire(*arguments, **keywords)

    network.job.functions["event.fire_master"] = one_at_a_time
    monkeypatch.setattr(transfer.secrets, "token_hex", lambda _: next(names))
    overtake(network, monkeypatch, "cp.push", lambda path, upload_path: upload_path.endswith("/a"))
    assert fetch() == DATA
    assert network.offsets("give") == [0, 2, 4]


@pytest.mark.parametrize("fetch", ["push"], indirect=True)
def test_windows_are_taken_without_their_notices(fetch, network):
    network.loses_notices = True
    assert fetch() == DATA
    assert (network.offsets("give"), network.channels) == ([0, 2, 4], {"push"})


@pytest.mark.parametrize("fetch", ["push"], indirect=True)
def test_incomplete_second_upload_is_repeated(fetch, network):
    network.alter = lambda data: data[:100] if len(network.wire) == 2 else data
    assert fetch() == DATA
    assert (network.offsets("give"), network.channels) == ([0, 2, 2, 4], {"push"})


@pytest.mark.parametrize("fetch", ["push"], indirect=True)
def test_fetch_falls_back_to_events(fetch, network):
    network.refuses = True
    assert fetch() == DATA
    assert network.channels == {"events"}


@pytest.mark.parametrize("fetch", ["events"], indirect=True)
def test_lost_event_is_repeated(fetch, network):
    network.alter = lambda data: b"" if len(network.wire) == 2 else data
    assert fetch() == DATA
    assert network.offsets("give") == [0, 1, 3]


def test_fetch_refuses_garbage(fetch, network):
    network.alter = flipped
    with pytest.raises(FormulaError, match=NODES[0]):
        fetch()
    assert "file" not in network.files("master")
    assert network.files("cache") == []


@pytest.mark.parametrize(
    "offer", [{"sha256": "0"}, {"size": None}, {"size": -1}, {"size": 5}, {"size": len(DATA) + 1}, {"public": "x"}], ids=str
)
def test_fetch_refuses_false_offer(fetch, network, offer):
    with pytest.raises(FormulaError, match=NODES[0]):
        fetch(**offer)
    assert network.files("cache", "master") == []


def test_fetch_on_full_disk(fetch, network, monkeypatch, tmp_path):
    fill_disk(monkeypatch)
    with pytest.raises(FormulaError, match=f"{tmp_path}/master has 0.7 MiB free"):
        fetch()
    assert network.wire == []


def test_deliver(deliver, run, network, tmp_path):
    assert deliver()
    assert deliver.received() == [DATA, DATA]
    assert network.channels == {deliver.channel}
    assert run.warnings == [transfer.NO_ROOT] * (deliver.channel == "jobs")
    assert DATA[:32] not in b"".join(network.wire)
    assert (os.listdir(tmp_path / "served"), network.files(NODES[0])) == ([], ["snapshot", "snapshot.sha256"])
    assert not deliver()


def test_deliver_resumes(deliver, run, network, tmp_path):
    interrupt(run, deliver)
    assert os.listdir(tmp_path / "served") == []
    assert deliver()
    assert min(network.offsets("take")) == (2 if deliver.channel == "served" else 1)
    assert deliver.received() == [DATA, DATA]


def test_deliver_to_reinstalled_node(deliver, run, tmp_path):
    interrupt(run, deliver)
    for path in [*(tmp_path / NODES[1]).iterdir(), tmp_path / f"{NODES[1]}.key"]:
        path.unlink()
    assert deliver()
    assert deliver.received() == [DATA, DATA]


@pytest.mark.parametrize("deliver", ["served"], indirect=True)
def test_deliver_falls_back_to_jobs(deliver, network):
    network.refuses = True
    assert deliver()
    assert (deliver.received(), network.channels) == ([DATA, DATA], {"jobs"})


def test_node_refuses_garbage(deliver, network, tmp_path):
    network.alter = flipped
    with pytest.raises(FormulaError, match="cannot be decrypted"):
        deliver()
    assert "snapshot" not in network.files(*NODES)
    assert os.listdir(tmp_path / "served") == []
    network.alter = lambda data: data
    assert deliver()
    assert deliver.received() == [DATA, DATA]


def test_controller_that_gets_the_file_later_gets_nothing_now_but_needs_the_room(deliver, run, network, tmp_path, monkeypatch):
    assert transfer.deliver(run, NODES[:1], "snapshot", "", str(tmp_path / "source"), NODES[1:])
    assert (network.files(NODES[0]), network.files(NODES[1])) == (["snapshot", "snapshot.sha256"], [])
    fill_disk(monkeypatch)
    with pytest.raises(FormulaError, match=f"{NODES[1]} has 0.7 MiB free"):
        transfer.deliver(run, NODES[:1], "snapshot", "", str(tmp_path / "source"), NODES[1:])


@pytest.mark.parametrize("deliver", ["served"], indirect=True)
@pytest.mark.parametrize(("free", "served"), [(100 * PIECE, [3, 2]), (20 * PIECE, [1, 1, 1])], ids=["room", "little room"])
def test_next_window_is_encrypted_during_a_job_if_there_is_room(deliver, network, monkeypatch, free, served):
    counts, call = [], network.call

    def counting(*arguments, meanwhile, **keywords):
        return call(*arguments, meanwhile=lambda: (meanwhile(), counts.append(len(network.files("served")))), **keywords)

    network.call = counting
    monkeypatch.setattr(backup, "RESERVE", 0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free))
    assert deliver()
    assert deliver.received() == [DATA, DATA]
    assert counts[1:] == served


@pytest.mark.parametrize("deliver", ["served"], indirect=True)
def test_download_that_overtakes_another_waits_for_its_turn(deliver, run, network, monkeypatch, tmp_path):
    names = iter(["run", "first", "second", "third"])
    monkeypatch.setattr(transfer.secrets, "token_hex", lambda _: next(names))
    get_file = network.job.functions["cp.get_file"]
    overtake(network, monkeypatch, "cp.get_file", lambda url, *_, **__: url.endswith("/second"))
    held = network.job.functions["cp.get_file"]
    network.job.functions["cp.get_file"] = lambda url, *more, **rest: (get_file if "first" in url else held)(url, *more, **rest)
    assert transfer.deliver(run, NODES[:1], "snapshot", "", str(tmp_path / "source"))
    assert (tmp_path / NODES[0] / "snapshot").read_bytes() == DATA
    assert [len(window) // PIECE for window in network.wire] == [2, 0, 2]


def test_deliver_to_full_disk(deliver, network, monkeypatch):
    fill_disk(monkeypatch)
    with pytest.raises(FormulaError, match=f"{NODES[0]} has 0.7 MiB free"):
        deliver()
    assert network.files("served", *NODES) == []


def test_backup_after_an_interrupted_one_has_the_present_data(run, network, tmp_path):
    interrupt(run, lambda: making.make(run))
    network.snapshot = flipped(DATA) + hashlib.sha256(flipped(DATA)).digest()
    result = making.make(run)
    with open(result.path, "rb") as file, age.decrypting(file, identity.path(run.declaration.opts), "it") as plain:
        content = io.BytesIO(plain.read())
    with tarfile.open(fileobj=content) as archive:
        assert gzip.decompress(archive.extractfile("etcd.db.gz").read()) == network.snapshot
        assert json.load(archive.extractfile("facts.json"))["revision"] == 7
    name = Path(result.path).name.partition(".")[0]
    assert network.files("cache", "master", *NODES) == [f"{name}.json", f"{name}.tar.age"]
    assert os.stat(result.path).st_mode & 0o777 == 0o600


def test_interrupted_make_leaves_nothing(run, network):
    interrupt(run, lambda: making.make(run))
    assert network.files("cache", "master", *NODES) == []


def test_make_never_has_the_snapshot_in_the_clear_on_the_master(run, network, tmp_path):
    seen = []
    network.alter = lambda data: seen.extend(path.read_bytes() for path in (tmp_path / "master").iterdir()) or data
    making.make(run)
    assert seen
    assert not any(DATA[:32] in content for content in seen)


def test_make_names_the_members_whose_snapshots_were_refused(run, network):
    network.warnings = ["The member at first gave no usable snapshot."]
    assert making.make(run).warnings == network.warnings


def test_make_asks_next_node(run, network):
    network.alter = lambda data: flipped(data) if network.job.minion == NODES[0] else data
    result = making.make(run)
    assert result.controller == NODES[1]
    assert [NODES[0] in warning for warning in result.warnings] == [True]


def test_failed_make_leaves_nothing(run, network, monkeypatch):
    def write(data):
        if len(network.wire) == 2:
            raise OSError(28, "No space left on device")

    monkeypatch.setattr(files, "flushing", lambda *_: write)
    with pytest.raises(OSError, match="No space"):
        making.make(run)
    assert network.files("cache", "master", *NODES) == []
    network.wire.clear()
    fill_disk(monkeypatch)
    with pytest.raises(FormulaError, match="free"):
        making.make(run)
    assert network.files("cache", "master", *NODES) == []
