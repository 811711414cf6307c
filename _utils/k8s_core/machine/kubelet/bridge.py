"""Find the address ranges that a pod network has set up on this machine. They outlast the Node that they were assigned to."""

import os
import re
from collections.abc import Collection

from k8s_core.errors import FormulaError, suppress
from k8s_core.system import files, run

BRIDGES = ("cni0", "kube-bridge")  # of the bridge plugin, which Flannel uses, and of kube-router
FLANNEL = "/run/flannel/subnet.env"


def ranges() -> dict[str, list[str]]:
    """Return the gateways with their prefix lengths, by the bridge or file that has them."""
    result = {FLANNEL: re.findall(r"^FLANNEL_(?:IPV6_)?SUBNET=(\S+)", files.text(FLANNEL), re.M)}
    for name in (name for name in BRIDGES if os.path.exists(f"/sys/class/net/{name}")):
        with suppress(FormulaError):
            output = run.program(["ip", "-oneline", "address", "show", "dev", name, "scope", "global"]).stdout
            result[name] = re.findall(r" inet6? (\S+)", output)
    return result


def clear(stale: Collection[str]) -> None:
    """Delete what has one of these ranges. The pod network creates it again."""
    for name in (name for name, own in ranges().items() if {*own} & {*stale}):
        if name == FLANNEL:
            files.remove(name)
        else:
            run.output(run.program(["ip", "link", "delete", name]))
