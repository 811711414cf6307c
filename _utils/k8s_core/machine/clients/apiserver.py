"""This is the client of the API server, with its identity, timeouts, retries, paging and errors."""

import contextlib
import functools
import json
import os
import tempfile
import urllib.parse
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.generation import adoption, live
from k8s_core.model.config import schema
from k8s_core.model.config.types import Instance
from k8s_core.system import confined, https, observations, waiting

# The API server believes the names that its own front proxy certificate presents (requestheader flags), so the
# formula needs no credentials beyond those that the API server has.
FORMULA_USER = {"X-Remote-User": schema.FORMULA, "X-Remote-Group": "system:masters"}
REQUEST_S = 65  # an API server may wait for webhooks until its own request timeout, 60 s by default, and then says why
PAGE, PAGE_MIB = 500, 1024  # an object may have more than 1 MiB
HEADS = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"  # of a list: all is read, only metadata returned
HEAD = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"  # likewise, of one object
NO_ANSWER, TOO_MANY = 0, 429  # an API server returns the latter while a cache fills
Object = dict[str, Any]


class ApiError(FormulaError):
    """A request failed. ``reason`` is the server's message, which may quote a stored object."""

    def __init__(self, path: str, status: int, reason: str, quote: bool = True) -> None:
        outcome = f"returned {status}: {reason[:300]}" if quote else f"returned {status}"
        if status == NO_ANSWER:
            outcome = f"does not respond: {reason}"
        super().__init__(f"{path.partition('?')[0]}: the API server {outcome}")
        self.status, self.reason = status, reason


class Client:
    """
    Within a ``with`` block, all requests share one connection.

    ``tries`` is for requests that get no response or 429: of thousands of connections, one may break. Without ``quote``, errors
    leave out the server's message. ``options`` are those of ``request``.
    """

    def __init__(self, api: Instance, tries: int = 1, quote: bool = True) -> None:
        self.api, self._tries, self._quote = api, tries, quote
        self._session: https.Session | None = None

    def __enter__(self) -> "Client":
        self._session = https.Session()
        return self

    def __exit__(self, *_: object) -> None:
        if self._session:
            self._session.close()

    def send(self, path: str, method: str = "GET", body: str | None = None, **options: Any) -> https.Response:
        """Return a response with a status below 400, or raise ApiError. A probe is tried once."""
        for _ in waiting.tries(1 if options.get("probe") else self._tries, 1):
            try:
                response = request(self.api, path, method=method, body=body, session=self._session, **options)
            except OSError as exc:
                error = ApiError(path, NO_ANSWER, str(exc))
            else:
                if response["status"] < 400:
                    return response
                error = ApiError(path, response["status"], error_of(response), self._quote)
            if error.status not in (NO_ANSWER, TOO_MANY):
                break
            log_ignored(error)
        raise error

    def call(self, path: str, method: str = "GET", document: Mapping[str, Any] | str | None = None, **options: Any) -> Object:
        """Return the object in the response. Raises ApiError."""
        body = document if document is None or isinstance(document, str) else json.dumps(document)
        response = self.send(path, method, body, **options)
        with suppress(ValueError):
            if isinstance(result := json.loads(response["body"]), dict):
                return result
        raise ApiError(path, response["status"], f"not a JSON object: {response['body']}", self._quote)

    def find(self, path: str, **options: Any) -> Object | None:
        """Return an object, or None if it does not exist. Raises ApiError."""
        try:
            return self.call(path, **options)
        except ApiError as exc:
            if exc.status == 404:
                return None
            raise

    def items(
        self, path: str, selector: str = "", limit: int = PAGE, revision: int = 0, pages: int = 0, **options: Any
    ) -> Iterator[Object]:
        """
        Yield the objects of a collection that match a field ``selector``, as of a ``revision`` if one is given. Raises ApiError.

        With ``pages``, the ``limit`` grows so that about so many suffice: for each page, etcd counts all objects that are left.
        """
        position = {"resourceVersion": str(revision), "resourceVersionMatch": "Exact"} if revision else {}
        while True:
            query = {"limit": str(limit)} | ({"fieldSelector": selector} if selector else {}) | position
            page = self.call(f"{path}?{urllib.parse.urlencode(query)}", **options)
            yield from page.get("items") or ()
            if not (token := page.get("metadata", {}).get("continue")):
                return
            position = {"continue": token}
            limit = max(limit, page["metadata"].get("remainingItemCount", 0) // pages) if pages else limit


def request(
    api: Instance,
    path: str,
    method: str = "GET",
    body: str | None = None,
    content_type: str = "application/json",
    session: https.Session | None = None,
    accept: str = "application/json",
    probe: bool = False,
    user: tuple[str, str] | None = None,
) -> https.Response:
    """
    Return the response, whatever its status. An API server of a rehearsal is asked in the network of its sandbox.

    A ``probe`` gives up after a short silence: it is a read that no webhook delays, and that tells whether the server is well.
    ``user`` is a name and a group to act as.
    Raises FormulaError if the flags leave the formula no way in, and OSError without a response.
    """
    flags = live.flags(api)
    if not flags:
        raise ConnectionError("no generation of the API server is live")
    pair, authority = live.proxy_pair(flags), live.authority(api, flags)
    if not pair or "requestheader-client-ca-file" not in flags:
        raise FormulaError(
            "the API server has no front proxy certificate (flags proxy-client-cert-file, proxy-client-key-file and "
            "requestheader-client-ca-file), so the formula cannot ask it"
        )
    if not authority:
        raise FormulaError("cannot verify the API server, as it has no serving certificate (flag tls-cert-file)")
    identity = dict(zip(FORMULA_USER, user, strict=True)) if user else FORMULA_USER
    headers = {**identity, "Content-Type": content_type, "Accept": accept}
    limits: dict[str, Any] = {"whole_s": REQUEST_S, "most_mib": PAGE_MIB, "silence_s": None if probe else REQUEST_S}
    arguments = (*live.address(api, flags), path, authority, pair)
    send = functools.partial(session.request if session else https.request, *arguments, method, body, headers, **limits)
    if "network" in api:
        return confined.in_network(api["network"], send)
    if method != "GET" or "?" in path:  # the pages of a list may be large
        return send()
    # Several checks of a survey read the same object. A failure is not kept, because a client may try again.
    key = (request, repr((arguments, headers)))
    response: https.Response = observations.facts().get(key) or send()
    if response["status"] == 200:
        observations.facts()[key] = response
    return response


@contextlib.contextmanager
def running(api: Instance, generation: str) -> Iterator[Instance]:
    """Yield the API server that runs now. One that is to be adopted is asked with the identity of the prepared ``generation``."""
    if not adoption.pending(api):
        yield api
        return
    with tempfile.TemporaryDirectory() as home:
        os.symlink(f"{api['home']}/generations/{generation}", f"{home}/live")
        yield {"name": api["name"], "address": api["address"], "port": api["port"], "home": home, "stands_for": api["home"]}


def get(address: str, port: int, path: str, authority: str | None, pair: tuple[str, str] | None, **options: Any) -> Object:
    """Return an object from an API server that is not this machine's live one. Raises FormulaError, OSError and ValueError."""
    response = https.request(address, port, path, authority, pair, **options)
    if error := error_of(response):
        raise ApiError(path, response["status"], error)
    return dict(json.loads(response["body"]))


def peek(api: Instance, path: str) -> Object | None:
    """Return an object, or None if the API server does not return it at once, for whatever reason."""
    with suppress(FormulaError):
        return Client(api).call(path, probe=True)
    return None


def is_ready(api: Instance, check: str = "") -> bool:
    """Tell whether the API server is ready. ``check`` is one of /readyz, with a leading slash."""
    with suppress(OSError):
        return request(api, f"/readyz{check}", probe=True)["status"] == 200
    return False


def error_of(response: https.Response) -> str:
    """Return the message of a failed request; "" if it succeeded."""
    if response["status"] < 400:
        return ""
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(response["body"])["message"])
    return response["body"].strip() or f"status {response['status']}"
