"""This module reads and updates CertificateSigningRequests for a master that signs them."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import csr
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def waiting() -> list[Any]:
    """Internal. Return the approved requests that are not signed yet. Raises FormulaError if the local API server is down."""
    return csr.waiting(pillar.api_server(CALL))


def answer(name: str, certificate: str, refusal: str) -> None:
    """Internal. Store the certificate of a request, or why it gets none; see ``k8s_core.machine.cluster.csr.answer``."""
    csr.answer(pillar.api_server(CALL), name, certificate, refusal)
