"""This module gives all runner functions checked arguments, an exit status, and errors as plain sentences."""

import functools
import inspect
import logging
import os
from collections.abc import Callable, Mapping, MutableMapping, Sequence
from typing import Any

import salt.loader
import salt.utils.args
import salt.version
from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError, FormulaError, suppress
from k8s_core.master.commands import origin
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import terminal
from k8s_core.model.runs import arguments
from k8s_core.model.runs.record import Record
from k8s_core.system import files, synced

Command = Callable[..., Any]
CLIENT_KEYWORDS = ("timeout", "full_return", "print_event", "tgt", "tgt_type")  # salt-api passes them on with the arguments
OLDEST_MASTER = (3008, 2)  # as in map.jinja and FORMULA
SHOWN = "k8s_shown"  # in the context: the command has printed its own result
RESTARTED = "k8s_restarted"  # in the context: the environment that the code was just synced from
CALLER = "k8s_caller"  # in the context: Salt's user of the command that has started again
# A command that takes ``**common`` or ``**environments`` has these arguments after its own, unless it lists them itself.
# Its keyword-only parameters come last, and so leave the released positions as they are.
ENVIRONMENTS = {"saltenv": arguments.OptionalName, "pillarenv": arguments.OptionalName}
SHARED_ARGUMENTS: Mapping[str, Mapping[str, Any]] = {
    "common": {
        "cluster": arguments.KnownName,
        "pillar": arguments.Overrides,
        "test": arguments.Test,
        **ENVIRONMENTS,
        "ignore": arguments.Checks,
    },
    "environments": ENVIRONMENTS,
}


class _Outdated(Exception):
    """Signals that a sync has just replaced the running code. The argument is the Salt environment."""


class Runner:
    """Turns the functions of a runner module into commands. ``opts`` and ``context`` come from Salt's loader."""

    def __init__(self, name: str, opts: Mapping[str, Any], context: MutableMapping[str, Any]) -> None:
        self._name, self._opts, self._context = name, opts, context
        for logger in ("salt.runner", "salt.minion"):  # salt-run ends each command with a warning on its own unclosed resources
            logging.getLogger(logger).addFilter(_is_shown)

    def command(self, by_position: int | None = None, extra: Mapping[str, Any] | None = None) -> Callable[[Command], Command]:
        """
        Decorate a runner function whose arguments have the types of ``model.runs.arguments``.

        A wrong argument ends the command with exit status 1 before the function begins, where Salt itself would print the usage
        and exit with 0. A CommandExecutionError also gives exit status 1.

        ``by_position`` is how many arguments may come without their name (default: all).
        ``extra`` has the types of the keywords that ``**options`` takes.
        """

        def decorate(function: Command) -> Command:
            command, parameters = f"{self._name}.{function.__name__}", _parameters(function)
            parsers = arguments.parsers_of({parameter.name: parameter.annotation for parameter in parameters})
            vars(function)["__signature__"] = inspect.Signature(parameters)

            @functools.wraps(function)
            def run(*positional: Any, **keywords: Any) -> Any:
                if tuple(salt.version.__version_info__[:2]) < OLDEST_MASTER:
                    return self.failed(
                        f"This master runs Salt {salt.version.__version__}, and this formula needs 3008.2 or newer. "
                        "Upgrade Salt. Nothing was started."
                    )
                if not self._is_typed:
                    keywords = {name: value for name, value in keywords.items() if name not in CLIENT_KEYWORDS}
                try:
                    arguments.refuse_private_keys(positional, keywords)
                    self._refresh(keywords.get("saltenv"))
                    typed = self._command_line(function.__name__, positional, keywords)
                    if typed:
                        arguments.refuse_stray_words(command, parsers, typed)
                    else:
                        optional = [own.name for own in parameters[: len(positional)] if own.default is not own.empty]
                        arguments.refuse_unordered(parsers, optional, keywords)
                    if by_position is not None:
                        arguments.refuse_unnamed([parameter.name for parameter in parameters[:by_position]], positional)
                    values = arguments.bind(function, positional, keywords, extra, typed)
                    with origin.noted(command, values, self._opts, self._salt_user):
                        return function(**values)
                except _Outdated as outdated:
                    return self._restart(function.__name__, positional, keywords, str(outdated))
                except ConfigError as exc:
                    return self.failed(f"{exc}\nNothing was started.")
                except (CommandExecutionError, OSError) as exc:
                    return self.failed(files.explain(exc))

            # Salt checks keywords against the wrapped function, and passes unknown ones only to a signature that takes any.
            signature = inspect.Signature([*parameters, inspect.Parameter("options", inspect.Parameter.VAR_KEYWORD)])
            del run.__wrapped__
            vars(run)["__signature__"] = signature
            return run

        return decorate

    def declaration(self, saltenv: str | None = None, pillarenv: str | None = None) -> Declaration:
        """Return the declaration for these environments. ``saltenv`` defaults to the one in the master's configuration."""
        return Declaration(self._opts, saltenv or self._opts.get("saltenv"), pillarenv)

    def sync(self, declaration: Declaration) -> None:
        """Bring the master's modules up to date. If this code is among them, the command starts again."""
        if self._context.get(RESTARTED) == declaration.environment:
            return
        kinds = [*synced.KINDS]
        if self._is_synced:
            kinds.append("runners")
        if sync(declaration, kinds) and self._is_synced:
            raise _Outdated(declaration.environment)

    def show(self, text: str, aside: bool = False) -> None:
        terminal.printer(self._opts, aside)(text)

    def failed(self, error: str) -> Record:
        """Show an error, and return it as a dictionary, because Salt takes an exit status only from a dictionary."""
        self.show(error)
        return self.answer({"retcode": 1, "error": error})

    def answer(self, record: Record) -> Record:
        """Set the exit status, and return a record whose summary was already shown. Salt prints it only with ``--out``."""
        self._context["retcode"], self._context[SHOWN] = record["retcode"], True
        if not self._opts.get("output"):
            # Salt has no outputter that prints nothing. Without this, the whole record would follow the summary.
            with suppress(KeyError, ReferenceError, AttributeError):
                # Salt puts this object into the globals of the function that it calls, which is ``run``.
                globals()["__jid_event__"].print_func = None
        return record

    @property
    def _salt_user(self) -> str | None:
        """Return Salt's ``__user__``. Salt puts it into the globals of ``run``, but not into those of a restarted command."""
        user = self._context.get(CALLER) or globals().get("__user__")
        return str(user) if user else None

    @property
    def _is_typed(self) -> bool:
        """Tell whether salt-run started this command, and not a schedule, a reactor or salt-api."""
        return bool(self._opts.get("fun"))

    def _command_line(self, function: str, positional: Sequence[Any], keywords: Mapping[str, Any]) -> arguments.Typed | None:
        """Return the arguments of this call as they were typed; None unless it is the one that salt-run was given."""
        typed = command_line(self._opts)
        is_same = len(typed.positional) == len(positional) and typed.keywords.keys() <= keywords.keys()
        return typed if is_same and self._opts.get("fun") == f"{self._name}.{function}" else None

    @property
    def _is_synced(self) -> bool:
        """Tell whether this code is Salt's synced copy, and not the formula's own files in ``runner_dirs``."""
        return os.path.realpath(__file__).startswith(os.path.realpath(self._opts["extension_modules"]) + os.sep)

    def _refresh(self, saltenv: object) -> None:
        """
        Update the synced runner and core if they differ from the file server's, before any of the command's code runs.

        Salt prefers the synced copies to ``runner_dirs``, and never updates them. A dry run needs this update too, or it would
        preview other code than the real run uses.
        """
        if self._is_synced and RESTARTED not in self._context:
            with suppress(FormulaError):  # a command that needs the formula reports that it is not served
                self.sync(self.declaration(saltenv if isinstance(saltenv, str) else None))

    def _restart(self, function: str, positional: Sequence[Any], keywords: Mapping[str, Any], saltenv: str) -> Any:
        """Load the runner again after a sync, and call the same function in the new code."""
        context: dict[str, Any] = {RESTARTED: saltenv, CALLER: self._salt_user}
        result = salt.loader.runner(dict(self._opts), context=context)[f"{self._name}.{function}"](*positional, **keywords)
        self._context["retcode"] = context.get("retcode", 0)
        return self.answer(result) if context.get(SHOWN) else result


def sync(declaration: Declaration, kinds: Sequence[str]) -> bool:
    """Sync the formula's modules of these kinds on the master. Return whether any module has changed."""
    code = {**declaration.formula.code, **declaration.formula.runners}
    return synced.install(declaration.opts["extension_modules"], kinds, code)


def sync_runners(declaration: Declaration) -> None:
    """
    Update the runners if the master has synced them.

    An orchestration syncs the core, and the runners of an earlier release cannot import the new core.
    """
    if synced.installed(declaration.opts["extension_modules"], ["runners"]):
        sync(declaration, ["runners"])


def command_line(opts: Mapping[str, Any]) -> arguments.Typed:
    """Return the arguments that salt-run was given, as texts."""
    words = [word for word in opts.get("arg") or [] if isinstance(word, str)]
    pairs = zip(words, map(salt.utils.args.parse_kwarg, words), strict=True)
    return arguments.Typed([(name, value) if name else ("", word) for word, (name, value) in pairs])


def _is_shown(record: logging.LogRecord) -> bool:
    return not str(record.msg).startswith("unclosed ")


def _parameters(function: Command) -> list[inspect.Parameter]:
    """Return the named parameters, with the shared ones that the function takes."""
    parameters = dict(inspect.signature(function).parameters)
    for keywords in [name for name, parameter in parameters.items() if parameter.kind is parameter.VAR_KEYWORD]:
        del parameters[keywords]
        for name, kind in SHARED_ARGUMENTS.get(keywords, {}).items():
            shared = inspect.Parameter(name, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=None, annotation=kind)
            parameters.setdefault(name, shared)
    ordered = sorted(parameters.values(), key=lambda parameter: parameter.kind is parameter.KEYWORD_ONLY)
    return [parameter.replace(kind=parameter.POSITIONAL_OR_KEYWORD) for parameter in ordered]
