"""This module turns bytes into text, which is UTF-8."""

import json
import re

from k8s_core.errors import FormulaError

BOM = "\ufeff"
JOINT = re.compile(r"^(-----END [A-Z0-9 ]+-----)(?=-----BEGIN )", re.M)
HAS_NUL = "it has NUL characters, as UTF-16 or a binary file does. Save it as UTF-8"


def decode(content: bytes | str) -> str:
    """Return the text of a user's file. Raises FormulaError with the cause, which quotes nothing."""
    data = _bytes(content)
    if b"\0" in data:  # without a byte order mark, UTF-16 can be valid UTF-8
        raise FormulaError(HAS_NUL)
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as exc:
        line = exc.object.count(b"\n", 0, exc.start) + 1
        raise FormulaError(f"line {line} is not UTF-8 text (Latin-1, or a binary file?). Save it as UTF-8") from None


def plain(content: bytes | str) -> str:
    """Return a text to search in: line breaks are LF, byte order marks are gone, and stray bytes are replaced."""
    return _bytes(content).decode(errors="replace").replace(BOM, "").replace("\r\n", "\n").replace("\r", "\n")


def migrated(content: bytes | str) -> bytes:
    """
    Return a stored key or brought file as UTF-8, or unchanged if it is no text.

    Up to 1.3.0, these could be UTF-16 or UTF-32, end their lines with CR alone, or have Latin-1 around PEM blocks and no line
    break between them. Backups still have such files.
    """
    data = _bytes(content)
    codec = json.detect_encoding(data)
    text = data.decode(codec, "replace")
    is_intact = "\ufffd" not in text
    if not codec.startswith("utf-8"):
        return plain(text).encode() if is_intact and "".join(text.split()).isprintable() else data
    if not is_intact and "-----BEGIN " not in text:
        return data
    if not is_intact or ("\r" in text.rstrip() and "\n" not in text.rstrip()):
        text = plain(text)
    return JOINT.sub(r"\1\n", text.replace(f"{BOM}-----BEGIN ", "-----BEGIN ")).encode()


def _bytes(content: bytes | str) -> bytes:
    """Return the content as bytes. Salt passes anything that is valid UTF-8 as a str."""
    return content.encode(errors="surrogateescape") if isinstance(content, str) else content
