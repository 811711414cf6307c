"""Runs the manual's recipe for kubelets that the formula does not manage."""

import re

from tests.support.nodes import kubeadm

SCRIPT = re.compile(r"ssh root@(\S+) sh < (\S+\.sh)")


def ssh(cluster, address, path, **options):
    """Do what the printed command does. The lab has no SSH server."""
    (node,) = [node for node in cluster.lab.minions if node.address == address]
    return node.exec(["sh"], input=kubeadm.read(cluster.lab.master, path), **options)
