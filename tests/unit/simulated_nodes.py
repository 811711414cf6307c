"""Kubelets and their Nodes in the simulated cluster. They do what they are told, and prove nothing about real ones."""

import json
from dataclasses import dataclass, field

from k8s_core.model import drain, nodes
from k8s_core.model.config import workers
from k8s_core.model.config.releases import minor


@dataclass
class Kubelet:
    """A machine's part, and its Node."""

    files: dict = field(default_factory=dict)  # fingerprints
    credentials: dict = field(default_factory=dict)
    release: str = ""
    facts: dict = field(default_factory=dict)  # that differ from those of a sound machine
    prepared: bool = False
    fails: bool = False  # its next changes
    failures: dict = field(default_factory=dict)
    restarts: int = 0
    marks: dict | None = None  # None: it has no Node
    cordon: str = ""
    has_pods: bool = True
    has_unmanaged_pod: bool = False
    blockers: list = field(default_factory=list)


def handlers(cluster, address):
    def kubelet(name):
        return cluster.machines[name].kubelet

    def survey(name, code, question, servers, downloads, **_):
        own = kubelet(name)
        return {
            **{"test": False, "arch": "amd64", "is_debian": True, "addresses": [address(name)], "swap": [], "cgroup_v1": False},
            **{"server_error": "", "advertised": [], "foreign": "", "downloads": [], "unfinished": False, "stopped": []},
            **{"foreign_settings": {}, "static_pods": [], "untrusted": ""},
            "runtime": {"managed": True, "version": "1.6.20" * own.prepared, "error": ""},
            "unprepared": [] if own.prepared else ["containerd"],
            "releases": [own.release] * bool(own.release),
            "installed": bool(own.files),
            "files": dict(own.files),
            "credentials": dict(own.credentials),
            "failures": dict(own.failures),
            **own.facts,
        }

    def update(name, expected, *_, **__):
        own, files = kubelet(name), {file: digest for file, digest in expected[name].items() if file not in nodes.CREDENTIALS}
        release = json.loads((cluster.directory / f"hosts/{name}/kubernetes_worker/node.json").read_text())["release"]
        if own.release and minor(own.release) != minor(release) and own.has_pods:
            cluster.violations.append(f"{name} changed its minor release with pods on it")
        servers = [machine.live["kube-apiserver"].release for machine in cluster.machines.values() if machine.live]
        if minor(release) > min(map(minor, servers)):
            cluster.violations.append(f"{name} is newer than an API server")
        own.restarts += 1
        if own.fails:
            own.failures[nodes.generation(files)] = "kubelet keeps exiting"
            return {"result": "old serving", "error": "kubelet keeps exiting", "seconds": 1}
        own.files, own.release, own.failures = files, release, {}
        own.marks = own.marks or {"labels": {}, "taints": [nodes.STARTUP_TAINT]}
        own.credentials = {file: expected[name][file] for file in nodes.CREDENTIALS}
        return {"result": "new serving", "error": "", "seconds": 1}

    def node_object(name):
        own, is_up = kubelet(name), cluster.machines[name].is_on and bool(kubelet(name).files)
        return {
            **{"ready": is_up, "reports": is_up, "message": "" if is_up else "Kubelet stopped posting node status."},
            **{"release": own.release, "boot_id": str(cluster.machines[name].boots), "addresses": [address(name)]},
            **{"cordon": own.cordon, **own.marks},
        }

    def listed(_, names=None):
        return {name: node_object(name) for name in names or cluster.machines if kubelet(name).marks is not None}

    def mark(_, marks):
        for name, (declared, _) in marks.items():
            kubelet(name).marks = declared
        return {}

    def evict(_, names, force, uids):
        if not force and (blockers := unmanaged(_, names)):
            return blockers
        if others := [
            name for name in workers.declared(cluster.config) if kubelet(name).cordon == "formula" and name not in names
        ]:
            cluster.violations.append(f"{names} were drained while {others} were still cordoned")
        for own in map(kubelet, names):
            own.cordon, own.has_pods = own.cordon or "formula", bool(own.blockers)
        return {name: kubelet(name).blockers for name in names if kubelet(name).blockers}

    def unmanaged(_, names):
        pod = {"pod": "default/debug", "uid": "1", "reason": drain.UNMANAGED}
        return {name: [pod] for name in names if kubelet(name).has_unmanaged_pod}

    def cordon(_, names):
        for own in map(kubelet, names):
            own.cordon = own.cordon or "formula"
        return {}

    def uncordon(_, names):
        ours = [name for name in names if kubelet(name).cordon == "formula"]
        for own in map(kubelet, ours):
            own.cordon, own.has_pods = "", True
        return {"uncordoned": ours}

    def reboot(name, boot_id):
        if kubelet(name).marks is not None and kubelet(name).has_pods:
            cluster.violations.append(f"{name} was rebooted with pods on it")
        machine = cluster.machines[name]
        machine.boots += 1
        machine.responds = machine.is_on = machine.on_reboot == "boot"
        return True

    functions = {
        "survey": survey,
        "update": update,
        "renew": lambda name, expected, *_, **__: setattr(kubelet(name), "credentials", expected[name]) or True,
        "remove": lambda name: setattr(kubelet(name), "files", {}) or True,
        "reboot": reboot,
        "listed": listed,
        "mark": mark,
        "evict": evict,
        "unmanaged": unmanaged,
        "cordon": cordon,
        "uncordon": uncordon,
        "delete": lambda _, name: setattr(kubelet(name), "marks", None) or {},
    }
    return {f"k8s_node.{name}": function for name, function in functions.items()}
