"""How long a file of manifests takes, beside kubectl on the same API server. Needs the lab's binaries, but no lab."""

import argparse
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from k8s_core.model.objects import outcome
from tests.support import loopback_api
from tests.support.manifest_site import CONFIG, Site
from tests.support.minion import Minion

SETTINGS = "{mode: production, url: 'https://service.example.com/api', retries: '3'}"
ROLE = """\
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{name: {}}}
rules: [{{apiGroups: [''], resources: [configmaps], verbs: [get, list]}}]
---
"""
ACCOUNT = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: {}, labels: {{team: a}}}}\n---\n"


def text(count):
    kinds = (CONFIG, CONFIG, ROLE, ACCOUNT)
    return "".join(kinds[number % len(kinds)].format(f"object-{number}", SETTINGS) for number in range(count))


def timed(function):
    start = time.monotonic()
    result = function()
    return time.monotonic() - start, result


def formula(site, count):
    """Return the seconds of what a deploy does with a new file, and of a plan without differences."""
    site.path.write_text(text(count))
    applying_s, (_, report) = timed(lambda: (site.run(task="check"), site.run()))
    assert len(report["created"]) == count + 1 and not outcome.errors(report), outcome.errors(report)
    planning_s, report = timed(lambda: site.run(task="compare"))
    assert report == outcome.blank(), report
    return applying_s, planning_s


def peer(site, count, kubectl):
    """Return the seconds of kubectl for the same. It exits with 1 if it finds a difference."""
    site.path.write_text(text(count))
    site.client.call("/api/v1/namespaces", "POST", {"metadata": {"name": site.name}})
    commands = [[*kubectl, "-n", site.name, verb, "--server-side", "-f", site.path] for verb in ("apply", "diff")]
    return [timed(lambda own=own: subprocess.run(own, check=True, stdout=subprocess.DEVNULL))[0] for own in commands]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=5000)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    large, small, samples = options.objects, options.objects // 10, {}
    with tempfile.TemporaryDirectory() as name, loopback_api.standalone(directory := Path(name)) as (client, kubectl):
        (root := directory / "served").mkdir()
        minion = Minion(directory, file_roots=[root])
        formula(Site(client, minion, root), 10)  # Salt's loader, the API server and kubectl all have caches to fill
        peer(Site(client, minion, root), 10, kubectl)
        for _ in range(options.runs):
            samples.setdefault("small", []).append(formula(Site(client, minion, root), small))
            samples.setdefault("formula", []).append(formula(Site(client, minion, root), large))
            samples["small"].append(formula(Site(client, minion, root), small))
            samples.setdefault("kubectl", []).append(peer(Site(client, minion, root), large, kubectl))
    print(f"{'':8}{f'{large} objects':>16}{'kubectl':>10}{'ratio (≤ 1)':>14}{f'{small} objects':>16}{'growth (≤ 12)':>16}")
    for column, row in enumerate(("apply", "plan")):
        few, ours, theirs = (statistics.median(own[column] for own in samples[key]) for key in ("small", "formula", "kubectl"))
        print(f"{row:8}{ours:>14.2f} s{theirs:>8.2f} s{ours / theirs:>14.2f}{few:>14.2f} s{ours / few:>16.1f}")


if __name__ == "__main__":
    main()
