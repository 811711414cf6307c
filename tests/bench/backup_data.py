"""
Fills a lab's etcd for backup.py. Through an API server, a gigabyte would take longer than all the measurements.

etcdctl starts a process for each value, so curl sends whole transactions to etcd's gRPC service.
"""

import base64
import concurrent.futures
import itertools
import json
import os
import random
import re
import struct
import subprocess
import uuid

from kclab import network
from kclab.shell import LabError

from tests.bench.size import data_mb

CREDENTIALS = ("etcd-ca.crt", "peer.crt", "peer.key")
PREFIX = "/bench/"  # which no API server reads
UID = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
RANDOM_BYTES, OBJECT_BYTES, OBJECTS_AT_ONCE = 900_000, 8000, 120  # etcd takes 128 operations and 1.5 MiB at once
WRITERS, ROUND = 3, 40  # transactions: at once, and between two looks at the size


class Store:
    """Holds one kind of data in the first member. ``etcdctl`` runs that program, and ``credentials`` is a directory."""

    def __init__(self, lab, credentials, etcdctl):
        self._lab, self._credentials, self._etcdctl = lab, credentials, etcdctl
        self._kind, self._size_mb, self._empty_mb, self._numbers = None, 0, data_mb(lab), itertools.count()
        found = json.loads(etcdctl("get", "--prefix", "/registry/", "-w", "json"))["kvs"]
        self._objects = [UID.split(base64.b64decode(entry["value"])) for entry in found]

    def hold(self, kind, size_mb):
        """Let etcd have ``size_mb`` more than it had at first, of the kind ``typical`` or ``random``."""
        if self._kind not in (None, kind) or size_mb < self._size_mb:
            self._clear()
        self._kind, self._size_mb = kind, size_mb
        values = {"typical": self._typical, "random": lambda: [os.urandom(RANDOM_BYTES)]}[kind]
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            while (missing_mb := self._empty_mb + size_mb - data_mb(self._lab)) > 0:
                list(pool.map(lambda _: self._put(values()), range(min(ROUND, missing_mb))))

    def _clear(self):
        patient = "--command-timeout=5m"
        revision = json.loads(self._etcdctl("del", "--prefix", PREFIX, "-w", "json", patient))["header"]["revision"]
        self._etcdctl("compaction", "--physical", str(revision), patient)
        self._etcdctl("defrag", patient)

    def _typical(self):
        """Return values of the size of a pod. A tenth of them are like encrypted Secrets."""
        return [self._like_an_object() if number % 10 else os.urandom(OBJECT_BYTES) for number in range(OBJECTS_AT_ONCE)]

    def _like_an_object(self):
        value = b""
        while len(value) < OBJECT_BYTES:
            value += str(uuid.uuid4()).encode().join(random.choice(self._objects))
        return value[:OBJECT_BYTES]

    def _put(self, values):
        """Write values under new keys. The numbers are those of etcd's rpc.proto: TxnRequest.success, RequestOp.request_put."""
        puts = [_field(1, f"{PREFIX}{next(self._numbers):09}".encode()) + _field(2, value) for value in values]
        request = b"".join(_field(2, _field(2, put)) for put in puts)
        files = (self._credentials / name for name in CREDENTIALS)
        command = ["nsenter", f"--net={network.NETNS / self._lab.netns}", "curl", "-sS", "--http2", "--noproxy", "*"]
        command += [word for pair in zip(("--cacert", "--cert", "--key"), files, strict=True) for word in pair]
        command += ["-H", "content-type: application/grpc", "--data-binary", "@-", "-D", "-", "-o", os.devnull]
        command.append(f"https://{self._lab.nodes[0].address}:2379/etcdserverpb.KV/Txn")
        done = subprocess.run(command, input=struct.pack(">BI", 0, len(request)) + request, capture_output=True, check=False)
        if b"grpc-status: 0" not in done.stdout:
            raise LabError(f"etcd refused the data: {(done.stdout + done.stderr).decode(errors='replace')}")


def _field(number, content):
    """Return a field of a protobuf message that holds bytes or another message."""
    length, head = len(content), bytearray([number << 3 | 2])
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*head, length]) + content
