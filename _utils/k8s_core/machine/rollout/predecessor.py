"""Stop a component's predecessor, and start it again. Both can be repeated after an interruption."""

import os
import shutil
import signal
import time

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import etcdctl, readiness
from k8s_core.machine.cluster import revision
from k8s_core.machine.etcd import leader
from k8s_core.machine.generation import adoption, disk, live, owners, service
from k8s_core.machine.generation.adoption import AdoptionRecord
from k8s_core.model.adoption.inspection import Source, origin
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.model.pki import pem
from k8s_core.model.util import net
from k8s_core.system import files, https, pillar, processes, run, waiting
from k8s_core.system.waiting import Deadline

STOP_S = 90
LINGER_S = 10  # for requests in flight. Watches keep an API server alive for a minute after it has closed its port
DRAIN_S = 2
POD_START_S = 20  # a kubelet reads its manifests at least this often
TABLE = "inet kubernetes_adoption"
# The element expires, so a run that is killed here leaves the port open.
REFUSE = f"""\
table {TABLE}
delete table {TABLE}
table {TABLE} {{
  set ports {{ type inet_service; flags timeout; elements = {{ PORT timeout 30s }}; }}
  chain input {{
    type filter hook input priority -10;
    ADDRESS tcp dport @ports tcp flags & (syn | ack) == syn reject with tcp reset
  }}
}}
"""


def stop(component: Component, record: AdoptionRecord) -> None:
    """Take the manifest or the unit away, and wait until the process has ended. Raises FormulaError."""
    name, unit = component["name"], record["unit"]
    if unit == name and _has_own_unit(component):
        return
    pid = _pid(component, record)
    if pid and name == "etcd":
        leader.hand_over(component)
    try:
        if pid and name == API and component["neighbours"]:
            _drain(component, record)
        _withdraw(name, record)
        _wait_for_exit(component, record, pid)
    finally:
        if name == API and shutil.which("nft"):
            run.program(["nft", "delete", "table", *TABLE.split()])


def restore(component: Component, record: AdoptionRecord) -> Check:
    """Stop the formula's process, start the predecessor, and wait until it serves. The link ``live`` stays for the caller."""
    name, began = component["name"], time.monotonic()
    files.remove(f"{component['home']}/good")
    files.sync(component["home"])
    if _has_own_unit(component):
        if name == "etcd" and processes.of_unit(name).state == "active":
            leader.hand_over(component)
        processes.systemctl("disable", "--now", f"{name}.service")
        os.unlink(f"{service.UNITS}/{name}.service")
    owners.give_back(component, record["owners"], record.get("entries", {}))
    for path, source in record["sources"].items():  # the manifest that ran is the last, so that the kubelet follows it
        _put_back(path, source)
    processes.systemctl("daemon-reload")
    processes.systemctl("reset-failed", f"{name}.service", check=False)
    if record["unit"] and record["enabled"]:
        processes.systemctl("enable", "--quiet", f"{record['unit']}.service")
    files.flush([service.UNITS, *record["owners"]])
    _start_units(component)
    note = _unblock_kubelet(component, record) if name == "etcd" and not record["unit"] else ""
    check = _wait(component, record, began)
    return check._replace(message=check.message + note)


def release(component: Component) -> None:
    """Note that no generation is live any more."""
    files.remove(f"{component['home']}/live")
    files.sync(component["home"])


def _put_back(path: str, source: Source) -> None:
    """Restore a manifest, unit or drop-in. A link becomes a file only if its target has changed meanwhile."""
    directory, link = os.path.dirname(path), source.get("link")
    os.makedirs(directory, exist_ok=True)
    if link and not os.path.lexists(path):
        os.symlink(link, path)
        files.sync(directory)
    if files.text(path) != source["text"]:
        files.write(path, source["text"], source["mode"])
    if "owner" in source and not os.path.islink(path):
        owners.put_back({path: [*source["owner"], int(source["mode"], 8)]})


def _start_units(component: Component) -> None:
    """Also start the predecessors that systemd has stopped because they require this one."""
    others = [other for other in pillar.components(component["job"]).values() if not disk.is_installed(other)]
    for record in filter(None, map(adoption.predecessor, [component, *others])):
        if record["unit"]:
            processes.start(record["unit"])


def _unblock_kubelet(component: Component, record: AdoptionRecord) -> str:
    """
    Restart the kubelet if it does not start etcd's pod, and return a note for the operator. Its pods keep running.

    An API server without etcd lets requests time out. The kubelet's main loop then waits half a minute for each attempt to delete
    the mirror pod, and may not get to the manifest for minutes. A new kubelet deletes nothing before the API answers.
    """
    if waiting.until(lambda: _pid(component, record), POD_START_S, 1):
        return ""
    try:
        processes.systemctl("try-restart", "--no-block", "kubelet.service")
    except FormulaError as exc:
        return f" (the kubelet was slow to start the pod, and cannot be restarted: {exc})"
    return " (the kubelet was slow to start the pod, and was restarted)"


def _has_own_unit(component: Component) -> bool:
    return f"{component['home']}/live" in files.text(f"{service.UNITS}/{component['name']}.service")


def _pid(component: Component, record: AdoptionRecord) -> int:
    """Return the process that listens in the predecessor's place, unless it is the formula's or another program; else 0."""
    address, port = live.address(component, record["flags"])
    listener = processes.listener(port, address) or processes.Listener()
    is_own = _has_own_unit(component) and processes.is_of_unit(listener.pid, component["name"])
    return listener.pid if not is_own and os.path.basename(listener.binary or "").startswith(component["name"]) else 0


def _drain(component: Component, record: AdoptionRecord) -> None:
    """
    Refuse new connections for a moment, so that a load balancer sends them elsewhere. Without --shutdown-delay-duration, an API
    server that stops drops the connections whose first request has not arrived yet.
    """
    address, (_, port) = record["flags"].get("bind-address", ""), live.address(component, record["flags"])
    match = "" if address in net.WILDCARDS else f"{'ip6' if ':' in address else 'ip'} daddr {address}"
    with suppress(run.ProgramError):  # no nftables
        run.output(run.program(["nft", "--file", "-"], stdin=REFUSE.replace("PORT", str(port)).replace("ADDRESS", match)))
        waiting.pause(DRAIN_S)


def _withdraw(name: str, record: AdoptionRecord) -> None:
    """Remove a predecessor. A unit is removed before it stops, or another one that wants it could start it again."""
    for path in filter(os.path.isfile, record["sources"]):
        record["sources"][path]["text"] = files.text(path)
    adoption.save(name, record)
    if record["unit"]:
        processes.systemctl("disable", "--quiet", f"{record['unit']}.service", check=False)
    for path in record["sources"]:
        files.remove(path)
    files.flush([os.path.dirname(path) for path in record["sources"]])
    if record["unit"]:
        processes.systemctl("daemon-reload")
        processes.systemctl("stop", "--no-block", f"{record['unit']}.service", check=False)


def _wait_for_exit(component: Component, record: AdoptionRecord, pid: int) -> None:
    program, lingering = processes.executable(pid) if pid else None, Deadline(LINGER_S if component["neighbours"] else DRAIN_S)
    for _ in waiting.attempts(STOP_S, 0.2):
        if not program or processes.executable(pid) != program:
            return
        if component["name"] != API or _pid(component, record):  # only an API server that no longer listens is killed
            lingering.restart()
        elif lingering.is_over():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    hint = "" if record["unit"] else " Does the kubelet run?"
    raise FormulaError(f"process {pid} of its {origin(record)} has not ended after {STOP_S} s.{hint}")


def _wait(component: Component, record: AdoptionRecord, began: float) -> Check:
    """Run the gate of a predecessor. It knows nothing of generations, so it only checks the probe and etcd's revision."""
    gate, passes, error = component["gate"], 0, ""
    waiting.pause(gate["interval_s"])
    for _ in waiting.attempts(gate["timeout_s"] - gate["interval_s"], gate["interval_s"]):
        error = _probe(component, record)
        if not error and component["name"] == "etcd":
            try:
                if error := revision.regression(component, etcdctl.from_flags(component, record["flags"])):
                    break
            except FormulaError as exc:
                error = f"cannot read etcd's revision: {exc}"
        passes = 0 if error else passes + 1
        if passes >= gate["consecutive"]:
            break
    url, seconds = net.url(*live.address(component, record["flags"])), round(time.monotonic() - began, 1)
    check = Check(f"{url}  {record['release']}") if passes >= gate["consecutive"] else failed(f"{url}: {error or 'not steady'}")
    return check._replace(seconds=seconds, downtime_s=seconds)


def _probe(component: Component, record: AdoptionRecord) -> str:
    flags, path, is_etcd = record["flags"], component["probe"]["path"], component["name"] == "etcd"
    pair = (flags["peer-cert-file"], flags["peer-key-file"]) if is_etcd else live.client_pair(flags)
    try:
        response = readiness.request(*live.address(component, flags), path, None, pair, anonymous=not is_etcd)
    except https.NoAnswer as exc:
        return str(exc)
    if pem.has_ended(response["certificate"]):
        return "its certificate has expired"
    return "" if response["status"] == 200 else f"{path} returned {response['status']}"
