"""Predicts which files the master would create or replace for the controllers, so that a dry run can tell them."""

from typing import TypedDict

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.master.pki import material
from k8s_core.model.config.types import Pki
from k8s_core.model.pki import pem
from k8s_core.system.pki import issue


class Coming(TypedDict):
    """Describes a file that the master would create or replace."""

    sans: list[str]  # the certificate's DNS:… and IP:… names; [] if they are unknown, or there are none
    key: str  # SHA-256 of the public key if a withdrawn pair is reused; else ""


def coming(pki: Pki, force: bool = False) -> dict[str, dict[str, Coming]]:
    """
    Describe the files that the master would create or replace, by minion and file name. The result has no secrets.

    The result is empty if the master's files have an error, which ``k8s_pki.managed`` reports.
    """
    try:
        due = {path: change.done for path, change in material.differences(pki, force=force).items() if change.done != "removed"}
    except (FormulaError, OSError, ValueError) as exc:
        log_ignored(exc)
        return {}
    by_minion: dict[str, dict[str, Coming]] = {}
    for row in pki["certificates"]:
        pair = (row["path"], row["key"])
        if row["minion"] and due.keys() & {*pair}:  # a certificate and its key are judged together
            former = material.former(pki, row) if due.get(row["path"]) == "reused" else None
            fingerprint = pem.public_keys(issue.read_text(former["path"]))[0] if former else ""
            expected: Coming = {"sans": issue.names(row), "key": fingerprint}
            by_minion.setdefault(row["minion"], {}).update({path.rpartition("/")[2]: expected for path in pair})
    for delivery in pki["deliveries"]:
        if delivery["minion"] and delivery["target"] in due:
            by_minion.setdefault(delivery["minion"], {})[delivery["name"]] = {"sans": [], "key": ""}
    return by_minion
