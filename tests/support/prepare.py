"""
Builds what the scenarios need and the lab's cache does not have yet: the nodes' image, packages and programs.

With ``--long``, it also builds the releases that only long tests use.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

from kclab import addons, binaries, host, image, master, runtime, worker
from kclab.shell import LabError

from tests.support.nodes import s3

PREVIOUS_RELEASE = "1.36.3"  # the upgrade starts from it
OLDEST_RELEASE, OLDEST_ETCD = "1.35.4", "3.6.16"  # of the oldest minor releases that the defaults are made for


def main() -> None:
    host.check()
    with ThreadPoolExecutor() as pool:  # the image mostly waits for downloads, while binaries may have to be compiled
        base = pool.submit(image.ensure)
        binaries.ensure(kubernetes=[master.RELEASE], etcd=[master.ETCD_RELEASE], workers=[master.RELEASE])
        addons.flanneld()  # after Kubernetes, whose libraries it shares; so does CoreDNS, in the images of pods
        addons.kube_router()
        worker.ensure(base.result())
        if "--long" in sys.argv[1:]:
            binaries.ensure(kubeadm=[master.RELEASE])
            binaries.ensure(kubernetes=[PREVIOUS_RELEASE], workers=[PREVIOUS_RELEASE])
            binaries.ensure(kubernetes=[OLDEST_RELEASE], etcd=[OLDEST_ETCD])
            addons.flanneld(addons.PREVIOUS_FLANNEL)
            runtime.ensure()
        s3.ensure()


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
