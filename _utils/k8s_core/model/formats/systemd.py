"""Unit files, as systemd.syntax(7) describes them."""

import re


def word(text: str) -> str:
    """Return one word of an option such as ``Environment``, in quotes only if it needs them. Specifiers keep their meaning."""
    if text and not re.search(r"""[\s"'\\]""", text):
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") + '"'
