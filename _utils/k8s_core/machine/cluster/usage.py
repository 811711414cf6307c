"""Ask this controller's API server about the clients that another minor release could break."""

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import apiserver, readiness
from k8s_core.machine.cluster import encrypted, nodes
from k8s_core.machine.generation import disk
from k8s_core.model.checks import upgrade
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components


def collect(api: Component) -> upgrade.ApiUsage:
    """Return what the API server knows of its clients. Raises FormulaError if it cannot be asked."""
    if not readiness.serves(api):
        raise FormulaError("it is not ready")
    with apiserver.Client(api, encrypted.TRIES) as client:
        metrics = client.send("/metrics", accept="text/plain")
    kubelets = {name: node["release"] for name, node in nodes.listed(api).items() if node["reports"]}
    return {"release": disk.release(api["home"]) or "", "apis": upgrade.deprecated_apis(metrics["body"]), "kubelets": kubelets}


def refusals(changing: Components) -> list[str]:
    """Return why clients forbid another minor release. A silent API server refuses nothing: the change may repair it."""
    api = changing.get(API)
    live = disk.release(api["home"]) if api else None
    if api and live and minor(live) != minor(api["release"]) and api["mode"] == "automatic":
        with suppress(FormulaError, OSError, ValueError):
            return upgrade.judge(api["release"], {api["minion"]: collect(api)}, api["ignore"]).errors
    return []
