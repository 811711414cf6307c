"""
This is the TLS client for the cluster's own servers. It verifies them against a CA file, ignores proxies of the environment, and
limits time and size of each whole request, whatever the server sends. Downloads need proxies and redirects: see ``mirror``.
"""

import http.client
import socket
import ssl
import string
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict

from k8s_core.model.util.units import MIB
from k8s_core.system import outages
from k8s_core.system.waiting import Deadline

TIMEOUT_S = 5  # to connect; by default also for a whole request, and for each silence in one that may take longer
PIECE = 1 << 16  # bytes that are read at once
Greeting = Literal["refused", "taken", "none"]  # see ``greet``


class NoAnswer(OSError):
    """A request got no complete response. ``hung_up``: the server wants another client certificate, or speaks no TLS."""

    def __init__(self, cause: Exception) -> None:
        super().__init__(str(cause) or type(cause).__name__)
        self.hung_up = isinstance(cause, ssl.SSLError | ConnectionResetError)


class Response(TypedDict):
    """Status and text of a response, its header ``Date`` (None without one), and the certificate that was served (DER)."""

    status: int
    body: str
    date: str | None
    certificate: bytes | None


class _Socket(ssl.SSLSocket):
    """A TLS connection on which nothing is sent or received after its ``deadline``."""

    deadline = Deadline(0)
    silence_s: float = TIMEOUT_S

    def send(self, *args: Any, **kwargs: Any) -> int:
        self.settimeout(_left(self.deadline, self.silence_s))
        return super().send(*args, **kwargs)

    def recv_into(self, *args: Any, **kwargs: Any) -> int:
        self.settimeout(_left(self.deadline, self.silence_s))
        return super().recv_into(*args, **kwargs)


class Session:
    """One connection for many requests to the same server; a ``with`` block ends it."""

    def __init__(self) -> None:
        self._place: tuple[object, ...] = ()
        self._connection: http.client.HTTPConnection | None = None

    def __enter__(self) -> "Session":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the connection. The next request opens another one, and reads CA, certificate and key again."""
        if self._connection:
            self._connection.close()
        self._connection = None

    def request(
        self,
        address: str,
        port: int,
        path: str,
        authority: str | None,
        pair: Sequence[str] | None = None,
        method: str = "GET",
        body: str | None = None,
        headers: Mapping[str, str] | None = None,
        whole_s: float | None = None,
        most_mib: int = 1,
        silence_s: float | None = None,
    ) -> Response:
        """
        Make one request. Raises NoAnswer.

        ``authority`` is the CA file, or None to skip verification, and ``pair`` the files of a client certificate and its key.
        ``whole_s`` limits the whole request, and ``silence_s`` each silence after the handshake; both default to ``TIMEOUT_S``.
        """
        deadline, place = Deadline(whole_s or TIMEOUT_S), (address, port, authority, *(pair or ()))
        try:
            if self._connection is None or place != self._place:
                self.close()
                self._connection, self._place = http.client.HTTPConnection(address, port), place
            connection = self._connection
            if connection.sock is None:  # it is new, or the server closed it after its last response
                connection.sock = _open(address, port, authority, pair, deadline)
            assert isinstance(connection.sock, _Socket)
            connection.sock.deadline, connection.sock.silence_s = deadline, silence_s or TIMEOUT_S
            data = None if body is None else body.encode()  # http.client would take another code than UTF-8
            connection.request(method, urllib.parse.quote(path, safe=string.punctuation), data, dict(headers or {}))
            certificate = connection.sock.getpeercert(binary_form=True)
            response = connection.getresponse()
            text = _read(response, most_mib).decode("utf-8", "replace")
        except (OSError, http.client.HTTPException, ValueError, OverflowError) as exc:
            self.close()
            raise NoAnswer(exc) from exc
        return {"status": response.status, "body": text, "date": response.getheader("Date"), "certificate": certificate}


def request(address: str, port: int, path: str, authority: str | None, *args: Any, **kwargs: Any) -> Response:
    """Make one request on a connection of its own; see ``Session.request``."""
    with Session() as session:
        return session.request(address, port, path, authority, *args, **kwargs)


def greet(address: str, port: int, authority: str, pair: Sequence[str], timeout_s: float) -> tuple[Greeting, str]:
    """
    Try a TLS handshake, and return its outcome and the reason. ``timeout_s`` applies to each wait.

    ``refused`` means that one side does not trust the other's certificate, or that the server speaks no TLS. ``none`` means that
    it did not respond.
    """
    greeted = False
    try:
        with _open(address, port, authority, pair, Deadline(timeout_s)) as connection:
            greeted = True
            connection.settimeout(timeout_s)
            connection.recv(1)  # with TLS 1.3 a certificate is refused after the handshake
    except (ssl.SSLEOFError, ssl.SSLZeroReturnError) as exc:
        return "none", str(exc)
    except ssl.SSLError as exc:
        return "refused", f"{(exc.reason or str(exc)).replace('_', ' ').lower()} (TLS)"
    except TimeoutError as exc:
        return ("taken", "") if greeted else ("none", str(exc))
    except (OSError, ValueError, OverflowError) as exc:
        return "none", str(exc)
    return "taken", ""


def _open(address: str, port: int, authority: str | None, pair: Sequence[str] | None, deadline: Deadline) -> _Socket:
    """Connect to a server; the socket is the caller's to close."""
    if outage := outages.at((address, port)):
        raise ConnectionError(outage.reason)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the default context reads all CAs of the system if it is given none
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # brought CAs often lack the extensions that it asks for
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as for Kubernetes, an intermediate may be the CA
    context.sslsocket_class = _Socket
    if authority is None:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    else:
        context.load_verify_locations(cafile=authority)
    if pair:
        context.load_cert_chain(*pair)
    raw = socket.create_connection((address, port), timeout=_left(deadline))
    try:
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # a body need not wait until its head was acknowledged
        raw.settimeout(_left(deadline))
        return context.wrap_socket(raw, server_hostname=address)  # type: ignore[return-value]
    except BaseException:
        raw.close()
        raise


def _left(deadline: Deadline, silence_s: float | None = None) -> float:
    """Return how long a silence may last now, in seconds."""
    if not (left := deadline.left_s):
        raise TimeoutError("timed out before the response was complete")
    return min(left, silence_s or TIMEOUT_S)


def _read(response: http.client.HTTPResponse, most_mib: int) -> bytes:
    body = bytearray()
    while part := response.read(PIECE):
        body += part
        if len(body) > most_mib * MIB:
            raise ValueError(f"the response is larger than {most_mib} MiB")
    if response.length:
        raise http.client.IncompleteRead(b"", response.length)
    return bytes(body)
