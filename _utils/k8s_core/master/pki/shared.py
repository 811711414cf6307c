"""Checks the keys that must match on all controllers: the encryption keys and the service-account key."""

import os

from k8s_core.errors import FormulaError
from k8s_core.master.pki import material
from k8s_core.model.config.types import Delivery, Pki
from k8s_core.model.pki import pem

SIGNS, ACCEPTS = "service-account.key", "service-account.pub"
Texts = dict[str, dict[str, tuple[str, str]]]  # by minion and name: the path of a brought file, and its text


def refuse_strangers(pki: Pki) -> None:
    """
    Raise FormulaError if the operator's keys differ between controllers in a way that breaks Secrets or tokens.

    Each API server must read the others' Secrets and accept their tokens. The master checks this, because in a first rollout no
    controller serves yet, so none could notice it. ``material`` reports missing files.
    """
    texts: Texts = {}
    for row in [] if pki["encryption"]["managed"] and pki["service_account"]["managed"] else pki["deliveries"]:
        path = next(filter(os.path.isfile, brought(pki, row)), None)
        if row["minion"] and path:
            texts.setdefault(row["minion"], {})[row["name"]] = path, material.read(path, row)
    errors = [] if pki["encryption"]["managed"] else _of_secrets(pki, texts)
    errors += [] if pki["service_account"]["managed"] else _of_tokens(pki, texts)
    if errors:
        raise FormulaError("\n".join(errors))


def brought(pki: Pki, row: Delivery) -> list[str]:
    """Return the sources of a delivery that are in ``brought/``, where the operator supplies files."""
    return [path for path in row["sources"] if path.startswith(f"{pki['directory']}/brought/")]


def _of_secrets(pki: Pki, texts: Texts) -> list[str]:
    """Return an error for each encryption key that differs between controllers."""
    errors = []
    for reference in pki["encryption_keys"]:
        name = pki["files"].get(reference, reference)
        first: dict[str, str] = {}
        for minion_files in texts.values():
            if name in minion_files:
                first.setdefault(minion_files[name][1].strip(), minion_files[name][0])
        if len(first) > 1:
            errors.append(
                f"kubernetes_controller:encryption: {reference} is not the same key on all controllers "
                f"({', '.join(first.values())}), so they could not read each other's Secrets. Put the one in use into "
                f"{pki['directory']}/brought/{name}, and remove the others."
            )
    return errors


def _of_tokens(pki: Pki, texts: Texts) -> list[str]:
    """Return an error for each service-account key whose tokens some controller would refuse."""
    signs, accepts = (pki["files"].get(name, name) for name in (SIGNS, ACCEPTS))
    known = {
        minion: {
            key
            for name, (_, text) in minion_files.items()
            if name == accepts or "PRIVATE KEY" not in text  # an API server verifies with a private key, too
            for key in pem.public_keys(text)
        }
        for minion, minion_files in texts.items()
        if accepts in minion_files
    }
    errors = []
    for minion_files in texts.values():
        path, text = minion_files.get(signs, ("", ""))
        strangers = [minion for minion, keys in known.items() if not {*pem.public_keys(text)} <= keys]
        if strangers:
            errors.append(
                f"kubernetes_controller:pki:service_account: {', '.join(strangers)} would refuse the tokens that are signed with "
                f"{path}. Use one pair on all controllers ({pki['directory']}/brought/{signs} and {accepts}), or add the public "
                f"half of this key to each {accepts}."
            )
    return list(dict.fromkeys(errors))
