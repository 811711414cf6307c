"""What a controller reports of the files of ``objects``. tests/system/test_manifests.py has the real code."""

from dataclasses import dataclass

from k8s_core.model.objects import outcome

ENTRY = {"source": "salt://add-on.yaml", "timeout_s": 100}
TROUBLES = ("fault", "refused", "waiting", "unproven")
JOB_S = 10


@dataclass
class AddOn:
    """One file, whose content is a number."""

    declared: int = 1
    applied: int = 0
    trouble: str = ""  # one of TROUBLES
    mended_at: float = float("inf")  # when the trouble ends
    is_network: bool = False
    is_unproven: bool = False  # as its record says
    jobs: int = 1  # that a pass takes
    dropped: str = ""  # the note on the objects that it no longer has


def work(cluster, node, order, ignore, digests):
    task = order["task"]
    if task != "read" and not cluster.serving(node):
        return "ERROR: the API server does not respond"
    add_on, report = cluster.add_on, outcome.blank() | {"is_network": cluster.add_on.is_network}
    reply = {"reports": dict.fromkeys(cluster.config["manifests"], report), "bookmark": None, "has_nodes": True}
    reply |= {"done": (order["bookmark"] or {"position": [0]})["position"][0] + 1, "total": add_on.jobs}
    trouble = add_on.trouble if cluster.now() < add_on.mended_at else ""
    if trouble == "fault":
        report["fault"] = "add-on.yaml, document 2: has no kind."
    elif task != "read" and reply["done"] < add_on.jobs:
        cluster.wait(JOB_S)
        reply["bookmark"] = outcome.first_bookmark() | {"position": [reply["done"]]}
    elif task != "read":
        _finish_pass(add_on, report, task, trouble)
        if add_on.dropped:
            reply["reports"].setdefault("add-on", outcome.blank())["notes"].append(add_on.dropped)
    return reply


def _finish_pass(add_on, report, task, trouble):
    is_changed = add_on.applied != add_on.declared
    report["is_due"] = is_changed or add_on.is_unproven
    if is_changed and (trouble == "refused" or (trouble == "waiting" and task == "apply")):
        outcome.add_failure(report, trouble, f"add-on.yaml, document 2: Widget one: {trouble}")
    elif is_changed:
        report["changed"] = {"Widget one": [f"+ size: {add_on.declared}"]}
        add_on.applied = add_on.declared if task == "apply" else add_on.applied
    if task != "apply":
        report["was_unproven"] = add_on.is_unproven
        return
    if trouble == "unproven" and report["is_due"]:
        outcome.add_failure(report, "unproven", "add-on.yaml, document 2: DaemonSet agent has 0 of 2 pods available.")
    add_on.is_unproven = bool(report["left"])
    report["lacks_network"] = add_on.is_network and add_on.is_unproven


def status(cluster):
    add_on = cluster.add_on
    unproven = dict.fromkeys(cluster.config["manifests"], "") if add_on.is_unproven else {}
    return {"unproven": unproven, "notes": [add_on.dropped] if add_on.dropped else []}
