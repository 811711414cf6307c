"""This module tells from the PKI directory whether the cluster was adopted."""

import glob
import os

from k8s_core.model.config.types import Pki

ARCHIVE = "adopted"  # in pki:directory
# This file is written before the first backup, so that a master that is restored from any backup knows of the adoption.
MARK = f"{ARCHIVE}/README"


def was_adopted(pki: Pki) -> bool:
    """Tell whether the cluster is from another installer. The adoption may be unfinished."""
    return os.path.exists(f"{pki['directory']}/{MARK}") or is_archived(pki)


def is_archived(pki: Pki) -> bool:
    """Tell whether the master has archived the former installer's manifests or units of any controller."""
    return bool(glob.glob(f"{glob.escape(pki['directory'])}/{ARCHIVE}/*/"))
