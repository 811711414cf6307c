"""This module refuses new workers on which the former installer's kube-proxy would not reach the API."""

from collections.abc import Iterable, Iterator

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.changes import KubeletChange
from k8s_core.master.pki import adopted
from k8s_core.model.adoption import kubelets
from k8s_core.model.util import net


def errors(run: Run, changes: Iterable[KubeletChange]) -> Iterator[tuple[str, str]]:
    """Yield the name and the error of each new worker that cannot connect to the server of kube-proxy's DaemonSet."""
    new = [change for change in changes if change.is_new and not change.target.node.is_controller]
    new = [change for change in new if "kube-proxy.service" not in change.target.texts]
    if not new or run.nodes.listing_error or not adopted.was_adopted(run.config["pki"]):
        return
    responses = run.transport.call([*run.cluster.controllers], "k8s_adoption.proxy_server").values()
    if not (url := next((str(response["server"]) for response in responses if isinstance(response, dict)), "")):
        return
    # Skip the kubelet's own server: its preflight checks that server, and knows whether this rollout has yet to set it up.
    new = [change for change in new if kubelets.is_local(url) or net.place(change.target.question["server"]) != net.place(url)]
    minions = {change.node.minion: change.name for change in new if change.node.machine}
    with run.transport.limited(jobs.QUESTION_S):
        attempts = run.transport.call([*minions], "k8s_adoption.connect", url)
    for minion, attempt in attempts.items():
        if isinstance(attempt, dict) and attempt.get("error"):
            yield (
                minions[minion],
                f"kube-proxy's DaemonSet looks for the API at {url}, which this machine does not reach ({attempt['error']}), so "
                f"no Service would work there. To fix that, {kubelets.REPOINT_PROXY}.",
            )
