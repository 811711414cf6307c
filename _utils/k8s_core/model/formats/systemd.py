"""Unit files, as systemd.syntax(7) describes them."""

import re
from collections.abc import Iterable, Mapping

ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r"})


def unit(comment: str, sections: Mapping[str, Iterable[tuple[str, object]]]) -> str:
    """Return a unit file. The value of each option is in systemd's syntax already: the functions below make that of text."""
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


def _quoted(text: str) -> str:
    return f'"{text.translate(ESCAPES)}"'


def needrestart(patterns: list[str], machines: str = "controllers") -> str:
    """Return a configuration with which needrestart restarts no service that matches."""
    return (
        f"# Written by the formula kubernetes_controller. These units must not restart on several {machines} at once.\n"
        f"$nrconf{{override_rc}}{{qr/^({'|'.join(patterns)})\\.service$/}} = 0;\n"
    )
