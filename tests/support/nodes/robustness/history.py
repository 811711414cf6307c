"""What clients saw, and the check that one register for each key explains it."""

import json
import subprocess
import time
from pathlib import Path

from kclab import binaries

INITIAL = "initial"


def build_checker(directory):
    return binaries.build_own(Path(__file__).with_name("checker"), directory / "checker")


def now():
    return time.monotonic_ns()


class History:
    def __init__(self):
        self.events = []

    def add(self, kind, key, call, returned, value="", previous="", client=0):
        """``returned`` is None for a write without a response, which may take effect at any later time."""
        event = {"kind": kind, "key": key, "value": value, "previous": previous, "client": client}
        self.events.append(event | {"call": call, "return": returned})

    def completed(self):
        """
        Return the events, each with an end.

        A write without a response ends with the first read of its value. One that nobody read is left out: every write
        replaces a value that its client has read, so nothing depends on it.
        """
        events, first_reads = list(self.events), {}
        for event in events:
            if event["kind"] == "read":
                first_reads[event["value"]] = min(event["return"], first_reads.get(event["value"], event["return"]))
        ended = [event | {"return": event["return"] or first_reads.get(event["value"])} for event in events]
        return [event for event in ended if event["return"]]

    def count(self, kind):
        return sum(event["kind"] == kind and bool(event["return"]) for event in list(self.events))

    def error(self, checker, picture):
        """Return why the history is not linearizable, or ""."""
        result = subprocess.run(
            [checker, picture], input=json.dumps(self.completed()), capture_output=True, text=True, check=False
        )
        return result.stderr.strip() or "The checker failed" if result.returncode else ""
