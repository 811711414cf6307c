"""This module finds declared paths inside a directory whose content the formula replaces or deletes."""

from collections.abc import Iterator

from k8s_core.model.config import sections
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import Declared
from k8s_core.model.util import paths

DELETED, REPLACED, ARCHIVED = "the formula deletes", "a restore or repair replaces", "the master hands out to minions or archives"
TOLERATED = ("admin:kubeconfig", "pki:file_tree", "rollout:rehearsal:directory")  # released pillars may have these anywhere
# ``consistency.of_directories`` keeps the other places of a controller out of etcd's directories.
ARCHIVES = ("backups:", "pki:", "rollout:record_dir", "worker:")


def errors(cfg: Declared) -> Iterator[str]:
    """Yield an error for each declared directory whose files would be lost."""
    return (sentence for sentence, is_refused in _conflicts(cfg) if is_refused)


def notes(cfg: Declared) -> Iterator[str]:
    """Yield a note for each declared path whose files are at risk, but that ``errors`` does not refuse."""
    return (sentence for sentence, is_refused in _conflicts(cfg) if not is_refused)


def _conflicts(cfg: Declared) -> Iterator[tuple[str, bool]]:
    fates, data = _fates(cfg), _etcd_data(cfg)
    for key, place in (_places(cfg) | data).items():
        for directory, fate in fates.items():
            if paths.holds(directory, place) and not (key in data and fate == REPLACED):
                is_lost = fate == DELETED or (fate == REPLACED and key.startswith(ARCHIVES))
                sentence = f"{PILLAR}:{key}: {place} is in {directory}, whose content {fate}. Name a directory outside of it."
                yield sentence, is_lost and key not in (*TOLERATED, *data)
                break


def _etcd_data(cfg: Declared) -> dict[str, str]:
    etcd = cfg["etcd"]
    places = {"etcd:data_dir": etcd["data_dir"], "etcd:settings:wal-dir": str(etcd["settings"].get("wal-dir") or "").rstrip("/")}
    return {key: place for key, place in places.items() if place and etcd["managed"]}


def _fates(cfg: Declared) -> dict[str, str]:
    """Return what happens to the content of each directory that the formula takes for itself."""
    homes = [*sections.homes(cfg).values(), "/etc/kubernetes/node"]
    deleted = [f"{home}/{name}" for home in homes for name in ("generations", "live", "good")]
    deleted += [f"{cfg['conf_dir']}/endpoint", "/run/kubernetes-rehearsal", "/run/kubernetes-backup"]
    if scratch := cfg["rollout"]["rehearsal"]["directory"]:
        deleted.append(f"{scratch}/kubernetes-rehearsal")
    fates = dict.fromkeys(deleted, DELETED) | dict.fromkeys(_etcd_data(cfg).values(), REPLACED)
    return fates | {f"{root}/hosts": ARCHIVED for root in (cfg["pki"]["directory"], cfg["pki"]["file_tree"]) if root}


def _places(cfg: Declared) -> dict[str, str]:
    """Return the declared paths by their keys, except those of etcd's data."""
    backups, pki, rollout = cfg["backups"], cfg["pki"], cfg["rollout"]
    return {
        "admin:kubeconfig": cfg["admin"]["kubeconfig"],
        "backups:destination": backups["destination"],
        "backups:directory": backups["directory"],
        "backups:sets": backups["sets"],
        "bin_dir": cfg["bin_dir"],
        "etcd:release_dir": cfg["etcd"]["release_dir"],
        "log_dir": cfg["log_dir"],
        "pki:directory": pki["directory"],
        "pki:file_tree": pki["file_tree"],
        "release_dir": cfg["release_dir"],
        "rollout:record_dir": rollout["record_dir"],
        "rollout:rehearsal:directory": rollout["rehearsal"]["directory"],
        "rollout:snapshots:directory": rollout["snapshots"]["directory"],
        "worker:release_dir": cfg["worker"]["release_dir"],
        **{"conf_dir" if key == "apiserver" else f"{key}:conf_dir": home for key, home in sections.homes(cfg).items()},
    }
