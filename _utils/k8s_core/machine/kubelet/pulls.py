"""
Check whether containerd still reaches the registries of a node's images. A test pod cannot show that: its image is present.

The requests go through the CRI, as the kubelet's do. They name an image that the node has, by its digest, so they download
nothing, and move no tag.
"""

import json
import re
import struct
import tempfile
import urllib.parse

from k8s_core.errors import FormulaError
from k8s_core.machine.kubelet import containerd, layout
from k8s_core.system import files, observations, protobuf, run

BASELINE = f"{layout.HOME}/pulls.json"  # by tag, the images that could be pulled with the good generation
METHOD = "http://localhost/runtime.v1.ImageService/PullImage"
MAX_IMAGES, PER_REGISTRY = 8, 2
BASELINE_S, TIMEOUT_S = 10, 20


def record(socket: str) -> None:
    """Note which images can be pulled now."""
    images = _sample()
    errors = observations.parallel(lambda tag: _pull(socket, images[tag], BASELINE_S), images, MAX_IMAGES)
    files.write(BASELINE, json.dumps({tag: image for tag, image in images.items() if not errors[tag]}))


def forget() -> None:
    files.remove(BASELINE)


def loss(socket: str) -> str:
    """Return why a recorded image can no longer be pulled; "" if all can."""
    images = files.load(BASELINE)

    def attempt(tag: str) -> str:
        if error := _pull(socket, images[tag], TIMEOUT_S):  # a mirror with only one architecture of an image has another digest
            error = _pull(socket, tag if error.endswith("not found") else images[tag], TIMEOUT_S)
        return error and f"containerd can no longer pull {tag}: {layout.redact(error)}"

    return next(filter(None, observations.parallel(attempt, images, MAX_IMAGES).values()), "")


def _sample() -> dict[str, str]:
    """Return some images of each registry that containers use, as ``NAME@DIGEST`` by tag. An imported one has no such name."""
    images = [line.split() for line in containerd.ctr("images", "list").splitlines()[1:]]
    digests = {columns[0]: columns[2] for columns in images if len(columns) > 2}
    used = {*containerd.ctr("containers", "list").split()}
    registries: dict[str, list[tuple[str, str]]] = {}
    for tag in sorted(used & digests.keys()):
        if (image := f"{re.sub(r'(:[^/@]+)?(@.*)?$', '', tag)}@{digests[tag]}") in digests:
            registries.setdefault(tag.partition("/")[0], []).append((tag, image))
    return dict([images[rank] for rank in range(PER_REGISTRY) for images in registries.values() if images[rank:]][:MAX_IMAGES])


def _pull(socket: str, image: str, timeout_s: int) -> str:
    """Return why an image cannot be pulled, or "". curl speaks the HTTP/2 of gRPC, which Salt's package cannot."""
    message = protobuf.field(1, protobuf.field(1, image.encode()))
    with tempfile.NamedTemporaryFile() as body:
        body.write(struct.pack(">BI", 0, len(message)) + message)
        body.flush()
        command = ["curl", "--disable", "--silent", "--show-error", "--http2-prior-knowledge", "--max-time", str(timeout_s)]
        command += ["--unix-socket", socket.removeprefix("unix://"), "--header", "content-type: application/grpc"]
        command += ["--data-binary", f"@{body.name}", "--dump-header", "-", "--output", "/dev/null", METHOD]
        try:
            result = run.program(command)
        except FormulaError as exc:
            return str(exc)
    headers = dict(re.findall(r"^(grpc-\w+): (.*?)\r?$", result.stdout, re.M))
    if headers.get("grpc-status") == "0":
        return ""
    reason = urllib.parse.unquote(headers.get("grpc-message", "")) or run.last_line(result.stderr) or "no response"
    return re.sub(r'^(failed to [\w ]+( "[^"]*")?: )+', "", reason)
