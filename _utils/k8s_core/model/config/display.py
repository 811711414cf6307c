"""
This module masks the passwords in settings that are printed for the operator.

Unlike a support archive (``masking``), such output stays on the site and has to be useful. So it shows all but the kinds of
values that can hold a password.
"""

import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config import masking
from k8s_core.model.config.masking import MASK

# The keys whose values are free text for another program. ``scheduled`` has whole files, which repeat ``backups``.
OPAQUE = re.compile(
    rf"{masking.COMMAND}|Environment|SetCredential\w*|StandardInput\w+|env|text|scheduled|(?!requestheader).*[Hh]eader|headers|auth"
)
SECRET_NAME = re.compile(rf"(?i).*(?:{masking.SENSITIVE})(?:[_-]?(?:access|key|id|data)){{0,2}}")
IN_URL = (re.compile(r"(://)[^\s/]{1,500}(?=@)"), re.compile(r"(://[^\s?\"']{1,500}\?)[^\s\"']+"))
CONNECTION = re.compile(r":?[\w.-]+,\w+=.*:.*")  # a remote of rclone with its options, such as :sftp,pass=WORD:path


def masked(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return a resolved configuration without its passwords."""
    if "errors" in config:  # these quote no secrets
        return dict(config)
    return {key: _masked(value, (key,)) for key, value in config.items()}


def flag(name: str, value: Any) -> Any:
    """Return the value of a flag without its passwords."""
    return _masked(value, ("settings", name))


def without_logins(text: str) -> str:
    """Return a text without the user, password and query of its URLs."""
    for pattern in IN_URL:
        text = pattern.sub(rf"\1{MASK}", text)
    return text


def _masked(value: Any, path: tuple[str, ...]) -> Any:
    if isinstance(value, bool) or value in (None, "", {}, []):
        return value
    if path == ("objects",):
        return masking.mask(value, None, path)
    if OPAQUE.fullmatch(path[-1]):
        return dict.fromkeys(value, MASK) if isinstance(value, Mapping) else MASK
    if isinstance(value, Mapping):
        return {key: _masked(item, (*path, str(key))) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_masked(item, path) for item in value]
    is_name = path[-2:-1] in (("controllers",), ("workers",), ("neighbours",))
    if (SECRET_NAME.fullmatch(path[-1]) and not is_name) or masking.has_private_key(value):
        return MASK
    if not isinstance(value, str):
        return value
    is_file = "\n" in value or path[-2:-1] == ("files",) or path[-1] in ("containerd", "yaml")
    return MASK if is_file or (path[-1] == "destination" and CONNECTION.fullmatch(value)) else without_logins(value)
