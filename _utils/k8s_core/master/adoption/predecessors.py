"""This module asks controllers what the former installer runs there, and maps its keys to the paths that the pillar expects."""

import base64
import json
import os
import zlib
from collections.abc import Iterator, Mapping, Sequence

from k8s_core.errors import FormulaError
from k8s_core.master.controllers import survey
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.minions.transport import Transport
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.inspection import Inspection
from k8s_core.model.adoption.keys import Material
from k8s_core.model.backups import sealed
from k8s_core.model.config.types import Pki
from k8s_core.model.keys.pairs import paths_of
from k8s_core.model.pki import pem
from k8s_core.system import files, waiting
from k8s_core.system.run import last_line

MAX_BYTES = 32 << 20  # of an inspection


def inspect(transport: Transport, minions: Sequence[str]) -> dict[str, Inspection]:
    """
    Return what the former installer runs on each controller. Raises FormulaError unless all controllers respond.

    The responses are encrypted for a key that exists only during this call.
    """
    private, responses = sealed.new_key(), dict[str, dict[str, str] | str]()
    pending = [minion for minion in minions if minion not in transport.silent]
    for _ in waiting.tries(survey.RETRIES, survey.RETRY_S) if pending else ():  # until a minion uses the code that it was sent
        responses |= transport.ask(pending, remote.adoption.inspect(sealed.public(private))).responses
        pending = [name for name in minions if not isinstance(responses.get(name), dict) and name not in transport.silent]
        if not pending:
            break
    errors = minion_keys.no_responses([name for name in minions if name not in responses], minion_keys.known(transport.opts))
    errors += [f"{minion}: {last_line(response)}" for minion, response in responses.items() if isinstance(response, str)]
    if errors:
        raise FormulaError("\n".join(errors))
    return {minion: _unseal(minion, own, private) for minion in minions if isinstance(own := responses[minion], dict)}


def _unseal(minion: str, response: Mapping[str, str], private: bytes) -> Inspection:
    try:
        data = sealed.decrypt(sealed.unwrap(response["key"], private), 0, base64.b64decode(response["data"]))
        inspection: Inspection = json.loads(zlib.decompressobj().decompress(data, MAX_BYTES))
    except (KeyError, TypeError, ValueError, zlib.error):
        raise FormulaError(f"{minion}: its response cannot be decrypted. Run this again.") from None
    return inspection


def imports(pki: Pki, material: Mapping[str, Material]) -> tuple[dict[str, str], list[str]]:
    """
    Return the files that the master has to import, by path, and warnings. No existing file is replaced.

    Raises FormulaError if the master has other CAs or keys than the cluster, or cannot get the key of a CA that it is to manage.
    """
    shared = {name: text for texts in reversed([*material.values()]) for name, text in texts.items()}
    managed, brought = dict(_managed(pki, shared)), dict(_brought(pki, material))
    critical = {pki["files"].get(name, name) for name in (*pki["encryption_keys"], "service-account.key")}
    differing = [path for path, text in {**managed, **brought}.items() if os.path.exists(path) and not _has(path, text)]
    if others := [path for path in differing if path in managed or os.path.basename(path) in critical]:
        raise FormulaError(
            f"The cluster does not use {', '.join(others)}. If {pki['directory']} is that of another cluster, declare another "
            "kubernetes_controller:pki:directory. If nothing uses its keys, move them away."
        )
    for path in (path.removesuffix(".crt") + ".key" for path in managed if path.endswith("-ca.crt")):
        if path not in managed and not os.path.exists(path):
            name = os.path.basename(path).removesuffix("-ca.key")
            raise FormulaError(
                f"No controller has the key of the {name} CA. Put it at {path}, or set "
                f"kubernetes_controller:pki:authorities:{name}:managed to false."
            )
    warnings = [
        f"{path} differs from the file on the controllers, and takes precedence. Delete it to import the controllers' file."
        for path in differing
    ]
    return {path: text for path, text in {**managed, **brought}.items() if not os.path.exists(path)}, warnings


def _has(path: str, text: str) -> bool:
    return keys.identity(files.stored_text(path)) == keys.identity(text)


def _managed(pki: Pki, shared: Material) -> Iterator[tuple[str, str]]:
    """Yield the path and text of each CA file and key that the master is to manage."""
    names = [name for name in keys.AUTHORITIES if pki["authorities"][name]["managed"]]
    places = {f"{name}-ca.{part}": "authorities" for name in names for part in ("key", "crt")}
    if pki["service_account"]["managed"]:
        places |= dict.fromkeys(["service-account.key", "service-account.pub"], "shared")
    if pki["encryption"]["managed"]:
        places |= dict.fromkeys(pki["encryption_keys"], "shared")
    return ((f"{pki['directory']}/{place}/{name}", shared[name]) for name, place in places.items() if name in shared)


def _brought(pki: Pki, material: Mapping[str, Material]) -> Iterator[tuple[str, str]]:
    """
    Yield the path and text of each file that belongs in ``pki/brought/``.

    A file that is the same on all controllers that have it is stored once.
    """
    references = {name: reference for reference, name in pki["files"].items()}
    for row in pki["deliveries"]:
        if row["minion"] and row["sources"][0].startswith(f"{pki['directory']}/brought/"):
            reference = references.get(row["name"], row["name"])
            texts = {minion: contents[reference] for minion, contents in material.items() if reference in contents}
            if len({*texts.values()}) == 1:
                yield row["sources"][-1], next(iter(texts.values()))
            elif texts:
                yield row["sources"][0], texts.get(row["minion"]) or next(iter(texts.values()))


def authority_keys(pki: Pki) -> list[str]:
    """Return the fingerprints of the CAs whose keys the master has."""
    paths = [paths_of(pki["directory"], name) for name in keys.AUTHORITIES if pki["authorities"][name]["managed"]]
    pairs = [(files.stored_text(own["public"]), files.stored_text(own["key"])) for own in paths]
    return [pem.public_keys(key)[0] for certificate, key in pairs if pem.is_pair(certificate, key)]
