"""This module reads and writes Bech32 as BIP 173 defines it, without its limit on the length. age has its keys in that form."""

from collections.abc import Iterable

ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
GENERATOR = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
BITS, CHECKSUM_LENGTH = 5, 6


def is_intact(text: str) -> bool:
    """Tell whether a text in lower case has a correct checksum."""
    prefix, _, data = text.rpartition("1")
    return {*data} <= {*ALPHABET} and _checksum(prefix, map(ALPHABET.index, data)) == 1


def decode(text: str) -> bytes:
    """Return the data of a text that ``is_intact``."""
    symbols, number = text.rpartition("1")[2][:-CHECKSUM_LENGTH], 0
    for symbol in symbols:
        number = number << BITS | ALPHABET.index(symbol)
    length, padding = divmod(BITS * len(symbols), 8)
    return (number >> padding).to_bytes(length, "big")


def encode(prefix: str, data: bytes) -> str:
    padding = -8 * len(data) % BITS
    symbols = _symbols(int.from_bytes(data, "big") << padding, (8 * len(data) + padding) // BITS)
    symbols += _symbols(_checksum(prefix, [*symbols, *bytes(CHECKSUM_LENGTH)]) ^ 1, CHECKSUM_LENGTH)
    return f"{prefix}1{''.join(ALPHABET[symbol] for symbol in symbols)}"


def _symbols(number: int, count: int) -> list[int]:
    return [number >> BITS * place & 31 for place in reversed(range(count))]


def _checksum(prefix: str, symbols: Iterable[int]) -> int:
    checksum = 1
    for symbol in (*(ord(char) >> BITS for char in prefix), 0, *(ord(char) & 31 for char in prefix), *symbols):
        top, checksum = checksum >> 25, (checksum & 0x1FFFFFF) << BITS ^ symbol
        for bit, word in enumerate(GENERATOR):
            checksum ^= word * (top >> bit & 1)
    return checksum
