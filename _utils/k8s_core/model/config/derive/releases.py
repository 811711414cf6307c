"""This module knows the supported releases, and keeps the running release if the pillar declares none."""

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from k8s_core.model.config.schema import PILLAR

SUPPORTED = {"release": ("1.35", "1.37"), "etcd:release": ("3.6", "3.7")}  # from and to, both included
HOMES = {"release": ("apiserver", "controller_manager", "scheduler"), "etcd:release": ("etcd",)}


def unsupported(key: str, release: str) -> str:
    """Return an error if the formula does not support the value of ``release`` or ``etcd:release``; "" otherwise."""
    least, most = SUPPORTED[key]
    if minor(least) <= minor(release) <= minor(most):
        return ""
    way = "Declare one of them" if minor(release) < minor(least) else "Use a formula that supports it, or declare one of them"
    return f"{PILLAR}:{key}: {release} is not supported, this formula supports {least} to {most}. {way}."


def of_start(start: str) -> str | None:
    """Return the release that the text of a generation's ``start`` names, or None."""
    match = re.search(r"^# \S+ (\S+) sha256:", start, re.M)
    return match[1] if match else None


def unsaid(pillar: Mapping[str, Any]) -> list[str]:
    """Return the release keys (``release``, ``etcd:release``) that the pillar does not set."""
    return [key for key, section in (("release", pillar), ("etcd:release", pillar.get("etcd", {}))) if "release" not in section]


def kept(defaults: dict[str, Any], pillar: Any, read: Callable[[str], str]) -> dict[str, Any]:
    """
    Return the defaults with the releases that are live on this controller, so that a newer formula upgrades nothing by itself.

    ``defaults`` are those of ``Section.completed``. A release that the normalised ``pillar`` declares overrides the live one.
    ``read`` returns the content of a file on this controller, or "".
    """
    if not isinstance(pillar, dict) or not isinstance(pillar.get("etcd", {}), dict):
        return defaults
    for key in unsaid(pillar):
        live = running(defaults, pillar, HOMES[key], read)
        if live and key == "release":
            defaults = {**defaults, "release": live}
        elif live:
            defaults = {**defaults, "etcd": {**defaults["etcd"], "release": live}}
    return defaults


def running(
    defaults: Mapping[str, Any], pillar: Mapping[str, Any], sections: Iterable[str], read: Callable[[str], str]
) -> str | None:
    """Return the release of the first installed one among the components of these sections; None if there is none."""
    homes = [home(defaults, pillar, section) for section in sections]
    return next(filter(None, (of_start(read(f"{path}/live/start")) for path in homes)), None)


def notes(defaults: Mapping[str, Any], cfg: Mapping[str, Any]) -> list[str]:
    """Return a sentence for each release that the configuration keeps, although the formula has a new default."""
    return [
        f"{PILLAR}:{key} is not declared: this controller keeps {live['release']}, although this formula's default is "
        f"{default['release']}. Declare the release that you want."
        for key, live, default in (("release", cfg, defaults), ("etcd:release", cfg["etcd"], defaults["etcd"]))
        if key in cfg["unsaid"] and live["release"] != default["release"]
    ]


def home(defaults: Mapping[str, Any], pillar: Mapping[str, Any], section: str) -> str:
    """Return the directory of a component's generations."""
    layers = [pillar.get(section), defaults[section], pillar, defaults] if section != "apiserver" else [pillar, defaults]
    return next(str(layer["conf_dir"]) for layer in layers if isinstance(layer, dict) and layer.get("conf_dir"))


def minor(release: object) -> int:
    """Return a number that grows by one from one minor release to the next; 0 if it is not a release."""
    match = re.match(r"(\d+)\.(\d+)", str(release))
    return int(match[1]) * 1000 + int(match[2]) if match else 0
