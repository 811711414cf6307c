"""This module collects the CAs, keys and certificates from a former installer's files, under the formula's file names."""

import base64
import functools
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from cryptography.x509.oid import NameOID

from k8s_core.errors import FormulaError
from k8s_core.model.adoption.inspection import Inspection, document, on_host
from k8s_core.model.config.grammar import values
from k8s_core.model.config.schema import API, MANAGER, SCHEDULER, listed
from k8s_core.model.keys import configuration
from k8s_core.model.pki import contents, pem
from k8s_core.model.pki.uses import PUBLIC_KEY
from k8s_core.model.util import grouping

AUTHORITIES = ("kubernetes", "front-proxy", "etcd")
ENCRYPTION = "encryption-provider-config"
# The flags with the certificate and the key of each pair.
PAIRS = {
    "apiserver": (API, "tls-cert-file", "tls-private-key-file"),
    "apiserver-kubelet-client": (API, "kubelet-client-certificate", "kubelet-client-key"),
    "apiserver-etcd-client": (API, "etcd-certfile", "etcd-keyfile"),
    "front-proxy-client": (API, "proxy-client-cert-file", "proxy-client-key-file"),
    "etcd-server": ("etcd", "cert-file", "key-file"),
    "etcd-peer": ("etcd", "peer-cert-file", "peer-key-file"),
}
CLIENTS = {"controller-manager": MANAGER, "scheduler": SCHEDULER}
# The bundles that may hold further CAs. Each value names the component, its flag, the formula's file for that flag, and the CA
# that this file always contains.
BUNDLES = {
    "adopted-client-cas.crt": (API, "client-ca-file", "client-ca.crt", "kubernetes"),
    "adopted-kubelet-cas.crt": (API, "kubelet-certificate-authority", "kubelet-ca.crt", "kubernetes"),
    "adopted-front-proxy-cas.crt": (API, "requestheader-client-ca-file", "front-proxy-ca.crt", "front-proxy"),
    "adopted-root-cas.crt": (MANAGER, "root-ca-file", "ca.crt", "kubernetes"),
}
Material = dict[str, str]  # file contents, by the formula's file names


@dataclass(frozen=True, repr=False)
class Files:
    """Reads the files that the flags of one controller name."""

    inspection: Inspection

    def flag(self, component: str, name: str) -> Any:
        """Return the value of a component's flag; "" if the flag is not set, or the component does not run there."""
        predecessor = self.inspection["components"].get(component)
        return predecessor["flags"].get(name, "") if predecessor else ""

    def text(self, component: str, flag: str) -> str:
        """Return the content of the files that a flag names; "" if it is not set. Raises FormulaError for an unreadable file."""
        paths = [path for path in listed(self.flag(component, flag)) if path]
        if missing := [path for path in paths if not self.inspection["files"].get(path, "").strip()]:
            reason = "is too large" if missing[0] in self.inspection["large"] else "is empty or cannot be read"
            raise FormulaError(f"{missing[0]}, which --{flag} of {component} names, {reason}.")
        return "".join(self.inspection["files"][path].strip() + "\n" for path in paths)

    def kubeconfig(self, component: str) -> dict[str, str]:
        """Return the options of the current context, such as ``server``, with the content of the files that they name."""
        predecessor, path = self.inspection["components"][component], self.flag(component, "kubeconfig")
        if component == SCHEDULER and (config := document(self.text(component, "config"))):
            path = on_host(predecessor["mounts"], (config.get("clientConnection") or {}).get("kubeconfig", ""))
        options = current_context(self.inspection["files"].get(path, ""))
        for name in ("certificate-authority", "client-certificate", "client-key"):
            file = posixpath.join(posixpath.dirname(path), on_host(predecessor["mounts"], options.get(name, "")))
            embedded = base64.b64decode(options.get(f"{name}-data", "")).decode()
            options[name] = embedded or self.inspection["files"].get(posixpath.normpath(file), "")
        return options


def current_context(kubeconfig: str) -> dict[str, str]:
    """Return the options of the cluster and of the user that a kubeconfig selects."""
    content = document(kubeconfig)

    def entry(kind: str, name: object) -> dict[str, str]:
        return next((dict(item.get(kind) or {}) for item in content.get(f"{kind}s") or [] if item.get("name") == name), {})

    context = entry("context", content.get("current-context"))
    return entry("cluster", context.get("cluster")) | entry("user", context.get("user"))


def material(files: Files) -> Material:
    """Return the CAs, keys and certificates of one controller. Raises FormulaError if the formula cannot work with them."""
    texts = {
        f"{name}.{suffix}": files.text(component, flag)
        for name, (component, *flags) in PAIRS.items()
        for suffix, flag in zip(("crt", "key"), flags, strict=True)
    }
    for name, component in CLIENTS.items():
        options = files.kubeconfig(component)
        texts |= {f"{name}.crt": options["client-certificate"], f"{name}.key": options["client-key"]}
    texts |= _authorities(files, texts) | _service_account(files) | encryption(files)[1]
    for name, (component, flag, _, authority) in BUNDLES.items():
        own = pem.authorities(texts[f"{authority}-ca.crt"])
        texts[name] = "".join(ca for ca in certificates(files.text(component, flag)) if pem.authorities(ca)[0] not in own)
    return {name: text for name, text in texts.items() if text}


def _authorities(files: Files, pairs: Material) -> Material:
    trusted = [files.text(API, "client-ca-file"), files.text(MANAGER, "root-ca-file")]
    trusted.append(files.kubeconfig(MANAGER)["certificate-authority"])
    if not (cluster := _issuer(pairs["apiserver.crt"], trusted)):
        raise FormulaError(f"no CA of the cluster has signed the certificate of {API} (--tls-cert-file).")
    if pairs["apiserver-kubelet-client.crt"] and not pem.signed_by(pairs["apiserver-kubelet-client.crt"], [cluster]):
        raise FormulaError("--kubelet-client-certificate and --tls-cert-file have different CAs, and the formula needs one.")
    if not pairs["apiserver-etcd-client.crt"] or not files.text(API, "etcd-cafile"):
        raise FormulaError(f"{API} connects to etcd without a CA or a client certificate, and the formula needs both.")
    front_proxy = files.text(API, "requestheader-client-ca-file") if pairs["front-proxy-client.crt"] else ""
    texts: Material = {}
    for name, bundle in zip(AUTHORITIES, (cluster, front_proxy, files.text(API, "etcd-cafile")), strict=True):
        cas = certificates(bundle)
        texts |= {f"{name}-ca.crt": "".join(cas), f"{name}-ca.key": _key_of(cas[0], files) if len(cas) == 1 else ""}
    return texts


def _service_account(files: Files) -> Material:
    if not (key := files.text(API, "service-account-signing-key-file")):
        raise FormulaError(f"{API} has no --service-account-signing-key-file, and the formula needs a key to sign tokens.")
    blocks = contents.blocks(files.text(API, "service-account-key-file"))
    public = "".join(contents.select(block.text, (PUBLIC_KEY,)) for block in blocks if pem.public_keys(block.text))
    return {"service-account.key": key, "service-account.pub": public}


def encryption(files: Files) -> tuple[list[dict[str, Any]], Material]:
    """Return the pillar's ``encryption``, and the keys that it names."""
    if not (text := files.text(API, ENCRYPTION)):
        return [{"resources": ["secrets"], "providers": [{"identity": {}}]}], {}
    path, secrets = files.flag(API, ENCRYPTION), Material()

    def declared(options: dict[str, Any]) -> dict[str, Any]:
        for key in options.get("keys") or []:
            if not re.fullmatch(values.FILE_NAME, key["name"]):
                raise FormulaError(f"{path}: the name of the key {key['name']!r} is not a valid file name. Rotate that key.")
            if secrets.setdefault(key["name"], key["secret"]) != key["secret"]:
                raise FormulaError(
                    f"{path}: two keys are named {key['name']}. Do not rename one: stored objects refer to it. Rewrite the "
                    "encrypted objects, and then remove the older provider."
                )
        if "endpoint" in options:
            return {**options, "endpoint": on_host(files.inspection["components"][API]["mounts"], options["endpoint"])}
        return {**options, "keys": [key["name"] for key in options["keys"]]} if "keys" in options else options

    rules = [
        {
            "resources": entry["resources"],
            "providers": [{kind: declared(options or {}) for kind, options in item.items()} for item in entry["providers"]],
        }
        for entry in configuration.parse(text, path)
    ]
    return rules, secrets


def disagreements(materials: Mapping[str, Material], secrets: Iterable[str]) -> Iterator[str]:
    """Yield an error for each CA or key that the controllers do not share. A CA's key may be on some of them only."""
    for name in (*(f"{name}-ca.crt" for name in AUTHORITIES), "service-account.key", "service-account.pub", *secrets):
        groups = grouping.by_key((identity(texts.get(name, "")), controller) for controller, texts in materials.items())
        if len(groups) > 1:
            yield (
                f"The controllers do not agree on {name}: {' / '.join(map(', '.join, groups.values()))} each have their own. "
                "If they belong to one cluster, first give all of them the same file with the former installer."
            )


def identity(text: str) -> object:
    """Return a value that is equal for two files if they hold the same keys, however the keys are encoded."""
    return _public_keys(text) or text.strip()


@functools.lru_cache(maxsize=128)  # controllers have the same files, and loading an RSA key is slow
def _public_keys(text: str) -> frozenset[str]:
    return frozenset(pem.public_keys(text))


def certificates(text: str) -> list[str]:
    """Return each distinct certificate in a PEM text as a text of its own."""
    return [*dict.fromkeys(block.text.strip() + "\n" for block in contents.blocks(text) if pem.authorities(block.text))]


def expiry(text: str) -> str:
    """Return the date on which the first certificate expires; "" for a CA or another file."""
    leaf = next((pem.certificates(block)[0] for block in certificates(text)[:1]), None)
    return f"{leaf.not_valid_after_utc:%Y-%m-%d}" if leaf and not contents.is_authority(leaf) else ""


def subject(certificate: str) -> dict[str, str]:
    """Return the user and the first group of a client's certificate, as ``pki:certificates`` has them."""
    name = pem.certificates(certificate)[0].subject
    fields = {"common_name": NameOID.COMMON_NAME, "organization": NameOID.ORGANIZATION_NAME}
    return {field: str(entry.value) for field, oid in fields.items() for entry in name.get_attributes_for_oid(oid)[:1]}


def _issuer(certificate: str, bundles: list[str]) -> str:
    return next((ca for bundle in bundles for ca in certificates(bundle) if pem.signed_by(certificate, [ca])), "")


def _key_of(authority: str, files: Files) -> str:
    """Return the private key of a CA from any of a controller's files; "" if no file has it."""
    keys = [block.text for text in files.inspection["files"].values() for block in contents.blocks(text) if block.is_private]
    return next((key.strip() + "\n" for key in keys if _public_keys(key) == _public_keys(authority)), "")
