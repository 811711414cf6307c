"""Settings of Salt with which the formula cannot work. docs/salt-settings.md also lists those with which it does."""

from collections.abc import Iterator, Mapping
from typing import Any

DELIMITERS = {
    "block_start_string": "{%",
    "block_end_string": "%}",
    "variable_start_string": "{{",
    "variable_end_string": "}}",
    "comment_start_string": "{#",
    "comment_end_string": "#}",
}
# Beginnings of prefixes that the formula's SLS do not contain.
HARMLESS_PREFIXES = {"line_statement_prefix": ("%", "@", "$", "##"), "line_comment_prefix": ("%", "@", "$", "#")}
RENDERERS = ("jinja", "yaml")


def errors(opts: Mapping[str, Any], is_master: bool = False) -> list[str]:
    """Return a sentence for each setting with which the formula cannot work: its name, its value and the way out."""
    return [*_rendering(opts)]


def _rendering(opts: Mapping[str, Any]) -> Iterator[str]:
    for key, value in (opts.get("jinja_sls_env") or {}).items():
        name = key.lower()
        if value != DELIMITERS.get(name, value) or (value and not str(value).startswith(HARMLESS_PREFIXES.get(name, ""))):
            yield f"jinja_sls_env:{key} is {value!r}, which changes the syntax of the formula's SLS. Remove it."
    for name in RENDERERS:
        if (allowed := opts.get("renderer_whitelist")) and name not in allowed:
            yield f"renderer_whitelist is {allowed}, but the formula's SLS need {name}. Add it."
        if name in (denied := opts.get("renderer_blacklist") or ()):
            yield f"renderer_blacklist is {denied}, but the formula's SLS need {name}. Remove it."
