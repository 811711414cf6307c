"""How the time to read a pillar grows with its size, and how long it takes to refuse one beyond the limits. Needs no lab."""

import argparse
import contextlib
import logging
import sys
import tempfile
import time
from pathlib import Path

import check_pillar
import yaml

from k8s_core.errors import ConfigError
from k8s_core.model.config import resolve
from k8s_core.model.config.advice import notes
from tests.support import oversized

KEY = "kubernetes_controller"
BASE = {"controllers": {"c0": "10.8.0.1"}, "etcd": {"managed": True}}
NODE = {"id": "c0", "arch": "amd64", "interfaces": {"tap0": ["10.8.0.1"]}}


def apiserver(table, entries):
    return {"apiserver": {table: dict(entries)}}


def config_map(name):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"}, "data": {"a": "b"}}


def policy(count):
    rules = [{"level": "Metadata", "users": [f"user-{n}"]} for n in range(count)]
    return {"yaml": {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}}


# name: (N, function that returns a part of a pillar of that size)
SHAPES = {
    "controllers": (100, lambda count: {"controllers": {f"c{n}": f"10.8.{n // 250}.{n % 250 + 1}" for n in range(count)}}),
    "flags": (2000, lambda count: apiserver("settings", ((f"flag-{n}", "{address}") for n in range(count)))),
    "files": (500, lambda count: apiserver("files", ((f"file-{n}", {"text": "a"}) for n in range(count)))),
    "directories": (500, lambda count: apiserver("directories", ((f"/srv/directory-{n}", "0750") for n in range(count)))),
    "objects": (500, lambda count: {"objects": {f"object-{n}": config_map(f"map-{n}") for n in range(count)}}),
    "audit rules": (1000, lambda count: apiserver("files", [("policy.yaml", policy(count))])),
    "text": (500_000, lambda count: apiserver("files", [("text", {"text": "a {id} b,\n" * (count // 10)})])),
    "unknown keys": (500, lambda count: {f"unknown-{n}": 1 for n in range(count)}),
}


def seconds(runs, function, *arguments):
    """Return the least processor time of some runs, which other load on the machine changes little."""
    times = []
    for _ in range(runs):
        start = time.process_time()
        function(*arguments)
        times.append(time.process_time() - start)
    return min(times)


def render(path):
    return check_pillar.render([path], [], "salt_master", {})


def resolve_views(defaults, declared, is_valid):
    with contextlib.nullcontext() if is_valid else contextlib.suppress(ConfigError):
        resolve.resolve(defaults, declared)
        notes.notes(resolve.resolve(defaults, declared, NODE), declared)


def refuse(path, words):
    try:
        render(path)
    except ConfigError as exc:
        if words in str(exc):
            return
    sys.exit(f"{path} was not refused with {words!r}.")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3)
    runs = parser.parse_args().runs
    logging.root.handlers = [logging.NullHandler()]
    defaults = yaml.safe_load(check_pillar.DEFAULTS.read_text())
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "pillar.sls")
        path.write_text(yaml.safe_dump({KEY: BASE}))
        print(
            f"Rendering the smallest pillar takes {seconds(runs + 1, render, path):.2f} s. All times of rendering include that.\n"
        )
        print(f"{'':14}{'N':>8}" + "".join(f"{f'{step} N':>12}{'10 N':>9}{'ratio':>7}" for step in ("render", "resolve")))
        for name, (count, shape) in SHAPES.items():
            rendering, resolving = [], []
            for size in (count, 10 * count):
                declared = {**BASE, **shape(size)}
                path.write_text(yaml.dump({KEY: declared}, Dumper=yaml.CSafeDumper))
                rendering.append(seconds(runs, render, path))
                resolving.append(seconds(runs, resolve_views, defaults, declared, name != "unknown keys"))
            cells = (f"{small:10.3f} s{large:7.3f} s{large / small:7.1f}" for small, large in (rendering, resolving))
            print(f"{name:14}{count:8}{''.join(cells)}", flush=True)
        print("\nRefusals")
        for name, (text, words) in oversized.CASES.items():
            path.write_text(f"{KEY}:{text()}")
            print(f"{name:32}{seconds(runs, refuse, path, words):6.2f} s", flush=True)


if __name__ == "__main__":
    main()
