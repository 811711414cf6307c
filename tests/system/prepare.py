"""Builds what the scenarios need and the lab's cache does not have yet: the nodes' image, the workers' layer, programs."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "lab"))

import s3  # noqa: E402
from kclab import binaries, host, image, master, worker  # noqa: E402
from kclab.shell import LabError  # noqa: E402

PREVIOUS_RELEASE = "1.36.3"  # the upgrade starts from it


def main() -> None:
    host.check()
    with ThreadPoolExecutor() as pool:  # the image mostly waits for downloads, while binaries may have to be compiled
        layer = pool.submit(lambda: worker.layer(image.ensure()))
        binaries.ensure(kubernetes=[master.RELEASE, PREVIOUS_RELEASE], etcd=[master.ETCD_RELEASE], workers=[master.RELEASE])
        s3.ensure()
        layer.result()


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
