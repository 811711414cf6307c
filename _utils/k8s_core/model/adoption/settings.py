"""This module derives the pillar section with which a component keeps the flags, files and variables of its former installer."""

import math
import posixpath
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.adoption import inspection, keys, outdated
from k8s_core.model.adoption.inspection import Predecessor
from k8s_core.model.adoption.ledger import Entries
from k8s_core.model.checks import guarantees
from k8s_core.model.config import masking
from k8s_core.model.config.components import FIRST_START
from k8s_core.model.config.derive import pod_security
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import API, MANAGER, SCHEDULER, listed
from k8s_core.model.config.types import Component
from k8s_core.model.config.validate.predictions import PRIVILEGED_PORTS
from k8s_core.model.formats import go_yaml
from k8s_core.model.util.paths import SHARED, holds

# Flags whose files replace a default one. The formula makes all its other files itself.
DOCUMENTS = {"audit-policy-file": "audit-policy.yaml", "authentication-config": "authentication.yaml"}
# These defaults would change what clients or workloads may do, so they are left out unless the former installer set the flag.
OPTIONAL = {
    API: (
        *("allow-privileged", "authentication-config", "authorization-mode", "enable-admission-plugins"),
        *("kubelet-certificate-authority", "kubelet-preferred-address-types", "service-account-extend-token-expiration"),
        "service-account-max-token-expiration",
    ),
    MANAGER: ("allocate-node-cidrs", "cluster-cidr"),
}
# The API server deletes rotated audit logs beyond these limits. Without the flags, no supported release keeps less than this.
RETENTION = {"audit-log-maxage": 366, "audit-log-maxbackup": 100, "audit-log-maxsize": 100}
DISCOVERY = ("discovery", "discovery-fallback", "discovery-proxy", "discovery-srv")
# Flags that the formula sets or leaves out, whatever the former installer set.
REPLACED = {
    API: ("etcd-servers", "cert-dir"),
    MANAGER: ("cert-dir", "master"),
    SCHEDULER: ("cert-dir", "master", "kubeconfig"),
    "etcd": ("name", *FIRST_START, "force-new-cluster", *DISCOVERY),
}
RANGES = ("cluster-cidr", "service-cluster-ip-range")
OBSOLETE = ("proxy", "enable-v2", "unsupported-arch")  # etcd 3.6 ignores them as variables, and rejects them as flags
CONNECTION = {"kube-api-qps": "qps", "kube-api-burst": "burst", "kube-api-content-type": "contentType"}
VARIABLES = re.compile(r"(?i)(https?|no)_proxy|GO[A-Z0-9]+|KUBE_(?!.*(TOKEN|SECRET|PASS|KEY))\w+|TZ")  # others may be credentials
# Documents that have no secrets, and so go into the pillar.
PUBLIC = re.compile(
    r"Policy|Configuration|(Admission|Authentication|Authorization|EgressSelector|PodSecurity|ResourceQuota|Tracing)Configuration"
    r"|WebhookAdmissionConfiguration"
)
SECRET_KEY = re.compile(r"^[\s-]*\w*(?:token|password|secret|credential|keyData)\w*:", re.M | re.I)
NOT_OURS = ("/etc/kubernetes", "/var/log/audit")  # the second is auditd's
DEPTH = 3  # how many levels of references between files are followed


@dataclass(repr=False)
class SectionBuilder:
    """
    Builds one component's section of the pillar from what the former installer runs on one controller.

    ``default`` is the component as the formula would run it there, and ``defaults`` is its section of ``defaults.yaml``.
    ``texts`` holds the former installer's files by path, and ``large`` names the files that were too large to send. The
    ``constant`` flags have the same value on all controllers, even if that value contains a controller's address. The ``shared``
    directories also hold unrelated files.
    """

    predecessor: Predecessor
    default: Component
    defaults: Mapping[str, Any]
    texts: Mapping[str, str]
    large: Collection[str]
    constant: Collection[str]
    shared: Collection[str]
    entries: Entries = field(default_factory=dict)
    brought: dict[str, str] = field(default_factory=dict)  # files that may have secrets, by their names on the master
    notes: list[str] = field(default_factory=list)
    _names: dict[str, str] = field(default_factory=dict)  # each file's name in the generation, by its former path

    def carry(self) -> None:
        """Fill ``entries``, ``brought`` and ``notes``. Raises FormulaError."""
        name, old = self.default["name"], {flag: plain(value) for flag, value in self.predecessor["flags"].items()}
        if name == "etcd":
            old = outdated.etcd_flags(old)
        for flag, value in old.items():
            if not self._is_replaced(flag) and (value != "" or flag in self.default["settings"]):
                self._flag(flag, guarantees.canonical(str(value)) if flag in RANGES else value)
        for flag in (*OPTIONAL.get(name, ()), *(RETENTION if old.get("audit-log-path") else ())):
            if flag not in old:
                self._remove(flag)
        if name != "etcd" and "bind-address" not in old:
            self.entries["settings", "bind-address"] = "0.0.0.0"  # noqa: S104 (as before)
        if name == API and "requestheader-client-ca-file" in old and "requestheader-allowed-names" not in old:
            self._remove("requestheader-allowed-names")
        if old.get("tls-min-version") == "TLS1.3":
            self._remove("cipher-suites")
        if self.default["port"] < PRIVILEGED_PORTS:
            for option in ("AmbientCapabilities", "CapabilityBoundingSet"):
                self.entries["unit", "Service", option] = "CAP_NET_BIND_SERVICE"
        if name == SCHEDULER:
            self._scheduler()
        self._variables()

    def _is_replaced(self, flag: str) -> bool:
        name, default = self.default["name"], str(self.default["settings"].get(flag))
        is_made = default.startswith(f"{self.default['home']}/live/") and flag not in (*DOCUMENTS, pod_security.FLAG)
        is_obsolete = name == "etcd" and flag in OBSOLETE
        return is_made or is_obsolete or flag in (*REPLACED[name], "cluster-signing-cert-file", "cluster-signing-key-file")

    def _remove(self, flag: str) -> None:
        self.entries["settings", flag] = None
        if flag in DOCUMENTS:
            self.entries["files", DOCUMENTS[flag]] = None

    def _flag(self, flag: str, value: str | list[str]) -> None:
        """Declare the files that a flag names, and the flag itself unless it has the formula's default value."""
        if self.default["name"] == SCHEDULER and (flag in CONNECTION or flag == "leader-elect" and flags.is_on(value)):
            return
        if flag in ("audit-log-path", "wal-dir") and str(value).startswith("/") and not self._directory(flag, str(value)):
            return
        paths = [path for path in inspection.named_paths(flag, value) if path in self.texts]
        if value in self.large:
            self.notes.append(
                f"{self.default['name']}: {value} is too large to be copied, so its account must be able to read it."
            )
        elif flag.endswith("-file") and value and not paths and flag != "log-file":
            raise FormulaError(f"cannot read {value}, which --{flag} of {self.default['name']} names.")
        stem = flag.removesuffix("-file")
        names = {path: self._file(path, DOCUMENTS.get(flag) or stem + posixpath.splitext(path)[1]) for path in paths}
        parts = [inspection.PATH.sub(lambda match: names.get(match[0], match[0]), part) for part in listed(value)]
        if flag == "listen-client-urls":  # the formula connects to the first URL
            parts = [",".join(sorted(parts[0].split(","), key=lambda url: self.default["address"] not in url))]
        declared = placeholders.fill(parts, {"live": f"{self.default['home']}/live"})
        if declared != listed(self.default["settings"].get(flag)):
            parts = parts if flag in self.constant else [generalised(part, self.default["address"]) for part in parts]
            self.entries["settings", flag] = _typed(flag, parts)
        if flag.startswith("cluster-signing-") and flag.endswith("-key-file"):
            self.notes.append(f"{MANAGER}: the key of --{flag} stays on the controllers, also when the adoption is finished.")

    def _directory(self, flag: str, path: str) -> bool:
        """
        Declare the directory of a path that the component writes to.

        Return False if the directory is shared, because the component's account would become its owner.
        """
        directory = path if flag.endswith("-dir") else posixpath.dirname(path)
        others = [self.default["log_dir"], *self.texts, *self.predecessor["sources"], *NOT_OURS, *self.shared]
        if SHARED.fullmatch(directory) or any(holds(directory, other) for other in others):
            if flag == "wal-dir":
                raise FormulaError(f"etcd's --wal-dir {path} is shared with other files, and has to be a directory of its own.")
            return False
        if not any(holds(own, directory) for own in self.default["directories"]):
            self.entries["directories", directory] = "0700" if flag == "wal-dir" else "0750"
        return True

    def _file(self, path: str, wanted: str, depth: int = 0) -> str:
        """Declare a file and the files that it refers to, and return its path in the generation."""
        if path not in self._names:
            self._names[path] = name = self._free_name(wanted)
            original = inspection.document(self.texts[path])
            content = self._with_files(original, path, depth)
            text = go_yaml.dump(content)
            if PUBLIC.fullmatch(str(content.get("kind"))) and not SECRET_KEY.search(text) and not masking.has_private_key(text):
                default = self.defaults["files"].get(name, {}).get("yaml", {})
                if changes := overlay(default, content):
                    self.entries["files", name, "yaml"] = changes
            else:
                text = self.texts[path] if content == original else text.replace("{live}", f"{self.default['home']}/live")
                self._bring(name, text)
                if until := keys.expiry(text):
                    self.notes.append(f"{self.default['name']}: nothing renews the copy of {path}, which expires on {until}.")
        return f"{{live}}/{self._names[path]}"

    def _bring(self, name: str, text: str) -> None:
        """Declare a file whose content is kept on the master instead of in the generated pillar."""
        reference = f"adopted-{self.default['key'].replace('_', '-')}-{name}"
        self.entries["files", name, "pki"], self.brought[reference] = [reference], text

    def _with_files(self, content: Any, path: str, depth: int) -> Any:
        def declare(target: str) -> str | None:
            is_file = target in self.texts and depth < DEPTH
            return self._file(target, posixpath.basename(target), depth + 1) if is_file else None

        return inspection.with_files(content, path, self.predecessor["mounts"], declare)

    def _free_name(self, wanted: str) -> str:
        taken = {"start", "unit", *self._names.values()} | ({*self.defaults["files"]} - {*DOCUMENTS.values()})
        name = re.sub(r"[^\w.-]", "-", wanted, flags=re.A).lstrip("._-") or "file"
        return next(candidate for candidate in (name, *(f"{n}-{name}" for n in range(2, 1000))) if candidate not in taken)

    def _scheduler(self) -> None:
        """
        Declare the scheduler's configuration file.

        Connection flags such as --kube-api-qps move into that file, because a scheduler with a configuration file ignores them.
        """
        old = self.predecessor["flags"]
        if "config" not in old:
            options = {key: _scalar(old[flag]) for flag, key in CONNECTION.items() if flag in old}
            self.entries |= {("config", "clientConnection", key): value for key, value in options.items()}
            return
        content = inspection.document(self.texts.get(old["config"], ""))
        if not content:
            raise FormulaError(f"cannot read {old['config']}, which --config of {SCHEDULER} names.")
        content["clientConnection"] = {**(content.get("clientConnection") or {}), "kubeconfig": ""}
        defaults = {"enableProfiling": False, "leaderElection": {"leaderElect": True}}
        content = defaults | self._with_files(content, old["config"], 0)
        content["clientConnection"]["kubeconfig"] = "{live}/kubeconfig"
        if SECRET_KEY.search(text := go_yaml.dump(content)):
            self._bring("scheduler.yaml", text.replace("{live}", f"{self.default['home']}/live"))
        else:
            self.entries |= {("config", key): value for key, value in overlay(self.defaults["config"], content).items()}

    def _variables(self) -> None:
        for name, value in self.predecessor["environment"].items():
            if VARIABLES.fullmatch(name) and "@" not in value:
                self.entries["unit", "Service", "Environment", name] = value
            elif name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
                path = inspection.on_host(self.predecessor["mounts"], value)
                self.entries["unit", "Service", "Environment", name] = path
                self.notes.append(f"{self.default['name']}: keep {path} ({name}) on every controller, readable by all accounts.")
            else:
                self.notes.append(
                    f"{self.default['name']}: the variable {name} may be a secret, and is left out. If it is needed, declare it "
                    f"in {self.default['key']}:unit:Service:Environment."
                )


def plain(value: Any) -> Any:
    """Return a flag's value with booleans in lower case, as the formula spells them. Ansible writes True and False."""
    return value.lower() if value in ("True", "False") else value


def retention(flag: str, value: object) -> float:
    """Return the limit that a flag of ``RETENTION`` sets. None stands for a flag that is left out, and 0 for no limit."""
    return (int(str(value)) or math.inf) if str(value).isdecimal() else RETENTION[flag]


def overlay(default: Mapping[str, Any], wanted: Mapping[str, Any]) -> dict[str, Any]:
    """Return the pillar overrides that turn the document ``default`` into ``wanted``."""
    changes: dict[str, Any] = {key: None for key in default if wanted.get(key) is None}
    for key, value in wanted.items():
        if isinstance(value, dict) and isinstance(default.get(key), dict):
            if nested := overlay(default[key], value):
                changes[key] = nested
        elif isinstance(value, dict):  # without its nulls, which would remove nothing
            changes[key] = overlay({}, value)
        elif value is not None and value != default.get(key):
            changes[key] = _literal(value)
    return changes


def _literal(value: Any) -> Any:
    """Escape the words in braces that the formula would mistake for its placeholders."""
    if isinstance(value, dict):
        return {key: _literal(part) for key, part in value.items()}
    if isinstance(value, list):
        return [*map(_literal, value)]
    words = "|".join({*placeholders.DISTINCTIVE, "release", "port", "user", "group"} - {"live", "server"})
    return re.sub(rf"\{{({words})\}}", r"{{\1}}", value) if isinstance(value, str) else value


def generalised(text: str, address: str) -> str:
    """Replace a controller's address by the placeholder."""
    return re.sub(rf"(?<![\w.:]){re.escape(address)}(?![\w.])", "{address}", text)


def _typed(flag: str, parts: list[str]) -> Any:
    if flag in flags.REPEATED:
        return parts if len(parts) > 1 or "," in parts[0] else parts[0]
    return parts[0].split(",") if flag in flags.LISTS and "," in parts[0] else _scalar(parts[0])


def _scalar(text: str) -> Any:
    return int(text) if re.fullmatch(r"0|[1-9]\d{0,17}", text) else {"true": True, "false": False}.get(text, text)
