"""Two workers with a Service under load. Each reaches the API through a load balancer of its own, as kubespray's do."""

import time

from kclab import haproxy, packages, worker

from tests.support.nodes import webhook
from tests.support.nodes.watching import Watching

NAMES = ("worker-1", "worker-2")
PILLAR = {"worker": {"server": "https://127.0.0.1:6443"}}


def declare(lab):
    worker.declare(lab, coredns=False)  # rotations would pause for its pods, which keep a token
    packages.offer(lab, ["haproxy", *worker.PACKAGES])
    for node in lab.workers:
        node.exec(["sh", "-ec", "apt-get -qq update; apt-get -qqy --no-install-recommends install haproxy"])
        node.write("/etc/haproxy/haproxy.cfg", haproxy.configuration())
        node.exec(["systemctl", "restart", "haproxy"])


def serve(lab):
    """Start the Service, and return its address. No pod keeps a token, for which rotations would pause."""
    lab.kubectl("patch", "serviceaccount/default", "-p", '{"automountServiceAccountToken": false}')
    for node in lab.workers:
        node.exec(["sync", "--file-system", "/etc"])
    return webhook.serve(lab.kubectl)[0]


class Load(Watching):
    """Asks the Service from each worker, without retries. Failures count only while no fault excuses them."""

    every_s = 0.6

    def __init__(self, lab, address):
        super().__init__()
        self.lab, self.address, self.errors, self.count, self.excused_failures = lab, address, [], 0, 0
        self.is_excused, self.absent = True, set()  # machines that are being rebooted, and cannot ask

    def error(self, node):
        try:
            return webhook.service_error(node, self.address)
        except Exception as exc:  # the machine is off
            return str(exc)

    def look(self):
        for node in (node for node in self.lab.workers if node.name not in self.absent):
            was_excused, error = self.is_excused, self.error(node)
            self.count += 1
            if error and (was_excused or self.is_excused):
                self.excused_failures += 1
            elif error:
                self.errors.append(f"{time.strftime('%T')} from {node.name}: {error}")

    def is_whole(self):
        ready = self.lab.kubectl("get", "deployment/web", "-o", "jsonpath={.status.readyReplicas}", check=False).stdout
        return ready == "2" and not any(self.error(node) for node in self.lab.workers for _ in range(8))
