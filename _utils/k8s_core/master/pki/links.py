"""
Links a cluster's host directories into the ``root_dir`` of Salt's file_tree pillar, if they are stored elsewhere.

With these links, one ``ext_pillar`` entry serves all clusters of a master, and each minion gets the files of only one cluster.
"""

import functools
import glob
import os
from collections.abc import Callable, Iterable, Iterator

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Pki
from k8s_core.system.pki import tree


def other_cluster(pki: Pki, minion: str) -> str:
    """Return the directory from which another cluster hands files to a minion; "" if there is none."""
    own = os.path.join(pki["directory"], tree.HOSTS, minion)
    served = os.path.join(pki["file_tree"] or pki["directory"], tree.HOSTS, minion)
    if not tree.is_foreign(pki["directory"], minion) and _is_same(served, own):
        return ""
    paths = filter(os.path.isfile, glob.iglob(f"{glob.escape(served)}/*/*"))
    return next((os.path.realpath(os.path.dirname(path)) for path in paths), "")


def refuse_foreign(pki: Pki, minions: Iterable[str]) -> None:
    """Raise FormulaError if one of these minions belongs to another cluster."""
    for minion in minions:
        if directory := other_cluster(pki, minion):
            raise FormulaError(
                f"{minion} belongs to another cluster: its files are in {directory}. Remove it from that cluster and roll it "
                "out, or remove that directory if the cluster is gone."
            )


def lacking(pki: Pki, shares: Iterable[str]) -> Iterator[tuple[str, Callable[[], None]]]:
    """
    Yield each missing or wrong link to a host directory, with a function that fixes it.

    Raises FormulaError if a minion belongs to another cluster.
    """
    hosts = os.path.join(pki["directory"], tree.HOSTS)
    minions = sorted({share.split("/")[-2] for share in shares if os.path.dirname(os.path.dirname(share)) == hosts})
    refuse_foreign(pki, minions)
    for minion in minions:
        own, link = os.path.join(hosts, minion), os.path.join(pki["file_tree"] or pki["directory"], tree.HOSTS, minion)
        if tree.is_foreign(pki["directory"], minion):  # a leftover link of a cluster that the minion has left
            yield own, functools.partial(os.unlink, own)
        if not _is_same(link, own):
            yield link, functools.partial(_link, link, own)


def _is_same(first: str, second: str) -> bool:
    return first == second or os.path.realpath(first) == os.path.realpath(second)


def _link(link: str, own: str) -> None:
    """Point ``link`` to ``own``. Raises OSError if ``link`` is a directory with files, since those may be the operator's."""
    os.makedirs(os.path.dirname(link), mode=0o700, exist_ok=True)
    if os.path.islink(link):
        os.unlink(link)
    for directory, _, _ in os.walk(link, topdown=False):
        os.rmdir(directory)
    os.symlink(own, link)
