"""
Run a check. It returns what it has found, and raises if it cannot tell.

Only this module catches that, so no error can pass for "nothing found".
"""

from collections.abc import Callable, Iterable

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored, origin
from k8s_core.model.config.schema import API
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Finding

Check = Callable[[], Finding | Iterable[Finding] | None]

OF_API = (API, causes.READS)  # what a check needs that asks this controller's API server


def attempt(name: str, check: Check, needs: Iterable[str] = ()) -> list[Finding]:
    """Return the findings of a check. If it raises, those that it had yielded are followed by one that says so."""
    findings: list[Finding] = []
    try:
        result = check()
        findings.extend([result] if isinstance(result, Finding) else result or ())
    except Exception as exc:  # noqa: BLE001 (the other checks still have their results)
        log_ignored(exc)
        findings.append(causes.unknown(name, _reason(exc), needs))
    return findings


def first(*checks: Check) -> Finding | None:
    """Return the first cause that some checks find for a failure that is reported in any case."""
    findings = (finding for check in checks for finding in attempt("its cause", check))
    return next((finding for finding in findings if finding.cause not in causes.UNKNOWN), None)


def _reason(error: Exception) -> str:
    """Return what may be shown of an error. Those of other types may quote a secret."""
    if isinstance(error, TimeoutError):
        return ""
    return (str(error) or type(error).__name__) if isinstance(error, (CommandExecutionError, OSError)) else origin(error)
