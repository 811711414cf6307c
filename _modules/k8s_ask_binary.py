"""Deprecated. This module asks a binary which flags it accepts. Its functions keep callers of release 0.1.0 working."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions
from k8s_core.machine.preflight import accepted, dry_run


def options(binary: str) -> dry_run.Known:
    """
    Deprecated. Return the ``flags``, feature ``gates`` and admission ``plugins`` that the file ``binary`` lists in ``--help``.
    """
    return accepted.options(binary)


def unknown_flags(binary: str, settings: list[str]) -> dict[str, str | None]:
    """Deprecated. Return the flag names in ``settings`` that the file ``binary`` rejects, each with the nearest known name."""
    return functions.unknown_flags(binary, settings)
