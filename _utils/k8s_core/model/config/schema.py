"""This module defines the names that the whole formula shares, such as its pillar key and the components."""

import hashlib
from collections.abc import Mapping
from typing import Any, Literal

ComponentKey = Literal["etcd", "apiserver", "controller_manager", "scheduler"]  # in the pillar
ComponentName = Literal["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]

VERSION = "2.0.0"  # of the formula, by tools/stamp-version. Modules with another one than defaults.yaml are stale.
PILLAR = "kubernetes_controller"
FORMULA = "kubernetes-controller-formula"  # the formula's name in API requests and in fingerprints
PREFIX = "/registry"  # of kube-apiserver's objects in etcd, if --etcd-prefix says nothing else
CONTROL_PLANE: dict[ComponentKey, ComponentName] = {  # the key of each component, and its name, in the order in which they start
    "etcd": "etcd",
    "apiserver": "kube-apiserver",
    "controller_manager": "kube-controller-manager",
    "scheduler": "kube-scheduler",
}
ORDER = tuple(CONTROL_PLANE.values())
API, MANAGER, SCHEDULER = ORDER[1:]
API_CLIENTS = (MANAGER, SCHEDULER)
SECTIONS = ("Unit", "Service", "Install")  # of a unit, in their order there
# uname -m to the names that dl.k8s.io and etcd's releases use.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "ppc64le": "ppc64le", "s390x": "s390x", "riscv64": "riscv64"}
PROVIDERS = {"aescbc": True, "aesgcm": True, "secretbox": True, "kms": False, "identity": False}  # whether it has keys


def listed(value: Any) -> list[Any]:
    """Return a list unchanged, and wrap any other value in a list."""
    return value if isinstance(value, list) else [value]


def prefix(flags: Mapping[str, Any]) -> str:
    """
    Return what precedes the kind in the keys of an API server's objects in etcd, such as ``/registry``; "" for nothing.

    ``flags`` are those of the API server. It adds a leading and a trailing slash to ``--etcd-prefix`` if they are missing
    (k8s.io/apiserver, pkg/storage/etcd3/store.go).
    """
    return "".join(f"/{part}" for part in str(flags.get("etcd-prefix", PREFIX)).split("/") if part)


def file_fingerprint(text: str | bytes) -> str:
    """
    Return the fingerprint of a file that the master distributes.

    Leading and trailing white space is ignored, because Salt's pillar may drop it.
    """
    content = text.encode() if isinstance(text, str) else text
    return hashlib.sha256(FORMULA.encode() + b" file " + content.strip()).hexdigest()
