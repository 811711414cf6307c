"""
The generations of a component. Aliases that keep callers of release 0.1.0 working.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.node.compat import functions
from k8s_core.node.generation import disk, store


def links(home: str) -> dict[disk.Link, str | None]:
    """
    Return the generations that the links live and good in the directory ``home`` point to.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.links /var/lib/kubernetes
    """
    return disk.links(home)


def intact(home: str, name: str) -> bool:
    """
    Tell whether generation ``name`` in ``home`` is unchanged since it was prepared.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.intact /var/lib/kubernetes 3f9c0d1e2b3a4c5d
    """
    return functions.is_intact(home, name)


def flags(home: str, link: str = "live") -> dict[str, Any]:
    """
    Return the flags of the generation that ``link`` (live or good) in ``home`` points to.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.flags /var/lib/kubernetes
    """
    return disk.flags(home, link)


def with_flags(start: str, exchanged: dict[str, Any]) -> str:
    """
    Return the script ``start`` with the flags ``exchanged``. None removes a flag.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.with_flags "$(cat start)" '{"etcd-servers": "http://127.0.0.1:12379"}'
    """
    return disk.with_flags(start, exchanged)


def release(home: str, link: str = "live") -> str | None:
    """
    Return the release of the generation that ``link`` (live or good) in ``home`` points to.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.release /var/lib/kubernetes
    """
    return disk.release(home, link)


def binary(home: str, link: str = "live") -> dict[str, str]:
    """
    Return path and sha256 of the binary of the generation that ``link`` in ``home`` points to; {} without one.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.binary /var/lib/kubernetes
    """
    executable = disk.binary(home, link)
    return executable._asdict() if executable else {}


def sha256(home: str, file: str, link: str = "live") -> str:
    """
    Return the SHA-256 of ``file`` in the generation that ``link`` in ``home`` points to.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.sha256 /var/lib/kubernetes encryption.yaml
    """
    return disk.sha256(home, file, link)


def promote(home: str, name: str, link: str = "live") -> bool:
    """
    Point ``link`` in ``home`` to generation ``name``. Unlike a rollout, this checks nothing and restarts nothing.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.promote /var/lib/kubernetes 3f9c0d1e2b3a4c5d
    """
    store.promote(home, name, link)
    return True


def promoted_at(home: str) -> float | None:
    """
    Return when the link live in ``home`` last moved, in seconds of the monotonic clock.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.promoted_at /var/lib/kubernetes
    """
    return disk.promoted_at(home)


def touch(home: str) -> bool:
    """
    Touch the files of all generations in ``home``, so that a process that watches them reads them again.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.touch /var/lib/kubernetes
    """
    store.touch(home)
    return True


def failures(home: str) -> dict[str, str]:
    """
    Return the generations in ``home`` that failed their health check, with the reasons.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.failures /var/lib/kubernetes
    """
    return store.failures(home)


def remember_failure(home: str, name: str, reason: str) -> bool:
    """
    Mark generation ``name`` in ``home`` as failed for ``reason``, so that no run tries it again.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.remember_failure /var/lib/kubernetes 3f9c0d1e2b3a4c5d 'it crashed'
    """
    store.record_failure(home, name, reason)
    return True


def forget_failures(home: str) -> list[str]:
    """
    Let runs try the failed generations in ``home`` again, and return their names.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.forget_failures /var/lib/kubernetes
    """
    return store.forget_failures(home)


def prune(home: str, keep: int) -> list[str]:
    """
    Remove all but ``keep`` generations in ``home``, never the live or good one. Returns the removed names.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.prune /var/lib/kubernetes 5
    """
    return functions.prune_generations(home, keep)


def sweep_drafts() -> list[str]:
    """
    Remove the draft generations that killed runs left, and return their paths.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_generation.sweep_drafts
    """
    return functions.sweep_drafts()
