"""Determines which keys a compromised machine had, and which clients lose access when they are replaced without overlap."""

import glob
import os
import shlex
from collections.abc import Collection, Mapping, Sequence

from k8s_core.master.pki import rotation, shares
from k8s_core.model.config.derive import runtime
from k8s_core.model.config.types import Config, Pki
from k8s_core.model.etcd import bootstrap
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.formats import shell
from k8s_core.model.keys import configuration, succession
from k8s_core.model.runs.request import Request, command
from k8s_core.model.util import messages
from k8s_core.system import files
from k8s_core.system.pki import key_history, tree
from k8s_core.system.pki.fingerprints import keys_in

# Who loses access when each CA or key is replaced, and how to restore that access.
ENDS = {
    "kubernetes": "kubeconfigs and kubelets that trust the former kubernetes CA or have a certificate of it, until you "
    "distribute `admin/kubernetes-ca.crt` and new certificates; and pods that call the API server, until you restart them",
    "signer": "kubelets and users with a certificate that the cluster signed: each kubelet has to join again",
    "etcd": "other clients of etcd, such as your own backups",
    "front-proxy": "aggregated API servers, until they have read the new CA (a minute)",
    rotation.SERVICE_ACCOUNT: "every service account token: restart all pods that call the API server",
}
WORKER_CAS = ("kubernetes", "signer")
LOGINS = (
    "logins that were stored there, such as `backups:remotes`, `.netrc` for a mirror, and those of a KMS plugin. "
    "Revoke them where they were issued."
)


def refusal(minion: str, controllers: Mapping[str, str], mark: Mark, known: bool, evicted: Collection[str] = ()) -> str:
    """
    Return why a machine cannot be evicted now, or "".

    ``known`` tells whether the master ever handed anything to it. ``evicted`` are the machines whose eviction is unfinished.
    """
    if minion in controllers:
        return (
            f"kubernetes_controller:controllers:{minion} is declared. Remove it from the pillar first, so that it gets no "
            "new key, then run this again."
        )
    previous = mark.get("nodes") or {}
    if not known and minion not in previous:
        return (
            f"This master never had a controller {minion!r} (the last rollout had {', '.join(previous) or 'none'}), and has no "
            "files of such a worker. Correct the name. If you deleted the worker's files: docs/eviction.md, 'Evict a worker'."
        )
    return other_controllers(mark, controllers, [minion, *evicted])


def had(pki: Pki, minion: str) -> tuple[bool, list[str]]:
    """
    Return whether the master ever gave files to a minion, and the names of the CAs and keys in use that the minion had.

    A machine that had a CA's certificate also had certificates and keys that this CA signed. For a worker, these CAs are
    ``kubernetes`` and ``signer``. A former CA or key is in use until its rotation has ended. If the master's copy of the minion's
    file is missing or unreadable, the minion is assumed to have the current CA or key.
    """
    copies, steps = _handed(pki, minion), rotation.signing(pki["directory"])
    known = {key for copy in copies for key in keys_in(copy)}  # compare by public key, as a worker's files have other names
    is_worker = bool(copies) and all(copy.split("/")[-2] == shares.KEY for copy in copies)
    names = []
    for name in rotation.managed(pki):
        paths = rotation.paths_of(pki["directory"], name)
        in_use = [paths["public"], paths["former"], paths["next_public"]]
        in_use += rotation.halves(pki, name) if steps.get(name) == "drop" else []  # controllers may not have dropped it yet
        if is_worker:
            handed_out, evidence = name in WORKER_CAS, _handed(pki, minion, "client-ca.crt")
        else:
            handed_out = any(paths["public"] in row["sources"] for row in pki["deliveries"])
            evidence = _handed(pki, minion, os.path.basename(paths["public"]))
        unproven = handed_out and not (evidence and all(map(keys_in, [paths["public"], *evidence])))
        if unproven or known & {key for path in in_use for key in keys_in(path)}:
            names.append(name)
    return bool(copies), names


def was_controller(pki: Pki, minion: str) -> bool:
    """Tell whether the master ever gave a minion the files of a controller."""
    return any(path.split("/")[-2] == pki["pillar"] for path in _handed(pki, minion))


def unreached(cfg: Config, request: Request, minion: str, is_controller: bool) -> str:
    """Say which keys are still on a machine that was removed without being reached, and how to delete or replace them."""
    target, names = shell.target(minion), had(cfg["pki"], minion)[1]
    if is_controller:
        authorities = [name for name in names if name not in ("signer", rotation.SERVICE_ACCOUNT)]
        shared = {"signer": "the key of the CA signer", rotation.SERVICE_ACCOUNT: "the service-account key"}
        held = [f"certificates of the CAs {', '.join(authorities)} with their keys"] if authorities else []
        held += [*(text for name, text in shared.items() if name in names), *_in_use(cfg, encryption_keys(cfg, minion))]
        held.append("its copies of etcd's data")
        uninstall = f"salt {target} state.apply kubernetes_controller.clean"
    else:
        held = ["the certificates and keys of its kubelet, which would register again"]
        uninstall = f"salt {target} k8s_node.uninstall"
    lines = [
        f"{minion} cannot be reached, and is removed without being uninstalled. It still has {'; '.join(held)}.",
        f"  If it comes back, delete them: {uninstall}",
        "  Unless you can erase its disk, replace the keys. That interrupts the API; without confirm=True it is a preview:",
        f"    {command(request, 'evict', minion, confirm=True)}",
        "  Then replace these yourself:",
        *(f"  - {item}" for item in by_hand(cfg, minion, has_node=False)),
    ]
    return "\n".join(lines)


def by_hand(cfg: Config, minion: str, has_node: bool = True) -> list[str]:
    """Return instructions for each secret of a machine that an eviction does not replace."""
    pki = cfg["pki"]
    brought = [name for name, row in pki["authorities"].items() if not row["managed"]]
    if not pki["service_account"]["managed"]:
        brought.append(rotation.SERVICE_ACCOUNT)
    keys = encryption_keys(cfg, minion)
    items = []
    if brought:
        items.append(f"{', '.join(brought)}: not managed by this master. First replace it, and everything that it signed.")
    if task := succession.own_task(cfg, keys):
        items.append(
            f"{', '.join(_in_use(cfg, keys))}: what etcd stores is encrypted with it, and the eviction stays unfinished until it "
            f"is replaced. {task} Then run `salt-run k8s_rollout.rotate_encryption`."
        )
    if has_node and any(path.split("/")[-2] == shares.KEY for path in _handed(pki, minion)):
        name = next(iter(shares.former_names(pki, minion)), minion)
        items.append(
            f"tokens of its pods, and Secrets that they use. `kubectl delete node {shlex.quote(name)}` invalidates the tokens."
        )
    if any(runtime.references(settings) for settings in (cfg["worker"], *cfg["pools"].values())):
        items.append("the passwords of registries and of the proxy. Change them there and in the pillar, and roll out.")
    return [*items, LOGINS]


def encryption_keys(cfg: Config, minion: str) -> list[str]:
    """
    Return the names of the encryption keys that a machine had, as ``model.keys.succession`` names them.

    A KMS leaves no file. It counts while the machine is a controller or has a CA that is in use, and once that is on record.
    """
    pki, declared = cfg["pki"], succession.names(configuration.flat(cfg["encryption"]))
    recorded = [name for name, minions in key_history.read(pki["directory"]).exposed.items() if minion in minions]
    names = [name for name in dict.fromkeys([*declared, *key_history.generated(pki)]) if _handed(pki, minion, name)]
    providers = [name for name in declared if name.startswith(succession.KMS)]
    is_member = minion in bootstrap.controllers(bootstrap.parsed(files.text(os.path.join(pki["directory"], bootstrap.FILE))))
    if providers and (is_member or (was_controller(pki, minion) and had(pki, minion)[1])):
        names += providers
    return sorted({*names, *recorded})


def rotated(cfg: Config, keys: Collection[str]) -> list[str]:
    """Return those of a machine's encryption keys that an eviction replaces by itself."""
    return [] if succession.own_task(cfg, keys) else _in_use(cfg, keys)


def former_holders(pki: Pki, name: str) -> list[str]:
    """Return the minions whose archived files have an encryption key."""
    file = glob.escape(pki["files"].get(name, name))
    paths = glob.glob(f"{glob.escape(pki['directory'])}/kept/*/hosts/*/{glob.escape(pki['pillar'])}/{file}")
    return sorted({minion for path in paths if not tree.is_foreign(pki["directory"], minion := path.split("/")[-3])})


def _in_use(cfg: Config, keys: Collection[str]) -> list[str]:
    return [name for name in succession.writers(configuration.flat(cfg["encryption"])) if name in keys]


def changed_controllers(mark: Mark, controllers: Mapping[str, str], leaving: Collection[str] = ()) -> list[str]:
    """Return the controllers that were added, removed or given a new address since the last rollout, except ``leaving``."""
    previous = mark.get("nodes") or {}
    changed = [minion for minion in dict.fromkeys([*controllers, *previous]) if previous.get(minion) != controllers.get(minion)]
    return [controller for controller in changed if controller not in leaving] if previous else []


def other_controllers(mark: Mark, controllers: Mapping[str, str], leaving: Collection[str] = ()) -> str:
    """Return why no key can be replaced while the declared controllers differ from those of the last rollout, or ""."""
    if not (differing := changed_controllers(mark, controllers, leaving)):
        return ""
    return (
        f"kubernetes_controller:controllers has an unfinished change ({', '.join(differing)}). Keys cannot be "
        "replaced in the same run. Finish or revert that change first. Next: `salt-run k8s_rollout.deploy`"
    )


def ends(names: list[str], controllers: list[str], workers: Sequence[str] = ()) -> str:
    """Describe the consequences of a replacement without overlap. ``workers`` use one of the CAs, and are not minions."""
    lines = [
        f"{', '.join(names)}: {', '.join(controllers)} pass a rehearsal with new keys, stop together, and start with them. "
        "The API is down for about half a minute. From then on these are refused:",
        *(f"- {ENDS[name]}" for name in names),
    ]
    if workers:
        lines.append(
            f"- kubelets of workers that this master does not manage: {messages.some(workers, 20)}. This run ends by listing the "
            "commands that update them"
        )
    return "\n".join(lines)


def question(
    minion: str, names: list[str], controllers: list[str], more: list[str], workers: Sequence[str] = (), keys: Sequence[str] = ()
) -> str:
    """Return the text that the operator has to confirm before a machine is evicted."""
    lines = [
        f"{minion}: its Salt key is rejected, its files on this master are removed, its member leaves etcd if it has one, and "
        "these keys are replaced."
    ]
    lines += [ends(names, controllers, workers)] if names else ["No CA or service-account key that it had is in use any more."]
    if keys:
        lines.append(
            f"{', '.join(keys)}: a new key takes its place, and the stored objects are rewritten. For that, the API servers "
            "restart three more times, one by one. The pillar needs no edit."
        )
    lines += ["It also had these, which you have to replace yourself:", *(f"- {item}" for item in more)] if more else []
    return "\n".join(lines)


def _handed(pki: Pki, minion: str, name: str = "*") -> list[str]:
    """Return the paths of a file in a minion's host directory and in its archived versions. ``pki:files`` may rename it."""
    root, named = glob.escape(pki["directory"]), glob.escape(pki["files"].get(name, name)) if name != "*" else name
    places = ("", "kept/*/") if minion in tree.machines(pki["directory"]) else ("kept/*/",)
    return [path for place in places for path in glob.glob(f"{root}/{place}hosts/{glob.escape(minion)}/*/{named}")]
