"""The load balancer of the manual, so that tests and benchmarks run what users copy."""

import re
from pathlib import Path

from .shell import LabError

PAGE = Path(__file__).resolve().parents[2] / "docs/endpoint.md"
VERIFY = "verify required ca-file /etc/haproxy/kubernetes-ca.crt"


def configuration(authority: Path | None = None) -> str:
    """Return haproxy.cfg. Its health checks verify the API servers against ``authority``, and nothing without it."""
    block = re.search(r"^# /etc/haproxy/haproxy.cfg\n(.*?)^```$", PAGE.read_text(), re.M | re.S)
    if not block or VERIFY not in block[1]:
        raise LabError(f"docs/endpoint.md has no block that begins with # /etc/haproxy/haproxy.cfg and contains `{VERIFY}`.")
    text = block[1].replace(VERIFY, f"verify required ca-file {authority}" if authority else "verify none")
    return re.sub(r"maxconn \d+", "maxconn 1000", text)  # a container may not have the open files for more
