"""Fetches approved CertificateSigningRequests and signs them on the master, if the signer's key stays there."""

import shlex
from typing import NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError
from k8s_core.master.minions import orders, remote
from k8s_core.master.minions.formula import Formula
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import csr
from k8s_core.model.config.types import Config
from k8s_core.model.keys.csr import SigningRequest

PLACE = "kubernetes_controller:pki:authorities:signer"


class Answered(NamedTuple):
    """Describes the outcome of one CertificateSigningRequest."""

    name: str
    message: str
    ok: bool


def run(transport: Transport, formula: Formula, cfg: Config, test: bool) -> list[Answered]:
    """Sign or refuse all approved requests. Raises FormulaError if the master is not the signer, or no API server responds."""
    signer = cfg["pki"]["authorities"]["signer"]
    if signer["key_on_nodes"] or not signer["enabled"]:
        who = "The controller managers sign" if signer["enabled"] else "Nobody signs"
        raise FormulaError(f"{who} requests of this cluster ({PLACE}). With key_on_nodes: false the master does.")
    for minion in cfg["controllers"]:  # all list the same requests, so the first response is enough
        replies = transport.ask([minion], remote.api.waiting_requests())
        if replies.unsynced and test:
            raise FormulaError(f"{minion}: {orders.unsynced([minion])}")
        if replies.unsynced:  # this runs unattended, also between an update of the formula and the next deploy
            formula.install(transport, [minion])
            replies = transport.ask([minion], remote.api.waiting_requests())
        for requests in replies.results.values():
            return [_answer(transport, cfg, minion, request, test) for request in csr.shaped(requests)]
    raise FormulaError(f"No API server responded. Next: `salt -L {shlex.quote(','.join(cfg['controllers']))} k8s_health.status`")


def _answer(transport: Transport, cfg: Config, minion: str, request: SigningRequest, test: bool) -> Answered:
    certificate = refusal = ""
    try:
        certificate = csr.sign(cfg["pki"], request)
    except CommandExecutionError as exc:
        refusal = str(exc)
    what = f"{request['signer']}, asked by {request['user']}"
    answer = remote.api.answer_request(request["name"], certificate, refusal)
    if not test and (error := transport.ask([minion], answer).errors.get(minion)):
        return Answered(request["name"], f"{what}: not updated: {error}", False)
    return Answered(request["name"], f"{what}: " + (f"refused: {refusal}" if refusal else "signed"), not refusal)
