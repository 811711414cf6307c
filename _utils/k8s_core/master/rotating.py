"""What a rotation has to know of the cluster: which step the controllers have confirmed, and whether pods have followed."""

from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master import minions
from k8s_core.master.pki import rotation
from k8s_core.model.config.rows import Config, Pki
from k8s_core.node.component import pods
from k8s_core.node.preflight import trust
from k8s_core.system import files


def plan(cfg: Config, authority: str | list[str] | None, until: str | None, test: bool) -> dict[str, Any]:
    """
    Return what ``rotation.plan`` does, and ``rewind``: the rotations whose files are ahead of the controllers (see ``ahead``).

    All of them are rewound, not only those that were asked for: any of them makes the preflight refuse each rollout.
    """
    pki, nodes, rewind = cfg["pki"], list(cfg["controllers"]), {}
    if not rotation.plan(pki, authority, until)["fault"] and (steps := rotation.signing(pki["directory"])):
        minions.gather(nodes, test)
        reports: list[Any] = [
            report for report in minions.ask(nodes, "k8s_controller.trust").values() if isinstance(report, dict)
        ]
        rewind = {name: back for name, step in steps.items() if (back := ahead(pki, name, step, reports))}
    return {
        **rotation.plan(pki, authority, until, rewound={name: back["step"] for name, back in rewind.items()}),
        "rewind": rewind,
    }


def ahead(pki: Pki, name: str, step: str, reports: Collection[trust.Report]) -> dict[str, str] | None:
    """
    Return the ``step`` that the controllers have yet to complete, and the path of the ``former`` certificate or public key, if
    that is before the ``step`` of the master's files; otherwise None.
    """
    new, *formers = rotation.halves(pki, name)
    for path in formers:
        uses = trust.fingerprints(files.text(path)), trust.fingerprints(files.text(new))
        trusted = {
            tuple(fingerprints.get(kind) in accepted for fingerprints in uses)
            for report in reports
            for kind, accepted in report["accepts"].items()
        }
        if (True, False) in trusted:  # the former one alone; if another controller has dropped it, there is no way back
            return None if (False, True) in trusted else {"step": "trust", "former": path}
        if step == "drop" and any({*uses[0].values()} & {*report["signs"]} for report in reports):
            return {"step": "sign", "former": path}
    return None


def pod_advice(cfg: Config, names: list[str], test: bool) -> list[str]:
    """
    Return what pods need before the former CAs or keys are dropped (``pods.advice``). Call it once ``sign`` is rolled out: the
    first call notes the time, and pods that are newer have the new ones.

    Raises FormulaError if no controller lists the pods.
    """
    signed = {name: rotation.noted(cfg["pki"], name, "signed") for name in names}
    response = None
    for node in cfg["controllers"]:
        response = minions.ask([node], "k8s_controller.pods", signed)[node]
        if isinstance(response, dict):
            if not test:
                rotation.note(cfg["pki"], [name for name in names if not signed[name]], {"signed": response["now"]})
            return pods.advice(response["dependents"])
    raise FormulaError(f"No controller lists the pods ({response or 'no response'}).")


def concerning_pods(names: Collection[str], steps: Mapping[str, str]) -> list[str]:
    """Return the rotations on which pods depend, unless their former CA or key is dropped already."""
    return [name for name in names if name in (pods.CA, pods.KEY) and steps.get(name) != "drop"]
