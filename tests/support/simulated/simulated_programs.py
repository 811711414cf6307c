"""A simulated cluster whose machines download their programs, and report the checksums. A file is a word, such as "good"."""

import hashlib

from k8s_core.model.config.derive import downloads, pins
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.schema import API
from k8s_core.model.runs.request import OVERRIDES
from tests.support.simulated import simulated_nodes, simulated_pillar
from tests.support.simulated.simulation import Cluster, address

GOOD = "good"


def sha256(file):
    return hashlib.sha256(file.encode()).hexdigest()


class DownloadingCluster(Cluster):
    def __init__(self, *arguments, **keywords):
        self.mirror = {}  # by machine, the file that it gets for any program in place of the good one
        self.files = {}  # by machine and program, the checksum of what it has
        self.fetches = []  # each a machine and a program
        super().__init__(*arguments, **keywords)

    @property
    def kubelets(self):
        return DownloadingNodes(self, address)

    def has(self, node, row):
        """Return the checksum of a machine's file; "" if it has none that fits the pins of this download."""
        present = self.files.get((node, row["program"]), "")
        return present if _wanted(row) in ("", present) else ""

    def download(self, node, rows):
        """Fetch what is missing, and return the first error, or ""."""
        for row in (row for row in rows if not self.has(node, row)):
            self.fetches.append((node, row["program"]))
            fetched = sha256(self.mirror.get(node, GOOD))
            if _wanted(row) not in ("", fetched):
                return f"{row['program']} is {fetched}, not {_wanted(row)}"
            self.files[node, row["program"]] = fetched
        return ""

    def _rows(self, node, pillar):
        config = with_overrides(simulated_pillar.config(self, node, API), pillar.get(OVERRIDES, {}))
        return [pins.held(row, pins.of_pillar(pillar)) for row in downloads.rows(config, "amd64", {})]

    def _survey(self, node, *arguments, **keywords):
        status = super()._survey(node, *arguments, **keywords)
        rows = [] if status["errors"] else self._rows(node, {})
        return {**status, "programs": [pins.installed(row, self.has(node, row)) for row in rows]}

    def apply(self, nodes, sls, pillar, test):
        if test or sls != ["kubernetes_controller.binaries"]:
            return super().apply(nodes, sls, pillar, test)
        responses = {}
        for node in nodes:
            error = self.download(node, rows := self._rows(node, pillar))
            state = {"result": not error, "changes": {}, "comment": error}
            responses[node] = {row["name"]: {**state, "installed": pins.installed(row, self.has(node, row))} for row in rows}
        return responses


class DownloadingNodes(simulated_nodes.Nodes):
    def survey(self, name, code, question, servers, downloads, **keywords):
        rows = downloads.get("amd64", ())
        checksums = {row["program"]: self.cluster.has(name, row) for row in rows}
        missing = [row["name"] for row in rows if not checksums[row["program"]]]
        machine = super().survey(name, code, question, servers, downloads, **keywords)
        return {**machine, "downloads": missing, "checksums": checksums | self.kubelet(name).facts.get("checksums", {})}

    def fetch(self, name, downloads):
        error = self.cluster.download(name, downloads["amd64"])
        return f"ERROR: {error}" if error else True


def _wanted(row):
    return row["checksum"] or (row["recorded"]["sha256"] if row["recorded"] else "")
