"""This module writes HTML. All content is escaped unless it is an element itself."""

import html

LONGEST = 4000  # a text is truncated after this many characters


class Html(str):
    """Marks a text that is HTML already, and must not be escaped again."""


def element(name: str, *content: object, **attributes: object) -> Html:
    """Return an element. Content that is None is left out, and the attribute ``kind`` is written as ``class``."""
    pairs = [("class" if key == "kind" else key, value) for key, value in attributes.items()]
    named = "".join(f' {key}="{_escaped(value)}"' for key, value in pairs)
    inner = "".join(part if isinstance(part, Html) else _escaped(part) for part in content if part is not None)
    return Html(f"<{name}{named}>{inner}</{name}>")


def _escaped(value: object) -> str:
    """Return a value as escaped text. Invisible characters are replaced, because they could change the direction of the text."""
    text = str(value)
    text = text if len(text) <= LONGEST else f"{text[:LONGEST]} …"
    return html.escape("".join(char if char in "\n\t" or char.isprintable() else "?" for char in text))
