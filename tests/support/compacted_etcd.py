"""Stand in for etcdctl on three members that keep the hash of a compaction, and count what makes them read all their data."""

import base64
import json
from dataclasses import dataclass, field

from k8s_core.machine.clients.etcdctl import EtcdError

URLS = [f"https://10.8.0.10{number}:2379" for number in (1, 2, 3)]
LARGE, SMALL = 10**9, 10**6


@dataclass
class Member:
    compacted: int = 40
    revision: int = 50
    scanned: int = 1  # the hash that a scan gives
    kept: dict = field(default_factory=lambda: {30: {"hash": 7, "compact_revision": 20}})


@dataclass
class Etcd:
    """The API servers have compacted at the revisions 20, 30 and 40. ``scans`` has the requests that read all of some data."""

    size: int = LARGE
    members: dict = field(default_factory=lambda: {url: Member() for url in URLS})
    compactions: dict = field(default_factory=lambda: {0: 40, 40: 30})  # compact_rev_key, by the revision at which it is read
    scans: list = field(default_factory=list)

    def ask(self, component, arguments, access, partly=False, timeout_s=3):
        urls = access["ETCDCTL_ENDPOINTS"].split(",")
        revision = next((int(word.removeprefix("--rev=")) for word in arguments if word.startswith("--rev=")), 0)
        match arguments[:2]:
            case ["member", "list"]:
                members = [
                    {"ID": number, "name": f"controller-{number}", "peerURLs": [url.replace("2379", "2380")], "clientURLs": [url]}
                    for number, url in enumerate(URLS, 1)
                ]
                return json.dumps({"members": members})
            case ["endpoint", "status"]:
                return json.dumps([{"Endpoint": url, "Status": self.status(url)} for url in urls])
            case ["endpoint", "hashkv"]:
                return json.dumps([{"Endpoint": url, "HashKV": digest} for url in urls if (digest := self.hash(url, revision))])
            case ["get", "compact_rev_key"] if revision in self.compactions:
                return json.dumps({"kvs": [{"key": "", "value": base64.b64encode(b"%d" % self.compactions[revision]).decode()}]})
        if revision < self.members[urls[0]].compacted and revision:
            raise EtcdError("etcdserver: mvcc: required revision has been compacted")
        return "{}"

    def status(self, url):
        header = {"cluster_id": 1, "member_id": URLS.index(url) + 1, "revision": self.members[url].revision}
        return {"header": header, "leader": 1, "raftAppliedIndex": 90, "dbSize": self.size}

    def hash(self, url, revision):
        member = self.members[url]
        if revision in member.kept or revision < member.compacted:
            return member.kept.get(revision)
        self.scans.append("hash")
        return {"hash": member.scanned, "compact_revision": member.compacted}

    def range(self, *_):
        self.scans.append("range")
        return []
