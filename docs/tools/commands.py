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
# The execution functions meant for operators. The others serve the formula's states, or are aliases.
FUNCTIONS = ("k8s_about.functions", *runpy.run_path(str(ROOT / "_modules/k8s_about.py"))["functions"]())
HEADER = """\
# Commands

<!-- Generated from the docstrings by `python3 docs/tools/commands.py`. Do not edit. -->

This page lists the formula's commands and their arguments. [The glossary](glossary.md) explains the terms. Type the
commands on the salt-master. Salt has two kinds:

- A [runner](#runners) runs on the master: `salt-run NAME`. For its help, run `salt-run -d NAME`.
- An [execution function](#execution-functions) runs on the minions (Salt's managed machines) that you name: `salt MINION NAME`.
  For its help, run `salt MINION sys.doc NAME`. `salt-run salt.cmd NAME` runs it on the master instead, and `salt-call NAME` on
  the minion where you type it.

Pass arguments in the order shown, or as `name=value`. Optional arguments are shown in brackets, with their defaults.

`[OPTIONS]` stands for `cluster`, `pillar` and `test`, and every runner also takes `saltenv=` and `pillarenv=`. Every
`k8s_rollout` command that takes `pillar` also takes `ignore=`. Unless a section says otherwise, these arguments work as in
[`deploy`](#k8s_rolloutdeploy). Runners that change the cluster also print their progress and save a JSON record of the run, as
`deploy` does.

A command that needs `confirm=True` only shows what it would do until you add it. `deploy` needs no confirmation, so preview it
with [`plan`](#k8s_rolloutplan).

| Exit status | Meaning |
|---|---|
| 0 | success; also a `restore` without `confirm`, and a rotation that stops at `until` or for workers that are not minions |
| 1 | failed, refused, stopped, or `confirm=True` is missing |
| 2 | `plan`: something would change; `last`: the rollout is still running |
| 3 | a rotation has paused for pods or kubelets that depend on the old CA or key; follow its message, then run it again |
"""
# What ``**common`` and ``**environments`` of a runner stand for, as in master/commands/runner.py.
ENVIRONMENTS = ("saltenv", "pillarenv")
SHARED_ARGUMENTS = {"common": ("cluster", "pillar", "test", *ENVIRONMENTS, "ignore"), "environments": ENVIRONMENTS}
ARGUMENT = re.compile(r"^(\w+(?:, \w+)*)\n((?: {4}.+\n?)+)", re.M)
# These patterns match the sentences that the page omits, because HEADER or the signature already says the same.
SEE_DEPLOY = re.compile(r"^- .+: See `deploy`\.(?: The output and the record are the same, too\.)?\n", re.M)
PREVIEW = re.compile(r" Otherwise the command shows what (?:would happen|it would do), changes nothing, and exits with 1\.")
IN_SIGNATURE = re.compile(r" \(default (?:True|False|`\w+`)\)")


def functions(path: Path) -> Iterator[tuple[str, ast.FunctionDef]]:
    """Yield the Salt name and the definition of each public function in a file."""
    for node in ast.parse(path.read_text()).body:
        if isinstance(node, ast.FunctionDef) and not node.name.startswith("_"):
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
    """Return the arguments as the command line takes them, such as ``AUTHORITY [until=None]``."""
    names = [argument.arg for argument in function.args.args]
    required = len(names) - len(function.args.defaults)
    defaults = map(default_text, function.args.defaults)
    optional = [f"[{name}={default}]" for name, default in zip(names[required:], defaults, strict=True)]
    for shared in (*ENVIRONMENTS, "ignore"), ENVIRONMENTS, ("ignore",):  # HEADER names these
        if tuple(names[-len(shared) :]) == shared:
            del optional[-len(shared) :]
            break
    text = " ".join([*map(str.upper, names[:required]), *optional])
    return text.replace("[cluster=None] [pillar=None] [test=None]", "[OPTIONS]")


def argument_item(match: re.Match[str]) -> str:
    """Return an argument's description as an item of a Markdown list."""
    names = ", ".join(f"`{name}`" for name in match[1].split(", "))
    return f"- {names}: {' '.join(match[2].split())}\n"


def section(name: str, function: ast.FunctionDef) -> str:
    """Return the Markdown section of a command: its usage, description and examples."""
    text, _, example = (ast.get_docstring(function) or "").partition("CLI Example:")
    text = ARGUMENT.sub(argument_item, text.replace("``", "`"))
    for repeated in SEE_DEPLOY, PREVIEW, IN_SIGNATURE:
        text = repeated.sub("", text)
    text = re.sub(r"\n{3,}", "\n\n", text).strip()
    text = re.sub(r"\bdocs/([\w-]+\.md)", r"[\1](\1)", text)
    example = textwrap.dedent(example.partition(".. code-block:: bash")[2]).strip()
    usage = f"`{name} {signature(function)}`\n\n" if function.args.args else ""
    shown = f"\n```bash\n{example}\n```\n" if example != f"salt-run {name}" else ""  # the bare command is no example
    return f"### {name}\n\n{usage}{text}\n{shown}"


def render() -> str:
    runners = [pair for path in sorted(ROOT.glob("_runners/*.py"), reverse=True) for pair in functions(path)]
    modules = dict(pair for path in ROOT.glob("_modules/*.py") for pair in functions(path))
    parts = [HEADER]
    for title, commands in ("Runners", runners), ("Execution functions", [(name, modules[name]) for name in FUNCTIONS]):
        index = ", ".join(f"[{name}](#{name.replace('.', '')})" for name, _ in commands)
        parts += [f"## {title}\n\n{index}\n", *(section(*command) for command in commands)]
    return "\n".join(parts)


if __name__ == "__main__":
    PAGE.write_text(render())
