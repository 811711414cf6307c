"""
The operator of ``operator_machine`` with nodes of each kind, an adoption, and a second cluster on the same master.

More promises hold here: a run that succeeds loses no working node, a bad change reaches at most one, the status names each node
that does not work, and no node keeps another from getting its certificate.
"""

import copy
import functools
import re

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition, rule

from k8s_core.master.pki import workers as shares
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome
from tests.support.simulated import operator_machine, simulated_leftovers
from tests.support.simulated.operator_machine import MONTH_S, Operator, tree
from tests.support.simulated.simulated_nodes import HARMS
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

DECLARED, MINION, BY_HAND, FOREIGN = ["w1", "w2", "w3"], "w4", "w5", "w6"
FINISH_STEPS = ["ApproveLeftovers", "RemovePredecessors", "Apply"]
POOLED = {"address": address("w2"), "node_name": "second", "pool": "gpu"}
ROLL_STEPS = ["RecordBaseline", "Drain", "PassGate", "Uncordon", "AwaitWorkloads", "Admit", "RemoveNode", "RenewNodes"]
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
INTERRUPTIONS = st.none() | st.builds(
    Interruption, st.sampled_from(["stop", "kill", "crash", "silence"]), st.sampled_from(ROLL_STEPS), st.just("w1")
)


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

    def run(self, workflow, interruption=None, **arguments):
        cluster, before = self.cluster, self._working()
        trace = super().run(workflow, interruption, **arguments)
        if trace.outcome in (Outcome.OK, Outcome.PAUSED):
            lost = before - self._working() - {*arguments.get("remove", ()), *cluster.rejected}
            if workflow == "evict" or arguments.get("overlap") is False:  # these name what Salt does not reach
                lost = {name for name in lost if name not in trace.text or name in (*DECLARED, MINION)}
            assert not lost, f"a successful run lost {sorted(lost)}"
        if workflow == "status" and not trace.results[-1].fields["problems"]:
            assert all(map(cluster.kubelets.works, workers.declared(cluster.config))), (
                "the status hides a node that does not work"
            )
        for name in re.findall(r"scp \S+/hosts/(\w+)/\S+\* ", trace.text) if workflow != "worker" else ():
            cluster.kubelets.copy_files(name)
        for name in re.findall(r"sh < \S+/(\w+)\.sh", trace.text):
            cluster.kubelets.run_script(name)
        return trace

    def _follow(self, command):
        if command.startswith("ssh"):  # it restarts a minion
            for name, machine in self.cluster.machines.items():
                machine.responds |= f"@{address(name)} " in command
        if "describe node" in command and BY_HAND in command:  # it shows that the worker has missed a rotation
            self._join_by_hand(BY_HAND)
        return [] if command.startswith(("kubectl", "ssh")) else super()._follow(command.replace(".plan", ".deploy"))

    def _settle(self):
        """Bring the cluster to where a promise about one fault can be judged."""
        return self.follow_status(20) and not self.run("deploy").errors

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
            assert self.run("renew", scheduled=True).errors == [] or has_bad_change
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
            self.change_the_nodes(True, Interruption("crash", "PassGate", "w1"))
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
        assert "w1, second, w3" in self.run("deploy").errors[0][0], "a removal trusts files that no worker runs"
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
        if not request.reboot.nodes:
            super()._check_claim(request, trace, machines)
        if request.workflow == "rotate_ca" and request.authority == ["kubernetes"] and "renew_leftovers" not in trace.text:
            is_rotating = any(self.cluster.directory.glob("authorities/*.rotation"))
            assert is_rotating or simulated_leftovers.work(self.cluster, [simulated_leftovers.ADMIN]), (
                "a rotation has cut off the leftovers"
            )
        if request.workflow == "restore":
            assert all(self.cluster.machines[name].kubelet.server for name in workers.declared(self.cluster.config)), "no kubelet"

    def finish(self):
        super().finish()
        assert {*workers.declared(self.cluster.config), MINION, BY_HAND, FOREIGN} <= self._working()


def search(cluster, number, examples, steps):
    operator_machine.search(cluster, number, examples, steps, NodeOperator)
