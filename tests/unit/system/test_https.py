"""The TLS client: what a server may do to who asks it. A real one on the loopback, which says what the test wants."""

import contextlib
import http.client
import http.server
import json
import socket
import ssl
import threading
import time
from types import SimpleNamespace

import pytest

from k8s_core.system import https
from tests.support import TIMEOUT_S

ALL = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@pytest.fixture
def server(tmp_path, authorities):
    """
    Return a function: start a server that answers by ``say(connection, line, body)``. It has ``place`` (address and port),
    ``authority`` (a file), ``connections`` (their number) and ``requests`` (their first lines).
    """
    pair = authorities["kubernetes"].issue("server", ["serverAuth"], ["127.0.0.1"])
    pem, authority = tmp_path / "server.pem", tmp_path / "ca.crt"
    pem.write_text(pair.crt + pair.key)
    authority.write_text(authorities["kubernetes"].crt)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(pem)
    opened = []

    def serve(one, say):
        while True:
            try:
                plain, _ = one.listener.accept()
            except OSError:
                return
            one.connections += 1
            threading.Thread(target=talk, args=(one, plain, say), daemon=True).start()

    def talk(one, plain, say):
        with contextlib.suppress(OSError), plain, context.wrap_socket(plain, server_side=True) as connection:
            requests = connection.makefile("rb")
            while line := requests.readline().decode().strip():
                length = int(http.client.parse_headers(requests)["Content-Length"] or 0)
                one.requests.append(line)
                if say(connection, line, requests.read(length)) == "hang up":
                    return

    def start(say):
        one = SimpleNamespace(listener=socket.create_server(("127.0.0.1", 0)), connections=0, requests=[])
        one.place, one.authority = one.listener.getsockname(), str(authority)
        opened.append(one.listener)
        threading.Thread(target=serve, args=(one, say), daemon=True).start()
        return one

    yield start
    for listener in opened:
        listener.close()


def drip(text, pause_s=0.1, most_s=5):
    """Return a server's answer of one byte at a time, as long as somebody listens."""

    def say(connection, *_):
        until = time.monotonic() + most_s
        for byte in text * 1000:
            if time.monotonic() > until:
                return "hang up"
            connection.sendall(bytes([byte]))
            time.sleep(pause_s)

    return say


class Plain(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()


@pytest.mark.parametrize("known", ["the intermediate", "both", "the root"])
def test_an_intermediate_is_a_ca_as_kubernetes_takes_it(https_server, new_authority, tmp_path, known):
    root = new_authority("root")
    middle = new_authority("middle", root)
    port = https_server(Plain, middle.issue("server", ["serverAuth"], ["127.0.0.1"]), root, required=False)
    authority = tmp_path / "known.crt"
    authority.write_text({"the intermediate": middle.crt, "both": middle.crt + root.crt, "the root": root.crt}[known])
    if known == "the root":  # the server does not present the intermediate
        with pytest.raises(https.NoAnswer, match="unable to get local issuer certificate"):
            https.request("127.0.0.1", port, "/", str(authority))
    else:
        assert https.request("127.0.0.1", port, "/", str(authority))["status"] == 200


@pytest.mark.parametrize("text", [b"HTTP/1.1 200 OK\r\nX: y\r\n", ALL.replace(b"2\r", b"999\r")], ids=["head", "body"])
def test_server_that_drips_bytes_times_out_like_a_silent_one(server, text):
    one, began = server(drip(text, most_s=TIMEOUT_S)), time.monotonic()
    with pytest.raises(https.NoAnswer, match="timed out"):
        https.request(*one.place, "/", one.authority, whole_s=0.5)
    assert 0.4 < time.monotonic() - began < TIMEOUT_S


def test_an_answer_is_read_up_to_the_size_that_was_asked_for(server):
    def say(connection, *_):
        connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        for _ in range(3):
            connection.sendall(b"100000\r\n" + b"x" * (1 << 20) + b"\r\n")
        connection.sendall(b"0\r\n\r\n")

    one = server(say)
    with pytest.raises(https.NoAnswer, match="^the response is larger than 1 MiB$"):
        https.request(*one.place, "/", one.authority)
    assert len(https.request(*one.place, "/", one.authority, most_mib=3)["body"]) == 3 << 20


@pytest.mark.parametrize(
    ("said", "hung_up"),
    [
        (b"", True),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", False),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\nhalf", False),
        (b"SSH-2.0\r\n", False),
    ],
    ids=["nothing", "half", "half a chunk", "something else"],
)
def test_whatever_is_no_whole_answer_is_one_kind_of_error(server, said, hung_up):
    def say(connection, *_):
        connection.sendall(said)
        return "hang up"

    one = server(say)
    with pytest.raises(https.NoAnswer) as raised:
        https.request(*one.place, "/", one.authority)
    assert raised.value.hung_up is hung_up
    assert str(raised.value)


@pytest.mark.parametrize("place", [("127.0.0.1", 1), ("no such host.invalid", 443), ("127.0.0.1", 99999), ("a" * 99, 1)])
def test_where_nobody_can_be_asked_it_is_the_same_kind_of_error(server, place):
    with pytest.raises(https.NoAnswer):
        https.request(*place, "/", None)


def test_no_proxy_of_the_environment_is_asked(server, monkeypatch):
    for name in ("https_proxy", "HTTPS_PROXY", "all_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    one = server(lambda connection, *_: connection.sendall(ALL))
    assert https.request(*one.place, "/", one.authority)["body"] == "ok"


def test_a_session_has_one_connection_and_another_one_where_the_server_ended_it(server):
    """After its answer, as it says so, or without a word: then the request that met it is told, and the next one goes through."""

    def say(connection, line, _):
        last = "/last" in line
        connection.sendall(ALL.replace(b"\r\n", b"\r\nConnection: close\r\n", 1) if last else ALL)
        return "hang up" if last or "/silent" in line else None

    one = server(say)
    with https.Session() as session:
        ask = lambda path: session.request(*one.place, path, one.authority)["body"]  # noqa: E731
        assert [ask("/") for _ in range(9)] == ["ok"] * 9
        assert one.connections == 1
        assert [ask("/last"), ask("/"), ask("/silent")] == ["ok"] * 3
        assert one.connections == 2
        time.sleep(0.1)
        with pytest.raises(https.NoAnswer):
            ask("/")
        assert ask("/") == "ok"
        assert one.connections == 3


def test_text_is_sent_as_it_came(server):
    """What is encrypted anew is read and put back: an annotation in another language was stored with other letters."""

    def say(connection, _, body):
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    one, text = server(say), json.dumps({"für": "平仮名"}, ensure_ascii=False)
    assert https.request(*one.place, "/a b/é", one.authority, method="PUT", body=text)["body"] == text
    assert one.requests == ["PUT /a%20b/%C3%A9 HTTP/1.1"]
