"""This module writes and parses the syntax of unit files, as systemd.syntax(7) describes it."""

import re
from collections.abc import Iterable, Mapping

ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r"})
# An unclosed quote extends to the end of the text, so that no part of a value is mistaken for a variable's name.
WORD = re.compile(r"""(?:"(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?|\\.|[^\s"'\\])+""", re.S)
FILE_ENTRY = re.compile(r"""[#;][^\n]*|([^\s=][^\n=]*)(=(?:[ \t]*(?:"(?:\\.|[^"\\])*"?|'[^']*'?))*(?:\\.|[^\n\\])*)?""", re.S)


def unit(comment: str, sections: Mapping[str, Iterable[tuple[str, object]]]) -> str:
    """Return a unit file. The value of each option must be quoted for systemd already, with the functions below."""
    blocks = [f"[{name}]\n" + "".join(f"{option}={value}\n" for option, value in options) for name, options in sections.items()]
    return f"# {comment}\n" + "\n".join(blocks)


def word(text: str) -> str:
    """Return one word of an option such as ``Environment``, in quotes only if it needs them. Specifiers keep their meaning."""
    return text if text and not re.search(r"""[\s"'\\]""", text) else _quoted(text)


def literal(text: str) -> str:
    """Return one word in quotes, in which nothing is a specifier."""
    return _quoted(text.replace("%", "%%"))


def command(words: Iterable[str]) -> str:
    """Return the value of an option such as ``ExecStart``, in which nothing is a specifier, a variable or a second command."""
    return " ".join("\\;" if text == ";" else word(text.replace("%", "%%").replace("$", "$$")) for text in words)


def bind(source: str, target: str) -> str:
    """Return an entry of ``BindPaths`` or ``BindReadOnlyPaths``."""
    return ":".join(literal(path) if re.search(r"""[\s"'\\:%]""", path) else path for path in (source, target))


def temporary_file_system(path: str, options: str) -> str:
    """Return an entry of ``TemporaryFileSystem``, which systemd unescapes twice."""
    return word(re.sub(r"[\\:]", r"\\\g<0>", path.replace("%", "%%")) + f":{options}")


def environment_file(variables: Mapping[str, str]) -> str:
    """Return a file for ``EnvironmentFile``, whose quoting is the shell's (systemd.exec(5))."""
    escaped = {name: re.sub(r'["\\`$]', r"\\\g<0>", value) for name, value in variables.items()}
    return "".join(
        f'{name}="{value}"\n' if re.search(r"[\s'\\]", value) else f"{name}={value}\n" for name, value in escaped.items()
    )


def variable_names(value: str) -> list[str]:
    """Return the names that the value of an ``Environment`` option sets."""
    return [match[1] for text in WORD.findall(value) if (match := re.match(r"""["']?([A-Za-z_]\w*)["']?=""", text))]


def variable_names_in_file(text: str) -> list[str]:
    """Return the names that an ``EnvironmentFile`` sets. A value ends with its line, unless quotes or a backslash continue it."""
    return [name.strip() for name, assignment in FILE_ENTRY.findall(text) if assignment and name.strip().isidentifier()]


def variables(value: str) -> dict[str, str]:
    """Return the variables of ``Environment``, as ``systemctl show`` prints it."""
    words = (_unquoted(text).partition("=") for text in WORD.findall(value))
    return {name: content for name, _, content in words}


def variables_in_file(text: str) -> dict[str, str]:
    """Return the variables that an ``EnvironmentFile`` sets."""
    entries = {name.strip(): assignment[1:].strip() for name, assignment in FILE_ENTRY.findall(text) if assignment}
    # A quote within a value that does not begin with one is an ordinary character.
    return {
        name: _unquoted(value) if value.startswith(("'", '"')) else re.sub(r"\\\n|\\(.)", r"\1", value)
        for name, value in entries.items()
    }


def _unquoted(text: str) -> str:
    """Return a text without the shell's quotes. Nothing in it is expanded."""

    def content(match: re.Match[str]) -> str:
        return re.sub(r'\\\n|\\(["\\`$])', r"\1", match[1]) if match[1] else match[2] or match[3] or ""

    return re.sub(r""""((?:\\.|[^"\\])*)"|'([^']*)'|\\(.)""", content, text, flags=re.S)


def _quoted(text: str) -> str:
    return f'"{text.translate(ESCAPES)}"'


def needrestart(patterns: list[str], machines: str = "controllers") -> str:
    """Return a configuration with which needrestart restarts no service that matches."""
    return (
        f"# Written by the formula kubernetes_controller. These units must not restart on several {machines} at once.\n"
        f"$nrconf{{override_rc}}{{qr/^({'|'.join(patterns)})\\.service$/}} = 0;\n"
    )
