"""
Get the file of a release: from a mirror, from the master's file server, or from where it lies on this machine already.

A download is bounded in size and time, and stops before the disk runs out of space. A login comes from the ``.netrc`` of the
minion's user and a proxy from its environment, as ``requests`` has it.
"""

import os
import re
import shutil
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import salt.utils.http

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Download
from k8s_core.model.util import digests, encoding, messages
from k8s_core.model.util.units import MIB
from k8s_core.system import checksums, salt_minion
from k8s_core.system.waiting import Deadline

if TYPE_CHECKING:  # it is slow to import and few jobs download, so only the functions that send a request import it
    import requests

MASTER, PLAIN = "salt://", "http://"
MOST_MIB = 1024  # of one file: the largest that is published has some 100
SUMS_MIB = 1
WHOLE = 20  # a whole download may take this many times the limit for one response
PIECE = 1 << 16  # bytes that are read at once
UNVERIFIED = "CERTIFICATE_VERIFY_FAILED"
# What OpenSSL says if a trusted certificate fails only the strict checks, which Python makes since 3.13.
INCOMPLETE = "Missing (Authority|Subject) Key Identifier|does not include key usage extension|not marked critical"
WAYS = {  # what requests says, and what helps
    UNVERIFIED: "Put the mirror's CA on each machine, and its path into kubernetes_controller:binaries:ca",
    "401 ": "The mirror requires a login: put it into .netrc in the home of the minion's user on each machine, mode 0600",
    "407 ": "The proxy requires a login: add it to HTTPS_PROXY in the environment of salt-minion",
}


@dataclass
class MirrorRequest:
    """A request that follows redirects. Its text names the last server, but not the URL there, which may be signed."""

    download: Download
    url: str
    redirect: str = ""

    def send(self, method: str) -> "requests.Response":
        import requests

        timeout_s, authority, hooks = self.download["timeout_s"], _trusted(self.download), {"response": self._follow}
        return requests.request(method, self.url, stream=True, timeout=timeout_s, verify=authority, hooks=hooks)

    def _follow(self, response: "requests.Response", **_: Any) -> None:
        if not response.is_redirect:
            return
        try:
            target = urllib.parse.urlsplit(urllib.parse.urljoin(response.url, response.headers["Location"]))
        except ValueError as exc:
            raise FormulaError(f"{self.download['mirror_key']}: {self} redirects to an invalid URL.") from exc
        if target.scheme == "http" and not self.url.lower().startswith(PLAIN):
            raise FormulaError(f"{self.download['mirror_key']}: {self} redirects to plain http, which anybody could intercept.")
        self.redirect = f"{target.scheme}://{target.netloc.rpartition('@')[2]}"

    def __str__(self) -> str:
        return f"{self.url} (redirected to {self.redirect})" if self.redirect else self.url


def pin(download: Download) -> tuple[str, str]:
    """Return algorithm and digest of the pinned checksum. Raises FormulaError if it is invalid."""
    entries = digests.parse(download["checksum"])
    if len(entries) != 1:
        raise FormulaError(
            f"{download['checksum_key']}: {download['checksum']!r} is not a checksum, expected sha256:HEX or sha512:HEX."
        )
    return entries[0].algorithm, entries[0].digest


def at_hand(download: Download) -> str | None:
    """Return the path of the file if somebody put it on this machine, and it has the pinned checksum."""
    path = os.path.join(download["directory"], os.path.basename(download["source"]))
    if not download["checksum"] or not os.path.isfile(path):
        return None
    algorithm, wanted = pin(download)
    return path if checksums.digests(path, algorithm)[algorithm] == wanted else None


def untrusted(download: Download) -> str | None:
    """Return an error for a mirror with plain http: whoever can replace the file can replace the published checksum, too."""
    is_plain = (download["sums"] or download["source"]).lower().startswith(PLAIN)
    if download["checksum"] or not is_plain or "plain-mirror" in download["ignore"]:
        return None
    fact, target = ("so is its checksum", "both") if download["sums"] else ("has no checksum", "it")
    return (
        f"{download['mirror_key']}: {download['source']} is plain http, and {fact}: an attacker in the network could "
        f"replace {target}. Use https, or pin the file: {download['checksum_key']}. `salt-run k8s_release.pin verify=False` "
        f"prints all pins that the pillar needs (docs/air-gap.md). {messages.override('plain-mirror')}"
    )


def refusal(download: Download) -> str | None:
    """Return why a file will not be downloaded, as far as that is known without a request to the mirror."""
    return download["unsupported"] or untrusted(download)


def unreachable(download: Download) -> str | None:
    """Return an error if the mirror does not respond. Any response counts, even 404."""
    import requests

    if download["source"].startswith(MASTER):
        return None
    request = MirrorRequest(download, download["source"])
    try:
        request.send("HEAD").close()
    except requests.RequestException as exc:
        place = os.path.join(download["directory"], os.path.basename(download["source"]))
        return (
            f"{_no_fetch(request, exc)}. Without a mirror, serve the files from the master ({download['mirror_key']}: "
            f"salt://PATH), or put each on the machine, such as {place}, and pin it ({download['checksum_key']})."
        )
    return None


def published(download: Download) -> tuple[str, str]:
    """Return algorithm and digest that the mirror publishes for the file. Raises FormulaError unless there is exactly one."""
    data = b"".join(_parts(download, download["sums"], SUMS_MIB))
    if b"\0" in data:
        raise FormulaError(f"{download['sums']}: {encoding.HAS_NUL}.")
    entries = digests.of_file(digests.parse(data), download["source"])
    candidates = {entry.digest for entry in entries if entry.algorithm == entries[0].algorithm}
    if len(candidates) != 1:
        amount = f"{len(candidates)} different checksums" if candidates else "no checksum"
        raise FormulaError(
            f"{download['sums']}: has {amount} for {os.path.basename(download['source'])}. Pin one in {download['checksum_key']}."
        )
    return entries[0].algorithm, entries[0].digest


def require_program(download: Download, path: str) -> None:
    """Raise FormulaError if a file that no checksum vouches for is no program, such as the login page of a proxy."""
    with open(path, "rb") as handle:
        if not handle.read(4).startswith((b"\x7fELF", b"#!")):
            raise FormulaError(f"{download['mirror_key']}: {download['source']} is not a program. Check that URL.")


def fetch(download: Download, path: str) -> None:
    """
    Write the file to ``path``: the one on this machine if it has the pinned checksum, otherwise the mirror's.

    Raises FormulaError that names the pillar key, and OSError for what this machine's disk refuses.
    """
    if local := at_hand(download):
        shutil.copyfile(local, path)
        return
    with open(path, "wb") as handle:
        checked = -MIB
        for part in _parts(download, download["source"], MOST_MIB):
            if handle.tell() - checked >= MIB:
                checked = handle.tell()
                _refuse_to_fill(download, path)
            handle.write(part)


def _parts(download: Download, url: str, most_mib: int) -> Iterator[bytes]:
    """Yield what is at ``url``, as it comes."""
    import requests
    import urllib3

    if url.startswith(MASTER):
        yield from _of_master(download, url)
        return
    request, deadline, size = MirrorRequest(download, url), Deadline(WHOLE * download["timeout_s"]), 0
    try:
        with request.send("GET") as response:
            response.raise_for_status()
            response.raw.enforce_content_length = True  # urllib3 1 would take a truncated file for a whole one
            read = getattr(response.raw, "read1", response.raw.read)  # Salt 3006 has an urllib3 without the first
            while part := read(PIECE, decode_content=True):
                size += len(part)
                if size > most_mib * MIB:
                    raise FormulaError(f"{download['mirror_key']}: {request} is larger than {most_mib} MiB; download aborted.")
                if deadline.is_over():
                    raise FormulaError(
                        f"{download['mirror_key']}: {request} is too slow: {size / MIB:.1f} MiB came in "
                        f"{WHOLE * download['timeout_s']} s, {WHOLE} times kubernetes_controller:binaries:timeout_s."
                    )
                yield part
    except requests.RequestException as exc:
        raise FormulaError(_no_fetch(request, exc)) from exc
    except urllib3.exceptions.HTTPError as exc:
        raise FormulaError(f"{download['mirror_key']}: {request} was interrupted: {exc}") from exc


def _of_master(download: Download, url: str) -> Iterator[bytes]:
    """Yield a file of the master's file server; it goes through the minion's cache, and does not stay there."""
    saltenv = salt_minion.saltenv(download["job"])
    path = download["job"].functions["cp.cache_file"](url, saltenv=saltenv)
    if not path:
        raise FormulaError(f"{download['mirror_key']}: {url} is not on the master's file server (environment {saltenv}).")
    with open(path, "rb") as handle:
        while part := handle.read(PIECE):
            yield part
    if path.startswith(f"{download['job'].opts['cachedir']}/"):
        os.unlink(path)


def _refuse_to_fill(download: Download, path: str) -> None:
    """Raise FormulaError if the disk has less free space than the components need."""
    free = shutil.disk_usage(os.path.dirname(path)).free // MIB
    if free < download["min_free_mib"]:
        raise FormulaError(
            f"{download['directory']}: {free} MiB free, expected at least {download['min_free_mib']} "
            f"(kubernetes_controller:rollout:preflight:min_free_mib), so {download['source']} was not fetched. "
            'Free up space: docs/runbook-controllers.md, "A disk is full". '
            f"{messages.override({'preflight': {'min_free_mib': 0}})}"
        )


def _trusted(download: Download) -> str | bool:
    """Return the CA file to verify a mirror with: the pillar's, the environment's, or this system's."""
    if download["ca"] and not os.path.isfile(download["ca"]):
        raise FormulaError(f"kubernetes_controller:binaries:ca: there is no file {download['ca']} on this machine.")
    known = (download["ca"], *map(os.environ.get, ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")))
    return next(filter(None, known), None) or salt.utils.http.get_ca_bundle(dict(download["job"].opts)) or True


def _no_fetch(request: MirrorRequest, exc: "requests.RequestException") -> str:
    """Return the sentence for a failed request, with the way out if it is known."""
    download, message = request.download, str(exc.args[0]) if exc.args else type(exc).__name__
    message = re.sub(r" (for|with) url: \S+|\?\S+| \(_ssl\.c:\d+\)", "", message)
    advice = next((f". {text}" for sign, text in WAYS.items() if sign in message), "")
    if UNVERIFIED in message and re.search(INCOMPLETE, message):
        advice = (
            ". Salt's Python requires the extensions of RFC 5280 in the mirror's certificate and in its CA. Issue them again "
            "with key identifiers, and the CA with a key usage and critical basic constraints"
        )
    elif download["ca"] and UNVERIFIED in message:
        advice = (
            f". Only the CAs in {download['ca']} count (kubernetes_controller:binaries:ca), for etcd's mirror, too. Add this "
            "mirror's CA to that file on each machine; /etc/ssl/certs/ca-certificates.crt has those of public servers"
        )
    reason = message.rsplit(": ", 1)[-1].strip("'\")>") if "Max retries" in message else message  # requests nests what it tells
    return f"{download['mirror_key']}: cannot fetch {request}: {reason}{advice}"
