"""
Simulates a cluster that goes on while it is rehearsed, and the sandboxes that run on its snapshots.

A snapshot is a real file with the objects as JSON, so a sandbox knows only what that file has. The clock is simulated, too.
"""

import copy
import json
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from k8s_core.machine.clients import apiserver, progress, readiness
from k8s_core.machine.etcd import snapshot
from k8s_core.machine.probe import storage
from k8s_core.machine.rehearsal import canaries, exercises, questions, release, sandbox, steps
from k8s_core.model.config.schema import API, MANAGER
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.system import processes, waiting
from k8s_core.system.processes import Process

Object = dict[str, Any]
Data = dict[str, dict[str, Object]]  # by plural and name
SPEC = {"containers": [{"name": "main"}], "schedulerName": "default-scheduler", "serviceAccountName": "agent"}
REQUEST_S = 0.1


def stored(name: str, **fields: Any) -> Object:
    metadata = {"namespace": "shop", "name": name, "uid": name, "generation": 1, "creationTimestamp": "2026-01-01T00:00:00Z"}
    return {"metadata": metadata, "spec": {}, "status": {}, **fields}


def agents(*nodes: str, kind: str = "DaemonSet") -> Data:
    """Return the Nodes, each with a pod that belongs to the object ``agent`` of this kind."""
    owner = {"apiVersion": "apps/v1" if kind == "DaemonSet" else "v1", "kind": kind, "name": "agent", "uid": "agent"}
    pods = {f"agent-{node}": stored(f"agent-{node}", spec={**SPEC, "nodeName": node}) for node in nodes}
    for pod in pods.values():
        pod["metadata"]["ownerReferences"] = [{**owner, "controller": True}]
    daemon_set = stored("agent", spec={"template": {"spec": SPEC}}, status={"observedGeneration": 1})
    return {
        "nodes": {node: stored(node) for node in nodes},
        "serviceaccounts": {"agent": stored("agent")},
        "daemonsets": {"agent": daemon_set} if kind == "DaemonSet" else {},
        "pods": pods,
    }


@dataclass
class ControlPlane:
    """Is the cluster itself, or one sandbox."""

    data: Data
    is_declared: bool = False
    started: dict[str, float] = field(default_factory=dict)  # when each component began to work
    canaries: dict[str, Object] = field(default_factory=dict)


class Simulation:
    """
    Stands in for the sandbox and for all API servers of a ``minion``. A test describes the behaviour with these attributes:

    - ``meanwhile(data)`` is what happens in the cluster right after the first snapshot.
    - ``manage(plane, seconds)`` is what a sandbox's controller manager has done after so many seconds.
    - ``admit(plane, pod)`` returns why an API server rejects a pod, and may mutate the pod.
    - ``crash(plane, name)`` returns why a component does not become ready.
    - ``start_s(plane, name)`` returns how long a component takes to start.
    """

    def __init__(self, minion: Any, monkeypatch: Any, place: Path) -> None:
        self.cluster, self.sandboxes, self.snapshots = ControlPlane(agents("w1", "w2")), list[ControlPlane](), 0
        self.now, self._place = 0.0, place
        self.start_s: Callable[[ControlPlane, str], float] = lambda plane, name: 1
        self.meanwhile: Callable[[Data], object] = lambda data: None
        self.manage: Callable[[ControlPlane, float], object] = lambda plane, seconds: None
        self.admit: Callable[[ControlPlane, Object], str] = lambda plane, pod: ""
        self.crash: Callable[[ControlPlane, str], str] = lambda plane, name: ""
        minion.fake(sandbox.build, self._build)
        minion.fake(sandbox.leave, self._leave)
        minion.fake(sandbox.restore, self._restore)
        minion.fake(sandbox.adapt, self._adapt)
        minion.fake(sandbox.start, self._start)
        minion.fake(sandbox.inside, self._inside)
        for function in (sandbox.bound, sandbox.leave_out, steps._check_apiserver, exercises.controllers):
            minion.fake(function, return_value=None)
        for function in (sandbox.out_of_memory, sandbox.lost_lease, release.unserved):
            minion.fake(function, return_value=[])
        minion.fake(storage.unreadable_object, return_value=None)
        minion.fake(processes.of_unit, return_value=Process(pid=1))
        minion.fake(exercises.kms, return_value=None)
        minion.fake(readiness.serves, return_value=True)
        minion.fake(progress.tell, return_value=None)
        minion.fake(snapshot.save, self._save)
        monkeypatch.setattr(apiserver, "request", self._request)
        monkeypatch.setattr(canaries.Canaries, "_backlog", lambda _: [])
        for module in (canaries, questions, steps, waiting):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: self.now, sleep=self._pause))

    def _pause(self, seconds: float) -> None:
        self.now += seconds

    def _save(self, component: Any, target: str, max_mib: int, directory: str | None) -> str:
        Path(target).write_text(json.dumps(self.cluster.data))
        self.snapshots += 1
        if self.snapshots == 1:
            self.meanwhile(self.cluster.data)
        return target

    def _build(self, addresses: list[str], timeout_s: float, directory: str) -> str:
        self._place.mkdir(exist_ok=True)
        self.sandboxes.append(ControlPlane({}))
        return str(self._place)

    def _leave(self) -> None:
        (self._place / "snapshot.db").unlink(missing_ok=True)

    def _restore(self, component: Any, snapshot: str | None, member: str, peer_url: str = "") -> str:
        self.sandboxes[-1].data = json.loads(Path(snapshot).read_text()) if snapshot else {}
        return str(self._place)

    def _adapt(self, component: Any, generation: str, changed: Any) -> Object:
        self.sandboxes[-1].is_declared |= Path(component["home"], "live").resolve().name != generation
        return {**component, "unit_name": component["name"], "since": self.now, "network": "sandbox"}

    def _start(self, component: Any, data: str | None = None, environment: Any = None) -> None:
        plane = self.sandboxes[-1]
        self.now += self.start_s(plane, component["name"])
        plane.started[component["name"]] = self.now

    def _inside(self, function: Any, component: Any, *args: Any, **kwargs: Any) -> Check:
        if reason := self.crash(self.sandboxes[-1], component["name"]):
            self.now += kwargs["timeout_s"]
            return failed(reason)
        return Check("ready")

    def _request(self, api: Any, path: str, method: str = "GET", body: str | None = None, **options: Any) -> Object:
        self.now += REQUEST_S
        plane = self.sandboxes[-1] if "network" in api else self.cluster
        assert plane is not self.cluster or method == "GET" or "dryRun" in path
        assert plane is self.cluster or API in plane.started
        if MANAGER in plane.started:
            self.manage(plane, self.now - plane.started[MANAGER])
        status, document = self._respond(plane, urllib.parse.urlsplit(path).path, method, json.loads(body or "{}"))
        return {"status": status, "body": json.dumps(document if status < 400 else {"message": document})}

    def _respond(self, plane: ControlPlane, path: str, method: str, body: Object) -> tuple[int, Any]:
        *_, parent, last = path.split("/")
        if f"/namespaces/{canaries.NAME}/" in path:
            return self._canary(plane, last, method, body)
        if (method, last) == ("POST", "pods"):
            has_account = body["spec"]["serviceAccountName"] in plane.data["serviceaccounts"]
            error = self.admit(plane, body) if has_account else "serviceaccount not found"
            return (403, error) if error else (201, {**body, "status": {}})
        if last == "token" and body["spec"]["boundObjectRef"]["name"] not in plane.data["pods"]:
            return 403, "no relationship found between the node and this object"
        if method != "GET":
            return 200, body
        if parent == "pods":
            return (200, plane.data["pods"][last]) if last in plane.data["pods"] else (404, "not found")
        return 200, {"items": copy.deepcopy([*plane.data.get(last, {}).values()])}

    def _canary(self, plane: ControlPlane, plural: str, method: str, body: Object) -> tuple[int, Any]:
        """Let the controllers create a pod for each new workload at once, and the scheduler decide on each new pod."""
        if method == "GET":
            return 200, {"items": [*plane.canaries.values()] if plural == "pods" else []}
        name = body["metadata"]["name"]
        if plural == "daemonsets":
            plane.canaries[name] = {"metadata": {"name": f"{name}-a", "ownerReferences": []}}
        elif plural == "pods":
            is_tainted = any(node["spec"].get("taints") for node in plane.data["nodes"].values())
            attempt = {"type": "PodScheduled", "message": "untolerated taint" if is_tainted else ""}
            plane.canaries[name] = {**body, "status": {"conditions": [attempt]}}
        return 201, body
