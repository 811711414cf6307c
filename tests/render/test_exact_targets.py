"""No recipe addresses minions by a pattern, and no printed command has a name or path that a shell would interpret."""

import ast
import re

import pytest

from tests.support import ROOT

PATTERNS = ("docs/*.md", "README.md", "pillar.example", "monitoring/*.yaml", "lab/README.md", "lab/kclab/*.py", "tools/*.py")
SOURCES = sorted([*ROOT.glob("_*/**/*.py"), *ROOT.glob("tools/*.py")])
RECIPES = sorted({*(path for pattern in PATTERNS for path in ROOT.glob(pattern)), *SOURCES})
SALT = re.compile(r"""\bsalt +(?:-[-\w=]+ +)*(['"]?)(?P<target>[^'"`\s]*[*?][^'"`\n]*?)\1 +(?P<function>\w+\.\w+)""")
COMPOUND = re.compile(r"\bsalt +(?:-[CEGIN]|--compound) ")
TOP_ENTRY = re.compile(r"""(?m)^ +['"][^'"\n]*\*[^'"\n]*['"]:(?: *$| \[)|match: (?:compound|glob|pcre|grain)""")
ONLY_READS = {"test.ping", "config.get", "pillar.ls"}  # which may ask all minions
PROGRAMS = "salt|salt-run|salt-key|salt-call|kubectl|systemctl|journalctl|scp|ssh|rm|mv|chmod|chown|install|etcdctl|df|ls|mount"
COMMAND = re.compile(rf"(?:^ *|`|: +)(?:{PROGRAMS}) (?:[^`:,]|,\S)*$")
QUOTING = re.compile(r"^(?:shlex\.(?:quote|join)|shell\.target|_target)\(|^[A-Z_]+$")
# Values that are quoted already, or that are the formula's own words, numbers and releases.
SAFE = {"once", "target", "word", "what", "account()", "annotation", "keepalived", "series", "level", "release", "cfg['release']"}
SAFE |= {"member['id']", "' '.join(arguments)", "'plan' if request.test else 'last'"}


def patterns_in(text):
    found = [match[0] for match in SALT.finditer(text) if match["target"] != "*" or match["function"] not in ONLY_READS]
    return found + COMPOUND.findall(text) + TOP_ENTRY.findall(text)


def unquoted_in(source):
    """Return the expressions that f-strings put into a command as they are."""
    found = []
    for text in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.JoinedStr)):
        before = ""
        for part in text.values:
            if isinstance(part, ast.FormattedValue) and COMMAND.search(line := before.rpartition("\n")[2]):
                expression, is_fixed = ast.unparse(part.value), line.endswith("kubernetes-")
                found += [] if QUOTING.search(expression) or expression in SAFE or is_fixed else [expression]
            before += part.value if isinstance(part, ast.Constant) else "{}"
    return found


@pytest.mark.parametrize(
    "text",
    [
        "base:\n  'controller-* or *_master':\n",
        '  "eu-*": [clusters.prod-eu]',
        "salt 'controller-*' k8s_health.status",
        "salt '*' cmd.run 'rm -f file'",
        "salt -C 'a or b' cmd.run ls",
    ],
)
def test_pattern_is_found(text):
    assert patterns_in(text)


def test_no_recipe_matches_a_stranger():
    found = {str(path.relative_to(ROOT)): patterns_in(path.read_text()) for path in RECIPES}
    assert {path: texts for path, texts in found.items() if texts} == {}


def test_unquoted_name_is_found():
    assert unquoted_in('f"Run `salt {shell.target(a)} x.y {b}`, as {c} said.\\n  scp {d}/* there"') == ["b", "d"]


def test_printed_commands_quote_names_and_paths():
    found = {str(path.relative_to(ROOT)): unquoted_in(path.read_text()) for path in SOURCES}
    assert {path: names for path, names in found.items() if names} == {}
