"""How many days the certificates of a node or of the master have left."""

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
DAY = datetime.timedelta(days=1)


class End(TypedDict):
    """When a certificate ends; None for each fact if it cannot be read."""

    days: int | None  # left, all of them whole; of one that has ended -1 or less
    until: str | None  # its date
    subject: str | None


def expiry(components: Components, within_days: float | None = None, short_lived: bool = False) -> dict[str, dict[str, End]]:
    """Return when the certificates end that this node's components run with: {component: what ``ends`` returns}."""
    by_component = {
        name: ends(os.path.join(component["home"], "live"), within_days, short_lived) for name, component in components.items()
    }
    return {name: ending for name, ending in by_component.items() if ending}


def ends(directory: str, within_days: float | None = None, short_lived: bool = False) -> dict[str, End]:
    """
    Return when the certificates in the files of a directory end: {file: facts}.

    directory
        Absolute path; kubeconfigs in it are read, too.
    within_days, short_lived
        See ``k8s_certificate.expiry``.
    """
    by_file: dict[str, End] = {}
    now = datetime.datetime.now(datetime.timezone.utc)
    for path in sorted(glob.glob(os.path.join(directory, "*"))):
        text = files.text(path)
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


def judged(answer: Any) -> dict[str, dict[str, End]]:
    """
    Return the valid part of a minion's answer to ``expiry``. Release 0.1.0 answers in words, which are left out.

    answer
        Whatever it answered.
    """
    valid: dict[str, dict[str, End]] = {}
    for component, ending in answer.items() if isinstance(answer, dict) else ():
        for file, facts in ending.items() if isinstance(ending, dict) else ():
            if isinstance(facts, dict) and isinstance(facts.get("days"), (int, type(None))):
                until, subject = (facts.get(key) and " ".join(str(facts[key]).split())[:LONGEST] for key in ("until", "subject"))
                names = [" ".join(str(name).split())[:LONGEST] for name in (component, file)]
                valid.setdefault(names[0], {})[names[1]] = {"days": facts.get("days"), "until": until, "subject": subject}
    return valid


def days_left(facts: Any) -> int | None:
    """
    Return the days that a certificate has left; None if they are not known, as in records of release 0.1.0, which have words.

    facts
        What ``ends`` returned of one file.
    """
    return facts["days"] if isinstance(facts, dict) else None


def said(facts: End) -> str:
    """
    Return in words how long a certificate lasts.

    facts
        What ``ends`` returned of one file.
    """
    if facts["days"] is None:
        return "no certificate that can be read"
    if facts["days"] < 0:
        return f"expired on {facts['until']} ({facts['subject']})"
    return f"{facts['days']} days, until {facts['until']} ({facts['subject']})"
