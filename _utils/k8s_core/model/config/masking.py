"""
This module keeps secrets out of anything that leaves the site, such as a support archive.

A pillar is masked by an allow list. A text is masked by known values and by patterns.
"""

import base64
import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.config.schema import CONTROL_PLANE

MASK = "(masked)"
SENSITIVE = r"token|pass(?:word|wd|phrase|\b)|secret|credential|(?:api|access|private|account)[_-]?key|key[_-]?data"
# A flag that names a file or a duration has no secret, whatever it is about.
SECRET_FLAG = rf"(?!.*(?:file|path|dir|expiration|ttl|credentials)$).*(?:{SENSITIVE}|key$|user$|discovery$).*"
COMPONENT = "|".join(CONTROL_PLANE)
UNIT_OPTION = r"(Limit|Memory|CPU|IO|OOM|Tasks|Timeout|Restart|Protect|Private|Restrict|Read|SystemCall)\w*|After|Wants|Requires"
# The keys that are shown, with everything below them, even if they differ from the default. Each path has one regular expression
# for each level of keys.
PUBLIC = (
    ("release|controllers|interface|cluster|endpoint|conf_dir|bin_dir|release_dir|log_dir|binaries|rollout|encryption",),
    ("pki|admin|phases|unsaid|manifests",),
    ("backups", "schedule|directory|keep|recipients|timeout_s|max_age_h|max_proven_age_h|sets"),
    ("backups", "remotes", ".*", "type|provider"),
    (COMPONENT, r"(\w+_)?(port|dir)|user|group|servers|release|mirror|checksums|pairs|directories|probe"),
    (COMPONENT, "settings", f"(?!{SECRET_FLAG}$).*"),
    (COMPONENT, "files", ".*", "pki|pillar|kubeconfig|mode|fits"),
    (COMPONENT, "unit", ".*", UNIT_OPTION),
    ("unit", ".*", UNIT_OPTION),
    ("objects", ".*", "apiVersion|kind|apply|pillar|timeout_s"),
    ("objects", ".*", "metadata", "name|namespace"),
)
# Each match is masked, except for its first group. All repetitions that can backtrack are bounded: a journal has long lines.
PATTERNS = [
    re.compile(pattern)
    for pattern in (
        r"(?s)()-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----(?:.{0,16000}?-----END [A-Z ]{0,20}PRIVATE KEY-----|[^\n]*)",
        r"()AGE-SECRET-KEY-[\w-]+",
        r"()eyJ[\w-]{10,}(?:\.[\w-]*){0,2}",  # a JWT, or its claims alone
        r"()\b[a-z0-9]{6}\.[a-z0-9]{16}\b",  # a bootstrap token
        r"(?i)(\bbearer |authorization\W{1,5}basic )[\w.~+/=-]{8,}",
        r"(://)[^\s/]{1,500}(?=@)",
        r"(://[^\s?\"']{1,500}\?)(?!(?:timeout|limit|watch|resourceVersion|allowWatch\w+|\w+Selector|exclude)=)[^\s\"']+",
        rf"(?i)((?:{SENSITIVE})(?:[_-]?(?:access|key|id)){{0,2}}\\?[\"']?(?:=|: ?))(?:\\?\"[^\"\n]*\"|'[^'\n]*'|\S+)",
        # Base64 as long as a line of a PEM key, or as an encryption key. Paths and hex digests lack capitals or small letters.
        r"()(?<![A-Za-z0-9+/])(?=[a-z0-9+/]*[A-Z])(?=[A-Z0-9+/]*[a-z])(?=[A-Za-z]*[0-9+/])"
        r"(?:[A-Za-z0-9+/]{40,}=*|[A-Za-z0-9+/]{22,}==)",
    )
]
# The start of a private key: of age or its plugins, of PuTTY, a PEM frame, OpenSSH's body, PEM in base64, and a body in DER.
PRIVATE_KEY = re.compile(
    r"AGE-(?:SECRET-KEY|PLUGIN)-|(?i:age-secret-key-(?:pq-)?1[a-z0-9]{8})|PuTTY-User-Key-File-"
    r"|(?:BEGIN|END) [A-Z0-9 ]{0,30}PRIVATE KEY|b3BlbnNzaC1rZXktdjE"
    r"|LS0tLS1CRUdJTiB(?:QUklWQVRF|SU0EgUFJJVkFUR|FQyBQUklWQVRF|PUEVOU1NI|FTkNSWVBURUQg)"
    r"|(?<![A-Za-z0-9+/])(?:MII..[AQgw]IBA[A-D]|MI[GH].AgE[AB]|M[A-H].CAQ[A-H])[A-Za-z0-9+/]{40}"
)
COMMAND = r"command|args|Exec\w+"  # keys of the pillar whose values are command lines
POSITIONS = [
    re.compile(pattern)
    for pattern in (
        r"[=:,\"'] ?(?<![:,] )([^\s\"',;:=@&?/]+)(?=[\s\"',;@&]|$)",
        r"(?m)^([^\s,]+),",
        rf"(?i)(?:{SENSITIVE})\w{{0,20}}\W{{1,4}}([^\s\"',;]+)",
    )
]
SHORTEST = 6  # a shorter value would match all over a text, and so give itself away


def mask(value: Any, default: Any, path: tuple[str, ...] = ()) -> Any:
    """Return a pillar or configuration with MASK for all that is neither PUBLIC nor as in ``default``."""
    rules = [rule for rule in PUBLIC if all(re.fullmatch(level, key, re.I) for level, key in zip(rule, path, strict=False))]
    if value == default or value in (None, True, False, "", {}, []) or any(len(rule) <= len(path) for rule in rules):
        return value
    if isinstance(value, Mapping) and (rules or isinstance(default, Mapping)):
        defaults = default if isinstance(default, Mapping) else {}
        return {key: mask(item, defaults.get(key), (*path, str(key))) for key, item in value.items()}
    return MASK


def secrets(declared: Any, defaults: Mapping[str, Any], pillar: Mapping[str, Any], keys: Iterable[str] = ()) -> list[str]:
    """
    Return the texts that would give a secret away, the longest first.

    The texts come from the masked values of ``declared``, from ``keys``, and from the whole ``pillar``. In the pillar, these
    count: values that declared files refer to, the minion's private keys, and any value whose name suggests a secret.
    """
    masked = redact(mask(declared, defaults), ())
    public, shown = json.dumps([defaults, masked], default=str), dict(_leaves(masked))
    values = [*keys, *(text for path, text in _leaves(declared) if shown.get(path) != text)]
    references = [tuple(text.split(":")) for path, text in _leaves([defaults, declared]) if path[-1] == "pillar"]
    for path, text in _leaves(pillar):
        is_referenced = any(path[: len(reference)] == reference for reference in references)
        is_public = path[-1].endswith((".crt", ".pub", "cluster.json")) and "PRIVATE KEY" not in text
        if (is_referenced and not is_public) or re.search(SENSITIVE, path[-1], re.I):
            values.append(text)
    candidates = [part for value in values for part in _parts(value)]
    candidates += [word for path, text in _leaves(declared) if shown.get(path) != text for word in _arguments(path, text)]
    parts = {part for part in candidates if len(part) >= SHORTEST and part not in public}
    return sorted({form for part in parts for form in (part, *_encodings(part))}, key=len, reverse=True)


def redact(value: Any, known: Collection[str]) -> Any:
    """Return a text, or a document with all its texts, without the ``known`` secrets and what looks like one."""
    if isinstance(value, Mapping):
        return {redact(key, known): redact(item, known) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [redact(item, known) for item in value]
    if isinstance(value, str):
        value = PATTERNS[0].sub(MASK, value)  # private keys first, before other replacements break them up
        for secret in known:
            value = value.replace(secret, MASK)
        for pattern in PATTERNS[1:]:
            value = pattern.sub(rf"\1{MASK}", value)
    return value


def has_private_key(value: Any) -> bool:
    """Tell whether a text, or any key or value of a document, contains a private key."""
    if isinstance(value, Mapping):
        return any(map(has_private_key, value.items()))
    if isinstance(value, (list, tuple, set)):
        return any(map(has_private_key, value))
    return isinstance(value, (str, bytes)) and bool(PRIVATE_KEY.search(str(value)))


def without_private_key(text: str) -> str:
    """Return a text up to its first private key. Where a key ends is not certain, so the rest goes too."""
    return f"{text[: match.start()].rstrip('-')}(a private key)" if (match := PRIVATE_KEY.search(text)) else text


def without_diffs(document: Any) -> Any:
    """Return a record without the diffs and secret flags of its changes: they quote former values, which no pillar has now."""
    if isinstance(document, list):
        return [*map(without_diffs, document)]
    if isinstance(document, str):  # the pattern is for the fields of objects in a plan
        return MASK if document.startswith("--- live\n") else re.sub(r"\n {6}[-+~] .*", "", document)
    if not isinstance(document, Mapping):
        return document
    result = {key: without_diffs(item) for key, item in document.items()}
    if isinstance(flags := result.get("flags"), Mapping):
        result["flags"] = {flag: MASK if re.fullmatch(SECRET_FLAG, flag) else change for flag, change in flags.items()}
    return result


def _leaves(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], str]]:
    if isinstance(value, (Mapping, list)):
        for key, item in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _leaves(item, (*path, str(key)))
    elif value is not None and not isinstance(value, bool):
        yield path, value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _parts(value: str) -> Iterator[str]:
    """
    Yield the parts of a secret value that a program may quote: its lines, and its words that are long or contain digits.

    A value in base64 is also decoded.
    """
    with suppress(ValueError):
        value += "\n" + base64.b64decode(value, validate=True).decode()
    yield from (line.strip() for line in value.splitlines() if not line.startswith("-----"))
    words = re.split(r"[\s\"',;:=@&?]+", value)
    words += [segment for word in words if word.startswith("//") for segment in word.split("/")]  # of a URL
    yield from (word for word in words if len(word) >= 16 or (len(word) >= 8 and re.search(r"\d", word)))


def _arguments(path: tuple[str, ...], value: str) -> Iterator[str]:
    """
    Yield the words of a hidden value that may be a password by their position, however plain they look.

    In a command, that is every word but the program and the names of options. Elsewhere, it is what is quoted, assigned, part of
    a list or of credentials, or follows a sensitive name.
    """
    if any(re.fullmatch(COMMAND, key) for key in path):
        arguments = value if path[-1].isdigit() else value.strip().partition(" ")[2]
        words = re.split(r"[\s\"'`,;:=@&?|<>()]+", arguments)
        yield from (word[2:] if word.startswith("-") else word for word in words if not word.startswith("--"))
    for pattern in POSITIONS:
        yield from pattern.findall(value)


def _encodings(text: str) -> Iterator[str]:
    """
    Yield a text as JSON escapes it, and in base64 at each of the three possible offsets.

    The first and last characters of the base64 are cut off, because they depend on the surrounding bytes.
    """
    yield json.dumps(text)[1:-1]
    for offset in range(3):
        encoded = base64.b64encode(bytes(offset) + text.encode(errors="replace")).decode().rstrip("=")
        start = 4 if offset else 0
        if len(core := encoded[start:-2]) >= SHORTEST:
            yield core
