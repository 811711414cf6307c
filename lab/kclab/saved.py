"""A saved copy of a lab's machines. Booting from it is faster than a rollout."""

import shutil
from collections.abc import Sequence
from pathlib import Path

from .node import Node
from .shell import run
from .worker import STATE

# Most of a node's bytes are binaries, which do not change. They are copied while it runs, so that it is frozen only briefly.
IMMUTABLE = "opt"


def save(lab_directory: Path, nodes: Sequence[Node], target: Path) -> None:
    """Copy the files of running ``nodes`` as they are at one moment. ``target`` appears only when it is complete."""
    scratch = target.with_name(f"{target.name}.new")
    for directory in (scratch, target):
        shutil.rmtree(directory, ignore_errors=True)
    for node in nodes:
        (scratch / node.name).mkdir(parents=True)
        (scratch / f"{node.name}.pods").mkdir()
        _copy([path for path in node.upper.iterdir() if path.name == IMMUTABLE], scratch / node.name)
    _copy([lab_directory / "keys", lab_directory / "lab.json"], scratch)
    try:
        for node in nodes:
            node.freeze()
        for node in nodes:
            _copy([path for path in node.upper.iterdir() if path.name != IMMUTABLE], scratch / node.name)
            _copy([path for path in node.directory.iterdir() if path.name in STATE], scratch / f"{node.name}.pods")
    finally:
        for node in nodes:
            node.thaw()
    scratch.rename(target)


def load(source: Path, node: Node, filesystem: str | None) -> None:
    """Give a wiped node its saved files."""
    node.prepare_storage(filesystem)
    _copy(list((source / node.name).iterdir()), node.upper)
    _copy(list(source.glob(f"{node.name}.pods/*")), node.directory)


def _copy(paths: Sequence[Path], directory: Path) -> None:
    if paths:
        run(["cp", "--archive", "--reflink=auto", "--target-directory", directory, *paths])
