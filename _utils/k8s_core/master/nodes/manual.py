"""This module has the steps for manual workers, which joined with the files of ``k8s_rollout.worker``."""

from collections.abc import Collection
from dataclasses import dataclass

import yaml

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.master.engine.step import Run, Step, phase, refusal
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.nodes import jobs
from k8s_core.master.pki import material, shares
from k8s_core.master.pki.foreign import AUTHORITIES
from k8s_core.master.state import node_notes
from k8s_core.model.config.derive.workers import default_server
from k8s_core.model.controllers.status import certificate_identity
from k8s_core.model.runs.request import WorkerArguments
from k8s_core.model.runs.result import SEE_WARNING, Result
from k8s_core.model.util import messages, net
from k8s_core.system import files, pillar_cache, waiting
from k8s_core.system.pki import issue, kubeconfig

KUBELET_PORT = 10250
RELOAD_S = 10  # how long a kubelet, which watches its certificate's files, gets to reload them
ONLY_THE_PAIR = {"kubernetes_worker_only": ["kubelet.crt", "kubelet.key"]}  # see worker.sls


def affected(run: Run, authorities: Collection[str]) -> tuple[list[str], list[str]]:
    """Return the manual workers that use one of these CAs, in two lists: the minions of this master, and the others."""
    names = shares.unmanaged(run.config["pki"]) if {*AUTHORITIES} & {*authorities} else []
    minions = minion_keys.known(run.transport.opts).get("minions", ()) if names else ()
    return [name for name in names if name in minions], [name for name in names if name not in minions]


@dataclass(frozen=True)
class WorkerStep(Step):
    part = "workers"
    expected_errors = (ValueError,)  # a name, an address or a certificate that cannot be read


@dataclass(frozen=True)
class CheckName(WorkerStep):
    """Refuses the files of a worker whose name belongs to the working Node of another machine."""

    worker: WorkerArguments

    def execute(self, run: Run) -> Result:
        name, entry = self.worker.name, None
        with suppress(FormulaError):  # the files may be needed while the API is down
            entry = jobs.listed(run, [name]).get(name) if net.is_ip(self.worker.address) else None
        if not (entry and entry["reports"] and entry["addresses"]) or self.worker.address in entry["addresses"]:
            return Result("Passed.")
        addresses = ", ".join(entry["addresses"])
        text = f"{name} is the Node of {addresses}, whose kubelet still reports. Two kubelets would run its pods."
        if name in shares.names(run.config["pki"]):  # its machine may have got another address
            return Result(SEE_WARNING, warnings=[f"{text} Unless that is the same machine, switch it off first."])
        raise FormulaError(f"{text} Drain that machine and switch it off, or choose another name.")


@dataclass(frozen=True)
class PrepareWorker(WorkerStep):
    """Writes the files of a manual worker on the master, and prints how to install them."""

    worker: WorkerArguments

    def execute(self, run: Run) -> Result:
        name, address, server = self.worker.name, self.worker.address, self.worker.server
        made = material.for_worker(run.config, name, address, server, dry_run=run.test)
        pillar_cache.forget(run.transport.opts, [name])
        guide = "" if run.test else shares.guide(run.config["pki"], name, address)
        if not made:
            message = f"The files of {name} are as declared."
            return Result(message, summary=guide or message)
        message = f"The files of {name} {'would be' if run.test else 'were'} made."
        changes = {path: {"old": change.why, "new": "as declared"} for path, change in made.items()}
        warnings = kubeconfig.unknown_server(f"The kubeconfig of {name}", server or default_server(run.config))
        return Result(message, run.changed, changes, warnings.get("warnings", []), summary=guide or message)


@dataclass(frozen=True)
class WithdrawWorker(WorkerStep):
    """Archives and removes a worker's files on the master. Renewals and rotations skip the worker from then on."""

    name: str

    def execute(self, run: Run) -> Result:
        node = shares.node_name(run.config["pki"], self.name)
        paths = shares.withdraw(run.config["pki"], self.name, dry_run=run.test)
        if not run.test:
            node_notes.save(run.declaration.record_dir(run.request.cluster), node, node_notes.empty())
        if not paths:
            return Result(f"The master has no files for a worker {self.name}.")
        message = f"The files of worker {self.name} {'would be' if run.test else 'were'} archived and removed."
        return Result(message, run.changed, {path: {"old": "handed out", "new": "removed"} for path in paths})


@dataclass(frozen=True)
class RenewWorkers(WorkerStep):
    """
    Checks the certificates of the workers that the roll does not reach. No kubelet restarts, and no worker fails a run.

    A minion that cannot load the formula's modules still gets its certificate, because the SLS ``worker`` needs none of them.
    """

    title: str = "Renew the certificates of workers"

    def execute(self, run: Run) -> Result:
        pki = run.config["pki"]
        surveyed = {node.name for node in run.nodes if node.machine}
        names = [name for name in shares.addresses(pki) if name not in surveyed]
        outdated, silent = ask_kubelets(run, names)
        renewed = [name for name in affected(run, AUTHORITIES)[0] if name in outdated] if outdated else []
        if renewed and not run.test:
            renewed = _deliver(run, renewed)
        warnings, left = [], [name for name in outdated if name not in renewed]
        if left:
            warnings.append(
                f"These workers still use an old certificate: {messages.some(left, 10)}. Once it expires, `kubectl logs` fails "
                f"for their pods. To update them, run as root on this master:\n{shares.renewal_by_hand(pki, left)}"
            )
        if silent:
            warnings.append(
                f"The kubelet of {messages.some(silent, 10)} did not respond, so its certificate is not known. If the worker is "
                'gone, see docs/workers.md, "Remove a worker".'
            )
        if not renewed:
            return Result(
                f"{len(names) - len(left) - len(silent)} of {len(names)} need no new certificate.",
                warnings=warnings,
                unrenewed=left,
            )
        message = f"{messages.some(renewed, 10)} {'would get' if run.test else 'got'} a renewed certificate."
        changes = {name: {"old": "former certificate", "new": "renewed certificate"} for name in renewed}
        return Result(message, run.changed, changes, warnings, unrenewed=left)


def ask_kubelets(run: Run, names: Collection[str]) -> tuple[list[str], list[str]]:
    """
    Return the workers that serve a former certificate, and the workers that did not respond.

    A controller connects to the kubelets, because only controllers are sure to reach them. A kubelet whose certificate is from
    another CA (``serverTLSBootstrap``) is in neither list.
    """
    pki, addresses = run.config["pki"], shares.addresses(run.config["pki"])
    places = {name: (addresses[name], _port(f"{shares.share(pki, name)}/kubelet.yaml")) for name in names}
    call = remote.controller.kubelets(places)
    served = next((own for name in run.config["controllers"] for own in run.transport.ask([name], call).results.values()), {})
    silent, outdated = [name for name in names if not isinstance(served.get(name), dict)], []
    for name in (name for name in names if name not in silent):
        path = f"{shares.share(pki, name)}/kubelet.crt"
        current = certificate_identity(issue.read_certificate(path))
        if served[name].get("issuer") == current["issuer"] and (served[name] != current or path in run.planned_paths):
            outdated.append(name)
    return outdated, silent


def _deliver(run: Run, names: list[str]) -> list[str]:
    """Send minions only their certificate and key. Return the minions whose kubelets then serve the new certificate."""
    pillar_cache.forget(run.transport.opts, names)
    run.transport.apply(names, ["kubernetes_controller.worker"], ONLY_THE_PAIR, test=False)
    for _ in waiting.attempts(RELOAD_S, 1):
        outdated, silent = ask_kubelets(run, names)
        if not (outdated or silent):
            break
    return [name for name in names if name not in outdated + silent]


def _port(path: str) -> int:
    try:
        return int(yaml.safe_load(files.text(path))["port"])
    except (yaml.YAMLError, KeyError, TypeError, ValueError) as exc:
        log_ignored(exc)
        return KUBELET_PORT


@phase("Generate the worker's files")
def prepare(run: Run) -> list[Step]:
    """Write the files with which a manual worker joins."""
    if not (worker := run.request.worker):
        return [refusal("Generate the worker's files", "Run `salt-run k8s_rollout.worker NAME IP`.")]
    return [CheckName("Check the worker's name", worker), PrepareWorker("Generate the worker's files", worker)]
