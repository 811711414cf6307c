"""Install, change and remove a node's kubelet and its other programs. Each function can be repeated after an interruption."""

import glob
import json
import os
import re
import shutil
import time
from collections.abc import Mapping, Sequence
from typing import get_args

from k8s_core.errors import FormulaError, describe, suppress
from k8s_core.machine.generation import binaries, disk, store
from k8s_core.machine.kubelet import containerd, flannel, kube_router, layout, pulls, registration
from k8s_core.machine.kubelet.layout import HOME, KUBECONFIG
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL, KUBELET, PROXY, ROUTER, SHARE
from k8s_core.model.config.types import Download
from k8s_core.model.nodes import node_reports
from k8s_core.model.nodes.node_reports import Update
from k8s_core.model.pki import pem
from k8s_core.model.util.job import Job
from k8s_core.system import files, mirror, processes, run, salt_minion

CLIENT_CERTIFICATE = f"{layout.STATE}/pki/kubelet-client-current.pem"
FORMER = f"{HOME}/former.json"  # by the good generation, the one that was good before it
STANDARD_UNITS = (f"{KUBELET}.service", f"{PROXY}.service")  # of a worker that was set up by hand
PASSWORD = re.compile(r"\b(password|auth|identitytoken|authorization)\b", re.IGNORECASE)  # in containerd's configuration
UNDELIVERED = (
    "its pillar lacks the files that the master has for it. The master's ext_pillar needs `file_tree` (docs/salt.md), and no "
    f"other source of {SHARE}"
)


def fetch(downloads: Sequence[Download]) -> None:
    """Download the node's programs. Raises FormulaError."""
    for download in downloads:
        binaries.fix_permissions(download)
        if binaries.missing(download):
            if error := mirror.refusal(download):
                raise FormulaError(error)
            binaries.install(download)


def update(
    job: Job,
    expected: Mapping[str, str],
    was_ready: bool,
    timeout_s: float,
    keep: Mapping[str, int],
    on_trial: bool = False,
    checks_pulls: bool = False,
) -> Update:
    """
    Run the files of this node's pillar, which must have the ``expected`` fingerprints. Roll back if the gate fails.

    ``keep`` has the numbers of ``generations`` and ``releases`` that stay. A change ``on_trial`` waits for ``conclude``.
    With ``checks_pulls``, the gate fails if containerd loses a registry.
    """
    began, share = time.monotonic(), delivered(job, expected)
    texts = {name: text for name, text in share.items() if name not in node_schema.CREDENTIALS}
    if not layout.read("live"):
        for name, text in share.items():
            if not (layout.has_kubelet_files() or node_schema.is_runtime_file(name)) and files.text(layout.place(name)) != text:
                _keep_copy(layout.place(name))
        _flatten_unit()
    present = layout.in_place(name for name in texts if not node_schema.is_runtime_file(name))
    if not layout.read("live") and layout.units(present):  # a worker that was set up by hand
        _accept(present)
    elif was_ready and (edits := _edits_in_use()):  # pods may depend on them, so a rollback must bring them back
        layout.save_edits()
        _accept(layout.read("live") | edits)
    name = layout.keep(texts)
    layout.put_credentials(share)
    socket, good = layout.manifest(texts)["socket"], layout.read("good")
    checks_pulls = checks_pulls and on_trial and _of_runtime(texts) != _of_runtime(good)
    if checks_pulls and layout.read("live") == good and not os.path.exists(layout.ACTIVATING):  # or the record of before counts
        pulls.record(socket)
    error = _run(job, name, "ready" if was_ready else "registered", timeout_s) or (pulls.loss(socket) if checks_pulls else "")
    result: Update = {"result": "new serving", "error": "", "seconds": 0}
    if error or not on_trial:
        result = conclude(job, error, was_ready, timeout_s, keep)
    return result | {"seconds": time.monotonic() - began}


def _accept(texts: Mapping[str, str]) -> None:
    """Make the files with which the node runs its good generation."""
    name = layout.keep(texts)
    store.promote(HOME, name, "good")
    store.promote(HOME, name)


def _edits_in_use() -> dict[str, str]:
    """Return the edited files of the good generation with which their programs have started. A later edit may not even parse."""
    live, paths = layout.read("live"), layout.tampered()[0]
    if live != layout.read("good"):
        return {}
    edited = [name for name in live if layout.place(name) in paths and name != node_schema.MANIFEST]
    return {name: text for name, text in layout.in_place(edited).items() if _has_started_with(name)}


def _has_started_with(name: str) -> bool:
    unit = next((program for program in (PROXY, FLANNEL, ROUTER) if name.startswith(program)), KUBELET)
    started = processes.of_unit(containerd.UNIT if node_schema.is_runtime_file(name) else unit).started
    return started is not None and os.stat(layout.place(name)).st_mtime < processes.epoch(started)


def _of_runtime(texts: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in texts.items() if node_schema.is_runtime_file(name)}


def _of_network(texts: Mapping[str, str]) -> dict[str, str]:
    """Return the directory of each program of the pod network that a generation has."""
    programs = {FLANNEL: flannel.of(texts), ROUTER: kube_router.of(texts)}
    return {name: own["directory"] for name, own in programs.items() if own}


def conclude(job: Job, error: str, was_ready: bool, timeout_s: float, keep: Mapping[str, int]) -> Update:
    """Keep the live generation, or roll it back because of an ``error``."""
    began, name, good = time.monotonic(), disk.target(HOME, "live"), disk.target(HOME, "good")
    if not error and os.path.exists(layout.ACTIVATING):  # so the gate has judged programs that may run with other files
        return {"result": "not serving", "error": "its change was interrupted, and a deploy has to finish it", "seconds": 0}
    if name and not error:
        # A restart with the same files has no generation to go back to.
        files.write(FORMER, json.dumps({name: good} if good != name else {}))
        store.promote(HOME, name, "good")
        _tidy(layout.read("live"), keep)
        return {"result": "new serving", "error": "", "seconds": 0}
    if not name or not good or good == name:
        return {"result": "not serving", "error": error, "seconds": 0}
    if was_ready:  # also if the rollback fails or is killed, this node stays the first that gets this change
        store.record_failure(HOME, name, error)
    if second := _run(job, good, "ready" if was_ready else "registered", timeout_s):
        error = f"{error.rstrip('.')}. The rollback failed, too: {second}"
    return {"result": "not serving" if second else "old serving", "error": error, "seconds": time.monotonic() - began}


def revert(job: Job, error: str, was_ready: bool, timeout_s: float, keep: Mapping[str, int]) -> Update:
    """Roll back a change that ``conclude`` has kept, if the generation before it and its programs are still there."""
    former = files.load(FORMER).get(disk.target(HOME, "live") or "")
    if former and (texts := layout.read(f"generations/{former}")):
        directories = [layout.manifest(texts).get("directory", "/"), *containerd.downloaded(texts).values()]
        if all(map(os.path.isdir, [*directories, *_of_network(texts).values()])):
            store.promote(HOME, former, "good")
    return conclude(job, error, was_ready, timeout_s, keep)


def renew(job: Job, expected: Mapping[str, str], timeout_s: float, server: str = "") -> None:
    """
    Install the credentials. Raises FormulaError.

    A kubelet reloads its certificate. It is restarted if ``expected`` has other CAs, and to register with a ``server``.
    """
    layout.put_credentials(delivered(job, expected))
    if server:
        files.write(layout.TRUST, "")  # if this is interrupted, the next run restarts the kubelet
        _set_server(server)
    if layout.has_new_authorities() and not expected.keys().isdisjoint(node_schema.AUTHORITIES):
        units = layout.units(layout.read("live") or layout.in_place(STANDARD_UNITS))
        _restart(units)
        if error := registration.wait(layout.node_name(job.minion), units, "", "connected", timeout_s):
            files.write(layout.TRUST, "")  # the next run tries again
            raise FormulaError(error)


def _set_server(server: str) -> None:
    """Replace the API's URL, and nothing else. The good generation gets it too, or a rollback would lose it."""

    def replaced(texts: Mapping[str, str]) -> dict[str, str]:
        former = node_schema.server_of(texts.get("bootstrap.kubeconfig", "")) or server
        return {name: text.replace(former, server) for name, text in texts.items()}

    for link in get_args(disk.Link):
        if texts := layout.read(link):
            store.promote(HOME, layout.keep(replaced(texts)), link)
    layout.put(replaced(layout.in_place(layout.read("live") or ["bootstrap.kubeconfig"])))
    processes.systemctl("daemon-reload")
    files.remove(KUBECONFIG)


def remove(job: Job) -> None:
    """
    Stop the kubelet and its containers, and delete its credentials and programs. The distribution's containerd and the pods'
    volumes stay, and so does another installer's kubelet that the formula has never replaced.
    """
    if not layout.read("live") and not layout.has_kubelet_files() and processes.of_unit(KUBELET).unit:
        return
    texts = layout.read("good") | layout.read("live") or layout.in_place(STANDARD_UNITS)
    if node_schema.RUNTIME_CONFIG in texts and layout.is_exposed(layout.RUNTIME_CONFIG):  # as release 1.1.0 wrote it
        os.chmod(layout.RUNTIME_CONFIG, 0o600)
    _withdraw(texts, [*texts])
    if texts:
        containerd.stop_containers()  # those of DaemonSets
        flannel.remove_bridge()
    if node_schema.RUNTIME_UNIT in texts:
        with suppress(FormulaError):  # a broken runtime must not prevent the removal
            containerd.restart({})
    credentials = [*map(layout.place, node_schema.CREDENTIALS), *glob.glob(f"{layout.STATE}/pki/kubelet[.-]*")]
    for path in (*credentials, KUBECONFIG, layout.TRUST, FORMER, *_copies(), *salt_minion.cached(job)):
        files.remove(path)
    files.remove_empty(*glob.glob(f"{node_schema.REGISTRIES}/*"))
    files.remove_empty(f"{layout.STATE}/pki")
    if manifest := layout.manifest(texts):
        binaries.remove(_stale_releases(manifest, {}, 0))
    for name in ("good", "live", store.FAILED):
        files.remove(f"{HOME}/{name}")
    shutil.rmtree(f"{HOME}/generations", ignore_errors=True)
    files.flush([layout.CONFIG, layout.STATE])


def _copies() -> list[str]:
    """Return the copies that the formula has made of files with keys or passwords: edited, replaced or half-written ones."""
    names = {name for path in glob.glob(f"{HOME}/generations/*") for name in os.listdir(path)}
    places = [*map(layout.place, {*names, *node_schema.RUNTIME_PATHS})]
    patterns = [f"{glob.escape(path)}{node_schema.EDITED}" for path in places]
    patterns += [f"{glob.escape(os.path.dirname(path))}/{files.SCRATCH}*" for path in (*places, KUBECONFIG)]
    patterns += [f"{directory}/*{node_schema.EDITED}" for directory in (layout.CONFIG, f"{node_schema.REGISTRIES}/*")]
    patterns += [f"{path}{binaries.BEFORE_ADOPTION}" for path in (KUBECONFIG, layout.place("kubelet.key"))]
    return [path for pattern in {*patterns} for path in glob.glob(pattern) if os.path.isfile(path)]


def _flatten_unit() -> None:
    """
    Put the unit of another installer's kubelet into the formula's place, with its drop-ins appended, so that a rollback can
    restore it as one file. The drop-ins are masked: that of kubeadm's package would replace the command of any unit.
    A private copy of each drop-in in /etc stays beside its mask.
    """
    unit = processes.of_unit(KUBELET)
    drop_ins = [path for path in unit.drop_ins if os.path.dirname(path).endswith(f"/{KUBELET}.service.d") and files.text(path)]
    if not unit.unit or layout.has_kubelet_files():
        return
    text = "\n".join(map(files.text, [unit.unit, *drop_ins]))
    if os.path.exists(KUBECONFIG):  # which the formula's kubelet writes anew
        files.write(f"{KUBECONFIG}{binaries.BEFORE_ADOPTION}", files.text(KUBECONFIG))
        text = re.sub(rf"{KUBECONFIG}(?![\w.-])", rf"\g<0>{binaries.BEFORE_ADOPTION}", text)
    layout.put({f"{KUBELET}.service": text})
    os.makedirs(directory := f"{layout.UNITS}/{KUBELET}.service.d", exist_ok=True)
    for path in (f"{directory}/{os.path.basename(path)}" for path in drop_ins):
        _keep_copy(path)
        files.remove(path)
        os.symlink(os.devnull, path)
    processes.systemctl("daemon-reload")


def _keep_copy(path: str) -> None:
    """Save another installer's file before it is replaced. A repeated run keeps the first copy."""
    if (text := files.text(path)) and not os.path.lexists(copy := f"{path}{binaries.BEFORE_ADOPTION}"):
        files.write(copy, text)


def delivered(job: Job, expected: Mapping[str, str]) -> dict[str, str]:
    """Return the files of this node's pillar, which must have the ``expected`` fingerprints. Raises FormulaError."""
    share = salt_minion.opened(job, salt_minion.present_pillar(job)).get(SHARE)
    texts = {name: str(share[name]) for name in expected if name in share} if isinstance(share, Mapping) else {}
    if node_reports.fingerprints(texts, True) != expected:
        raise FormulaError(UNDELIVERED)
    return texts


def _run(job: Job, name: str, expected: registration.Expectation, timeout_s: float) -> str:
    """Make a generation live, and return why its gate failed, or ""."""
    had_flannel = any(flannel.of(layout.read(link)) for link in get_args(disk.Link))
    try:
        texts = _activate(name)
    except (FormulaError, OSError) as exc:
        return describe(exc)
    if flannel.of(texts) or had_flannel:  # the node's pod network comes and goes with its generation
        expected = "ready" if flannel.of(texts) else "registered"
    release = layout.manifest(texts).get("release", "")
    return registration.wait(layout.node_name(job.minion), layout.units(texts), release, expected, timeout_s)


def _activate(name: str) -> dict[str, str]:
    """Put a generation in place. An interrupted change may leave files of the live or the good one, so both are previous."""
    previous = [texts for texts in (layout.read("good"), layout.read("live")) if texts]
    was_interrupted = os.path.exists(layout.ACTIVATING)
    texts, known = layout.read(f"generations/{name}"), {file for former in previous for file in former}
    layout.save_edits()
    containerd.save_originals(_of_runtime(texts).keys() - known)
    is_due = bool(files.text(layout.ACTIVATING)) or any(_of_runtime(former) != _of_runtime(texts) for former in previous)
    files.write(layout.ACTIVATING, containerd.UNIT if is_due else "")  # a rollback may leave no file that shows this
    for former in previous:  # before the switch, after which nothing would name these files
        _withdraw(former, [file for file in former if file not in texts])
    transports = {own["transport"] for own in map(flannel.of, (*previous, texts)) if own}
    if len(transports) > 1:  # flanneld would leave the tunnels and routes of its former settings
        flannel.disconnect()
    store.promote(HOME, name)
    changed = {*layout.put(texts)} | {file for former in previous for file in texts if former.get(file) != texts[file]}
    processes.systemctl("daemon-reload")
    unit, directory = processes.of_unit(containerd.UNIT), containerd.downloaded(texts).get(containerd.UNIT)
    is_replaced = directory and unit.binary != os.path.realpath(containerd.program(texts))
    may_be_stale = was_interrupted or not disk.target(HOME, "good") or unit.state != "active" or is_replaced
    if is_due or any(map(node_schema.is_runtime_file, changed)) or node_schema.RUNTIME_CONFIG in texts and may_be_stale:
        containerd.restart(texts)
    # A kubelet keeps the server that it once took from there.
    if "bootstrap.kubeconfig" in changed or node_schema.server_of(files.text(KUBECONFIG)) != layout.server():
        files.remove(KUBECONFIG)
    processes.systemctl("enable", "--force", *(f"{unit}.service" for unit in layout.units(texts)))
    _restart(layout.units(texts))
    files.remove(layout.ACTIVATING)
    files.flush([layout.UNITS])
    return texts


def _restart(units: Sequence[str]) -> None:
    """Restart units. New CAs or a new name need a new client certificate, which a running kubelet could write back."""
    processes.systemctl("stop", *(f"{unit}.service" for unit in units))
    if layout.has_new_authorities() or _is_renamed():
        files.remove(CLIENT_CERTIFICATE)
    processes.start(*units)
    files.write(layout.TRUST, layout.trust())


def _is_renamed() -> bool:
    with suppress(FormulaError, ValueError, IndexError):
        used, issued = (pem.certificates(files.text(path))[0] for path in (CLIENT_CERTIFICATE, layout.place("kubelet.crt")))
        return {*used.subject} != {*issued.subject}
    return False


def _withdraw(texts: Mapping[str, str], names: Sequence[str]) -> None:
    """Stop and remove some files of a generation."""
    for unit in layout.units(layout.in_place(names)):
        processes.systemctl("disable", "--now", f"{unit}.service")
        if unit == PROXY:  # its rules would shadow those of whatever replaces it
            with suppress(FormulaError):
                run.program([os.path.join(layout.manifest(texts).get("directory", ""), PROXY), "--cleanup"], account=run.ROOT)
        if unit == FLANNEL and flannel.of(texts):
            flannel.withdraw()
    if f"{ROUTER}.service" in names and kube_router.of(texts):  # its guard has stopped, too
        kube_router.withdraw()
    # The formula's own containerd keeps its configuration, unless that may have the passwords of registries.
    has_passwords = any(name.endswith("@hosts.toml") for name in texts) or PASSWORD.search(
        texts.get(node_schema.RUNTIME_CONFIG, "")
    )
    is_kept = not layout.manifest(texts).get("adopts_runtime") and not has_passwords
    for name in names:
        if not node_schema.is_runtime_file(name):
            files.remove(layout.place(name))
        elif name != node_schema.RUNTIME_CONFIG or not is_kept:
            containerd.restore_originals([name])
    if f"{KUBELET}.service" in names:
        processes.systemctl("daemon-reload")


def _tidy(texts: Mapping[str, str], keep: Mapping[str, int]) -> None:
    store.forget_failures(HOME)
    pulls.forget()
    store.prune(HOME, keep["generations"])
    binaries.remove(_stale_releases(layout.manifest(texts), texts, keep["releases"]))


def _stale_releases(manifest: Mapping[str, str], live: Mapping[str, str], keep: int) -> list[str]:
    directory = manifest["directory"].removesuffix(f"/{manifest['release']}/bin")
    declared = layout.manifest(live).get("release", "")
    kubelets = binaries.stale({"directory": directory, "declared": declared, "homes": [], "keep": keep})
    networks = []
    for program in (FLANNEL, ROUTER):
        declared = os.path.basename(_of_network(live).get(program, "").removesuffix("/bin"))
        networks += binaries.stale({"directory": f"{directory}/{program}", "declared": declared, "homes": [], "keep": keep})
    return [*kubelets, *networks, *containerd.stale_releases(directory, live, keep)]
