"""
This module determines which certificates and keys the components use, which of them the master creates, and which files each
minion receives.

"Material" is any CA, certificate or key. The pillar refers to it by names such as ``kubernetes-ca.crt``, which ``pki:files`` can
map to other file names. ``cfg`` is always the merged configuration.
"""

import posixpath
import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any

from k8s_core.model.config import sections
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR, ComponentKey, listed
from k8s_core.model.config.sections import Authority, Declared, DeclaredCertificate, PkiSettings, Shared
from k8s_core.model.config.types import AnyConfig, Certificate, Delivery, Pki
from k8s_core.model.pki.uses import AUTHORITY, CERTIFICATE, PRIVATE_KEY, PUBLIC_KEY, SECRET, SERVER_AUTHORITY
from k8s_core.model.util import messages, net

MARK = "cluster.json"  # the cluster mark, which records that the cluster exists (model/etcd/bootstrap.py)
NAME = re.compile(r"(\*\.)?\w([\w.-]*\w)?")  # DNS has no underscore, but programs take it
SIGNER_KEY = "signer-ca.key"  # the only key of a CA that controllers can have
LONGEST_NAME = 64  # of a subject: ub-common-name of X.520
KEY_NAME = re.compile(r"key(s|file|pair)?($|[-_.])")  # not keycloak-ca.pem
CERTIFICATE_NAME = re.compile(r"\.(crt|cert?)$|(^|[-_.])(cas?|cafile|certs?|certfile|certificates?)($|[-_.])")  # file or flag


def runs(cfg: Shared, key: ComponentKey) -> bool:
    """Tell whether controllers run the component that the pillar calls ``key``, such as ``controller_manager``."""
    return cfg["etcd"]["managed"] if key == "etcd" else cfg[key]["enabled"]


def signs(cfg: AnyConfig) -> bool:
    """Tell whether the controller managers sign CertificateSigningRequests, so that they need the signer's key."""
    signer = cfg["pki"]["authorities"]["signer"]
    return signer["enabled"] and signer["key_on_nodes"]


def file_name(cfg: AnyConfig, reference: str) -> str:
    """Return the file name of the material that the pillar calls ``reference``."""
    return cfg["pki"]["files"].get(reference, reference)


def of_row(cfg: AnyConfig, row: Mapping[str, Any]) -> list[str]:
    """
    Return the names of the material that an entry of a component's ``files`` refers to.

    A disabled signer CA is left out, and so is the signer's key if it stays on the master.
    """
    if "pki" in row:
        names = [*row["pki"], *listed(row.get("fits", []))]
        return [name for name in names if _authority(cfg, name).get("enabled", True) and (name != SIGNER_KEY or signs(cfg))]
    if "kubeconfig" in row:
        kubeconfig = row["kubeconfig"]
        return [*kubeconfig["authority"], kubeconfig["certificate"], kubeconfig["key"]]
    return list(encryption_keys(cfg["encryption"])) if "encryption" in row else []


def encryption_keys(resources: Iterable[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the names of the keys in the pillar's ``encryption``."""
    for entry in resources:
        for provider in entry.get("providers", []):
            for options in provider.values():
                yield from (options or {}).get("keys", [])


def used(cfg: AnyConfig) -> set[str]:
    """Return the names of all material that components refer to."""
    rows = [row for key in CONTROL_PLANE if runs(cfg, key) for row in cfg[key]["files"].values()]
    return {name for row in rows for name in of_row(cfg, row)}


def kinds(cfg: Declared) -> dict[str, list[str]]:
    """
    Return the uses of each file in the host directories, as {file name: kinds}. ``pki:files`` can give one file several uses.

    Material that the formula does not know counts as a certificate if its own name, or that of its file or flag, suggests one,
    and no flag reads a key from it. Otherwise it has no kind.
    """
    uses: dict[str, list[str]] = {}
    for key in filter(lambda key: runs(cfg, key), CONTROL_PLANE):
        readers: dict[str, list[str]] = {}
        for flag, value in cfg[key]["settings"].items():
            for name in re.findall(r"\{live\}/([\w.-]+)", str(value)):
                readers.setdefault(name, []).append(flag)
        for name, row in cfg[key]["files"].items():
            flags = readers.get(name)
            for reference in of_row(cfg, row):
                role = "key" if reference == row.get("kubeconfig", {}).get("key") else "certificate"
                uses.setdefault(reference, []).extend([role] if "kubeconfig" in row else flags or [name])
    result: dict[str, list[str]] = {}
    for reference, names in sorted(uses.items()):
        result.setdefault(file_name(cfg, reference), []).append(_kind(cfg, reference, names))
    return {name: [] if "" in all_kinds else sorted({*all_kinds}) for name, all_kinds in result.items()}


def _kind(cfg: Declared, reference: str, uses: list[str]) -> str:
    base, suffix = posixpath.splitext(reference)
    authority = _authority(cfg, reference)
    if reference in encryption_keys(cfg["encryption"]):
        return SECRET
    if suffix == ".key":
        return PRIVATE_KEY if authority or base == "service-account" or base in cfg["pki"]["certificates"] else ""
    if authority:
        return SERVER_AUTHORITY if base == "etcd-ca" and not authority["managed"] else AUTHORITY
    if suffix == ".pub" or {*uses} == {"service-account-key-file"}:
        return PUBLIC_KEY
    needs_key = any(map(KEY_NAME.search, uses))
    named = any(map(CERTIFICATE_NAME.search, (reference, *uses)))
    return CERTIFICATE if suffix == ".crt" or (named and not needs_key) else ""


def made(cfg: Declared) -> dict[str, DeclaredCertificate]:
    """Return the entries of ``pki:certificates`` that the master issues: those that are in use and have a managed CA."""
    wanted = used(cfg)
    return {
        name: row
        for name, row in cfg["pki"]["certificates"].items()
        if cfg["pki"]["authorities"][row["authority"]]["managed"] and (row.get("for") == "master" or f"{name}.crt" in wanted)
    }


def declared_sans(row: DeclaredCertificate) -> list[str]:
    return [*row.get("sans", []), *row.get("extra_sans", [])]


def rows(cfg: Declared) -> list[Certificate]:
    """Return a row for each certificate that the master makes: those of each controller, and its own (``minion`` is None)."""
    pki, result, certificates = cfg["pki"], [], made(cfg)
    common = placeholders.values(cfg, None)
    for minion in (*cfg["controllers"], None):
        words = common | placeholders.of_controller(cfg, minion)
        directory = _share(pki, minion) if minion else f"{pki['directory']}/admin"
        for name, row in certificates.items():
            if (row.get("for") == "master") != (minion is None):
                continue
            filled = placeholders.fill({key: value for key, value in row.items() if key not in ("for", "extra_sans")}, words)
            sans = dict.fromkeys(placeholders.fill(declared_sans(row), words))
            own = {
                "name": name,
                "minion": minion,
                "days_valid": row.get("days_valid", pki["days_valid"]),
                "sans": [f"{'IP' if net.is_ip(san) else 'DNS'}:{san}" for san in sans],
                "path": f"{directory}/{file_name(cfg, name + '.crt')}",
                "key": f"{directory}/{file_name(cfg, name + '.key')}",
            }
            result.append(filled | own)
    return result


def deliveries(cfg: Declared) -> list[Delivery]:
    """
    Return a row for each file that is copied to a controller's host directory: the master's CAs and shared keys, the operator's
    own certificates, and the cluster mark.

    ``beside`` names the next and the former CA of a rotation, which are delivered in one file with the current CA. The master
    itself (``minion`` is None) gets a file too: the CA for the admin kubeconfig.
    """
    pki, certificates, wanted = cfg["pki"], made(cfg), sorted(used(cfg))
    result: list[Delivery] = []
    for minion in cfg["controllers"]:
        share = _share(pki, minion)
        result.append({"minion": minion, "name": MARK, "target": f"{share}/{MARK}", "sources": [f"{pki['directory']}/{MARK}"]})
        for reference in wanted:
            if reference.rpartition(".")[0] not in certificates:
                result.append(_delivery(cfg, reference, minion, f"{share}/{file_name(cfg, reference)}"))
    if pki["authorities"]["kubernetes"]["managed"]:
        result.append(_delivery(cfg, "kubernetes-ca.crt", None, f"{pki['directory']}/admin/kubernetes-ca.crt"))
    by_name = kinds(cfg)
    return [{**row, "kinds": by_name.get(row["name"], []) if row["minion"] else [AUTHORITY]} for row in result]


def by_hand(cfg: AnyConfig) -> list[str]:
    """Return the names of the files that the operator puts into a host directory, for ``files`` with the source ``pillar``."""
    references = [row.get("pillar", "") for key in CONTROL_PLANE for row in cfg[key]["files"].values()]
    return sorted(
        {name for place, _, name in (reference.partition(":") for reference in references) if place == cfg["pki"]["pillar"]}
    )


def _share(pki: PkiSettings, minion: str) -> str:
    """Return the directory from which the file_tree external pillar hands ``minion`` its files."""
    return f"{pki['directory']}/hosts/{minion}/{pki['pillar']}"


def _delivery(cfg: AnyConfig, reference: str, minion: str | None, target: str) -> Delivery:
    """Return the row of one file, whose source is either the master's own material or the operator's in ``brought/``."""
    directory, name = cfg["pki"]["directory"], posixpath.basename(target)
    row: Delivery = {"minion": minion, "name": name, "target": target, "sources": []}
    if _authority(cfg, reference).get("managed"):
        base, ending = posixpath.splitext(f"{directory}/authorities/{reference}")
    elif _is_managed_secret(cfg, reference):
        base, ending = posixpath.splitext(f"{directory}/shared/{reference}")
    else:
        return {**row, "sources": [f"{directory}/brought/{minion}/{name}", f"{directory}/brought/{name}"]}
    if ending in (".crt", ".pub"):
        row["beside"] = [f"{base}.next{ending}", f"{base}.former{ending}"]
    return {**row, "sources": [f"{base}{ending}"]}


def _authority(cfg: AnyConfig, reference: str) -> Authority:
    """Return the row of the CA whose certificate or key this is; an empty one if it is neither."""
    authority = re.fullmatch(r"(.+)-ca\.(crt|key)", reference)
    return cfg["pki"]["authorities"].get(authority[1], {}) if authority else {}


def _is_managed_secret(cfg: AnyConfig, reference: str) -> bool:
    """Tell whether this is a key that the master makes once for all controllers."""
    if reference in ("service-account.key", "service-account.pub"):
        return cfg["pki"]["service_account"]["managed"]
    return reference in encryption_keys(cfg["encryption"]) and cfg["pki"]["encryption"]["managed"]


def switched_off(cfg: Shared) -> dict[ComponentKey, str]:
    """Return the directory of generations of each component that the pillar disables, by the component's key."""
    return {key: home for key, home in sections.homes(cfg).items() if not runs(cfg, key)}


def notes(cfg: AnyConfig, exists: Callable[[str], bool]) -> list[str]:
    """Return a warning for each component that the pillar disables, but that is still installed on this controller."""
    warnings = []
    for key, home in switched_off(cfg).items():
        if exists(f"{home}/live"):
            name, switch = CONTROL_PLANE[key], f"{PILLAR}:{key}:{'managed' if key == 'etcd' else 'enabled'}"
            warnings.append(
                f"{switch} is false, but this controller still has the {name} that the formula installed ({home}). Nothing "
                "renews its certificates, and it fails when they expire. If it is in use, set this key to true again. "
                f"Otherwise run `systemctl disable --now {shlex.quote(name)}`, and move {home} away."
            )
    return warnings


def misnamed(cfg: Declared) -> list[str]:
    """Return an error for each unknown name in ``pki:files``, and each key in ``encryption`` whose name is already taken."""
    pki, keys = cfg["pki"], set(encryption_keys(cfg["encryption"]))
    known = {f"{name}.{part}" for name in pki["certificates"] for part in ("crt", "key")}
    known |= {f"{name}-ca.{part}" for name in pki["authorities"] for part in ("crt", "key")}
    known |= {"service-account.key", "service-account.pub"}
    errors = [
        f"{PILLAR}:encryption: {name} is the name of another key or certificate. Rename it." for name in sorted(keys & known)
    ]
    known |= keys | {name for key in CONTROL_PLANE for row in cfg[key]["files"].values() for name in of_row(cfg, row)}
    return errors + [
        f"{PILLAR}:pki:files:{name}: no certificate, CA or key has this name{messages.nearest(name, known)}."
        for name in pki["files"]
        if name not in known
    ]


def faults(pki: Pki, declared: Mapping[str, DeclaredCertificate]) -> list[str]:
    """Return an error for each CA or certificate with an invalid subject or SAN, or with the same file as another one."""
    errors: list[str] = []
    paths: dict[str, str] = {}
    for row in pki["certificates"]:
        here, other = f"{PILLAR}:pki:certificates:{row['name']}", paths.setdefault(row["path"], row["name"])
        if other != row["name"]:
            errors.append(f"{here}: is the same file as {other}, by {PILLAR}:pki:files; each needs its own.")
        own = declared[row["name"]]
        if "{id}" in own["common_name"] and len(row["common_name"]) > LONGEST_NAME:
            errors.append(
                f"{here}:common_name: has room for {LONGEST_NAME} characters, but needs {len(row['common_name'])} with the "
                f'minion ID {row["minion"]}. Set this key to a name without {{id}}, such as "{{address}}", or shorten the ID.'
            )
        else:
            errors += _subject(row, here, own.get("extra_sans", []))
    for name, authority in pki["authorities"].items():
        errors += _subject(authority, f"{PILLAR}:pki:authorities:{name}")
    return list(dict.fromkeys(errors))  # an entry has the same errors for each controller


def _subject(row: Mapping[str, Any], here: str, extra_sans: Collection[str] = ()) -> Iterator[str]:
    """Check that the names in a certificate have a valid length and valid characters."""
    for key in ("common_name", "organization"):
        if key in row and not 0 < len(row[key]) <= LONGEST_NAME:
            yield f"{here}:{key}: {len(row[key])} characters, expected 1 to {LONGEST_NAME}."
    for san in row.get("sans", []):
        name = san.partition(":")[2]
        key = "extra_sans" if name in extra_sans else "sans"
        if not san.isascii():
            yield f"{here}:{key}: {name!r} is not in ASCII; write its DNS form (xn--)."
        elif san.startswith("DNS:") and not (len(name) < 1000 and NAME.fullmatch(name)):
            yield f"{here}:{key}: {name!r} is neither a name nor an address. Leave out a scheme or port."
