"""
The operator of ``operator_machine`` with nodes of each kind, an adoption, and a second cluster on the same master.

More promises hold here: a run that succeeds loses no working node, a bad change reaches at most one, late damage is rolled back,
the status names each node that does not work, no wave takes more than the workloads can spare, and neither a broken node nor a
failing pod keeps another node from getting a patch, a reboot or its certificate. The cluster's ``watcher`` judges each eviction.
"""

import contextlib
import copy
import dataclasses
import functools
import re

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition, rule

from k8s_core.master.pki import shares
from k8s_core.master.roll.drain import Drain
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome
from tests.support import objects
from tests.support.simulated import operator_machine, simulated_dns, simulated_leftovers, simulated_manifests, simulated_traffic
from tests.support.simulated.operator_machine import COMMANDS, DAY_S, MONTH_S, Operator, next_commands, parse, tree
from tests.support.simulated.simulated_nodes import HARMS, LATE_HARMS, SUBTLE_HARMS
from tests.support.simulated.simulated_workloads import (
    DAEMON_SET,
    DATABASES,
    DEPLOYMENT,
    JOB,
    NO_VOLUMES,
    STATEFUL_SET,
    VIRTUAL_MACHINE,
)
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

DECLARED, MINION, BY_HAND, FOREIGN = ["w1", "w2", "w3"], "w4", "w5", "w6"
MORE, DATABASE = ["w7", "w8"], ["w3", "w7"]  # the workers that make room for waves, and those with a member of a StatefulSet
FINISH_STEPS = ["ApproveLeftovers", "RemovePredecessors", "Apply"]
POOLED = {"address": address("w2"), "node_name": "second", "pool": "gpu"}
MEMBERS = ["w1", "w3", "w7"]  # the workers with the local volumes of a database
WAVE_STEPS = ["RecordBaseline", "Drain", "ApplyChange", "CheckNode", "KeepChange", "Uncordon", "AwaitWorkloads"]
ROLL_STEPS = [*WAVE_STEPS, "RollBack", "CheckRollback", "RecordFailure", "Admit", "RemoveNode", "RenewNodes"]
JOBS = ["k8s_api.evict", "k8s_api.begin_drain", "k8s_api.shortfalls", "k8s_api.uncordon", "k8s_node.update", "k8s_node.reboot"]
ROLLS = ["reboot the workers", "drain in a deploy", "restart in a deploy", "remove a worker"]
FAULTS = {  # of a machine, each as the fields of its kubelet
    "crash": {"is_crashing": True, "is_fragile": True},
    "idle proxy": {"damage": "idle-proxy"},
    "no sandbox": {"damage": "no-sandbox"},
    "pressure": {"annotations": {"pressure": ["DiskPressure"]}},
    "full disk": {"facts": {"unwritable": {"/var/lib/kubelet": "no space left"}}},
    "no forwarding": {"facts": {"disabled": ["net.ipv4.ip_forward"]}},
    "lost address": {"facts": {"addresses": ["10.8.9.9"]}},
    "flushed firewall": {"has_lost_table": True},
}
TROUBLES = {  # likewise, or as the fields of the machine. The status need not know of these
    "silent": {"responds": False},
    "off": {"responds": False, "is_on": False},
    "no download": {"download_error": "no space left on device"},
    "budget": {"blockers": [{"pod": "shop/vault-0", "uid": "vault-0", "cause": "budget", "reason": "Cannot evict pod"}]},
    "pod without an owner": {"has_unmanaged_pod": True},
    "swap": {"facts": {"swap": ["/swapfile"]}},
    "new machine": {"damage": "no-sandbox"},
    "crash in its turn": {"is_fragile": True, "is_crashing": False},
    "hang in its turn": {"on_reboot": "hang", "responds": True, "is_on": True},
}
CONDITION = {"api_version": "longhorn.io/v1beta2", "resource": "volumes", "field": "status.robustness", "one_of": ["healthy"]}
KINDS = st.sampled_from(["stop", "kill", "crash", "silence"])
INTERRUPTIONS = st.none() | st.builds(Interruption, KINDS, st.sampled_from(ROLL_STEPS), st.just("w1"))
# The name of a step only ever meets the first wave. Hypothesis prefers the first values, so the middle of a roll comes first.
NAMED_MOMENTS = st.sampled_from(["Reboot", "MarkDone", "LookBack", "CheckDaemonSets", "AwaitConditions", *WAVE_STEPS, *JOBS])
MOMENTS = st.sampled_from([*range(24, 70), *range(12, 24), *range(12)]) | NAMED_MOMENTS
IN_ANY_WAVE = st.builds(Interruption, KINDS, MOMENTS, st.sampled_from(["w1", "w3", "w8"]))
ANY_COMMAND = st.sampled_from(ROLLS) | st.sampled_from(["deploy", "rotate the signer", "abandon the reboot", *COMMANDS])
SIZES = st.sampled_from([2, "100%", 0])
WORKERS = RebootArguments(("w*",), timeout_s=0)
MAX_COMMANDS = 4  # that an operator may need to get past one broken node


def healthy(directory):
    """Return a cluster as an adoption leaves it: two machines have another installer's kubelet, and certificates are left."""
    cluster = operator_machine.healthy(directory)
    cluster.machines[FOREIGN] = Machine(is_minion=False)
    for name in ("c2", FOREIGN):
        cluster.kubelets.join_foreign(name)
    for name in cluster.nodes:
        simulated_leftovers.leave(cluster, name)
    return cluster


class NodeOperator(Operator):
    @initialize(interruption=st.none() | operator_machine.interruptions(FINISH_STEPS, always=True))
    def finish_the_adoption_and_add_workers(self, interruption):
        cluster = self.cluster
        for machine in self._declared():
            machine.is_adopted = True
        assert self.run("rotate_ca", authority=["signer"]).outcome is Outcome.FAILED
        self.run("adopt", interruption, finish=True, confirm=True)
        self.power_cycle()
        assert self.run("adopt", finish=True, confirm=True).errors == []
        cluster.machines |= {name: Machine(is_minion=name != BY_HAND) for name in (*DECLARED, MINION, BY_HAND)}
        cluster.declare(workers={name: address(name) for name in (*DECLARED, "c1")}, worker={"batch_size": 2})
        cluster.declare(workers={"w2": POOLED, "c1": {"address": address("c1"), "node_name": "first"}}, pools={"gpu": {}})
        for name in (MINION, BY_HAND):
            self._join_by_hand(name)
        assert self.run("deploy").errors == []

    def _join_by_hand(self, name):
        assert self.run("worker", worker=WorkerArguments(name, address(name))).errors == []
        self.cluster.kubelets.copy_files(name)

    def _working(self):
        return {name for name in self.cluster.machines if self.cluster.kubelets.works(name)}

    def run(self, workflow, interruption=None, ignore=(), **arguments):
        cluster, before = self.cluster, self._working()
        crashing = [name for name, machine in cluster.machines.items() if machine.kubelet.is_crashing]
        if "reboot" in arguments and "agents" in cluster.workloads.by_name:  # unlike the other pods that stay, these take time
            arguments["reboot"] = dataclasses.replace(arguments["reboot"], timeout_s=120)
        trace = super().run(workflow, interruption, ignore, **arguments)
        self._check_waves(trace)
        # Pods may stay on a node if the operator asks for that, or is told that its kubelet cannot end them.
        undrained = [entry.removeprefix("drain:") for entry in ignore] + crashing * ("not drained, as its kubelet" in trace.text)
        undrained += ["w2"] if POOLED["node_name"] in undrained else []
        cluster.violations[:] = [text for text in cluster.violations if text.split()[0] not in undrained]
        if trace.outcome in (Outcome.OK, Outcome.PAUSED):
            lost = before - self._working() - {*arguments.get("remove", ()), *cluster.rejected}
            if workflow == "evict" or arguments.get("overlap") is False:  # these name what Salt does not reach
                lost = {name for name in lost if name not in trace.text or name in (*self._workers(), MINION)}
            assert not lost, f"a successful run lost {sorted(lost)}"
        if workflow == "status" and not trace.results[-1].fields["problems"]:
            assert all(map(cluster.kubelets.works, workers.declared(trace.runs[0].config))), (
                "the status hides a node that does not work"
            )
        for name in re.findall(r"scp \S+/hosts/(\w+)/\S+\* ", trace.text) if workflow != "worker" else ():
            cluster.kubelets.copy_files(name)
        for name in re.findall(r"sh < \S+/(\w+)\.sh", trace.text):
            cluster.kubelets.run_script(name)
        return trace

    def _check_waves(self, trace):
        if not trace.runs:  # the pillar was refused
            return
        cluster, run = self.cluster, trace.runs[0]
        if run.set_aside and run.request.workflow in ("deploy", "reboot") and not run.request.is_preview:
            assert trace.outcome is not Outcome.OK, "a run has set a node aside, and succeeds"
        for step in (step for step in trace.steps if isinstance(step, Drain)):
            pods = [pod for member in step.wave if not member.was_down for pod in cluster.machines[member.node.id].kubelet.pods]
            members = [pod for pod in pods if pod["metadata"]["labels"]["app"] == "db"]
            assert len(members) < 2, "a wave takes two members of a StatefulSet"

    def _follow(self, command):
        if command.startswith("ssh"):  # it restarts a minion
            for name, machine in self.cluster.machines.items():
                machine.responds |= f"@{address(name)} " in command
        if command.startswith("kubectl get pods"):  # the operator watches a pod start
            self.cluster.wait(60)
        if "describe node" in command and BY_HAND in command:  # it shows that the worker has missed a rotation
            self._join_by_hand(BY_HAND)
        return [] if command.startswith(("kubectl", "ssh")) else super()._follow(command.replace(".plan", ".deploy"))

    def _settle_with_waves(self):
        """Also add workers, as the first three all go alone. Only the rules that need them pay for their time."""
        cluster = self.cluster
        if MORE[0] not in cluster.machines:
            if not self.follow_status(20):
                return False
            cluster.machines |= {name: Machine() for name in MORE}
            cluster.declare(workers={name: address(name) for name in MORE})
            for name, pod in zip(DATABASE, objects.replicas("db", DATABASE, kind="StatefulSet"), strict=True):
                cluster.machines[name].kubelet.pods = [pod]
            cluster.add("api", DEPLOYMENT, ["w1", "w2", "w3"], stop_s=0, start_s=2)
        return self._settle()

    def _workers(self):
        return [name for name in workers.declared(self.cluster.config) if name.startswith("w")]

    def _kubelets(self):
        return {name: self.cluster.machines[name].kubelet for name in workers.declared(self.cluster.config)}

    def _wake(self):
        for name in self._workers():
            self.cluster.machines[name].responds = True

    def _declare_patch(self, drains):
        """Returns a word that the files of a patched node have."""
        number = 1000 + next(self.names)
        word = f"/patch{number}"
        self.cluster.declare(worker={"files": {"kubelet.yaml": {"cgroupRoot" if drains else "podLogsDir": word}}})
        return word

    def _insist(self, workflow, broken, prefers, **arguments):
        """
        Run a command, and then what it prints, until it succeeds or has no new advice. Returns the traces.

        Of the overrides, the operator takes only those that name a ``broken`` node, so the checks stay on for all others.
        """
        names, traces, tried = {*broken, *(self.cluster.machines[name].kubelet.name for name in broken)}, [], []
        while arguments is not None and len(traces) < MAX_COMMANDS:
            tried.append(arguments)
            traces.append(trace := self.run(workflow, **arguments))
            words = re.findall(r"(?:out|run): ((?:skip|ignore)=\S+?)\.(?:\s|$)", trace.text)
            offers = [parse(f"salt-run k8s_rollout.deploy {word}")[1] for word in words]
            offers = [own for own in offers if all(entry.split(":")[-1] in names for value in own.values() for entry in value)]
            printed = [own for other, own in map(parse, self._commands(trace)) if other == workflow]
            # An override is for the node's next attempt, and skip= is for the command that has failed.
            offers.sort(key=lambda own: prefers not in own)
            options = [(printed[0] if printed and "ignore" in own else arguments) | own for own in offers]
            options = [*printed, *options] if prefers == "Next" else [*options, *printed]
            arguments = next((own for own in options if own not in tried), None) if trace.errors else None
        return traces

    def _commands(self, trace):
        return [command for command in next_commands(trace.text) if command.startswith("salt-run")]

    def _recover(self):
        """Once the cause is gone, the printed commands bring all nodes back."""
        self._wake()
        assert self._settle() and {*self._kubelets()} <= self._working(), "the nodes do not recover"
        assert not any(kubelet.cordon for kubelet in self._kubelets().values()), "a node stays cordoned"

    def _restarts(self):
        return {name: (machine.kubelet.restarts, machine.boots) for name, machine in self.cluster.machines.items()}

    def _retry(self, workflow, interruption, pause_s, **arguments):
        """Run a command that must fail, as a stubborn operator and a timer would."""
        self.run(workflow, interruption, **arguments)
        self.run("status", test=True)
        self.time_passes(pause_s)
        self.run("renew", scheduled=True)
        for _ in range(2):
            self.run(workflow, **arguments)
            self.cluster.machines["w1"].responds = True

    @rule(drains=st.booleans(), interruption=INTERRUPTIONS)
    def change_the_nodes(self, drains, interruption):
        number = next(self.names)
        self.cluster.declare(
            worker={"files": {"kubelet.yaml": {"cgroupRoot": f"/{number}"} if drains else {"maxPods": 100 + number}}}
        )
        self.run("deploy", interruption)
        self.cluster.machines["w1"].responds = True

    @rule(release=st.sampled_from(["", "2.3.9"]), has_registry=st.booleans(), interruption=INTERRUPTIONS)
    def change_the_runtime_of_a_pool(self, release, has_registry, interruption):
        login = {"username": "nodes", "password": {"pillar": "site:password"}} if has_registry else None
        proxy = {"url": "http://proxy.example.com:3128", **login} if login else None
        pool = {"runtime": {"release": release}, "registries": {"registry.example.com": login}, "proxy": proxy}
        self.cluster.declare(pools={"gpu": pool})
        assert "sesame" not in self.run("deploy", interruption).text
        self.cluster.machines["w1"].responds = True

    @rule(pool=st.sampled_from([None, "gpu"]), interruption=INTERRUPTIONS)
    def move_a_node_between_pools(self, pool, interruption):
        self.cluster.declare(workers={"w1": {"address": address("w1"), "pool": pool}})
        self.run("deploy", interruption)
        self.cluster.machines["w1"].responds = True

    @rule(is_bad=st.booleans(), interruption=INTERRUPTIONS, pause_s=st.sampled_from([0, MONTH_S]))
    def update_the_package_of_plugins(self, is_bad, interruption, pause_s):
        if self._settle():
            kubelets = [self.cluster.machines[name].kubelet for name in workers.declared(self.cluster.config)]
            version = "no-sandbox" if is_bad else str(next(self.names))
            for kubelet in kubelets:
                kubelet.packaged_plugins = version
            self._retry("deploy", interruption, pause_s)
            assert not any(kubelet.harms for kubelet in kubelets), "bad CNI plugins were not rolled back"
            assert is_bad or kubelets[0].good_plugins == version, "the CNI plugins were not updated"
            for kubelet in kubelets:
                kubelet.packaged_plugins = kubelet.plugins

    @rule(
        trouble=st.sampled_from(simulated_manifests.TROUBLES),
        interruption=st.none() | operator_machine.interruptions(["ApplyFiles", "Apply"], always=True),
    )
    def add_on_fails(self, trouble, interruption):
        """The file stays broken during a renewal and a change of the nodes, and is applied once it is mended."""
        if not self._settle():
            return
        cluster, add_on = self.cluster, self.cluster.add_on
        cluster.declare(objects={"add-on": simulated_manifests.ENTRY})
        add_on.declared, add_on.trouble = add_on.applied + 1, trouble
        assert self.run("renew", force=True).errors == [], "a file of manifests has failed a renewal"
        word = self._declare_patch(drains=False)
        assert self.run("deploy").errors, "a deploy hides that a file is not applied"
        patched = [kubelet.has(word) for kubelet in self._kubelets().values()]
        assert not any(patched) if trouble == "fault" else all(patched), "an unreadable file is found late, or another blocks"
        add_on.trouble = ""
        self.run("deploy", interruption)
        self.power_cycle()
        assert self._settle() and add_on.applied == add_on.declared, "a mended file was not applied"

    @rule(interruption=INTERRUPTIONS, pause_s=st.sampled_from([0, MONTH_S]))
    def change_the_backend_of_flannel(self, interruption, pause_s):
        """Flannel stays on afterwards, so it meets the other commands. The Nodes of other installers need the override."""
        if self._settle():
            cluster, before = self.cluster, self._restarts()
            if not cluster.config["flannel"]["managed"]:
                cluster.declare(flannel={"managed": True})
                assert self.run("deploy").errors and self._restarts() == before, "Flannel has started beside another network"
                assert self.run("deploy", ignore=["pod-network"]).errors == []
            backend, before = "vxlan" if cluster.config["flannel"]["backend"] == "host-gw" else "host-gw", self._restarts()
            cluster.declare(flannel={"backend": backend})
            self._retry("deploy", None, pause_s)
            assert self._restarts() == before, "a change of the backend has split the pod network unasked"
            workflow, arguments = parse(re.search(r"1\. (salt-run .*)", self.run("deploy").text)[1])
            self.run(workflow, interruption, **arguments)
            self._wake()
            assert self.run(workflow, **arguments).errors == []
            assert all(own.transport.startswith(backend) for own in self._kubelets().values()), "the pod network stays split"

    @rule(
        image=st.sampled_from(["deaf", "stuck", "missing", "new"]),
        has_dead_zone=st.booleans(),
        interruption=st.none() | st.builds(Interruption, KINDS, st.just("UpdateDns"), st.just("w1")),
        pause_s=st.sampled_from([0, MONTH_S]),
    )
    def change_coredns(self, image, has_dead_zone, interruption, pause_s):
        cluster, api = self.cluster, self.cluster.coredns
        sound = {"managed": True, "image": f"coredns:{next(self.names)}", "forwarders": [simulated_dns.GOOD]}
        if self._settle():
            cluster.declare(coredns=sound)
            assert self.run("deploy").errors == [] and api.serving, "CoreDNS was not installed"
            before, word = api.serving, self._declare_patch(drains=False)
            zones = {"corp.test": simulated_dns.DEAD if has_dead_zone else None}
            cluster.declare(coredns={"image": f"coredns:{image}", "zones": zones})
            self._retry("deploy", interruption, pause_s)
            is_good = image == "new" and not has_dead_zone
            assert (api.spec["template"] == api.serving == before) is not is_good, "a bad CoreDNS stays, or a good one is missing"
            assert bool(self.run("deploy").errors) is not is_good, "a deploy hides that CoreDNS is not as declared"
            assert "corp.test" not in str(api.has_served), "a CoreDNS with a dead zone got queries"
            assert all(own.has(word) for own in self._kubelets().values()), "CoreDNS has held up a node"
            cluster.declare(coredns=sound | {"zones": {"corp.test": None}})
            assert self.run("deploy").errors == []

    @rule(pause_s=st.sampled_from([0, MONTH_S]))
    def mistype_a_field(self, pause_s):
        if self._settle():
            before = self._restarts()
            self.cluster.declare(pools={"gpu": {"files": {"kubelet.yaml": {"maxPod": 200}}}})
            self._retry("deploy", None, pause_s)
            assert self._restarts() == before, "an unknown field has restarted a kubelet"
            self.cluster.declare(pools={"gpu": {"files": {"kubelet.yaml": {"maxPod": None}}}})

    @rule(harm=st.sampled_from(HARMS), interruption=INTERRUPTIONS, pause_s=st.sampled_from([0, MONTH_S]))
    def bad_change(self, harm, interruption, pause_s):
        if self._settle():
            before = self._restarts()
            # A change that has killed pods before would be refused.
            self.cluster.declare(worker={"files": {"kubelet.yaml": {"harm": f"{harm} {next(self.names)}"}}})
            self._retry("deploy", interruption, pause_s)
            assert len(self._restarts().items() - before.items()) == 1, "a bad change has not reached exactly one node"
            self.cluster.declare(worker={"files": {"kubelet.yaml": {"harm": None}}})

    @rule(harm=st.sampled_from(simulated_traffic.HARMS), interruption=INTERRUPTIONS, pause_s=st.sampled_from([0, MONTH_S]))
    def cut_the_traffic(self, harm, interruption, pause_s):
        self.bad_change(harm, interruption, pause_s)
        if self._settle():
            kubelet = self.cluster.machines["w3"].kubelet
            kubelet.damage = harm
            problems = self.run("status", test=True).results[-1].fields["problems"]
            assert any("w3" in problem["nodes"] for problem in problems), "the status misses a loss of traffic"
            kubelet.damage = ""

    @rule(namespace=st.sampled_from(["shop", "kube-system"]), interruption=st.none() | IN_ANY_WAVE)
    def deny_all_traffic(self, namespace, interruption):
        """The policy comes before a roll, or while that is interrupted."""
        if not self._settle_with_waves():
            return
        word = self._declare_patch(drains=False)
        if interruption:
            self.run("deploy", interruption)
            self._wake()
        self.cluster.policies = [namespace]
        assert self.run("deploy").errors == [], "a policy has held up a patch"
        assert all(own.has(word) for own in self._kubelets().values())
        problems = self.run("status", test=True).results[-1].fields["problems"]
        assert not any(problem["cause"] == "PodTrafficFailing" for problem in problems), "a policy raises an alarm"
        self.cluster.policies = []

    @rule(
        harm=st.sampled_from(SUBTLE_HARMS),
        first=st.sampled_from(["empty", "cordoned", "busy"]),
        interruption=INTERRUPTIONS,
        pause_s=st.sampled_from([0, MONTH_S]),
    )
    def subtle_change(self, harm, first, interruption, pause_s):
        if self._settle():
            kubelet, before = self.cluster.machines["w1"].kubelet, self._restarts()
            kubelet.has_pods, kubelet.cordon = first == "busy", "operator" if first == "cordoned" else ""
            self.cluster.declare(worker={"files": {"kubelet.yaml": {"harm": f"{harm} {next(self.names)}"}}})
            self._retry("deploy", interruption, pause_s)
            assert len(self._restarts().items() - before.items()) == 1, "a subtle harm has not reached exactly one node"
            assert not any(own.has(harm) for own in self._kubelets().values()), "a subtle harm was not rolled back"
            self.cluster.declare(worker={"files": {"kubelet.yaml": {"harm": None}}})
            kubelet.has_pods, kubelet.cordon = True, ""

    @rule(
        harm=st.sampled_from(LATE_HARMS),
        update_s=st.sampled_from([50, 100]),
        interruption=st.none() | IN_ANY_WAVE,
        pause_s=st.sampled_from([0, DAY_S]),
    )
    def late_damage(self, harm, update_s, interruption, pause_s):
        """The roll takes so long that the damage shows on the first node before the last is done."""
        if not self._settle_with_waves():
            return
        cluster, before = self.cluster, self._restarts()
        cluster.update_s = update_s
        cluster.declare(worker={"files": {"kubelet.yaml": {"harm": f"{harm} {next(self.names)}"}}})
        trace = self.run("deploy", interruption)
        if trace.outcome in (None, Outcome.STOPPED) or not all(cluster.machines[name].responds for name in self._workers()):
            self._wake()
            self.time_passes(pause_s)
            trace = self.run("deploy")
        assert trace.outcome is Outcome.FAILED and self._restarts() != before, "late damage has not failed the run"
        harmed = [name for name, kubelet in self._kubelets().items() if kubelet.has(harm)]
        assert not harmed, f"late damage was not rolled back on {harmed}"
        before = self._restarts()
        self.run("renew", scheduled=True)
        assert self._restarts() == before, "a timer repeats a change that was rolled back"
        cluster.update_s = 0
        cluster.declare(worker={"files": {"kubelet.yaml": {"harm": None}}})
        self._recover()

    @rule(
        names=st.lists(st.sampled_from(["w1", "w2", "w3", "w8"]), min_size=1, max_size=2, unique=True),
        is_in_its_turn=st.sampled_from([True, True, False]),
        interruption=st.none() | IN_ANY_WAVE,
    )
    def pods_fail_by_themselves(self, names, is_in_its_turn, interruption):
        """Two such failures in a row look like damage that outlasts a rollback, so they may cost a second run."""
        if not self._settle_with_waves():
            return
        kubelets, word = self._kubelets(), self._declare_patch(drains=False)
        for name in names:
            kubelets[name].tenant_fails_at = kubelets[name].restarts + is_in_its_turn
        trace = self.run("deploy", interruption)
        for _ in range(bool(interruption) + (len(names) > 1 and is_in_its_turn)):
            self._wake()
            trace = trace if trace.outcome is Outcome.OK and not interruption else self.run("deploy")
        assert trace.errors == [] and all(own.has(word) for own in kubelets.values()), "a failing pod has held up a patch"
        assert self.run("reboot", reboot=WORKERS, batch_size=2, confirm=True).errors == [], "a failing pod has held up a reboot"
        for name in names:
            kubelets[name].tenant_fails_at = None

    @contextlib.contextmanager
    def _broken(self, name, fault):
        cluster, machine = self.cluster, self.cluster.machines[name]
        fields, pods = (FAULTS | TROUBLES)[fault], machine.kubelet.pods
        owner = machine if fields.keys() <= vars(machine).keys() else machine.kubelet
        sound = {field: getattr(owner, field) for field in fields}
        vars(owner).update(copy.deepcopy(fields))
        if fault == "budget":
            machine.kubelet.pods = [*pods, objects.pod("vault-0", name, "vault", "StatefulSet")]
            cluster.budgets = [objects.budget("vault", 0, expected=1)]
        yield
        vars(owner).update(sound)
        machine.kubelet.pods, cluster.budgets = pods, []

    @rule(
        fault=st.sampled_from([*TROUBLES, *FAULTS]),
        name=st.sampled_from(["w1", "w2", "w3"]),
        drains=st.booleans(),
        prefers=st.sampled_from(["skip", "ignore", "Next"]),
        size=SIZES,
        reboots_first=st.booleans(),
    )
    def node_stays_broken(self, fault, name, drains, prefers, size, reboots_first):
        if not self._settle_with_waves():
            return
        cluster = self.cluster
        if fault == "new machine":
            cluster.machines[name := f"w{100 + next(self.names)}"] = Machine()
            cluster.declare(workers={name: address(name)})
        sound = {other: kubelet for other, kubelet in self._kubelets().items() if other != name}
        with self._broken(name, fault):
            for carry in (self._carry_patch, self._carry_reboot)[:: -1 if reboots_first else 1]:
                tested = {other: kubelet.test_pods for other, kubelet in sound.items() if other.startswith("w")}
                carry(name, sound, drains, prefers, size)
                assert all(sound[other].test_pods > count for other, count in tested.items()), "a sound node was not checked"
            former = {other: kubelet.credentials["kubelet.crt"] for other, kubelet in sound.items()}
            self.run("renew", scheduled=True, force=True)
            for other, kubelet in sound.items():
                current = shares.credentials(cluster.config["pki"], other)["kubelet.crt"]
                assert kubelet.credentials["kubelet.crt"] == current != former[other], f"{name} has held up a certificate"
        self._recover()

    def _carry_patch(self, name, sound, drains, prefers, size):
        word, own = self._declare_patch(drains), self.cluster.machines[name].kubelet
        traces = self._insist("deploy", [name], prefers, batch_size=size)
        assert all(kubelet.has(word) for kubelet in sound.values()), f"{name} has held up a patch"
        assert traces[0].errors or own.has(word), "a deploy has left a node out, and succeeds"

    def _carry_reboot(self, name, sound, drains, prefers, size):
        machines = self.cluster.machines
        boots = {other: machines[other].boots for other in self._workers()}
        traces = self._insist("reboot", [name], prefers, reboot=WORKERS, batch_size=size, confirm=True)
        counts = {other: machines[other].boots - count for other, count in boots.items()}
        assert all(counts[other] for other in counts.keys() & sound.keys()), f"{name} has held up a reboot"
        assert traces[0].errors or counts[name], "a reboot has left a node out, and succeeds"
        assert all(counts[other] == 1 for other in counts.keys() & sound.keys()), f"{name} has made others reboot twice"

    @rule(
        size=SIZES,
        has_controllers=st.booleans(),
        interruptions=st.lists(IN_ANY_WAVE, min_size=1, max_size=2),
        pause_s=st.sampled_from([DAY_S, MONTH_S, 0]),
    )
    def reboot_in_waves(self, size, has_controllers, interruptions, pause_s):
        if not self._settle_with_waves():
            return
        cluster, names = self.cluster, [*self._workers(), *(self.cluster.nodes if has_controllers else ())]
        boots = {name: cluster.machines[name].boots for name in names}
        arguments = {"reboot": RebootArguments(timeout_s=0) if has_controllers else WORKERS, "batch_size": size}
        for interruption in (*interruptions, None):
            trace = self.run("reboot", interruption, **arguments | {"confirm": True})
            self._wake()
            if trace.outcome is Outcome.OK:
                break
            self.time_passes(pause_s)
            advice = [problem["next"] for problem in self.run("status", test=True).results[-1].fields["problems"]]
            commands = [command for command in (*self._commands(trace), *advice) if "k8s_rollout.reboot" in command]
            if not commands:  # it has ended before its first reboot, or after its last
                if all(cluster.machines[name].boots > boots[name] for name in names):
                    break
                continue
            arguments = parse(commands[0])[1]
            assert arguments.get("batch_size", 0) == size, "the printed command has another batch_size"
        counts = {name: cluster.machines[name].boots - boots[name] for name in names}
        assert {*counts.values()} == {1}, f"not each machine was rebooted once: {counts}"
        self._recover()

    @contextlib.contextmanager
    def _with_workloads(self, owner, **fields):
        """Add a database and workloads of the other kinds. Once the printed commands are followed, all have to be whole."""
        cluster = self.cluster
        added = [
            cluster.add("ledger", owner, MEMBERS, has_local_volumes=True, **fields),
            cluster.add("front", DEPLOYMENT, ["w1", "w1", "w3", "w3"]),
            cluster.add("cache", STATEFUL_SET, ["w2", "w2", "w8"], min_available=2),
            cluster.add("server", STATEFUL_SET, ["w8"], has_local_volumes=True),
            cluster.add("agents", DAEMON_SET, self._workers(), needs="server"),
            cluster.add("guest", VIRTUAL_MACHINE, ["w7"], create_s=20),
            cluster.add("report", JOB, ["w1", "w2"]),
        ]
        yield added[0]
        self._recover()
        cluster.wait(600)
        assert all(workload.ready == workload.replicas for workload in added), "a workload stays short"
        for workload in added:
            del cluster.workloads.by_name[workload.name]

    def _any(self, command, interruption, size):
        """Run one of ANY_COMMAND. Only those that disturb workers can be interrupted."""
        if command == "reboot the workers":
            self.run("reboot", interruption, reboot=WORKERS, batch_size=size, confirm=True)
        elif command == "remove a worker":
            self._remove_and_add_again("w2", interruption)
        elif command in ("deploy", "drain in a deploy", "restart in a deploy"):
            if command != "deploy":
                self._declare_patch(drains=command == "drain in a deploy")
            self.run("deploy", interruption, batch_size=size)
        elif command == "rotate the signer":
            self.run("rotate_ca", interruption, authority=["signer"])
        elif command == "abandon the reboot":
            self.run("abandon", operation="reboot", confirm=True)
        else:
            self._command(command)
        self._wake()

    def _remove_and_add_again(self, name, interruption):
        entry = self.cluster.pillar["workers"][name]
        self.cluster.declare(workers={name: None})
        self.run("deploy", interruption, remove=[name])
        self.cluster.declare(workers={name: entry})

    @rule(
        owner=st.sampled_from(DATABASES),
        start_s=st.sampled_from([60, 10]),
        create_s=st.sampled_from([90, 0]),
        first=st.tuples(st.sampled_from(ROLLS), IN_ANY_WAVE),
        later=st.lists(st.tuples(ANY_COMMAND, st.none() | IN_ANY_WAVE), min_size=1, max_size=2),
        size=SIZES,
        pause_s=st.sampled_from([0, 0, DAY_S]),
    )
    def any_command_follows_an_interrupted_roll(self, owner, start_s, create_s, first, later, size, pause_s):
        if not self._settle_with_waves():
            return
        with self._with_workloads(owner, start_s=start_s, create_s=create_s) as database:
            for command, interruption in (first, *later):
                self._any(command, interruption, size)
                self.time_passes(pause_s)
        assert database.lowest >= 2, "a database has lost its majority"

    @rule(
        owner=st.sampled_from(DATABASES),
        needs_primary=st.booleans(),
        interruption=st.none() | IN_ANY_WAVE,
        later=st.lists(st.sampled_from(ROLLS), max_size=2),
        pause_s=st.sampled_from([DAY_S, 0]),
    )
    def patch_breaks_a_volume(self, owner, needs_primary, interruption, later, pause_s):
        """The node passes its gate, but its member of the database no longer starts."""
        if not self._settle_with_waves():
            return
        cluster, options = self.cluster, RebootArguments(("w*",), sls=(f"site.boot.{NO_VOLUMES}",), timeout_s=0)
        with self._with_workloads(owner, fails_with=NO_VOLUMES, needs_primary=needs_primary):
            for own in (interruption, None):
                assert self.run("reboot", own, reboot=options, confirm=True).outcome is not Outcome.OK, "a loss is a success"
                self._wake()
                self.time_passes(pause_s)
            self.run("abandon", operation="reboot", confirm=True)
            for command in later:
                self._any(command, None, 0)
            broken = [name for name in MEMBERS if cluster.machines[name].kubelet.damage]
            assert len(broken) == 1, f"a patch has broken the members on {broken}"
            for kubelet in self._kubelets().values():
                kubelet.damage = kubelet.latent = ""

    @rule(
        hosts=st.sampled_from([["w1"], ["w2"], ["w1", "w3"]]),
        after_s=st.sampled_from([150, 250, 80]),
        lasting_s=st.sampled_from([180, 240, 140, 60, 3600]),
        interruption=st.none() | IN_ANY_WAVE,
    )
    def tenant_fails_for_a_while(self, hosts, after_s, lasting_s, interruption):
        """That may pause a roll, and cost a rollback of the tenant's own nodes."""
        if not self._settle_with_waves():
            return
        cluster, word = self.cluster, self._declare_patch(drains=False)
        tenant = cluster.add("tenant", STATEFUL_SET, hosts, start_s=0, fails_from=cluster.now() + after_s)
        tenant.failing, cluster.update_s = dict.fromkeys(tenant.slots, tenant.fails_from + lasting_s), 40
        before = self._restarts()
        for own in (interruption, None):
            self.run("deploy", own)
            self._wake()
            reached = {name for name, _ in self._restarts().items() - before.items()} - {*hosts}
            undone = [name for name in reached if not cluster.machines[name].kubelet.has(word)]
            assert own or not undone, f"a tenant's trouble has rolled {undone} back"
            assert all(self._restarts()[name][0] <= before[name][0] + 1 + 2 * bool(interruption) for name in reached), (
                "a tenant's trouble has restarted other nodes"
            )
        cluster.update_s = 0
        self.time_passes(after_s + lasting_s)
        self._recover()
        assert all(own.has(word) for own in self._kubelets().values()), "a tenant's trouble has held up a patch"
        del cluster.workloads.by_name["tenant"]

    @rule(is_renamed=st.booleans(), pause_s=st.sampled_from([0, MONTH_S]))
    def mistype_a_label(self, is_renamed, pause_s):
        cluster = self.cluster
        if not self._settle():
            return
        cluster.declare(pools={"gpu": {"labels": {"ingress": "true"}}})
        cluster.declare(workers={"w1": {"address": address("w1"), "pool": "gpu"}})
        assert self.run("deploy").errors == []
        kubelets = {name: cluster.machines[name].kubelet for name in ("w1", "w2")}
        for name, kubelet in kubelets.items():
            kubelet.pods = [objects.pod(f"ingress-{name}", name, "ingress", "DaemonSet", nodeSelector={"ingress": "true"})]
        cluster.declare(pools={"gpu": {"labels": {"ingress": None, "ingres": "true"} if is_renamed else {"ingress": "ture"}}})
        self._retry("deploy", None, pause_s)
        self.run("rotate_ca", authority=["signer"])
        assert all(own.marks["labels"].get("ingress") == "true" for own in kubelets.values()), "a mistyped label reached a node"
        assert self.run("deploy").errors, "a deploy hides that it has not set a label"
        cluster.declare(pools={"gpu": {"labels": {"ingress": "true", "ingres": None}}})
        for kubelet in kubelets.values():
            kubelet.pods = []

    @rule(
        reboots=st.booleans(),
        rebuild_s=st.sampled_from([None, 200, 2 * MONTH_S]),
        size=SIZES,
        interruption=st.none() | IN_ANY_WAVE,
    )
    def storage_is_rebuilt(self, reboots, rebuild_s, size, interruption):
        """Without ``rebuild_s``, the condition is not met from the start. A drain during a rebuild is a violation."""
        if not self._settle_with_waves():
            return
        cluster, before = self.cluster, self._restarts()
        cluster.declare(worker={"between_waves": {"storage": CONDITION | {"timeout_s": 300, "stable_s": 10}}})
        if reboots:  # which uses only what is deployed
            assert self.run("deploy").errors == []
        cluster.rebuild_s = rebuild_s or 0
        cluster.responses |= {} if rebuild_s else {"k8s_api.unmet": ["volume data is faulted"]}
        arguments = {"reboot": WORKERS, "confirm": True} if reboots else {}
        if not reboots:
            self._declare_patch(drains=True)
        for own in (interruption, None) if interruption else (None,):
            trace = self.run("reboot" if reboots else "deploy", own, batch_size=size, **arguments)
            self._wake()
        reached = len(self._restarts().items() - before.items())
        if rebuild_s == 200:
            assert trace.errors == [], "the roll does not wait for a condition"
        else:
            assert trace.errors and reached <= bool(rebuild_s), "a condition that is not met has not stopped the roll"
        cluster.rebuild_s = cluster.rebuilt_at = 0
        cluster.responses.pop("k8s_api.unmet", None)
        cluster.declare(worker={"between_waves": {"storage": None}})
        self._recover()

    @rule(harm=st.sampled_from(HARMS), at_boot=st.booleans(), interruption=INTERRUPTIONS, pause_s=st.sampled_from([0, MONTH_S]))
    def bad_patch(self, harm, at_boot, interruption, pause_s):
        if self._settle():
            machines = self.cluster.machines
            for machine in machines.values():
                machine.requires_reboot = at_boot
            options = RebootArguments(tuple(DECLARED), True, (f"site.{'boot' if at_boot else 'now'}.{harm}",), 0)
            self._retry("reboot", interruption, pause_s, reboot=options, confirm=True)
            assert sum(bool(machine.kubelet.damage) for machine in machines.values()) <= 1, "a bad patch reached several nodes"
            for machine in machines.values():
                machine.kubelet.damage = machine.kubelet.latent = ""
            self.run("abandon", operation="reboot", confirm=True)

    @rule(name=st.sampled_from(["kubernetes", "signer"]), is_fragile=st.booleans(), interruption=INTERRUPTIONS)
    def rotate_with_nodes(self, name, is_fragile, interruption):
        if self._settle():
            kubelets = [self.cluster.machines[worker].kubelet for worker in (*DECLARED, MINION)]
            for kubelet in kubelets:
                kubelet.is_fragile = is_fragile
            self._retry("rotate_ca", interruption, 0, authority=[name])
            assert sum(kubelet.is_crashing for kubelet in kubelets) <= 1, "a rotation took several kubelets down"
            for kubelet in kubelets:
                kubelet.is_fragile = kubelet.is_crashing = False

    @rule(is_known=st.booleans(), interruption=operator_machine.interruptions(["RenewLeftovers", "ApproveLeftovers"]))
    def leftovers_grow_old(self, is_known, interruption):
        if self._settle():
            cluster, node = self.cluster, self.cluster.nodes[0]
            simulated_leftovers.leave(cluster, node, days=5, user="kubeadm" if is_known else f"user{next(self.names)}")
            before = cluster.snapshot()[node].leftovers
            assert self.run("status", test=True).results[-1].fields["problems"], "the status hides an expiry"
            self.run("renew", interruption, scheduled=True)
            self.power_cycle()
            assert is_known or cluster.machines[node].leftovers == before, "an identity was signed unseen"
            for command in operator_machine.next_commands(self.run("renew_leftovers").text):
                self._follow(command)
            assert cluster.machines[node].leftovers != before, "the leftovers were not renewed"

    @rule()
    def reboot_with_slow_workloads(self):
        if self._settle():
            self.cluster.replacement_s, self.cluster.machines["w1"].kubelet.unmount_s = 90, 20
            assert self.run("reboot", reboot=RebootArguments(timeout_s=0), confirm=True).errors == []
            self.cluster.replacement_s = 0

    @rule(fault=st.sampled_from([*FAULTS]), interruption=INTERRUPTIONS, has_bad_change=st.booleans())
    def node_breaks_by_itself(self, fault, interruption, has_bad_change):
        """The node stays broken during two renewals, of which the first may be interrupted."""
        if self._settle():
            cluster, kubelet = self.cluster, self.cluster.machines["w1"].kubelet
            sound = {field: copy.deepcopy(getattr(kubelet, field)) for field in FAULTS[fault]}
            vars(kubelet).update(copy.deepcopy(FAULTS[fault]))
            assert self.run("status", test=True).results[-1].fields["problems"], "the status hides a node that does not work"
            cluster.declare(pools={"gpu": {"files": {"kubelet.yaml": {"maxPod": 200 if has_bad_change else None}}}})
            self.run("renew", interruption, scheduled=True, force=True)
            cluster.machines["w1"].responds = True
            assert self.run("renew", scheduled=True).errors == []
            for name in (*DECLARED[1:], MINION):
                current = shares.credentials(cluster.config["pki"], name)
                assert cluster.machines[name].kubelet.credentials["kubelet.crt"] == current["kubelet.crt"], (
                    "a certificate was held up"
                )
            cluster.declare(pools={"gpu": {"files": {"kubelet.yaml": {"maxPod": None}}}})
            vars(kubelet).update(sound)

    @rule(is_used=st.booleans(), scheduled=st.booleans())
    def somebody_adds_a_runtime(self, is_used, scheduled):
        if self._settle():
            kubelet, table = self.cluster.machines["w3"].kubelet, '[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.gpu]'
            kubelet.edits = {
                node_schema.RUNTIME_CONFIG: f'{kubelet.live[node_schema.RUNTIME_CONFIG]}{table}\nruntime_type = "gpu"\n'
            }
            kubelet.handlers = {"gpu": ["ml/train"]} if is_used else {}
            self.run("renew", scheduled=scheduled)
            assert kubelet.edits, "a renewal has replaced an edited file"
            self.run("deploy")
            assert bool(kubelet.edits) is is_used, "a deploy has dropped a runtime that a pod uses, or has kept an edit"
            kubelet.handlers = {}

    @rule(is_master_lost=st.booleans())
    def reboot_meets_an_interrupted_change(self, is_master_lost):
        """The next deploy must not roll the node back while it has its pods, which the simulation reports as a violation."""
        if self._settle():
            self.change_the_nodes(True, Interruption("crash", "ApplyChange", "w1"))
            if is_master_lost:
                self.master_is_lost()
            self.run("reboot", reboot=RebootArguments(("w3",), timeout_s=0), confirm=True)
            kubelet = self.cluster.machines["w1"].kubelet
            assert is_master_lost or kubelet.cordon or kubelet.live == kubelet.good, "a node takes pods with an open change"
            self.run("deploy")

    @rule(how=st.sampled_from(["deleted", "removed", "leaving"]), interruption=INTERRUPTIONS)
    def node_leaves_and_returns(self, how, interruption):
        if self._settle():
            cluster = self.cluster
            if how == "deleted":
                cluster.kubelets.delete(None, "w3")
            else:
                cluster.declare(workers={"w3": None})
            self.run("deploy", interruption, remove=["w3"] if how == "removed" else [])
            cluster.machines["w1"].responds = True
            for _ in range(2 if how == "leaving" else 0):
                self.run("rotate_ca", authority=["signer"])
            cluster.declare(workers={"w3": address("w3")})
            assert self.run("deploy").errors == [] and cluster.kubelets.works("w3"), "a node has not returned"

    @precondition(lambda self: len(self.cluster.nodes) > 2 and self.cluster.nodes[0] == "c1" and not self.has_failed)
    @rule()
    def the_workers_server_goes(self):
        """A change that was to move the workers has been rolled back, so a removal is refused. An eviction takes them along."""
        cluster = self.cluster
        if not self._settle() or len(cluster.nodes) < 3:
            return
        cluster.machines["w1"].kubelet.fails = True
        cluster.declare(worker={"server": f"https://{address('c2')}:6443"})
        self.run("deploy")
        cluster.machines["w1"].kubelet.fails = False
        cluster.declare(cluster.nodes[1:], workers={"c1": None})
        assert "w1, second, w3" in self.run("deploy", remove=["c1"]).errors[0][0], "a removal trusts files that no worker runs"
        assert self.run("evict", evict="c1", confirm=True).errors == []
        cluster.kubelets.delete(None, "c1")
        cluster.kubelets.join_foreign(FOREIGN)
        self._join_by_hand(BY_HAND)

    @functools.cached_property
    def second(self):
        pillar = {"pki": {"file_tree": str(self.cluster.directory)}, "workers": {"w91": address("w91")}}
        cluster = Cluster(self.root / "neighbour/pki", ["c91"], pillar)
        cluster.machines["w91"] = Machine()
        return cluster

    @rule(rotates=st.booleans())
    def work_on_the_second_cluster(self, rotates):
        before = self._state()
        assert self.second.run("deploy").errors == []
        assert not rotates or self.second.run("rotate_ca", authority=["kubernetes"]).errors == []
        assert self.second.kubelets.works("w91") and self._state() == before, "the second cluster has changed the first"
        self.neighbour = tree(self.root / "neighbour")

    def _check_claim(self, request, trace, machines):
        if request.reboot.nodes:  # the other machines may be in any state
            self._check_reboot(request, trace, machines)
        else:
            super()._check_claim(request, trace, machines)
        if request.workflow == "rotate_ca" and request.authority == ["kubernetes"] and "renew_leftovers" not in trace.text:
            is_rotating = any(self.cluster.directory.glob("authorities/*.rotation"))
            assert is_rotating or simulated_leftovers.work(self.cluster, [simulated_leftovers.ADMIN]), (
                "a rotation has cut off the leftovers"
            )
        if request.workflow == "restore":
            assert all(self.cluster.machines[name].kubelet.server for name in workers.declared(trace.runs[0].config)), (
                "no kubelet"
            )

    def finish(self):
        super().finish()
        assert {*workers.declared(self.cluster.config), MINION, BY_HAND, FOREIGN} <= self._working()


def joined(directory):
    """Return a cluster whose adoption is finished, and that has its workers."""
    operator = type("Setup", (NodeOperator,), {"original": healthy(directory)})()
    operator.finish_the_adoption_and_add_workers(None)
    (operator.cluster.directory / "hosts/other").unlink()  # each operator links its own neighbour
    return operator.cluster


def search(cluster, number, examples, steps):
    operator_machine.search(cluster, number, examples, steps, NodeOperator)
