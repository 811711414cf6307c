"""
One lab for all system tests: three real systemd nodes, a real salt-master, real binaries.

Tests that take ``cluster`` share one control plane and leave it as they found it. Those that take ``disposable`` get a saved copy
of it, and those that take ``bare`` get nodes with nothing on them; both may leave the lab in any state, and run last.
With ``_shared``, the tests of a module go on from each other.
KC_LAB names the lab, and each lane of a whole run has one of its own; KC_KEEP=1 leaves it for a look around.
"""

import base64
import datetime
import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
import time
import uuid
from collections import Counter
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

ROOT, HERE = Path(__file__).parents[2], Path(__file__).parent
sys.path.insert(0, str(ROOT / "lab"))
sys.path.insert(0, str(HERE))  # also for the tests: leaks, hardening, faults

import leaks  # noqa: E402
import results  # noqa: E402
import scenarios  # noqa: E402
from kclab import binaries, host, master  # noqa: E402
from kclab.lab import Lab  # noqa: E402

COMPONENTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
HOMES = {
    "etcd": "/var/lib/kubernetes-etcd",
    "kube-apiserver": "/var/lib/kubernetes",
    "kube-controller-manager": "/var/lib/kube-controller-manager",
    "kube-scheduler": "/var/lib/kube-scheduler",
}
DEPLOY = ["state.orchestrate", "kubernetes_controller.orchestrate.deploy"]
PKI = ["state.orchestrate", "kubernetes_controller.orchestrate.pki"]
SCENARIOS = scenarios.load()
LANES = 2
INTACT = set()  # the labs that run the shared control plane as its rollout left it


def pytest_addoption(parser):
    parser.addoption("--scenarios", action="store_true", help="run exactly the tests of tests/scenarios.txt")
    parser.addoption("--resume", action="store_true", help="leave out the files that have passed for this version")


@pytest.hookimpl(tryfirst=True)  # before -m and xdist read the markers
def pytest_collection_modifyitems(config, items):
    for item in items:
        if HERE in item.path.parents:
            item.add_marker("system")
            if not scenarios.find(SCENARIOS, item.nodeid):
                item.add_marker("long")
    if plugin := config.pluginmanager.get_plugin("results"):
        items[:] = plugin.select(items)
    # What a rollout left in /run is gone once a saved copy boots.
    items.sort(key=lambda item: (wipes_the_lab(item), item.path.name != "test_secrets.py", not has_rollout(item)))
    if config.getoption("scenarios", False):
        select_scenarios(config, items)


def wipes_the_lab(item):
    fixtures = getattr(item, "fixturenames", ())
    own = any(name.startswith(("bare", "disposable")) for name in fixtures)
    return own or ("lab" in fixtures and not has_rollout(item))


def has_rollout(item):
    return "watched_rollout" in getattr(item, "fixturenames", ())


def select_scenarios(config, items):
    unmatched = [scenario.id for scenario in SCENARIOS if not any(scenario.matches(item.nodeid) for item in items)]
    if unmatched:
        raise pytest.UsageError(f"tests/scenarios.txt: no test matches {', '.join(unmatched)}")
    config.hook.pytest_deselected(items=[item for item in items if not scenarios.find(SCENARIOS, item.nodeid)])
    items[:] = [item for item in items if scenarios.find(SCENARIOS, item.nodeid)]
    lanes = scenarios.assign_lanes(SCENARIOS, LANES, {item.nodeid.partition("::")[0] for item in items if has_rollout(item)})
    for item in items:
        item.add_marker(pytest.mark.xdist_group(f"lane{lanes[item.nodeid.partition('::')[0]]}"))


@pytest.hookimpl(wrapper=True, tryfirst=True)  # outermost, to see an expected failure as the skip that pytest makes of it
def pytest_runtest_makereport(item, call):
    report = yield
    if report.skipped and item.config.getoption("scenarios", False):
        report.outcome, report.longrepr = "failed", f"A scenario must not be skipped: {report.longrepr}"
        vars(report).pop("wasxfail", None)
        return report
    if report.failed and "lab" in item.fixturenames and "lab" in getattr(item, "funcargs", {}):
        directory = ROOT / "artifacts" / item.name.replace("/", "_")[:80]
        item.funcargs["lab"].evidence(directory)
        INTACT.discard(item.funcargs["lab"].name)
        report.sections.append(("evidence", str(directory)))
    return report


class Progress:
    """
    Prints each test of a lane when it ends, and a failure at once: a run that is cut off never comes to its summary.

    The summary has the duration of each scenario, and the number of tests on nodes that were not run.
    """

    def __init__(self, config):
        self.config, self.deselected, self.seconds = config, Counter(), Counter()

    def pytest_deselected(self, items):
        for item in items:
            if item.get_closest_marker("system"):
                self.deselected["long" if item.get_closest_marker("long") else "scenarios"] += 1

    def pytest_sessionfinish(self):
        if hasattr(self.config, "workeroutput"):
            self.config.workeroutput["deselected"] = dict(self.deselected)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self.deselected = getattr(node, "workeroutput", {}).get("deselected", self.deselected)

    def pytest_terminal_summary(self, terminalreporter):
        if self.seconds:
            terminalreporter.section("scenarios, with their fixtures")
        for (lane, scenario), seconds in sorted(self.seconds.items()):
            terminalreporter.write_line(f"{lane:3} {seconds:5.0f} s  {scenario}")
        for tier, description in {"scenarios": "tests of the scenarios", "long": "long tests"}.items():
            if self.deselected.get(tier):
                terminalreporter.write_line(f"not run: {self.deselected[tier]} {description} (tests/run --{tier})")

    def pytest_runtest_logreport(self, report):
        terminal = self.config.pluginmanager.get_plugin("terminalreporter")
        if not terminal or hasattr(self.config, "workeroutput"):  # a lane sends its reports to the process that started it
            return
        lane, nodeid = getattr(report, "worker_id", ""), re.sub(r"@lane\d+$", "", report.nodeid)
        if scenario := scenarios.find(SCENARIOS, nodeid):
            self.seconds[lane, scenario.id] += report.duration
        if lane and nodeid.startswith("tests/system/") and report.duration > 10:
            terminal.write_line(f"\n{time.strftime('%H:%M:%S')}  {lane}  {report.when} {report.duration:.0f} s  {nodeid}")
        if report.failed:
            terminal.write_line(f"\n{nodeid}, {report.when}: {report.longreprtext[-2000:]}\n{report.capstdout[-4000:]}")


def pytest_configure(config):
    config.pluginmanager.register(Progress(config))
    if config.getoption("resume", False):
        config.pluginmanager.register(results.Results(config, binaries.default_cache() / "results.jsonl"), "results")


def pytest_runtest_teardown(item):
    if wipes_the_lab(item):
        INTACT.clear()


class Cluster:
    """What the tests ask and do; every answer comes from the real thing."""

    homes = HOMES

    def __init__(self, lab):
        self.lab = lab

    @property
    def nodes(self):
        return self.lab.nodes

    def pillar(self, declared=None):
        """Lay ``declared`` (what stands below kubernetes_controller) over the lab's pillar; None takes it away."""
        self.lab.pillar(None if declared is None else yaml.safe_dump({"kubernetes_controller": declared}))

    def salt(self, *args, target="controller-*", check=False, timeout=600):
        """Run a Salt command on the minions; return {minion: answer}."""
        # Patience before Salt asks whether a job still runs: on a busy machine the answer to that comes too late.
        options = ["--out=json", "--static", "--timeout=240"]
        done = self.lab.salt(*options, target, *args, check=check, timeout=timeout)
        start = done.stdout.find("{")
        assert start >= 0, f"salt {target} {args}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
        answers = json.loads(done.stdout[start:])
        return {minion: one["ret"] if isinstance(one, dict) and "jid" in one else one for minion, one in answers.items()}

    def apply(self, *args, sls="kubernetes_controller", target="controller-*"):
        """Apply an SLS on the minions; return {minion: States}."""
        return {minion: States(answer) for minion, answer in self.salt("state.apply", sls, *args, target=target).items()}

    def reload(self):
        """Boot the saved copy of the fresh rollout in the place of whatever the lab runs."""
        self.lab.load()
        self.wait_for("the API servers", lambda: all(self.get(node, "/readyz")[0] == 200 for node in self.nodes))
        self.wait_for("leaders and endpoints", self.settled)

    def go_back(self):
        """Bring the lab's own pillar to all nodes again, unrehearsed: it is what was there before."""
        self.pillar({"rollout": {"rehearsal": {"enabled": False}}})
        answers = self.apply()
        self.pillar(None)
        assert all(answer.ok for answer in answers.values()), {minion: answer.failures for minion, answer in answers.items()}

    def orchestrate(self, *args, sls=DEPLOY):
        """Run an orchestration on the master; return the finished process. A test that fails shows what it said."""
        done = self.lab.salt_run(*sls, *args, check=False, timeout=1500)
        print(f"salt-run {' '.join([*sls, *args])}: exit status {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-2000:]}")
        return done

    def lab_up(self):
        """Run the first command of the README for this lab; return the finished process."""
        words = [ROOT / "lab/lab", "--name", self.lab.name, "up"]
        return subprocess.run(words, capture_output=True, text=True, check=False, timeout=900)

    def steps(self, *args, sls=DEPLOY):
        """Run an orchestration on the master; return its own States."""
        said = self.orchestrate("--out=json", *args, sls=sls).stdout
        (answer,) = json.loads(said[said.index("{") :])["data"].values()
        return States(answer)

    def make_pki(self):
        """Make the certificates on the master, as the operator does who rolls out by hand."""
        done = self.orchestrate(sls=PKI)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-2000:]

    def health(self, target="controller-*", tries=3):
        """
        Return (exit status, {minion: {component: what it says}}) of the operator's health command.

        It is asked so many times until it is green: for seconds etcd may elect a leader, or a component start. Ask once if you
        expect a fault.
        """
        for _ in range(tries):  # not --static: with that, Salt's exit status is always 0
            done = self.lab.salt("--out=json", "--timeout=120", target, "k8s_health.status", check=False)
            if not done.returncode:
                break
        table, rest, decoder = {}, done.stdout, json.JSONDecoder()
        while (start := rest.find("{")) >= 0:
            answer, end = decoder.raw_decode(rest, start)
            table, rest = {**table, **answer}, rest[end:]
        return done.returncode, table

    def settled(self):
        """Tell whether each API server is an endpoint and both leaders renew their leases: after a restart that takes seconds."""
        words = ["get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[*].addresses[*].ip}"]
        if len(self.kubectl(*words).stdout.split()) < len(self.nodes):
            return False
        path = "jsonpath={range .items[*]}{.spec.renewTime} {.spec.holderIdentity}{'\\n'}{end}"
        told = self.kubectl("get", "leases", "-n", "kube-system", *COMPONENTS[2:], "-o", path).stdout.splitlines()
        led = [line.split()[0] for line in told if len(line.split()) == 2]  # one that was given back has no holder
        renewed = [datetime.datetime.fromisoformat(when.replace("Z", "+00:00")) for when in led]
        soon = datetime.datetime.now(datetime.timezone.utc) - datetime.timedelta(seconds=5)
        return len(renewed) == 2 and min(renewed) > soon

    def registered(self):
        """Return who holds each lease, and the endpoints of the API servers: what a second leader or API server would change."""
        leases = json.loads(self.kubectl("get", "leases", "-A", "-o", "json").stdout)["items"]
        endpoints = json.loads(self.kubectl("get", "endpoints", "kubernetes", "-o", "json").stdout)["subsets"]
        return {lease["metadata"]["name"]: lease["spec"].get("holderIdentity") for lease in leases}, endpoints

    def request(self, user, group=None, usage="client auth"):
        """Ask for a certificate of a user, and approve that; return the request's name and the key."""
        names = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group)] if group else []
        subject = x509.Name([*names, x509.NameAttribute(NameOID.COMMON_NAME, user)])
        key, name = ec.generate_private_key(ec.SECP256R1()), f"{user}-{uuid.uuid4().hex[:8]}"
        request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
        document = {
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "CertificateSigningRequest",
            "metadata": {"name": name},
            "spec": {
                "signerName": "kubernetes.io/kube-apiserver-client",
                "usages": [usage],
                "request": base64.b64encode(request.public_bytes(serialization.Encoding.PEM)).decode(),
            },
        }
        self.kubectl("create", "-f", "-", input=yaml.safe_dump(document))
        self.kubectl("certificate", "approve", name)
        return name, key

    def brought(self, files):
        """Put files {name: PEM} where the operator puts what he brings."""
        for name, text in files.items():
            self.lab.master.write(f"/srv/kubernetes_controller/pki/brought/{name}", text, 0o600)

    def processes(self):
        """Return {(node, component): (generation, pid, start time)} of everything that runs."""
        found = {}
        for node in self.nodes:
            for name in COMPONENTS:
                shown = node.exec(["systemctl", "show", f"{name}.service", "-p", "MainPID,ExecMainStartTimestampMonotonic"])
                live = node.exec(["readlink", f"{HOMES[name]}/live"], check=False).stdout.strip()
                found[node.name, name] = (live, *shown.stdout.split())
        return found

    def renewed(self, before):
        """
        Return the places, as in ``processes``, where something else runs than before.

        A crash counts. Only a leader that lost its lease, and that systemd started again, does not (``lost_lease``).
        """
        after = self.processes()
        changed = {place for place in after if after[place] != before[place]}
        same_generation = {place for place in changed if after[place][0] == before[place][0]}
        return changed - {place for place in same_generation if self.lost_lease(*place, before[place])}

    def lost_lease(self, node_name, component, properties):
        """
        Tell whether the process with these ``properties`` of systemd ended because it lost its lease, and systemd replaced it.

        A leader that cannot renew its lease for 10 s, as on a busy machine, ends by itself.
        """
        node = self.lab.node(node_name)
        if node.exec(["systemctl", "show", "--value", "-p", "NRestarts", component]).stdout.strip() == "0":
            return False
        (pid,) = [word.removeprefix("MainPID=") for word in properties if word.startswith("MainPID=")]
        journal = node.exec(["journalctl", "--boot", "--output=cat", f"_SYSTEMD_UNIT={component}.service", f"_PID={pid}"]).stdout
        return component in COMPONENTS[2:] and "leaderelection lost" in journal.lower()

    def get(self, node, path, *curl, port=6443):
        """Ask a node's API server (or who else is at ``port``) from outside, as nobody; return (status, body)."""
        url = f"https://{node.address}:{port}{path}"
        inside = ["nsenter", f"--net=/run/netns/{self.lab.netns}", "curl", "-sk", "-m", "5", "-w", "\n%{http_code}", *curl, url]
        body, _, status = subprocess.run(inside, capture_output=True, text=True, check=False).stdout.rpartition("\n")
        return int(status or 0), body

    def serial(self, node, port):
        """Return the serial number of the certificate that is served."""
        said = node.exec(["openssl", "s_client", "-connect", f"{node.address}:{port}"], check=False).stdout
        return x509.load_pem_x509_certificate(said[said.index("-----BEGIN CERTIFICATE") :].encode()).serial_number

    def kubectl(self, *args, check=True, **kw):
        return self.lab.kubectl(*args, check=check, **kw)

    def token(self, namespace="default", *server):
        """Return a token of a namespace's default service account, which the controller manager makes a moment later."""
        words = [*server, "-n", namespace]
        asked = [*words, "get", "serviceaccount", "default"]
        self.wait_for(f"the service account of {namespace}", lambda: not self.kubectl(*asked, check=False).returncode)
        return self.kubectl(*words, "create", "token", "default").stdout.strip()

    def wait_for(self, what, question, timeout_s=240):
        """Ask until ``question()`` is true; return the answer."""
        deadline = time.monotonic() + timeout_s
        while not (answer := question()):
            assert time.monotonic() < deadline, f"{what}: not within {timeout_s} s"
            time.sleep(0.5)
        return answer


class States:
    """The answer of one state run."""

    def __init__(self, answer):
        self.answer = answer
        # Salt gives the steps of a workflow the ID of their parent. Only the key has their own.
        states = answer.items() if isinstance(answer, dict) else ()
        self.states = [{**state, "__id__": key.split("_|-")[1]} for key, state in states]
        self.steps = [state for key, state in states if key.endswith("_|-step")]

    @property
    def ok(self):
        return bool(self.states) and all(state["result"] is not False for state in self.states)

    @property
    def pending(self):
        """Tell whether this is a test run that says that something would happen."""
        return any(state["result"] is None for state in self.states)

    @property
    def changes(self):
        """Return {ID: changes} of the states that changed, or in test mode would."""
        return {state["__id__"]: state["changes"] for state in self.states if state["changes"]}

    @property
    def comments(self):
        return "\n".join(map(str, (state["comment"] for state in self.states))) or str(self.answer)

    @property
    def failures(self):
        """Return the comments of the states that failed by their own fault."""
        failed = [state["comment"] for state in self.steps or self.states if state["result"] is False]
        return [comment for comment in failed if not comment.startswith("One or more requisite")] or (
            [] if self.states else [str(self.answer)]
        )


@pytest.fixture(scope="session")
def code_blocks():
    """A function that returns the fenced code blocks of a document of the checkout: [(language and words, text)]."""
    fence = re.compile(r"^( *)```(\S[^\n]*)\n(.*?)^\1```$", re.M | re.S)  # in a list they are indented

    def blocks(document):
        return [(words, textwrap.dedent(text)) for _, words, text in fence.findall((ROOT / document).read_text())]

    return blocks


ETCD_HOME, ETCD_UNIT = "/opt/somebody-elses", "somebody-elses-etcd"


@pytest.fixture(scope="session")
def external_etcd():
    """
    A function that runs an etcd member on each node, as a transient unit that the formula knows nothing of.

    ``certificates`` are the PEM texts ca, server, server_key, peer, peer_key of each node (by its name).
    """

    def start(cluster, port, certificates):
        mirror = cluster.lab.fill_mirror()
        archive = max(mirror.glob("etcd/v*/*.tar.gz")).relative_to(mirror)
        fetch = f"curl -sSf http://10.8.0.10:8080/{archive} | tar -xz -C {ETCD_HOME} --strip-components=1"
        members = ",".join(f"{node.name}=https://{node.address}:{port + 1}" for node in cluster.nodes)
        for node in cluster.nodes:
            for name, text in certificates[node.name].items():
                node.write(f"{ETCD_HOME}/{name}", text, 0o600)
            node.exec(["bash", "-eo", "pipefail", "-c", fetch])
            client, peer = f"https://{node.address}:{port}", f"https://{node.address}:{port + 1}"
            flags = {
                "name": node.name, "data-dir": f"{ETCD_HOME}/data", "initial-cluster": members,
                "listen-client-urls": client, "advertise-client-urls": client, "client-cert-auth": "true",
                "listen-peer-urls": peer, "initial-advertise-peer-urls": peer, "peer-client-cert-auth": "true",
                "trusted-ca-file": f"{ETCD_HOME}/ca", "peer-trusted-ca-file": f"{ETCD_HOME}/ca",
                "cert-file": f"{ETCD_HOME}/server", "key-file": f"{ETCD_HOME}/server_key",
                "peer-cert-file": f"{ETCD_HOME}/peer", "peer-key-file": f"{ETCD_HOME}/peer_key",
            }  # fmt: skip
            words = [f"--{flag}={value}" for flag, value in flags.items()]
            unit = ["systemd-run", "--quiet", "--no-block", f"--unit={ETCD_UNIT}", "-p", "Type=notify"]
            node.exec([*unit, f"{ETCD_HOME}/etcd", *words])
        for node in cluster.nodes:
            asked = ["systemctl", "is-active", ETCD_UNIT]
            cluster.wait_for(f"etcd of {node.name}", lambda node=node, asked=asked: not node.exec(asked, check=False).returncode)
        return [f"https://{node.address}:{port}" for node in cluster.nodes]

    return start


@pytest.fixture(scope="session")
def real_binaries(tmp_path_factory):
    """{name: path} of the real binaries of the lab's releases on this machine, for tests that need no node."""
    mirror = binaries.ensure(kubernetes=[master.RELEASE], etcd=[master.ETCD_RELEASE])
    directory = tmp_path_factory.mktemp("etcd")
    (archive,) = (mirror / f"etcd/v{master.ETCD_RELEASE}").glob("*.tar.gz")
    shutil.unpack_archive(archive, directory)
    kubernetes = (mirror / f"v{master.RELEASE}/bin/linux/{binaries.ARCH}").glob("kube*[!26]")
    return {path.name: path for path in [*directory.glob("*/etcd*"), *kubernetes] if not path.suffix}


def boot(suffix="", count=None):
    """Yield a lab that runs for as long as its session."""
    host.check()
    lane = os.environ.get("PYTEST_XDIST_WORKER")
    lab = Lab(os.environ.get("KC_LAB", "systest") + suffix + (f"-{lane}" if lane else ""))
    if not os.environ.get("KC_KEEP"):
        lab.down()
    lab.boot_with_mirror(count)
    yield lab
    if not os.environ.get("KC_KEEP"):
        lab.down()


@pytest.fixture(scope="session")
def lab():
    yield from boot()


@pytest.fixture(scope="session")
def smaller_lab():
    """A lab of one controller; who needs it has it in the place of ``lab``."""
    yield from boot("-1", count=1)


@pytest.fixture(scope="session")
def fresh_rollouts():
    """A function that runs ``lab up`` once, saves the lab, and returns the finished command and what was recorded (``leaks``)."""
    rollouts = {}

    def roll_out(lab):
        if lab.name not in rollouts:
            cluster = Cluster(lab)
            if lab.record.get("used"):
                lab.reset()
            with leaks.watched(cluster) as watch:
                rollouts[lab.name] = watch.said(cluster.lab_up()), watch
            if not rollouts[lab.name][0].returncode:
                lab.save()
            INTACT.add(lab.name)
        return rollouts[lab.name]

    return roll_out


@pytest.fixture(scope="module")
def watched_rollout(lab, fresh_rollouts):
    return fresh_rollouts(lab)


@pytest.fixture(scope="module")
def rollout(watched_rollout):
    """The fresh rollout that the cluster of this session comes from."""
    return watched_rollout[0]


def intact(lab, rollout):
    assert rollout.returncode == 0, rollout.stdout[-3000:] + rollout.stderr[-2000:]
    cluster = Cluster(lab)
    if lab.name not in INTACT:
        cluster.reload()
        INTACT.add(lab.name)
    return cluster


def dispose(lab):
    """Yield the lab for any use. Afterwards its minions are off, so that they take no processor from the next lab."""
    INTACT.discard(lab.name)
    lab.note(used=True)
    yield Cluster(lab)
    INTACT.discard(lab.name)
    if not os.environ.get("KC_KEEP"):
        for node in lab.minions:
            node.kill()


@pytest.fixture(scope="module")
def cluster(lab, rollout):
    return intact(lab, rollout)


@pytest.fixture
def disposable(lab, rollout):
    """A running cluster that the test may leave in any state."""
    INTACT.discard(lab.name)  # what earlier tests left, such as backups, would depend on the order of files
    intact(lab, rollout)
    yield from dispose(lab)


@pytest.fixture(scope="module")
def disposable_shared(lab, rollout):
    """A running cluster that the tests of a module may leave in any state."""
    INTACT.discard(lab.name)
    intact(lab, rollout)
    yield from dispose(lab)


@pytest.fixture
def bare(lab):
    """The lab with bare nodes and a master that knows of no cluster."""
    lab.reset()
    yield from dispose(lab)


@pytest.fixture(scope="module")
def bare_shared(lab):
    """Nodes that are bare when the module's first test gets them."""
    lab.reset()
    yield from dispose(lab)


@pytest.fixture
def pillar(cluster):
    """Lay a pillar over the lab's; afterwards it is taken away and applied away."""
    used = []

    def lay(declared):
        used.append(declared)
        cluster.pillar(declared)

    yield lay
    if used:
        cluster.go_back()
