"""Find how many days the certificates of a machine or of the master have left."""

import datetime
import glob
import os
from typing import Any, TypedDict

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.config.types import Components
from k8s_core.model.pki import pem
from k8s_core.system import files
from k8s_core.system.pki import kubeconfig

LONGEST = 200  # characters of what a minion says of a certificate
URGENT_DAYS = 30  # before it expires, a certificate is renewed even if the rest of the rollout is refused
DAY = datetime.timedelta(days=1)


class Expiry(TypedDict):
    """When a certificate expires. All fields are None if it cannot be read."""

    days: int | None  # whole days left; -1 or less once it has expired
    until: str | None  # its date
    subject: str | None


def expiry(components: Components, within_days: float | None = None, short_lived: bool = False) -> dict[str, dict[str, Expiry]]:
    """Return ``ends`` for the live generation of each component."""
    by_component = {
        name: ends(os.path.join(component["home"], "live"), within_days, short_lived) for name, component in components.items()
    }
    return {name: by_file for name, by_file in by_component.items() if by_file}


def ends(directory: str, within_days: float | None = None, short_lived: bool = False) -> dict[str, Expiry]:
    """Return when the certificates and kubeconfigs in a directory expire, by file. ``k8s_certificate.expiry`` has the options."""
    by_file: dict[str, Expiry] = {}
    now = datetime.datetime.now(datetime.timezone.utc)
    for path in sorted(glob.glob(os.path.join(directory, "*"))):
        text = files.stored_text(path)
        if "client-certificate-data" in text:
            text = kubeconfig.certificate(text)
        if not pem.is_file(text):
            continue
        try:
            first = min(pem.certificates(text), key=lambda certificate: certificate.not_valid_after_utc)
        except FormulaError as exc:
            log_ignored(exc)
            by_file[os.path.basename(path)] = {"days": None, "until": None, "subject": None}
            continue
        left, limit = (first.not_valid_after_utc - now) / DAY, within_days
        if short_lived and limit is not None:
            limit = min(limit, (first.not_valid_after_utc - first.not_valid_before_utc) / DAY / 6)
        if limit is None or left < limit:
            by_file[os.path.basename(path)] = {
                "days": int(left) if left >= 0 else min(int(left), -1),
                "until": first.not_valid_after_utc.strftime("%Y-%m-%d"),
                "subject": first.subject.rfc4514_string(),
            }
    return by_file


def judged(response: Any) -> dict[str, dict[str, Expiry]]:
    """Return the valid part of a minion's response to ``expiry``."""
    valid: dict[str, dict[str, Expiry]] = {}
    for component, by_file in response.items() if isinstance(response, dict) else ():
        for file, facts in by_file.items() if isinstance(by_file, dict) else ():
            if isinstance(facts, dict) and isinstance(facts.get("days"), (int, type(None))):
                until, subject = (facts.get(key) and " ".join(str(facts[key]).split())[:LONGEST] for key in ("until", "subject"))
                names = [" ".join(str(name).split())[:LONGEST] for name in (component, file)]
                valid.setdefault(names[0], {})[names[1]] = {"days": facts.get("days"), "until": until, "subject": subject}
    return valid


def days_left(facts: Any) -> int | None:
    """Return the days left of an ``Expiry``; None if they are unknown, as in the sentences that release 0.1.0 recorded."""
    return facts["days"] if isinstance(facts, dict) else None


def describe(facts: Expiry) -> str:
    """Describe how long a certificate lasts."""
    if facts["days"] is None:
        return "no certificate that can be read"
    if facts["days"] < 0:
        return f"expired on {facts['until']} ({facts['subject']})"
    return f"{facts['days']} days, until {facts['until']} ({facts['subject']})"
