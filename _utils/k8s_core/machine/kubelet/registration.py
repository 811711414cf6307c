"""The first part of the gate: the kubelet runs and reports. The node asks the API itself, so this needs no master."""

import time
from collections.abc import Mapping, Sequence
from typing import Any, Literal, NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver
from k8s_core.machine.kubelet import layout
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL, ROUTER
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.util import clock, net
from k8s_core.system import processes
from k8s_core.system.waiting import Deadline

WINDOW_S = 5  # in which a kubelet posts its first status, and a kube-proxy with a bad configuration exits
MAX_RESTARTS = 3  # kube-proxy may exit once, while the kubelet writes its kubeconfig
BRIEF_S = 1.5  # for a request in a check, so that an API server that hangs does not make the node seem silent
OF_NETWORK = (FLANNEL, ROUTER)  # they exit until the Node is complete
NO_RANGE = "its Node has no pod range. Check the controller manager, and that cluster:pod_cidr has room"
# ``registered`` allows a node to be NotReady for want of a pod network, and ``connected`` for any reason.
Expectation = Literal["ready", "registered", "connected"]


def wait(name: str, units: Sequence[str], release: str, expected: Expectation, timeout_s: float) -> str:
    """Return why the node is not as expected after the restart of its units; "" once it has been so for a moment."""
    deadline, window, pids = Deadline(timeout_s), Deadline(WINDOW_S), list[int]()
    units = [unit for unit in units if unit not in OF_NETWORK or expected != "connected"]  # only pods need those
    excused = dict.fromkeys(units, 0)
    for _ in deadline.later(2 * WINDOW_S).attempts(0.5):  # a node that is ready at the deadline may complete its window
        running = {unit: processes.of_unit(unit) for unit in units}
        previous, pids = pids, [process.pid for process in running.values()]
        problem, suspect, has_pod_range = _observe(name, running, release, expected)
        if problem and not has_pod_range:
            excused |= {unit: running[unit].restarts for unit in OF_NETWORK if unit in running}
        if crashing := [unit for unit, process in running.items() if process.restarts - excused[unit] >= MAX_RESTARTS]:
            return with_log(f"{crashing[0]} keeps exiting", crashing[0])
        if problem or pids != previous:
            window.restart()
        elif window.is_over():
            return ""
        if problem and deadline.is_over():
            break
    return with_log(f"not ready after {timeout_s:g} s: {problem or 'a unit keeps restarting'}", suspect)


def with_log(text: str, unit: str) -> str:
    line = processes.complaint(unit, time.monotonic() - processes.RECENT_S) or processes.last_error(unit)
    return f"{text.rstrip('.')}. Its log: {layout.redact(line)}" if line else text


class _Sighting(NamedTuple):
    """Holds a node's first problem, the unit whose log may explain it, and whether its Node is known to have a pod range."""

    problem: str
    unit: str = node_schema.KUBELET
    has_pod_range: bool = False


def _observe(name: str, running: Mapping[str, processes.Process], release: str, expected: Expectation) -> _Sighting:
    for unit, process in running.items():
        if process.state != "active" and unit not in OF_NETWORK:  # those wait for the Node, whose faults come first
            return _Sighting(f"{unit} is {process.state}")
    has_pod_range = False
    try:
        node = node_reports.summarize(get(f"/api/v1/nodes/{name}"))
        has_pod_range = bool(node["pod_ranges"])
        lease = get(f"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}")
    except (FormulaError, OSError, ValueError) as exc:
        return _Sighting(f"cannot read its Node and lease: {exc}", has_pod_range=has_pod_range)
    return _problem(node, lease, running, release, expected)._replace(has_pod_range=has_pod_range)


def _problem(
    node: NodeObject, lease: Mapping[str, Any], running: Mapping[str, processes.Process], release: str, expected: Expectation
) -> _Sighting:
    # The Node stays Ready for a while without any kubelet. The lease has the time of this machine's clock.
    started = time.time() - running[node_schema.KUBELET].age_s
    if clock.epoch(lease["spec"].get("renewTime") or clock.timestamp(0)) < started:
        return _Sighting("the kubelet has not renewed its lease since it started")
    if release and node["release"] != release:
        return _Sighting(f"its Node has the release {node['release'] or '(none reported)'}")
    for unit in (unit for unit in OF_NETWORK if unit in running and running[unit].state != "active"):
        return _Sighting(f"{unit} is {running[unit].state}", unit) if node["pod_ranges"] else _Sighting(NO_RANGE)
    is_tolerated = expected == "connected" or expected == "registered" and node_reports.lacks_only_network(node)
    return _Sighting("" if node["ready"] or is_tolerated else f"its Node is NotReady: {node['message']}")


def get(path: str, pair: Sequence[str] = node_schema.PAIR, **options: Any) -> dict[str, Any]:
    """Return an object of the API, as this node or with another ``pair``. Raises FormulaError, OSError and ValueError."""
    host, port = net.place(layout.server())
    key, certificate = map(layout.place, pair)
    return apiserver.get(str(host), port or 443, path, layout.place("ca.crt"), (certificate, key), **options)
