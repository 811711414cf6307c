"""A real S3 server on the lab's network: MinIO from conda-forge."""

import contextlib
import os
import secrets
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from kclab import binaries, network
from kclab.shell import LabError, run

from tests.support import TIMEOUT_S

PACKAGE = "minio-server=2025.01.20.14.49.07"
ADDRESS, BUCKET = "10.8.0.1:9000", "backups"  # of the lab's bridge, which outlives every node


def ensure():
    """Return the path of the server, which is installed into the lab's cache first."""
    prefix = binaries.default_cache().absolute() / PACKAGE.replace("=", "-")
    if not (prefix / "bin/minio").exists():
        if not shutil.which("micromamba"):
            raise LabError("The S3 server of the tests comes from conda-forge. Install micromamba first.")
        shutil.rmtree(prefix, ignore_errors=True)
        run(["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--channel", "conda-forge", PACKAGE])
    return prefix / "bin/minio"


@contextlib.contextmanager
def serving(lab):
    """Run the server with one empty bucket, and yield the options of an rclone remote for it."""
    user, password = "operator", secrets.token_hex(16)
    inside = ["nsenter", f"--net={network.NETNS / lab.netns}"]
    settings = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "data", BUCKET).mkdir(parents=True)
        command = [*inside, ensure(), "server", "--quiet", f"--address={ADDRESS}", f"{directory}/data"]
        server = subprocess.Popen(command, env={**os.environ, **settings, "HOME": directory, "MINIO_CI_CD": "1"})
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while run(
                [*inside, "curl", "-fsm", "5", "--noproxy", "*", f"http://{ADDRESS}/minio/health/cluster"], check=False
            ).returncode:
                assert server.poll() is None and time.monotonic() < deadline, "the S3 server did not start"
                time.sleep(0.3)
            yield {
                "type": "s3", "provider": "Minio", "endpoint": f"http://{ADDRESS}", "access_key_id": user,
                "secret_access_key": password,
            }  # fmt: skip
        finally:
            server.kill()
            server.wait()
