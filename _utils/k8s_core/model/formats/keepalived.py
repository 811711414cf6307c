"""
This module quotes words for keepalived's configuration, which has quotes but no escapes.

HAProxy's configuration needs no writer, because it gets only addresses and ports.
"""

import re

UNREADABLE = re.compile(r'["\x00-\x1f]|^[{}]$')  # a lone brace opens or closes a block, in quotes too


def word(text: str) -> str:
    """Return one word, in quotes only if it needs them, with an underscore for each character that matches ``UNREADABLE``."""
    text = UNREADABLE.sub("_", text)
    return f'"{text}"' if re.search(r"[ #!{}]", text) else text
