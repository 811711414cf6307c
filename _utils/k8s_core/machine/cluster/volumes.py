"""Find the volumes that only certain nodes can reach."""

from collections.abc import Collection

from k8s_core.machine.clients.apiserver import Client, Object
from k8s_core.machine.cluster import nodes
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import displacement


def stranded(api: Instance, leaving: Collection[str]) -> dict[str, list[str]]:
    """Return by node the claims whose volumes no node could reach without the ``leaving`` ones. Raises FormulaError."""
    objects, claims = nodes.listed(api), dict[str, list[str]]()
    with Client(api, nodes.TRIES) as client:
        for volume in client.items("/api/v1/persistentvolumes"):
            if not (required := volume["spec"].get("nodeAffinity", {}).get("required")):
                continue
            hosts = [name for name in leaving if name in objects and displacement.fits(required, objects[name]["labels"], name)]
            others = (name for name in objects if name not in leaving)
            if hosts and not any(displacement.fits(required, objects[name]["labels"], name) for name in others):
                for name in hosts if (claim := _lasting_claim(client, volume)) else ():
                    claims.setdefault(name, []).append(claim)
    return claims


def _lasting_claim(client: Client, volume: Object) -> str:
    """Return the claim of a volume as NAMESPACE/NAME; "" if it has none, or only an ephemeral one, which ends with its pod."""
    if volume.get("status", {}).get("phase") != "Bound":
        return ""
    namespace, name = (volume["spec"]["claimRef"][key] for key in ("namespace", "name"))
    claim = client.find(f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")
    owners = claim["metadata"].get("ownerReferences", ()) if claim else ()
    return f"{namespace}/{name}" if claim and not any(owner["kind"] == "Pod" for owner in owners) else ""
