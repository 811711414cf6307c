"""This module decodes the operator's files, whichever encoding an editor has saved them in."""

import re

from k8s_core.errors import FormulaError

BOM = "\ufeff"
# These encodings are recognized by their byte order mark, or by the zeros between the first characters. UTF-32 comes first,
# because its byte order mark begins with that of UTF-16.
WIDE = {
    "utf-32-le": re.compile(rb"\xff\xfe\0\0"),
    "utf-32-be": re.compile(rb"\0\0\xfe\xff"),
    "utf-16-le": re.compile(rb"\xff\xfe|(?:[\t-~]\0){8}"),
    "utf-16-be": re.compile(rb"\xfe\xff|(?:\0[\t-~]){8}"),
}
PEM = re.compile(r"^-----BEGIN ", re.M)


def decode(content: bytes | str) -> str:
    """
    Return the text of a file. Raises FormulaError with the reason if it cannot be decoded.

    UTF-8 is returned unchanged, because any change would restart the components that use the file. Single-byte encodings such as
    Latin-1 cannot be told apart, so they are accepted only in the text around PEM blocks.
    """
    data = _bytes(content)
    encoding = _encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as exc:
        if encoding != "utf-8":
            raise FormulaError(f"it begins as {encoding[:6].upper()}, but is cut off or damaged. Save it as UTF-8") from None
        if PEM.search(text := plain(data)):
            return text
        line = plain(data[: exc.start]).count("\n") + 1
        raise FormulaError(f"line {line} is not UTF-8 text (Latin-1, or a binary file?). Save it as UTF-8") from None
    return text if encoding == "utf-8" else plain(text)


def plain(content: bytes | str) -> str:
    """Return a text to search in: line breaks are LF, byte order marks are gone, and what cannot be decoded is replaced."""
    data = _bytes(content)
    return data.decode(_encoding(data), "replace").replace(BOM, "").replace("\r\n", "\n").replace("\r", "\n")


def _bytes(content: bytes | str) -> bytes:
    """Return the content as bytes. Salt passes anything that is valid UTF-8 as a str, even UTF-16 without a byte order mark."""
    return content.encode(errors="surrogateescape") if isinstance(content, str) else content


def _encoding(data: bytes) -> str:
    return next((encoding for encoding, start in WIDE.items() if start.match(data)), "utf-8")
