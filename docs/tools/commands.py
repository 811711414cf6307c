"""This script generates docs/commands.md from the commands' signatures and docstrings. It needs only the standard library."""

import ast
import re
import runpy
import textwrap
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/commands.md"
REQUEST = ROOT / "_utils/k8s_core/model/runs/request.py"
# The execution functions meant for operators. The others serve the master and the formula's states.
FUNCTIONS = ("k8s_about.functions", *runpy.run_path(str(ROOT / "_modules/k8s_about.py"))["functions"]())
HEADER = """\
# Commands

<!-- Generated from the docstrings by `python3 docs/tools/commands.py`. Do not edit. -->

This page lists the formula's commands and their arguments. [The glossary](glossary.md) explains the terms. Salt has two kinds:

- A [runner](#runners) runs on the master: `salt-run NAME`. For its help, run `salt-run -d NAME`.
- An [execution function](#execution-functions) runs on the minions (Salt's managed machines) that you name: `salt MINION NAME`.
  For its help, run `salt MINION sys.doc NAME`. `salt-run salt.cmd NAME` runs it on the master instead, and `salt-call NAME` on
  the minion where you type it.

Required arguments are shown in capitals. Optional arguments are shown in brackets, with their defaults: pass them as
`name=value`. `[OPTIONS]` stands for [the shared arguments](#shared-arguments) `cluster`, `pillar` and `test`.

Write a list with commas and without spaces, as in `skip=w1,w2`. A word without a name that follows a list is refused. A schedule
or salt-api does not keep the order of arguments, so there a call with a named list must name all its optional arguments.
Globs are Salt's: `*`, `?`, and a single character such as `[135]` or `[1-3]`. Other ranges, such as `w[01-12]` or `w[1:3]`,
negations and compound targets are refused.

A command that needs `confirm=True` only shows what it would do until you add it. `deploy` needs no confirmation, so preview it
with [`plan`](#k8s_rolloutplan). Runners that change the cluster print their progress and save a record, as
[`deploy`](#k8s_rolloutdeploy) does.

| Exit status | Meaning |
|---|---|
| 0 | success; also a `restore` without `confirm`, and a rotation that stops at `until` or for workers that are not minions |
| 1 | failed, refused, stopped, or `confirm=True` is missing |
| 2 | `plan`: something would change; `last`: the rollout is still running |
| 3 | a rotation has paused for pods or kubelets that depend on the old CA or key; follow its message, then run it again |
"""
SHARED_INTRODUCTION = """\
## Shared arguments

Every runner takes `saltenv` and `pillarenv`. Unless a command's section says otherwise, these arguments mean the same everywhere:
"""
# The arguments that the page explains once, by the command whose docstring explains them.
EXPLAINED_ONCE = {
    "k8s_rollout.deploy": ("cluster", "pillar", "test", "saltenv, pillarenv", "ignore"),
    "k8s_rollout.restore": ("identity", "signer"),
}
OPTIONS = ("cluster", "pillar", "test")
WIDTH = 90  # of a line in an example
# What ``**common`` and ``**environments`` of a runner stand for, as in master/commands/runner.py.
ENVIRONMENTS = ("saltenv", "pillarenv")
SHARED_ARGUMENTS = {"common": ("cluster", "pillar", "test", *ENVIRONMENTS, "ignore"), "environments": ENVIRONMENTS}
ARGUMENT = re.compile(r"^(\w+(?:, \w+)*)\n((?: {4}.+\n?)+)", re.M)
# These patterns match the sentences that the page omits, because its beginning or the signature already says the same.
SEE_DEPLOY = re.compile(r"^- .+: See `deploy`\.(?: The output and the record are the same, too\.)?\n", re.M)
SHARED_ITEM = re.compile(
    r"^- (?:`identity`, `signer`:|`saltenv`, `pillarenv`:|`cluster`: Cluster name\. Required only).+\n", re.M
)
PREVIEW = re.compile(r" Otherwise the command shows what (?:would happen|it would do), changes nothing, and exits with 1\.")
IN_SIGNATURE = re.compile(r" \(default (?:True|False|`\w+`)\)")


def functions(path: Path) -> Iterator[tuple[str, ast.FunctionDef]]:
    """Yield the Salt name and the definition of each public function in a file. Salt does not see those with ``@offer``."""
    for node in ast.parse(path.read_text()).body:
        if (
            isinstance(node, ast.FunctionDef)
            and not node.name.startswith("_")
            and "offer" not in map(ast.unparse, node.decorator_list)
        ):
            yield f"{path.stem}.{node.name}", with_shared_arguments(node)


def with_shared_arguments(function: ast.FunctionDef) -> ast.FunctionDef:
    """Replace a runner's ``**common`` or ``**environments`` by the named arguments that Salt sees."""
    arguments = function.args
    if shared := SHARED_ARGUMENTS.get(arguments.kwarg.arg if arguments.kwarg else ""):
        added = [name for name in shared if name not in [argument.arg for argument in arguments.args]]
        arguments.args += map(ast.arg, added)
        arguments.defaults += [ast.Constant(None)] * len(added)
        arguments.args += arguments.kwonlyargs
        arguments.defaults += filter(None, arguments.kw_defaults)
        arguments.kwarg, arguments.kwonlyargs, arguments.kw_defaults = None, [], []
    return function


def default_text(value: ast.expr) -> str:
    """Return the source text of an argument's default. A constant of the module ``request`` is replaced by its value."""
    if isinstance(value, ast.Attribute):
        assignments = (node for node in ast.parse(REQUEST.read_text()).body if isinstance(node, ast.Assign))
        value = next(node.value for node in assignments if ast.unparse(node.targets[0]) == value.attr)
    return ast.unparse(value)


def signature(function: ast.FunctionDef) -> str:
    """Return the arguments as the command line takes them, such as ``AUTHORITY [until=…] [overlap=True] [OPTIONS]``."""
    names = [argument.arg for argument in function.args.args]
    required = len(names) - len(function.args.defaults)
    defaults = dict(zip(names[required:], map(default_text, function.args.defaults), strict=True))
    has_options = defaults.keys() >= set(OPTIONS)
    implied = {*(OPTIONS if has_options else ()), *((*ENVIRONMENTS, "ignore") if "pillarenv" in defaults else ())}
    optional = [
        f"[{name}={'…' if text in ('None', repr('')) else text}]" for name, text in defaults.items() if name not in implied
    ]
    return " ".join([*map(str.upper, names[:required]), *optional, *(["[OPTIONS]"] if has_options else [])])


def argument_item(match: re.Match[str]) -> str:
    """Return an argument's description as an item of a Markdown list."""
    names = ", ".join(f"`{name}`" for name in match[1].split(", "))
    return f"- {names}: {' '.join(match[2].split())}\n"


def description(function: ast.FunctionDef) -> str:
    """Return a command's docstring as Markdown, without its examples."""
    text = (ast.get_docstring(function) or "").partition("CLI Example:")[0]
    text = ARGUMENT.sub(argument_item, text.replace("``", "`"))
    return re.sub(r"\bdocs/([\w-]+\.md)", r"[\1](\1)", text)


def shared_items(name: str, function: ast.FunctionDef) -> list[str]:
    """Return the lines of a command's description that explain an argument for all commands."""
    starts = tuple(f"- `{names.replace(', ', '`, `')}`:" for names in EXPLAINED_ONCE.get(name, ()))
    return [line for line in description(function).splitlines(keepends=True) if line.startswith(starts)]


def wrapped(command: str) -> str:
    """Return a shell command that fits WIDTH. The arguments that do not fit continue on a second line."""
    if len(command) <= WIDTH:
        return command
    cut = max(word.end() for word in re.finditer(r"(?:'.*?'|\S)+", command) if word.end() <= WIDTH - len(" \\"))
    return f"{command[:cut]} \\\n {command[cut:]}"


def examples(function: ast.FunctionDef) -> str:
    """Return the examples in a command's docstring."""
    block = (ast.get_docstring(function) or "").partition(".. code-block:: bash")[2]
    return "\n".join(map(wrapped, textwrap.dedent(block).strip().splitlines()))


def section(name: str, function: ast.FunctionDef) -> str:
    """Return the Markdown section of a command: its usage, description and examples."""
    text = description(function)
    for item in shared_items(name, function):
        text = text.replace(item, "")
    for repeated in SEE_DEPLOY, SHARED_ITEM, PREVIEW, IN_SIGNATURE:
        text = repeated.sub("", text)
    text, example = re.sub(r"\n{3,}", "\n\n", text).strip(), examples(function)
    usage = f"`{name} {signature(function)}`\n\n" if function.args.args else ""
    shown = f"\n```bash\n{example}\n```\n" if example != f"salt-run {name}" else ""  # the bare command is no example
    return f"### {name}\n\n{usage}{text}\n{shown}"


def render() -> str:
    runners = [pair for path in sorted(ROOT.glob("_runners/*.py"), reverse=True) for pair in functions(path)]
    modules = dict(pair for path in ROOT.glob("_modules/*.py") for pair in functions(path))
    parts = [HEADER, SHARED_INTRODUCTION, "".join(item for runner in runners for item in shared_items(*runner))]
    for title, commands in ("Runners", runners), ("Execution functions", [(name, modules[name]) for name in FUNCTIONS]):
        index = ", ".join(f"[{name}](#{name.replace('.', '')})" for name, _ in commands)
        parts += [f"## {title}\n\n{index}\n", *(section(*command) for command in commands)]
    return "\n".join(parts)


if __name__ == "__main__":
    PAGE.write_text(render())
