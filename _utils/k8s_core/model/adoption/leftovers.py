"""
This module assesses leftovers: the certificates and kubeconfigs that a former installer has left on a controller.

A compromised controller could report any certificate. So each certificate gets an ``identity``, which lists everything that a
renewed certificate would be valid for, and the master signs only identities that the operator has been shown.
"""

import datetime
import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cryptography import x509

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.inspection import Leftover
from k8s_core.model.config.sections import Usage
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import grouping

Authorities = Mapping[str, Sequence[str]]  # by name: the certificate of the CA that signs, then those that it has replaced
USAGES: tuple[Usage, ...] = ("clientAuth", "serverAuth")
COMPONENT = "leftovers"  # in the place of a component's name, in the status and in metrics


@dataclass(frozen=True)
class LeftoverVerdict:
    """Describes a leftover that depends on one of the cluster's CAs, and whether it needs a renewal."""

    controller: str
    file: Leftover
    authority: str
    certificate: x509.Certificate | None  # None if the file only has CAs to trust
    identity: str
    bundle: str  # the CAs that the file should trust; "" if it trusts exactly those already
    defect: str  # why it needs a renewal whatever its date; "" for none
    can_last_longer: bool  # its CA expires later than the certificate, so a renewal would extend its life

    @property
    def path(self) -> str:
        return self.file["path"]

    @property
    def until(self) -> str:
        return f"{self.certificate.not_valid_after_utc:%Y-%m-%d}" if self.certificate else ""

    def days_left(self, now: float) -> float:
        ending = self.certificate.not_valid_after_utc.timestamp() if self.certificate else float("inf")
        return (ending - now) / datetime.timedelta(days=1).total_seconds()

    def reason(self, within_days: float, now: float) -> str:
        """Return why the leftover is due for renewal; "" if it is not."""
        if self.defect or self.days_left(now) >= within_days or not self.can_last_longer:
            return self.defect
        verb = "expired" if self.days_left(now) < 0 else "expires"
        return f"{verb} on {self.until}"


def judge(controller: str, files: Iterable[Leftover], authorities: Authorities) -> list[LeftoverVerdict]:
    """Return a verdict on each leftover that a controller reports. Malformed entries and files of unrelated CAs are skipped."""
    verdicts = {}
    for file in files:
        with suppress(FormulaError, KeyError, TypeError, AttributeError):
            is_sound = file["path"].isprintable() and all(map(str.isdecimal, file["holders"].keys()))
            if is_sound and (verdict := _judge(controller, file, authorities)):
                verdicts[verdict.path] = verdict
    return [*verdicts.values()]


def _judge(controller: str, file: Leftover, authorities: Authorities) -> LeftoverVerdict | None:
    # One CA may have served for everything, until a rotation gave each purpose its own.
    names = sorted(authorities, key=lambda name: (name == "kubernetes" or name not in file["path"], name != "kubernetes"))
    owners = {key: name for name in reversed(names) for ca in authorities[name] for key in pem.authorities(ca)}
    trusted = {ca: owners.get(pem.authorities(ca)[0], "") for ca in keys.certificates(file["authorities"])}
    wanted = keys.certificates("".join(authorities[name][0] if name else ca for ca, name in trusted.items()))
    bundle = "".join(wanted) if {*wanted} != {*trusted} else ""
    defect = "trusts a former CA" if bundle else ""
    if not file["certificate"]:
        name = next(filter(None, trusted.values()), "")
        return LeftoverVerdict(controller, file, name, None, "", bundle, defect, False) if name else None
    leaf = pem.certificates(file["certificate"])[0]
    issuers = ((name, ca) for name in names for ca in authorities[name] if pem.signed(leaf, pem.certificates(ca)[0]))
    name, issuer = next(issuers, ("", ""))
    if not name or contents.is_authority(leaf) or not usages(leaf):
        return None
    if issuer != authorities[name][0]:
        defect = "was issued by a former CA"
    elif not file["has_key"]:
        defect = "does not fit its key"
    purposes = [f"{name} CA", *usages(leaf), *(str(san.value) for san in alternative_names(leaf))]
    identity = ascii(f"{leaf.subject.rfc4514_string()} ({', '.join(purposes)})")[1:-1]
    can_last_longer = leaf.not_valid_after_utc < pem.certificates(issuer)[0].not_valid_after_utc
    return LeftoverVerdict(controller, file, name, leaf, identity, bundle, defect, can_last_longer)


def usages(certificate: x509.Certificate) -> list[Usage]:
    """Return the extended key usages of a certificate. A certificate without that extension allows all of them."""
    allowed = pem.extension(certificate, x509.ExtendedKeyUsage)
    return [usage for usage in USAGES if not allowed or pem.USAGES[usage] in allowed]


def alternative_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    """Return the DNS names and IP addresses of a certificate, which a renewal keeps."""
    sans = pem.extension(certificate, x509.SubjectAlternativeName)
    return [san for san in sans if isinstance(san, (x509.DNSName, x509.IPAddress))]


def token(verdicts: Iterable[LeftoverVerdict]) -> str:
    """
    Return the token with which the operator confirms exactly these identities.

    The token begins with a letter, so that Salt never parses it as a number.
    """
    rows = sorted((verdict.controller, verdict.path, verdict.identity) for verdict in verdicts if verdict.certificate)
    return "k" + hashlib.sha256(json.dumps(rows).encode()).hexdigest()[:32]


def listing(verdicts: Iterable[LeftoverVerdict]) -> list[str]:
    """Return a line for each path and identity of a certificate, with the controllers that have it."""
    groups = grouping.by_key(((verdict.path, verdict.identity), verdict) for verdict in verdicts if verdict.certificate)
    return [
        f"  * {path} on {', '.join(own.controller for own in group)}, until {min(own.until for own in group)}: {identity}"
        for (path, identity), group in sorted(groups.items())
    ]
