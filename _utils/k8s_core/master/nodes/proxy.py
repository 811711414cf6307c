"""This module refuses new workers on which the former installer's kube-proxy would not reach the API."""

from collections.abc import Iterable, Iterator

from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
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
    urls = run.transport.ask(run.cluster.controllers, remote.adoption.proxy_server()).results.values()
    if not (url := next(iter(urls), "")):
        return
    # Skip the kubelet's own server: its preflight checks that server, and knows whether this rollout has yet to set it up.
    new = [change for change in new if kubelets.is_local(url) or net.place(change.target.question["server"]) != net.place(url)]
    members = [change.node for change in new if change.node.machine]
    for name, error in jobs.read(run, members, jobs.QUESTION_S, remote.node.connect(url), str).results.items():
        if error:
            yield (
                name,
                f"kube-proxy's DaemonSet looks for the API at {url}, which this machine does not reach ({error}), so "
                f"no Service would work there. To fix that, {kubelets.REPOINT_PROXY}.",
            )
