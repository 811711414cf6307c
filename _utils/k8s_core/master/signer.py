"""The master signs approved CertificateSigningRequests, if the signer's key does not leave it. In a runner."""

from typing import Any, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError
from k8s_core.master.pki import csr
from k8s_core.model.config.rows import Config
from k8s_core.system.loader import __salt__

PLACE = "kubernetes_controller:pki:authorities:signer"


class Answered(NamedTuple):
    """What became of a request."""

    name: str
    said: str
    ok: bool


def run(cfg: Config, test: bool) -> list[Answered]:
    """
    Sign all approved requests that wait, or refuse them.

    test
        Say what would become of them, and answer none.

    Raises FormulaError if the master is not to sign, or no API server answers.
    """
    signer = cfg["pki"]["authorities"]["signer"]
    if signer["key_on_nodes"] or not signer["enabled"]:
        who = "The controller managers sign" if signer["enabled"] else "Nobody signs"
        raise FormulaError(f"{who} requests of this cluster ({PLACE}). With key_on_nodes: false the master does.")
    for node in cfg["controllers"]:  # all would tell the same
        told = _ask(node, "waiting")
        if isinstance(told, list):
            return [_answer(cfg, node, request, test) for request in csr.shaped(told)]
    raise FormulaError(f"No API server answered. Look at `salt -L {','.join(cfg['controllers'])} k8s_health.status`.")


def _answer(cfg: Config, node: str, request: csr.Request, test: bool) -> Answered:
    certificate = refusal = ""
    try:
        certificate = csr.sign(cfg["pki"], request)
    except CommandExecutionError as exc:
        refusal = str(exc)
    what = f"{request['signer']}, asked by {request['user']}"
    said = "" if test else _ask(node, "answer", name=request["name"], certificate=certificate, refusal=refusal)
    if said:  # a function that returns nothing says only why it failed
        return Answered(request["name"], f"{what}: not answered: {said}", False)
    return Answered(request["name"], f"{what}: " + (f"refused: {refusal}" if refusal else "signed"), not refusal)


def _ask(node: str, function: str, **words: str) -> Any:
    return __salt__["salt.execute"]([node], f"k8s_csr.{function}", kwarg=words, tgt_type="list").get(node)
