"""
Links by which Salt finds what minions get, if a cluster has its files in another directory than file_tree's root_dir.

So one entry of ``ext_pillar`` is enough for all clusters of a master, and each minion has the files of one.
"""

import functools
import glob
import os
import shutil
from collections.abc import Callable, Iterable, Iterator

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Pki


def lacking(pki: Pki, shares: Iterable[str]) -> Iterator[tuple[str, Callable[[], None]]]:
    """Yield each missing link to a share with its action. Raises FormulaError for a minion of another cluster."""
    hosts = os.path.join(pki["directory"], "hosts")
    for own in sorted({os.path.dirname(share) for share in shares}):
        if not pki["file_tree"] or os.path.dirname(own) != hosts:
            continue
        link = os.path.join(pki["file_tree"], "hosts", os.path.basename(own))
        if os.path.realpath(link) == os.path.realpath(own):
            continue
        if foreign := [os.path.realpath(path) for path in glob.glob(f"{glob.escape(link)}/*/*") if os.path.isfile(path)]:
            raise FormulaError(
                f"{os.path.basename(own)} belongs to another cluster: its files are in {os.path.dirname(foreign[0])}. Remove "
                "it from that cluster and roll it out, or remove that directory if the cluster is gone."
            )
        yield link, functools.partial(_link, link, own)


def _link(link: str, own: str) -> None:
    """Let ``link`` lead to ``own``. What is there has no files."""
    os.makedirs(os.path.dirname(link), mode=0o700, exist_ok=True)
    if os.path.islink(link):
        os.unlink(link)
    elif os.path.isdir(link):
        shutil.rmtree(link)
    os.symlink(own, link)
