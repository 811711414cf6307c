"""
This module runs the real master, with its engine, transport and record, on simulated minions.

The minions are those of ``tests.support.simulated``, in real time. Only a worker's reboot differs, and what the master asks a
controller about the cluster: the functions of ``k8s_api`` are the real ones, and they ask the lab's API server.
"""

import collections
import concurrent.futures
import itertools
import queue
import threading
import time
from types import SimpleNamespace
from unittest import mock

import salt.payload
from salt.exceptions import CommandExecutionError

from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.minions import minion_keys, transport
from k8s_core.master.report import summary
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model.config.schema import API
from k8s_core.system import pillar
from tests.support import calls
from tests.support.minion import Minion
from tests.support.nodes.cluster import HOMES
from tests.support.nodes.large.api import PORT, enter
from tests.support.simulated import simulated_pillar

SHUTDOWN_S, BOOT_S = 1, 5
THREADS = 256  # all nodes of a wave reboot at the same time


def sent(value):
    """Return a value as it arrives through Salt."""
    return salt.payload.loads(salt.payload.dumps(value))


class Minions:
    """Does the jobs of the minions of a simulated ``cluster``, whose Nodes are those of ``kubelets``."""

    def __init__(self, cluster, kubelets, directory):
        self.cluster, self.kubelets = cluster, kubelets
        self.seconds = collections.defaultdict(list)  # of each call, by the name of a real function
        self.reboots = collections.Counter()
        self.undrained = {}  # by node, the pods that still ran there at its reboot, apart from those of DaemonSets
        self.falling_silent = set()  # these minions end when the first worker reboots
        self._shutting_down, self._lock, self._jobs = set(), threading.RLock(), []
        self._controller, home = Minion(directory), HOMES[API]
        machine = kubelets.controller
        self._api = {"name": API, "address": machine.address, "port": PORT, "home": f"{machine.root}{home}", "stands_for": home}

    def run(self, request):
        """Run a workflow, and print its lines. Return its record, and the text with which it ends."""
        self._controller.fake(pillar.api_server, lambda job: job.bind(self._api))  # a fake of the core ends with each test
        cluster, workflow = self.cluster, WORKFLOWS[request.workflow]
        reporter = Reporter(time.strftime("%Y%m%d%H%M%S"), workflow.noun, request, print, print)
        self._threads = concurrent.futures.ThreadPoolExecutor(THREADS, initializer=enter, initargs=[self.kubelets.api.lab.netns])
        with (
            self._threads,
            mock.patch.object(loop, "Transport", lambda *arguments, **keywords: Transport(self, *arguments, **keywords)),
            mock.patch.object(minion_keys, "_list", lambda _: cluster.salt_keys),
            mock.patch.object(cluster, "view", cluster.view),  # each job sets it
        ):
            loop.run(workflow.phases, request, simulated_pillar.Pillar(cluster), reporter)
        text = summary.summary(reporter.record)
        print(text)
        for job in self._jobs:
            job.result()  # an error of the simulation would otherwise pass for a silent minion
        return SimpleNamespace(record=reporter.record, text=text)

    def start(self, function, *arguments):
        self._jobs.append(self._threads.submit(function, *arguments))

    def responds(self, minion):
        return self.cluster.machines[minion].responds

    def apply(self, minions, sls, pillar, test):
        with self._lock:
            return self.cluster.apply(minions, sls, pillar, test)

    def call(self, minion, function, arguments, keywords):
        if function.endswith(".run"):
            function, arguments, keywords = calls.opened(function, arguments, keywords)
            return calls.wrapped(function, self.call(minion, function, arguments, keywords))
        if function.startswith("k8s_api."):
            return self._ask_api(function, arguments, keywords)
        if function == "k8s_node.reboot":
            return self._reboot(minion, *arguments, **keywords)
        with self._lock:
            response = self.cluster.call([minion], function, *arguments, **keywords).get(minion)
        if function == "k8s_node.boot_status" and response:
            response["pending"] = minion in self._shutting_down
        return response

    def _ask_api(self, function, arguments, keywords):
        began = time.monotonic()
        try:
            return calls.run(self._controller.modules, function, *arguments, **keywords)
        except CommandExecutionError as exc:
            return f"ERROR: {exc}"
        finally:
            self.seconds[function].append(time.monotonic() - began)

    def _reboot(self, minion, boot_ids):
        with self._lock:
            if boot_ids[minion] == str(self.cluster.machines[minion].boots) and minion not in self._shutting_down:
                self._shutting_down.add(minion)
                self.reboots[minion] += 1
                self.start(self._cycle_power, minion)
            for name in self.falling_silent:
                self.cluster.machines[name].responds = False
        return True

    def _cycle_power(self, minion):
        machine = self.cluster.machines[minion]
        if pods := [pod["metadata"]["name"] for pod in self.kubelets.api.pods_on(minion) if _needs_drain(pod)]:
            self.undrained[minion] = pods
        time.sleep(SHUTDOWN_S)
        machine.responds = False
        self.kubelets.stop(minion)
        time.sleep(BOOT_S)
        with self._lock:
            machine.kubelet.is_crashing = machine.kubelet.is_fragile
            machine.boots += 1
            self._shutting_down.remove(minion)
            machine.responds = True
        if not machine.kubelet.is_crashing:
            self.kubelets.start(minion, str(machine.boots))


def _needs_drain(pod):
    owners = {owner["kind"] for owner in pod["metadata"].get("ownerReferences", ())}
    return pod["status"]["phase"] == "Running" and not owners & {"DaemonSet", "Node"}


class Transport(transport.Transport):
    """Replaces only Salt's client and event bus, so a silent minion costs the time that it really does."""

    def __init__(self, minions, *arguments, **keywords):
        super().__init__(*arguments, **keywords)
        self._minions, self._events, self._jids, self._running = minions, queue.SimpleQueue(), itertools.count(1), set()

    def _connect(self):
        self._client = SimpleNamespace(opts={"timeout": 5, "gather_job_timeout": 10}, destroy=lambda: None)

    def apply(self, minions, sls, pillar, test):
        self._minions.cluster.view = self.view
        return self._minions.apply(minions, sls, pillar, test)

    def _publish(self, minions, function, arguments, keywords):
        jid, self._minions.cluster.view = str(next(self._jids)), self.view
        for minion in filter(self._minions.responds, minions):
            self._running.add((jid, minion))
            self._events.put((f"salt/job/{jid}/start/{minion}", {"id": minion, "jid": jid}))
            self._minions.start(self._work, jid, minion, function, sent([*arguments]), sent(dict(keywords)))
        return jid

    def _work(self, jid, minion, function, arguments, keywords):
        response = "The minion function caused an exception."
        try:
            if function == "saltutil.find_job":
                response = {"jid": arguments[0]} if (arguments[0], minion) in self._running else {}
            else:
                response = sent(self._minions.call(minion, function, arguments, keywords))
        finally:
            if self._minions.responds(minion):
                self._events.put((f"salt/job/{jid}/ret/{minion}", {"id": minion, "jid": jid, "return": response}))
            self._running.remove((jid, minion))

    def _next_event(self):
        try:
            return self._events.get(timeout=transport.POLL_S)
        except queue.Empty:
            return "", {}
