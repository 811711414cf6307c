"""
Kubelets, their Nodes and their pods in the simulated cluster. They prove nothing about real ones.

A kubelet reports only to a server that exists, and only while each side trusts the other's CA. A word of HARMS in one of its
files, or as the name of a patch, breaks the node in a way that leaves it Ready. The words of SUBTLE_HARMS and
LATE_HARMS work only in its files.

Each node has a pod of the workload ``web``, which only the fields of ``Kubelet`` and ``Cluster`` move. The workloads that a test
adds are drained and counted by the formula's own code, through ``simulated_api``.
"""

import functools
import json
from dataclasses import dataclass, field

from k8s_core.machine.cluster import drain as evictions
from k8s_core.machine.cluster import planning, workloads
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import API
from k8s_core.model.nodes import (
    displacement,
    drain,
    handlers,
    node_check,
    node_files,
    node_gate,
    node_health,
    node_reports,
)
from k8s_core.model.nodes.traffic import NO_POLICIES
from k8s_core.model.pki import pem
from k8s_core.model.util import net
from tests.support import objects
from tests.support.simulated import simulated_api, simulated_dns, simulated_traffic, simulated_workloads

HARMS = ("no-sandbox", "idle-proxy", "no-logs", "kills-pods", *simulated_traffic.HARMS)
SUBTLE_HARMS = ("fails-probes", "no-pulls")  # only the watch of the canary and the check of registries notice these
LATE_HARMS = ("dies-later", "exits-later", "starves-later", simulated_traffic.LATE_HARM)  # which no gate can notice
PROBE_S, PROBE_FAILURE_S, LATE_S = 30, 25, 90  # the last two count from the start of the kubelet
WORKLOAD, REPLICAS = "shop/ReplicaSet/web", 9
DNS = {"address": "10.32.0.10", "namespace": "kube-system", "name": "dns", "selector": "app=dns", "ready": 2}
BLANK = node_reports.summarize({"metadata": {}})
defined_handlers = functools.cache(handlers.defined)
public_keys = functools.cache(pem.public_keys)
ON_NODES = ("survey", "health", "texts", "journals", "check", "update", "conclude", "renew", "clear_network", "remove", "reboot")
ON_NODES += ("update_plugins", "conclude_plugins", "revert", "fetch", "restart_flanneld", "send")


@functools.lru_cache(maxsize=1024)
def harms_in(text):
    return {harm for harm in HARMS if harm in text}


def swapped(value, names):
    if isinstance(value, dict):
        return {swapped(key, names): swapped(item, names) for key, item in value.items()}
    return [swapped(item, names) for item in value] if isinstance(value, (list, tuple)) else names.get(value, value)


@dataclass
class Kubelet:
    """A machine's part, and its Node."""

    live: dict = field(default_factory=dict)  # the texts of a generation
    good: dict = field(default_factory=dict)
    former: dict = field(default_factory=dict)
    credentials: dict = field(default_factory=dict)  # fingerprints
    release: str = ""
    name: str = ""  # of its Node, if that is not the minion ID
    server: str = ""  # "": there is no kubelet
    trusts: tuple = ()  # the keys of the CAs with which it started
    issuers: tuple = ()  # those that signed its certificates
    started: float = 0
    facts: dict = field(default_factory=dict)  # that differ from those of a sound machine
    prepared: bool = False
    packaged_plugins: str = ""  # a version, or one of HARMS
    plugins: str = ""
    good_plugins: str = ""
    fails: bool = False  # its next changes
    is_fragile: bool = False  # it will not survive a restart
    is_crashing: bool = False
    damage: str = ""  # one of HARMS, by a patch
    latent: str = ""  # likewise, from the next boot on
    failures: dict = field(default_factory=dict)
    restarts: int = 0
    marks: dict | None = None  # None: it has no Node
    annotations: dict = field(default_factory=dict)
    pod_range: int = 0  # of its Node
    keeps_range: bool = False  # a new Node gets the range of the former one
    is_dual_stack: bool = False  # its Node
    has_single_stack_pod: bool = False  # from before its Node had two ranges
    bridge: int = 0  # the range that its machine has set up
    cordon: str = ""
    has_pods: bool = True
    has_unmanaged_pod: bool = False
    pods: list = field(default_factory=list)  # further ones, as ``tests.support.objects`` builds them. They never move
    has_probes: bool = True
    tenant_fails_at: int | None = None  # its pod ``tenant`` fails by itself for good, once it has had so many restarts
    download_error: str = ""
    is_full: bool = False
    runs_test_pod: bool = True  # False: that pod gets only its sandbox
    test_pods: int = 0  # apart from those that it had as a witness
    keeps_test_pod: bool = False
    blockers: list = field(default_factory=list)
    unmount_s: float = 0
    mounted_until: float = 0
    edits: dict = field(default_factory=dict)  # the texts that somebody has put in the places of its files
    handlers: dict = field(default_factory=dict)  # its pods, by the runtime that they use
    claims: list = field(default_factory=list)  # of its local volumes
    has_lost_table: bool = False  # of kube-proxy, until that restarts

    @property
    def files(self):
        return node_reports.fingerprints(self.live | self.edits, True)

    @property
    def enforces(self):
        return node_schema.ROUTER_FIELD in json.loads(self.good.get(node_schema.MANIFEST, "{}"))

    @property
    def transport(self):
        return json.loads(self.good.get(node_schema.MANIFEST, "{}")).get(node_schema.FLANNEL, {}).get("transport", "")

    def has(self, harm):
        return any(harm in text for text in self.live.values())

    @property
    def harms(self):
        harms = {self.damage, self.plugins}.intersection(HARMS).union(*map(harms_in, self.live.values()))
        return harms | ({"no-sandbox"} if self.bridge not in (0, self.pod_range) else set())


class Nodes:
    """The functions of ``k8s_node`` and ``k8s_api``, each with the minion first, and what tests do to kubelets."""

    def __init__(self, cluster, address):
        self.cluster, self.address = cluster, address

    def kubelet(self, name):
        return self.cluster.machines[name].kubelet

    def call(self, function, minion, *arguments, **keywords):
        """Call a function. Those below use minion IDs throughout, but a real controller knows only the names of Nodes."""
        names = {name: machine.kubelet.name for name, machine in self.cluster.machines.items() if machine.kubelet.name}
        if function in ON_NODES or not names:
            return getattr(self, function)(minion, *arguments, **keywords)
        names |= {node: name for name, node in names.items()}
        return swapped(getattr(self, function)(minion, *swapped(arguments, names)), names)

    def _server(self, url):
        """Return the generation of an API server at this URL. An endpoint leads to any."""
        cluster, host = self.cluster, net.host(url)
        names = cluster.controllers if host == cluster.in_force["endpoint"]["host"] else [f"c{str(host).rpartition('.')[2]}"]
        machines = [cluster.machines[name] for name in names if name in cluster.machines and name not in cluster.rejected]
        return next((machine.live[API] for machine in machines if machine.is_on and API in machine.live), None)

    def shows(self, name, harm):
        """Tell whether a harm that takes its time has come about."""
        own = self.kubelet(name)
        return own.has(harm) and self.cluster.now() > own.started + (PROBE_FAILURE_S if harm == "fails-probes" else LATE_S)

    def reports(self, name):
        own = self.kubelet(name)
        if self.shows(name, "dies-later"):
            return False
        if not (self.cluster.machines[name].is_on and own.server and (server := self._server(own.server))):
            return False
        serving, signer = (public_keys(server.files[file]) for file in ("kubernetes-ca.crt", "signer-ca.crt"))
        return bool({*own.trusts} & {*serving}) and {*own.issuers} <= {*serving, *signer}

    def works(self, name):
        own = self.kubelet(name)
        is_open = own.marks is not None and node_schema.STARTUP_TAINT not in own.marks["taints"]
        is_cut_off = own.facts.get("disabled") or self.address(name) not in self._host(name)["addresses"]
        is_unfit = own.annotations.get("pressure") or own.facts.get("unwritable") or own.has_lost_table
        is_unfit = is_unfit or own.has("no-pulls") or any(self.shows(name, harm) for harm in (*SUBTLE_HARMS, *LATE_HARMS))
        return is_open and self.reports(name) and not (own.harms or own.is_crashing or is_cut_off or is_unfit)

    def _share(self, name):
        return {path.name: path.read_text() for path in (self.cluster.directory / f"hosts/{name}/{node_schema.SHARE}").iterdir()}

    def _signing_key(self, authority):
        return public_keys((self.cluster.directory / f"authorities/{authority}-ca.crt").read_text())[0]

    def _restart(self, name, trusts=None):
        own = self.kubelet(name)
        if own.name and own.live:
            subject = pem.certificates(self._share(name)["kubelet.crt"])[0].subject.rfc4514_string()
            assert f"CN=system:node:{own.name}," in subject
        own.restarts, own.started, own.is_crashing = own.restarts + 1, self.cluster.now() + 1, own.is_fragile
        own.has_lost_table = False
        if trusts:
            own.trusts, own.issuers = tuple(trusts), (self._signing_key("kubernetes"), self._signing_key("signer"))
        if own.marks is None and self.reports(name):
            own.marks, own.cordon = {"labels": {}, "taints": [node_schema.STARTUP_TAINT] if own.live else []}, ""
            own.has_pods = True  # the cordon of a removal has gone with the former Node, so no uncordon brings them back
            own.pod_range += bool(own.live) and not (own.keeps_range and own.pod_range)
            was_dual_stack, own.is_dual_stack = own.is_dual_stack, "," in self.cluster.config["cluster"]["pod_cidr"]
            own.has_single_stack_pod |= bool(own.bridge) and own.is_dual_stack and not was_dual_stack
            own.bridge = own.bridge or own.pod_range
        return "kubelet keeps exiting" if own.is_crashing else "" if self.reports(name) else "cannot read its Node"

    def _activate(self, name, texts):
        own = self.kubelet(name)
        if own.server and minor(own.release) != minor(json.loads(texts[node_schema.MANIFEST])["release"]):
            self._require_drained(name, "changed its minor release")
        if own.live and node_reports.container_settings(own.live | own.edits, True) != node_reports.container_settings(
            texts, True
        ):
            self._require_drained(name, "changed how it runs containers")
            self._kill_pods(name, "a restart")
        own.live, own.edits, own.server = texts, {}, node_schema.server_of(texts["bootstrap.kubeconfig"])
        own.release = json.loads(texts[node_schema.MANIFEST])["release"]
        node = json.loads(texts[node_schema.MANIFEST])["name"]
        own.name = "" if node == name else node
        return self._restart(name, public_keys(self._share(name)["ca.crt"]))

    # -- the operator

    def copy_files(self, name):
        """Do what `k8s_rollout.worker` and a rotation print for a manual worker."""
        own, share = self.kubelet(name), self._share(name)
        own.credentials = node_reports.fingerprints(
            {file: share[file] for file in share if file in node_schema.CREDENTIALS}, True
        )
        own.server, own.release = (
            node_schema.server_of(share["bootstrap.kubeconfig"]),
            own.release or self.cluster.config["release"],
        )
        self._restart(name, public_keys(share["ca.crt"]))

    def join_foreign(self, name):
        own = self.kubelet(name)
        own.server, own.release = workers.server(self.cluster.config, name), own.release or self.cluster.config["release"]
        self._restart(name, [self._signing_key("kubernetes")])

    def run_script(self, name):
        script = (self.cluster.directory / f"foreign/{name}.sh").read_text()
        if not self._restart(name, [self._signing_key("kubernetes")]):
            self.kubelet(name).annotations["authorities"] = script.partition(f'{node_schema.CONFIRMED_AUTHORITIES}": "')[2].split(
                '"'
            )[0]

    def patch(self, name, sls):
        own, (_, moment, harm) = self.kubelet(name), [*sls.split("."), "", ""][:3]
        if harm in (*HARMS, *simulated_workloads.HARMS):
            setattr(own, "latent" if moment == "boot" else "damage", harm)

    def boot(self, name):
        own = self.kubelet(name)
        if own.marks is not None and self.reports(name) and not own.is_crashing:
            self._require_drained(name, "was rebooted")
        self._kill_pods(name, "a reboot")
        own.damage, own.is_crashing = own.damage or own.latent, own.is_fragile

    def _require_drained(self, name, event):
        has_more = any(workload.owner != simulated_workloads.DAEMON_SET for workload, _ in self.cluster.workloads.on(name))
        if self.kubelet(name).has_pods or has_more or self.unreleased(None, [name]):
            self.cluster.violations.append(f"{name} {event} with pods or volumes on it")

    # -- the workloads that a test has added

    def sites(self):
        sites = {}
        for name, machine in self.cluster.machines.items():
            if (own := machine.kubelet).marks is not None:
                reports = self.reports(name)
                is_tainted = any(not taint.endswith(":PreferNoSchedule") for taint in own.marks["taints"])
                sites[name] = simulated_workloads.Site(reports, reports and not (own.cordon or is_tainted), own)
        return sites

    def advance(self):
        cluster = self.cluster
        if cluster.workloads:
            cluster.workloads.advance(self.sites(), cluster.now(), lambda: cluster.watcher.look(cluster.workloads))

    def _kill_pods(self, name, event):
        self.advance()
        for workload, pod in self.cluster.workloads.on(name):
            self.cluster.watcher.takes(self.cluster, name, workload, pod, event)
            self.cluster.workloads.restart(workload, pod)

    def _added_pods(self, name):
        self.advance()
        return [simulated_api.pod_object(workload, pod) for workload, pod in self.cluster.workloads.on(name)]

    def _really(self, function, *arguments):
        """Call a function of ``machine.cluster`` for the added workloads."""
        if not self.cluster.workloads.serial:  # there never was one
            return {}
        with simulated_api.Api(self).installed():
            return function(None, *arguments)

    # -- on a node

    def _host(self, name):
        own, address = self.kubelet(name), self.address(name)
        host = {
            **{"addresses": [address], "kubelet_addresses": [address] if own.server else [], "swap": [], "cgroup_v1": False},
            **{"tolerated": [], "disabled": [], "overridden": {}, "unwritable": {}, "deleted": []},
            "edited": [node_schema.RUNTIME_PATHS.get(file, f"/etc/kubernetes/{file}") for file in own.edits],
        }
        return {key: own.facts.get(key, value) for key, value in host.items()}

    def survey(self, name, code, question, servers, downloads, wait=True, **_):
        own, wanted, health = self.kubelet(name), servers.get(name, question["server"]), self.health(name)
        configuration = (own.live | own.edits).get(node_schema.RUNTIME_CONFIG, "")
        return {
            **self._host(name),
            **{"test": False, "arch": "amd64", "is_debian": True, "boot_id": health["boot_id"], "stacks_profiles": False},
            **{
                "server_error": "",
                "advertised": [],
                "downloads": ["kubelet"] * bool(own.download_error),
                "stopped": [],
                "package_lock": "",
            },
            "good_container_settings": node_reports.container_settings(own.good or own.live, True),
            "handlers": dict.fromkeys(defined_handlers(configuration), handlers.PATH),
            "default_handler": handlers.default(configuration),
            **{"foreign_settings": {"--config": '"/config.yaml"'}, "static_pods": [], "untrusted": "", "server": own.server},
            **{"foreign_server": "", "foreign_options": {}, "other_network": [], "rival_list": ""},
            "transport": own.transport,
            "enforces": own.enforces,
            "resolvers": self.cluster.coredns.resolvers_of(name),
            "foreign": "kubelet.service" if own.server and not own.credentials else "",
            "is_server_gone": bool(own.server and wanted not in ("", own.server) and not self._server(own.server)),
            "problems": {check: error for check, error in health["checks"].items() if error and own.server},
            "stuck": node_health.stuck(health["checks"]) if own.server else [],
            "container_settings": node_reports.container_settings(own.live | own.edits, True),
            "runtime": {"managed": True, "version": "1.6.20" * own.prepared, "error": ""},
            "checksums": {},
            "has_plugin_update": len({own.packaged_plugins, own.plugins, own.good_plugins}) > 1,
            "unprepared": ["kernel settings"] if own.facts.get("disabled") else [] if own.prepared else ["containerd"],
            "releases": [json.loads(texts[node_schema.MANIFEST])["release"] for texts in (own.live, own.good) if texts],
            "installed": bool(own.credentials),
            "unfinished": own.live != own.good,
            "files": own.files,
            "credentials": dict(own.credentials),
            "failures": dict(own.failures),
            "traffic": None if wait else simulated_traffic.of_running_pods(self, name),
            **own.facts,
        }

    def health(self, name, sends=False):
        own = self.kubelet(name)
        checks = {
            node_schema.KUBELET: "kubelet keeps exiting" if own.is_crashing or self.shows(name, "dies-later") else "",
            node_schema.PROXY: "kube-proxy has written no rules" if "idle-proxy" in own.harms else "",
            **({node_schema.PROXY: node_health.NO_TABLE} if own.has_lost_table else {}),
            **node_health.of_host(self._host(name)),
        }
        ranges = [f"10.200.{own.bridge}.1/24"] if own.bridge else []
        return {
            "boot_id": str(self.cluster.machines[name].boots),
            "checks": checks,
            "sandbox_image": "pause",
            "pod_ranges": ranges,
            "exits": {"containerd": int((self.cluster.now() - own.started) // LATE_S)} if self.shows(name, "exits-later") else {},
            "traffic": simulated_traffic.of_running_pods(self, name) if sends else None,
        }

    def send(self, name, orders):
        return simulated_traffic.of_test_pod(self, name, orders[name])

    def fetch(self, name, downloads):
        return f"ERROR: {self.kubelet(name).download_error}"

    def texts(self, name):
        return {file: node_files.public(file, text) for file, text in self.kubelet(name).live.items()}

    def journals(self, name):
        return {"versions": {}, "journals": {"kubelet": "started\n"}, "missing": []}

    def check(self, name, expected, previews):
        texts = previews.get(name) or {file: self._share(name)[file] for file in expected[name]}
        is_new = bool(self.kubelet(name).good) and "maxPod:" not in self.kubelet(name).good["kubelet.yaml"]
        complaint = node_check.complaint("unknown", "kubelet.yaml", ["maxPod"]) | {"is_new": is_new}
        return [complaint] if "maxPod:" in texts["kubelet.yaml"] else []

    def update(self, name, expected, timeout_s, ready, keep, trials, pulls):
        own, share = self.kubelet(name), self._share(name)
        assert node_reports.fingerprints({file: share[file] for file in expected[name]}, True) == expected[name]
        release = json.loads(share[node_schema.MANIFEST])["release"]
        if any(minor(release) > minor(self.cluster.machines[node].live[API].release) for node in self.cluster.controllers):
            self.cluster.violations.append(f"{name} is newer than an API server")
        own.credentials = {file: digest for file, digest in expected[name].items() if file in node_schema.CREDENTIALS}
        if name in ready and own.live == own.good:
            own.live = own.good = own.live | own.edits
        error = self._activate(name, {file: share[file] for file in expected[name] if file not in node_schema.CREDENTIALS})
        self.cluster.wait(self.cluster.update_s)
        if pulls and name in trials and own.has("no-pulls"):
            error = error or "containerd can no longer pull pause"
        if own.fails or error or name not in trials:
            return self.conclude(name, {name: "kubelet keeps exiting" if own.fails else error})
        return {"result": "new serving", "error": "", "seconds": 1}

    def update_plugins(self, name):
        self.kubelet(name).plugins = self.kubelet(name).packaged_plugins
        return True

    def conclude_plugins(self, name, failed):
        own = self.kubelet(name)
        own.plugins = own.good_plugins = own.good_plugins if name in failed else own.plugins
        return True

    def conclude(self, name, errors, *_):
        own, result = self.kubelet(name), "not serving"
        if not errors[name]:
            own.former = own.former if own.good == own.live else own.good
            own.good, own.failures, result = own.live, {}, "new serving"
        elif own.good not in ({}, own.live):
            own.failures[node_reports.generation(node_reports.fingerprints(own.live, True))] = errors[name]
            result = "not serving" if self._activate(name, own.good) else "old serving"
        return {"result": result, "error": errors[name], "seconds": 1}

    def revert(self, name, errors, *_):
        own = self.kubelet(name)
        own.good, own.former = own.former or own.good, {}
        return self.conclude(name, errors)

    def renew(self, name, expected, timeout_s, servers):
        own = self.kubelet(name)
        restarts = name in servers or any(
            own.credentials[file] != expected[name][file] for file in expected[name] if "ca" in file
        )
        own.credentials, former, own.server = own.credentials | expected[name], own.server, servers.get(name, own.server)
        own.live, own.good = (
            {file: text.replace(former, own.server) for file, text in texts.items()} for texts in (own.live, own.good)
        )
        if error := restarts and self._restart(name, public_keys(self._share(name)["ca.crt"])):
            own.credentials = dict.fromkeys(node_schema.CREDENTIALS, "")
        return f"ERROR: {error}" if error else True

    def restart_flanneld(self, name):
        return True

    def clear_network(self, name, ranges):
        self.kubelet(name).bridge = self.kubelet(name).pod_range
        return True

    def remove(self, name):
        own = self.kubelet(name)
        own.live, own.good, own.credentials, own.failures, own.server = {}, {}, {}, {}, ""
        return True

    def reboot(self, name, boot_id):
        self.boot(name)
        machine = self.cluster.machines[name]
        machine.boots += 1
        machine.requires_reboot = machine.requires_reboot and False
        machine.responds = machine.is_on = machine.on_reboot == "boot"
        return True

    # -- on a controller

    def listed(self, _, names=None, kubelets=None):
        known = [name for name in names or self.cluster.machines if name in self.cluster.machines]
        objects = {name: self._object(name) for name in known if self.kubelet(name).marks is not None}
        for name, node in objects.items() if kubelets is not None else ():
            harms = self.kubelet(name).harms
            node["probes"] = {node_health.SANDBOX: "pods cannot get a sandbox" if "no-sandbox" in harms else ""}
            if name in kubelets and node["reports"]:
                node["probes"][node_health.LOGS] = "logs cannot be read" if "no-logs" in harms else ""
        return objects

    def test_pod_error(self, _, name, image):
        return self.cluster.test_pod_error and f"the API refuses the test pod: {self.cluster.test_pod_error}"

    def network_installers(self, _):
        return self.cluster.network_installers

    def unscheduled(self, _, owners):
        return {WORKLOAD: "shop/web-9 is Pending: 0/4 nodes are available: 3 Insufficient cpu"}

    def handler_users(self, _, dropped):
        users = {
            name: {key: pods for key, pods in self.kubelet(name).handlers.items() if key in dropped[name]} for name in dropped
        }
        return {name: own for name, own in users.items() if own}

    def stranded_claims(self, _, names):
        return {name: self.kubelet(name).claims for name in names if self.kubelet(name).claims}

    def _object(self, name):
        own, is_up = self.kubelet(name), self.reports(name)
        ranges = [f"10.200.{own.pod_range}.0/24", *[f"fd10:200:0:{own.pod_range}::/64"] * own.is_dual_stack]
        return {
            **{**BLANK, "ready": is_up, "reports": is_up, "message": "" if is_up else "Kubelet stopped posting node status."},
            **{"release": own.release, "boot_id": str(self.cluster.machines[name].boots), "addresses": [self.address(name)]},
            **{"cordon": own.cordon, "pod_ranges": ranges, "volumes": int(bool(own.unmount_s))},
            **own.marks,
            **own.annotations,
        }

    def observe(self, _, names, images, owners, timeout_s, witnesses=None):
        if not all(map(self.works, names)):
            self.cluster.wait(20)
        is_restricted = drain.TEST_NAMESPACE in self.cluster.policies
        nodes, policies = self.listed(_, [*names, *(witnesses or ())]), "digest" if is_restricted else NO_POLICIES
        result = {name: self._observe(name, node, name in images, name not in names) for name, node in nodes.items()}
        for name, observation in result.items():
            keys = {*owners.get(name, ()), *(pod["workload"] for pod in observation["pods"].values())}
            observation["workloads"] = self.readiness(_, keys)
            self.kubelet(name).keeps_test_pod = witnesses is not None and bool(observation["test_pod"])
            observation["policies"] = None if witnesses is None else policies
        return result

    def delete_test_pods(self, _, uids):
        for uid in uids:
            self.kubelet(uid.removeprefix("test-")).keeps_test_pod = False
        return {}

    def dns_service(self, _, address):
        return self.cluster.dns

    def isolated(self, _, names):
        return (
            {"ingress": [f"Deployment {namespace}/web" for namespace in self.cluster.policies]} if self.cluster.policies else {}
        )

    def restricted(self, _):
        return [*self.cluster.policies]

    def _observe(self, name, node, has_test_pod, is_witness):
        own, skipped, cause, harms = self.kubelet(name), {}, None, self.kubelet(name).harms
        checks = {node_health.LOGS: "logs cannot be read" if "no-logs" in harms else node["message"]}
        if has_test_pod and (own.is_full or not node["ready"]):
            skipped, cause = dict.fromkeys(node_gate.OF_TEST_POD, "the node has no room"), "unfit"
        elif has_test_pod and (refusal := self.test_pod_error(None, name, "")):
            skipped, cause = dict.fromkeys(node_gate.OF_TEST_POD, refusal), "refused"
        elif has_test_pod:
            own.test_pods += not is_witness
            checks |= dict.fromkeys(node_gate.OF_TEST_POD, "a new pod does not start" if "no-sandbox" in harms else "")
            checks |= {} if own.runs_test_pod else {node_health.NEW_POD: "a new pod does not start"}
        pods = {pod["metadata"]["uid"]: node_gate.summarize(pod, 0) for pod in [*self._pods(name), *self._added_pods(name)]}
        pods = {key: pod | {"containers": [node["boot_id"]]} for key, pod in pods.items() if pod}
        checks = node_health.of_object(node) | checks
        started = {"uid": f"test-{name}", "addresses": [f"10.200.{own.pod_range}.2"]}
        started = started if checks.get(node_health.NEW_POD) == "" else None
        facts = {"checks": checks, "skipped": skipped, "test_pod": started, "pods": pods}
        return node_gate.blank(node) | facts | {"skip_cause": cause}

    def _pods(self, name):
        own = self.kubelet(name)
        is_hurt = self.shows(name, "fails-probes") or self.shows(name, "starves-later")
        agent = objects.pod(f"agent-{name}", name, "agent", "DaemonSet", is_ready="kills-pods" not in own.harms)
        agent["metadata"] |= {"namespace": "kube-system", "uid": "agent"}
        selector = {"nodeSelector": own.marks["labels"].keys() & {"pool"} and {"pool": own.marks["labels"]["pool"]} or {}}
        tolerations = [node_schema.taint_object(taint) for taint in own.marks["taints"] if taint.startswith("dedicated=")]
        web = objects.pod(
            f"web-{name}", name, "web", has_probes=own.has_probes, is_ready=not is_hurt, tolerations=tolerations, **selector
        )
        web["metadata"]["uid"] = "web"
        if "kills-pods" in own.harms:
            agent["status"]["reason"] = "CrashLoopBackOff"
            web["status"] |= {"phase": "Failed", "reason": "OutOfcpu"}
        pods = [agent, *([web] if own.has_pods else ()), *(pod for pod in own.pods if own.has_pods or drain.stays(pod))]
        if own.tenant_fails_at is not None and own.has_pods:
            pods.append(objects.pod(f"tenant-{name}", name, f"tenant-{name}", is_ready=own.restarts < own.tenant_fails_at))
        return pods + ([objects.pod("debug", name)] if own.has_unmanaged_pod else [])

    def raw(self, name, node):
        return objects.node(name, node["labels"], node["taints"], is_ready=node["ready"], cordon=node["cordon"])

    def outlook(self, _, *arguments):
        """Plan with the real code. The workload ``web`` has so many more pods elsewhere that it limits no wave."""
        names = [name for name, machine in self.cluster.machines.items() if machine.kubelet.marks is not None]
        pods = [*(pod for name in names for pod in self._pods(name)), *objects.replicas("web", [""] * 4 * len(names))]
        with simulated_api.Api(self, pods).installed():
            return planning.outlook(None, *arguments)

    def readiness(self, _, owners):
        ready = REPLICAS - (self.cluster.now() < self.cluster.replaced_at)
        added = self._really(workloads.readiness, [key for key in owners if self._is_added(key)])
        return added | {WORKLOAD: {"ready": ready, "desired": REPLICAS, "generation": 1}}

    def _is_added(self, key):
        return key.rpartition("/")[2].removesuffix(f"-{simulated_api.REVISION}") in self.cluster.workloads.by_name

    def unmet(self, _, condition):
        return ["volume data is degraded"] if self.cluster.now() < self.cluster.rebuilt_at else []

    def displaced(self, _, limits):
        reasons = {}
        for name, own in limits.items():
            node, pods = self.raw(name, self._object(name)), [*self._pods(name), *self._added_pods(name)]
            pods[0]["spec"]["tolerations"] = [{"operator": "Exists"}]
            templates = {drain.replica_of(pod): pod["spec"] for pod in pods if drain.stays(pod)}
            node["status"]["capacity"] = node["status"]["allocatable"]
            reasons[name] = "; ".join(displacement.reasons(node, pods, own, templates))
        return {name: reason for name, reason in reasons.items() if reason}

    def start_times(self, _, names):
        return {name: self.kubelet(name).started for name in names}

    def mark(self, _, marks, obstacles):
        for name, (declared, _) in marks.items():
            own = self.kubelet(name)
            own.marks = declared | {"taints": [*declared["taints"], *([node_schema.STARTUP_TAINT] if name in obstacles else [])]}
            own.annotations["obstacle"] = obstacles.get(name, "")
        return {}

    def debts_of(self, _, names):
        return self._really(evictions.debts_of, names)

    def begin_drain(self, _, names):
        able = [name for name, node in self.listed(_, names).items() if node_reports.can_drain(node)]
        self.cordon(_, able)
        debt = {"ready": self.readiness(_, ())[WORKLOAD]["ready"], "wish": REPLICAS, "completed": 0, "owners": []}
        owing = [name for name in able if self.kubelet(name).has_pods]
        starts = {name: {"node": node, "debts": {}} for name, node in self.listed(_, names).items()}
        starts |= self._really(evictions.begin, names)
        for name in owing:
            starts[name]["debts"][WORKLOAD] = debt
        return starts

    def shortfalls(self, _, owed):
        ready, cause = self.readiness(_, ())[WORKLOAD]["ready"], self.unscheduled(_, ())[WORKLOAD]
        short = {key: debt["ready"] for key, debt in owed.items() if key == WORKLOAD and ready < debt["ready"]}
        facts = {"ready": ready, "hosts": {"elsewhere": ready}, "is_waiting": True, "cause": cause}
        facts |= {"unready_on": [], "crashing_on": []}
        own = {key: facts | {"needed": needed} for key, needed in short.items()}
        return own | self._really(evictions.shortfalls, {key: debt for key, debt in owed.items() if key != WORKLOAD})

    def evict(self, _, names, forced, uids, unpaced, owed=None, placeless=()):
        cluster, wave = self.cluster, names
        self.cordon(_, names)
        unmanaged = self.unmanaged(_, [name for name in names if name not in forced])
        names = [name for name in names if name not in unmanaged]
        cordoned = [name for name in workers.declared(cluster.config) if self.kubelet(name).cordon == "formula"]
        others = [name for name in cordoned if name not in wave and self.works(name) and cluster.machines[name].responds]
        if others and not uids:
            cluster.violations.append(f"{names} were drained while {others} were still cordoned")
        if any(self.kubelet(name).has_pods for name in names) and not uids:
            if cluster.now() < cluster.replaced_at:
                cluster.violations.append(f"{names} were drained before the last pods were replaced")
            if cluster.now() < cluster.rebuilt_at:
                cluster.violations.append(f"{names} were drained while the storage was being rebuilt")
            cluster.replaced_at, cluster.rebuilt_at = cluster.now() + cluster.replacement_s, cluster.now() + cluster.rebuild_s
        for own in map(self.kubelet, names):
            own.mounted_until = cluster.now() + own.unmount_s if own.has_pods else own.mounted_until
            own.cordon, own.has_pods = own.cordon or "formula", bool(own.blockers)
        if cluster.coredns.serving:
            cluster.coredns.vacate(names, simulated_dns.schedulable(cluster))
        added = self._really(evictions.evict, names, forced, uids, unpaced, owed, placeless)
        left = {name: [*self.kubelet(name).blockers, *added.get(name, ())] for name in names}
        return unmanaged | {name: pods for name, pods in left.items() if pods}

    def unreleased(self, _, names):
        return {name: ["kubernetes.io/csi/ceph^1"] for name in names if self.cluster.now() < self.kubelet(name).mounted_until}

    def unmanaged(self, _, names):
        pod = {"pod": "shop/debug", "uid": "1", **drain.UNMANAGED._asdict()}
        return {name: [pod] for name in names if self.kubelet(name).has_unmanaged_pod}

    def cordon(self, _, names):
        for own in map(self.kubelet, names):
            own.cordon = own.cordon or "formula"
        return {}

    def uncordon(self, _, names):
        ours = [name for name in names if self.kubelet(name).cordon == "formula"]
        for own in map(self.kubelet, ours):
            own.cordon, own.has_pods = "", True
        return ours

    def delete_stale_pods(self, _, names, ranges):
        by_node = {name: [f"shop/web-{name}"] for name in names if self.kubelet(name).has_single_stack_pod}
        for name in by_node:
            self.kubelet(name).has_single_stack_pod = False
        return by_node

    def delete(self, _, name):
        self.kubelet(name).marks = None
        return {}
