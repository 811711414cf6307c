"""Clients that read, write and watch a few objects through all API servers, and record what they see."""

import base64
import ctypes
import http.client
import itertools
import json
import random
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor

from kclab import master, network

from .history import INITIAL, History, now

NAMESPACE = "/api/v1/namespaces/default"
KEYS = ("configmaps/register-1", "configmaps/register-2", "secrets/register-3")
LABEL = "robustness"
WRITERS, PAUSE_S, TIMEOUT_S = 3, 0.4, 4
ERRORS = (OSError, http.client.HTTPException, ValueError)
CLONE_NEWNET = 0x40000000


class Connector:
    """Opens connections on the lab's network, with the operator's present certificate."""

    def __init__(self, lab):
        self.lab, self.context = lab, self._new_context()
        self.thread = ThreadPoolExecutor(1, initializer=self._enter_network)  # a socket stays where it was made

    def _enter_network(self):
        with open(network.NETNS / self.lab.netns, "rb") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), "Cannot enter the lab's network")

    @staticmethod
    def _new_context():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context

    def connect(self, address, port=6443, timeout_s=TIMEOUT_S):
        directory = self.lab.master.root / master.PKI[1:] / "admin"
        try:
            context = self._new_context()
            context.load_cert_chain(directory / "admin.crt", directory / "admin.key")
            self.context = context
        except OSError:  # the master is off, or is replacing the pair
            pass
        plain = self.thread.submit(socket.socket).result()
        try:
            plain.settimeout(1)
            plain.connect((address, port))
            plain.settimeout(timeout_s)
            connection = http.client.HTTPConnection(address, port)
            connection.auto_open, connection.sock = False, self.context.wrap_socket(plain)
        finally:
            plain.close()
        return connection

    def get(self, address, path, port=6443):
        """Return status and body; 0 if there is no response."""
        try:
            connection = self.connect(address, port)
            try:
                return request(connection, "GET", path)
            finally:
                connection.close()
        except ERRORS:
            return 0, b""


def request(connection, method, path, body=None):
    connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
    response = connection.getresponse()
    return response.status, response.read()


def document(key, value, previous, version=None):
    data = {"value": value, "previous": previous}
    if key.startswith("secrets/"):
        data = {name: base64.b64encode(text.encode()).decode() for name, text in data.items()}
    return {"metadata": {"name": key.partition("/")[2], "labels": {LABEL: "true"}, "resourceVersion": version}, "data": data}


def field(key, item, name):
    text = item["data"][name]
    return base64.b64decode(text).decode() if key.startswith("secrets/") else text


class Clients:
    """Runs from ``start`` to ``stop``. ``history`` has the reads and writes, and ``errors`` what a watch must never see."""

    def __init__(self, lab, connector):
        self.addresses, self.connector = [node.address for node in lab.nodes], connector
        self.history, self.errors, self.watched = History(), [], {}
        self.watch_events, self.stopping, self.threads = 0, threading.Event(), []

    def start(self):
        connection = self.connector.connect(self.addresses[0], timeout_s=60)
        for key in KEYS:
            status, body = request(connection, "POST", f"{NAMESPACE}/{key.partition('/')[0]}", document(key, INITIAL, ""))
            assert status == 201, body
        connection.close()
        work = [(self._write, client) for client in range(1, WRITERS + 1)]
        work += [(self._watch, resource) for resource in ("configmaps", "secrets")]
        self.threads = [threading.Thread(target=self._guard, args=arguments, daemon=True) for arguments in work]
        for thread in self.threads:
            thread.start()

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def _guard(self, function, argument):
        try:
            function(argument)
        except Exception as exc:
            self.errors.append(f"A client ended with {exc!r}")

    def read(self, connection, key, client=0):
        """Read a key, and return its object. A key that is gone is recorded as a value that nobody wrote."""
        call = now()
        status, body = request(connection, "GET", f"{NAMESPACE}/{key}")
        if status == 404 and b'"NotFound"' in body and key.partition("/")[2].encode() in body:
            self.history.add("read", key, call, now(), "missing", client=client)
        if status != 200:
            raise ValueError(f"GET {key}: {status} {body[:300]}")
        item = json.loads(body)
        self.history.add("read", key, call, now(), field(key, item, "value"), client=client)
        return item

    def _replace(self, connection, key, item, value, client):
        previous, call, status = field(key, item, "value"), now(), 0
        try:
            body = document(key, value, previous, item["metadata"]["resourceVersion"])
            status, _ = request(connection, "PUT", f"{NAMESPACE}/{key}", body)
        finally:
            # A conflict is no proof that the write failed: the API server may have repeated it in etcd.
            self.history.add("write", key, call, now() if status == 200 else None, value, previous, client)

    def _write(self, client):
        rng, connections = random.Random(client), {}
        for number in itertools.count():
            if self.stopping.wait(PAUSE_S):
                return
            key, address = rng.choice(KEYS), rng.choice(self.addresses)
            try:
                if address not in connections:
                    connections[address] = self.connector.connect(address)
                item = self.read(connections[address], key, client)
                self._replace(connections[address], key, item, f"{client}-{number}", client)
            except ERRORS:
                if address in connections:
                    connections.pop(address).close()

    def _watch(self, resource):
        """List, then watch from that version through one API server after another, as an informer does."""
        path, version = f"{NAMESPACE}/{resource}?labelSelector={LABEL}", None
        for address in itertools.cycle(self.addresses):
            if self.stopping.wait(PAUSE_S):
                return
            connection = None
            try:
                connection = self.connector.connect(address, timeout_s=15)
                if version is None:
                    version = self._list(connection, resource, path)
                connection.request("GET", f"{path}&watch=true&timeoutSeconds=10&resourceVersion={version}")
                response = connection.getresponse()
                version = None if response.status == 410 else version
                for event in map(json.loads, response if response.status == 200 else ()):
                    if event["type"] == "ERROR":
                        version = None if event["object"].get("code") == 410 else version
                        break
                    version = self._observe(resource, event, version)
            except ERRORS:
                pass
            finally:
                if connection:
                    connection.close()

    def _list(self, connection, resource, path):
        status, body = request(connection, "GET", path)
        if status != 200:
            raise ValueError(status)
        listing = json.loads(body)
        for item in listing["items"]:
            key = f"{resource}/{item['metadata']['name']}"
            self.watched[key] = field(key, item, "value")
        return int(listing["metadata"]["resourceVersion"])

    def _observe(self, resource, event, version):
        """Each change must follow the one before: a watch skips none, repeats none, and does not go on across a restore."""
        item = event["object"]
        key, following = f"{resource}/{item['metadata']['name']}", int(item["metadata"]["resourceVersion"])
        value, previous, last = field(key, item, "value"), field(key, item, "previous"), self.watched[key]
        is_rewrite = value == last  # by a rotation of the encryption key
        if event["type"] != "MODIFIED" or following <= version or not (is_rewrite or previous == last):
            self.errors.append(
                f"A watch saw {key} {event['type']} from {previous} to {value} at {following}, after {last} at {version}"
            )
        self.watched[key] = value
        self.watch_events += 1
        return following
