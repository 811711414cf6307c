"""This module writes rclone's configuration, which has one line for each value and no escapes (github.com/Unknwon/goconfig)."""

import json
from collections.abc import Mapping
from typing import Any


def config(remotes: Mapping[str, Mapping[str, Any] | None]) -> str:
    """Return ``backups:remotes`` as a configuration file. It has credentials."""
    lines = []
    for name, options in remotes.items():
        lines.append(f"[{name}]")
        values = {**(options or {})}
        if values.get("type") == "s3":  # otherwise rclone tries to create the bucket, which a key for only that bucket may not do
            values.setdefault("no_check_bucket", True)
        lines += [f"{option} = {_value(value)}" for option, value in values.items() if value is not None]
    return "".join(f"{line}\n" for line in lines)


def _value(value: object) -> str:
    text = json.dumps(value) if isinstance(value, bool) else str(value)
    if "\n" in text or "\r" in text:
        # rclone unescapes the line breaks of key_pem. JSON, as in service_account_credentials, needs none.
        text = text.strip().replace("\r", "").replace("\n", " " if text.lstrip().startswith("{") else "\\n")
    return f"`{text}`" if text != text.strip() or text.startswith(("`", '"""')) else text
