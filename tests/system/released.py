"""Give the lab's master a release of the formula in the place of the checkout."""

import contextlib
import shutil
import sys
from pathlib import Path

from kclab import master

sys.path.append(str(Path(__file__).parents[1] / "contract"))
import interface  # noqa: E402

UNPACKED = "/srv/release"


def link(lab, release):
    directory = lab.master.root / UNPACKED[1:]
    directory.mkdir()
    interface.export(release["commit"], directory)
    for part in master.FORMULA_PARTS:
        path = lab.master.root / master.FORMULA[1:] / part
        path.unlink(missing_ok=True)
        if (directory / part).is_dir():
            path.symlink_to(f"{UNPACKED}/{part}")


@contextlib.contextmanager
def formula(lab, version):
    """Run the block with a release, and then update the master to the checkout."""
    shutil.rmtree(lab.master.root / "var/cache/salt/master/extmods", ignore_errors=True)
    link(lab, interface.releases()[version])
    try:
        yield
    finally:
        master.link_formula(lab.master)
        shutil.rmtree(lab.master.root / UNPACKED[1:])
