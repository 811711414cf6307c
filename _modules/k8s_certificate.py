"""This module reports when a controller's certificates expire."""

import datetime
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions
from k8s_core.model.pki import pem
from k8s_core.system import pillar
from k8s_core.system.loader import JOB
from k8s_core.system.pki import expiry as certificates


def expiry(within_days: float | None = None, short_lived: bool = False) -> dict[str, Any]:
    """
    Return the expiry of the certificates that this controller's components use, as {component: {file: details}}. The details are
    ``days`` (remaining), ``until`` and ``subject``. Each is None if the certificate cannot be read.

    within_days
        List only certificates that expire within this many days (default: all).
    short_lived
        True: ``within_days`` matches a short-lived certificate only in the last sixth of its lifetime, because renewal starts in
        the last third (default False).

    CLI Example:

    .. code-block:: bash

        salt 'controller-*' k8s_certificate.expiry
        salt 'controller-*' k8s_certificate.expiry within_days=30
    """
    return certificates.expiry(pillar.valid(JOB, fresh=True)["components"], within_days, short_lived)


# Aliases that keep callers of release 0.1.0 working.


def describe(text: str) -> str:
    """Deprecated. Return subject, serial number and expiry date of the first certificate in ``text`` (PEM)."""
    return pem.describe(text)


def is_file(text: str) -> bool:
    """Deprecated. Tell whether ``text`` is the content of a PEM certificate file."""
    return pem.is_file(text)


def fingerprint(text: str) -> str:
    """Deprecated. Return the SHA-256 fingerprint of the first certificate in ``text`` (PEM)."""
    return functions.fingerprint(text)


def ends(directory: str, within_days: float | None = None) -> dict[str, str]:
    """
    Deprecated. Return the days left of the certificates in ``directory`` that expire ``within_days`` (default: all), by file.
    """
    return functions.certificate_ends(directory, within_days)


def problems(
    certificate: str,
    key: str | None = None,
    authority: str | None = None,
    usage: str | None = None,
    sans: list[str] | None = None,
    now: datetime.datetime | None = None,
) -> list[str]:
    """
    Deprecated. Return what is wrong with ``certificate`` (PEM) at the time ``now``. If given, it must match ``key``, be signed by
    ``authority`` (both PEM), allow ``usage`` (serverAuth or clientAuth) and cover the names ``sans``.
    """
    return pem.problems(certificate, key, authority, usage, sans, now)


def key_problem(text: str) -> str | None:
    """Deprecated. Return why ``text`` is not an unencrypted PEM private key, or None."""
    return pem.key_problem(text)


def public_keys(text: str) -> list[str]:
    """Deprecated. Return the SHA-256 of the public key of each key and certificate in ``text`` (PEM)."""
    return pem.public_keys(text)


def authorities(text: str) -> list[str]:
    """Deprecated. Return a SHA-256 of subject and public key for each certificate in ``text`` (PEM)."""
    return pem.authorities(text)


def fitting(text: str, key: str) -> str:
    """Deprecated. Return the certificate in ``text`` that matches the private ``key`` (both PEM), or all if none does."""
    return pem.fitting(text, key)


def signed_by(certificate: str, texts: list[str]) -> str | None:
    """Deprecated. Return the CA among ``texts`` that signed ``certificate`` (all PEM), as ``authorities`` names it, or None."""
    return pem.signed_by(certificate, texts)
