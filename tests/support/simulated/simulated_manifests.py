"""What a controller reports of the files of ``objects``. tests/system/test_manifests.py has the real code."""

from dataclasses import dataclass

from k8s_core.model.objects import outcome

ENTRY = {"source": "salt://add-on.yaml", "timeout_s": 100}
TROUBLES = ("fault", "refused", "waiting")


@dataclass
class AddOn:
    """One file, whose content is a number."""

    declared: int = 1
    applied: int = 0
    trouble: str = ""  # one of TROUBLES
    mended_at: float = float("inf")  # when the trouble ends
    is_network: bool = False


def converge(cluster, node, task, ignore, digests, wait_s=0):
    if task != "read" and not cluster.serving(node):
        return "ERROR: the API server does not respond"
    cluster.wait(wait_s)
    add_on, report = cluster.add_on, outcome.blank() | {"is_network": cluster.add_on.is_network}
    trouble = add_on.trouble if cluster.now() < add_on.mended_at else ""
    if trouble == "fault":
        report["fault"] = "add-on.yaml, document 2: has no kind."
    elif task != "read" and add_on.applied != add_on.declared:
        report["is_due"] = True
        if trouble == "refused" or (trouble and task == "apply"):
            report[trouble] = [f"add-on.yaml, document 2: Widget one: {trouble}"]
        else:
            report["changed"] = {"Widget one": [f"+ size: {add_on.declared}"]}
            report["rolling"] = {"kube-system/agent": 0} if add_on.is_network and add_on.applied else {}
            add_on.applied = add_on.declared if task == "apply" else add_on.applied
    return dict.fromkeys(cluster.config["manifests"], report)
