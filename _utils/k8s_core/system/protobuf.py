"""Read and write protocol buffers without their definitions (https://protobuf.dev/programming-guides/encoding/)."""

from collections.abc import Iterator
from typing import Any

LONGEST = 10  # bytes of a number


def fields(message: bytes) -> Iterator[tuple[int, Any]]:
    """
    Yield number and value of each field: an int, or bytes for a text and for a message within this one.

    Raises ValueError at the first byte that is not of such a field.
    """
    at = 0
    while at < len(message):
        tag, at = _number(message, at)
        number, at = _number(message, at)
        if tag & 7 == 2:
            if at + number > len(message):
                raise ValueError("the protocol buffer is cut off")
            yield tag >> 3, message[at : at + number]
            at += number
        elif tag & 7:
            raise ValueError("not a protocol buffer of numbers and texts")
        else:
            yield tag >> 3, number


def field(number: int, content: bytes) -> bytes:
    """Return the field with a number below 16 that has a text or a message."""
    length, size = bytearray(), len(content)
    while size >= 0x80:
        length.append(size & 0x7F | 0x80)
        size >>= 7
    return bytes([number << 3 | 2, *length, size]) + content


def _number(message: bytes, at: int) -> tuple[int, int]:
    """Return the number that begins there, and its end."""
    number = 0
    for place, byte in enumerate(message[at : at + LONGEST]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number, at + place + 1
    raise ValueError("the protocol buffer is cut off")
