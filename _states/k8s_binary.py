"""These states download, verify, link and remove released binaries."""

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import suppress
from k8s_core.machine.generation import binaries
from k8s_core.model.config.derive import pins
from k8s_core.model.config.types import Download, Releases
from k8s_core.system import mirror
from k8s_core.system.loader import JOB, Outcome, state


@state()
def reachable(name: str, rows: list[Download]) -> Outcome:
    """
    Check that a mirror responds if one of its files is missing, and that the formula supports the release. This reports each
    error once, not for each file.

    name
        The pillar key of the mirror; only for display.
    rows
        The entries of the configuration's ``downloads`` that come from it.

    The mirror is not contacted if all files are in place, or in test mode.

    .. code-block:: yaml

        The mirror of kubernetes_controller:binaries:mirror responds:
          k8s_binary.reachable:
            - name: kubernetes_controller:binaries:mirror
            - rows: [{name: kubectl, source: https://dl.k8s.io/…}]
    """
    wanted, rows = None, [_held(row) for row in rows]
    with suppress(CommandExecutionError):  # the state of each download reports it
        wanted = next((entry for entry in rows if binaries.missing(entry, not JOB.test) and not mirror.at_hand(entry)), None)
    if wanted is None:
        return {"comment": f"{name}: nothing to download."}
    if error := wanted["unsupported"] or not JOB.test and mirror.unreachable(wanted):
        return {"result": False, "comment": error}
    return {"comment": f"{name}: not asked in test mode." if JOB.test else f"{name} responds."}


@state()
def installed(name: str, row: Download) -> Outcome:
    """
    Ensure that the files of one download are in place, and match the pillar's pin, or else the published checksum and the pin
    that the master has recorded.

    name
        The file in the directory; only for display.
    row
        An entry of the configuration's ``downloads`` (see ``binaries.install``).

    Nothing is downloaded if the files are in place. A test run fetches only the checksum. Files that only root can read, for
    example because of a umask, are made readable again.

    The state fails if a regular file is where ``linked`` will later put a link. It also fails if another account could replace
    the files in their directory, unless that directory can be given to root.

    .. code-block:: yaml

        kubectl 1.37.2 is installed:
          k8s_binary.installed:
            - name: /opt/kubernetes/1.37.2/bin/kubectl
            - row: {name: kubectl, directory: /opt/kubernetes/1.37.2/bin, source: https://dl.k8s.io/…}
    """
    outcome = _install(_held(row))
    return {**outcome, "installed": pins.installed(row, binaries.fetched(row))}  # from which the master records the pin


def _held(row: Download) -> Download:
    return pins.held(row, pins.of_pillar(JOB.pillar))


def _install(row: Download) -> Outcome:
    if conflict := binaries.link_conflict(row) or binaries.untrusted(row):
        return {"result": False, "comment": conflict}
    reasons, permissions = binaries.missing(row, not JOB.test), binaries.wrong_permissions(row)
    if not reasons and not permissions:
        return {"comment": f"{row['directory']} has what {row['source']} published."}
    if reasons and (refused := mirror.untrusted(row)):
        return {"result": False, "comment": refused}
    changes = permissions | {file: {"old": reason, "new": row["source"]} for file, reason in reasons.items()}
    if JOB.test:
        if reasons and not row["checksum"]:
            mirror.published(row)  # it fails if the mirror has no such release
        message = f"{row['source']} would be fetched." if reasons else f"{', '.join(permissions)} would be corrected."
        return {"changes": changes, "comment": message}
    binaries.fix_permissions(row)
    if not reasons:
        return {"changes": changes, "comment": f"{', '.join(permissions)}: accessible to all users, and writable only by root."}
    binaries.install(row)
    return {"changes": changes, "comment": f"{row['source']} was fetched and its checksum is right."}


@state()
def linked(name: str, row: Download) -> Outcome:
    """
    Ensure that the links to the tools point to the declared release as soon as it runs on this controller.

    name
        The directory of the release; only for display.
    row
        An entry of the configuration's ``downloads`` (see ``binaries.links`` and ``binaries.awaited``).

    A release that was refused, rolled back, or in ``rollout:mode: manual`` not promoted, leaves the links as they are.

    .. code-block:: yaml

        kubectl 1.37.2 is what people get:
          k8s_binary.linked:
            - name: /opt/kubernetes/1.37.2/bin
            - row: {links: {/usr/local/bin/kubectl: /opt/kubernetes/1.37.2/bin/kubectl}, runs: null, adopt: false}
    """
    if not (moved := binaries.links(row)):
        return {"comment": f"{', '.join(row['links'])}: as declared."}
    # In test mode the component, which comes first in a whole run, is still the old one.
    if (awaited := binaries.awaited(row)) and not (JOB.test and row["mode"] == "automatic"):
        return {"comment": awaited}
    changes = {link: {"old": present, "new": row["links"][link]} for link, present in moved.items()}
    if JOB.test:
        return {"changes": changes, "comment": f"{', '.join(moved)} would be linked."}
    binaries.link(row)
    return {"changes": changes, "comment": f"{', '.join(moved)} {'was' if len(moved) == 1 else 'were'} linked."}


@state()
def unlinked(name: str, rows: list[Download]) -> Outcome:
    """
    Remove the links to the formula's releases, and put back the files that an adoption moved aside for those links.

    name
        The ID of the state; not used.
    rows
        The configuration's ``downloads``.

    .. code-block:: yaml

        The former installer's programs are back in place:
          k8s_binary.unlinked:
            - rows: {{ cfg.downloads | json }}
    """
    if not (paths := [path for row in rows for path in binaries.adopted_links(row)]):
        return {"comment": "No link leads to the formula's releases."}
    for path in () if JOB.test else paths:
        binaries.unlink(path)
    return _removal(paths)


@state()
def pruned(name: str, row: Releases) -> Outcome:
    """
    Remove the oldest releases beyond the number that the pillar keeps, and the remains of killed downloads.

    name
        The directory of the releases; only for display.
    row
        An entry of the configuration's ``releases`` (see ``binaries.stale``). Releases that run or that a rollback needs stay.

    .. code-block:: yaml

        No more releases of Kubernetes are kept than declared:
          k8s_binary.pruned:
            - name: /opt/kubernetes
            - row: {directory: /opt/kubernetes, declared: 1.37.2, homes: [/var/lib/kubernetes], keep: 3}
    """
    if not (paths := binaries.stale(row)):
        return {"comment": f"{name} has no release to remove."}
    if not JOB.test:
        binaries.remove(paths)
    return _removal(paths)


@state()
def removed(name: str, rows: list[Download]) -> Outcome:
    """
    Ensure that all releases that the formula fetched are removed from this controller, with the links to them.

    name
        The ID of the state; not used.
    rows
        The configuration's ``downloads``.

    .. code-block:: yaml

        No release is left:
          k8s_binary.removed:
            - rows: {{ cfg.downloads | json }}
    """
    if not (paths := binaries.traces(rows)):
        return {"comment": "Nothing that the formula fetched is here."}
    if not JOB.test:
        binaries.uninstall(rows)
    return _removal(paths)


def _removal(paths: list[str]) -> Outcome:
    return {"changes": {"removed": paths}, "comment": ", ".join(paths) + (" would be removed." if JOB.test else ": removed.")}
