"""This module describes the certificates as a deploy has issued them, so that other commands renew them and change nothing."""

import os
from typing import get_args

from cryptography import x509
from cryptography.x509.oid import NameOID

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.config.sections import Usage
from k8s_core.model.config.types import Certificate, Pki
from k8s_core.model.pki import pem
from k8s_core.system.pki import issue


def as_issued(pki: Pki) -> Pki:
    """Return the declaration with the names and uses that the present certificates have. No certificate is withdrawn with it."""
    return {**pki, "certificates": [_as_issued(row) for row in pki["certificates"]], "keeps_certificates": True}


def only_issued(pki: Pki) -> Pki:
    """Return ``as_issued`` without the files that do not exist yet, for a declaration that may have pending edits."""
    return {
        **as_issued({**pki, "certificates": [row for row in pki["certificates"] if os.path.exists(row["path"])]}),
        "deliveries": [row for row in pki["deliveries"] if os.path.exists(row["target"])],
        "encryption_keys": [name for name in pki["encryption_keys"] if os.path.exists(f"{pki['directory']}/shared/{name}")],
    }


def _as_issued(row: Certificate) -> Certificate:
    if not os.path.exists(row["path"]):
        return row
    with suppress(FormulaError, OSError, ValueError):  # issuing reports a file that cannot be read
        present = issue.read_certificate(row["path"])
        (name,) = present.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        groups = present.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
        usages = {*pem.extension(present, x509.ExtendedKeyUsage)}
        sans = pem.valid_for(issue.pem_of(present))
        return {
            **row,
            "common_name": str(name.value),
            "organization": str(groups[0].value) if groups else "",
            "sans": row["sans"] if {*sans} == {*row["sans"]} else sans,
            "usage": [usage for usage in get_args(Usage) if pem.USAGES[usage] in usages] or row["usage"],
        }
    return row
