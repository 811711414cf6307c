"""Runs commands in a lab's cluster, and reads their results."""

import base64
import datetime
import json
import subprocess
import time
import uuid

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.support import COMMAND_TIMEOUT_S, ROOT, TIMEOUT_S
from tests.support.nodes import saved

COMPONENTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
HOMES = {
    "etcd": "/var/lib/kubernetes-etcd",
    "kube-apiserver": "/var/lib/kubernetes",
    "kube-controller-manager": "/var/lib/kube-controller-manager",
    "kube-scheduler": "/var/lib/kube-scheduler",
}
DEPLOY = ["state.orchestrate", "kubernetes_controller.orchestrate.deploy"]
PKI = ["state.orchestrate", "kubernetes_controller.orchestrate.pki"]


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
        saved.load(self.lab)
        self.wait_until_settled()

    def wait_until_settled(self):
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
        done = self.lab.salt_run(*sls, *args, check=False, timeout=COMMAND_TIMEOUT_S)
        print(f"salt-run {' '.join([*sls, *args])}: exit status {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-2000:]}")
        return done

    def lab_up(self):
        """Run the first command of the README for this lab; return the finished process."""
        words = [ROOT / "lab/lab", "--name", self.lab.name, "up"]
        return subprocess.run(words, capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT_S)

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

    def wait_for(self, what, question):
        """Ask until ``question()`` is true; return the answer."""
        deadline = time.monotonic() + TIMEOUT_S
        while not (answer := question()):
            assert time.monotonic() < deadline, f"{what}: not within {TIMEOUT_S} s"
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
