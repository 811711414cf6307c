"""What the functions of all runners have in common: checked arguments, an exit status, and errors as sentences."""

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import salt.version
from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.report import output
from k8s_core.master.report.record import Data
from k8s_core.model import arguments
from k8s_core.system.loader import __context__, __opts__

Command = Callable[..., Any]
CLIENT_KEYWORDS = ("timeout", "full_return", "print_event", "tgt", "tgt_type")  # salt-api passes them on with the arguments
OLDEST_MASTER = (3008, 2)  # before, RunnerClient is no context manager; as in map.jinja and FORMULA


def checked(
    former_order: Sequence[str] = (), extra: Mapping[str, arguments.Parser] | None = None
) -> Callable[[Command], Command]:
    """
    Decorate a runner function whose arguments have the types of ``config.arguments``. A wrong one ends it with exit status 1
    before it begins, and so does a CommandExecutionError. Salt itself would print the usage and exit with 0.

    former_order
        The positional arguments of an earlier release. They count if the values fit their types.
    extra
        Parsers of the arguments that ``**options`` takes.
    """

    def decorate(function: Command) -> Command:
        @functools.wraps(function)
        def run(*positional: Any, **keywords: Any) -> Any:
            if tuple(salt.version.__version_info__[:2]) < OLDEST_MASTER:
                return failed(
                    f"This master runs Salt {salt.version.__version__}, and this formula needs 3008.2 or newer. Upgrade Salt. "
                    "Nothing was started."
                )
            if not __opts__.get("fun"):  # not typed by anybody, as salt-run did not start this
                keywords = {name: value for name, value in keywords.items() if name not in CLIENT_KEYWORDS}
            try:
                values = _bind(function, positional, keywords, former_order, extra)
            except ConfigError as exc:
                return failed(f"{exc}\nNothing was started.")
            try:
                return function(**values)
            except CommandExecutionError as exc:
                return failed(str(exc))

        # Salt checks keywords against the wrapped function, and passes unknown ones only to a signature that takes any.
        parameters = [p for p in inspect.signature(function).parameters.values() if p.kind is not p.VAR_KEYWORD]
        signature = inspect.Signature([*parameters, inspect.Parameter("options", inspect.Parameter.VAR_KEYWORD)])
        del run.__wrapped__
        vars(run)["__signature__"] = signature
        return run

    return decorate


def _bind(
    function: Command,
    positional: Sequence[Any],
    keywords: Mapping[str, Any],
    former_order: Sequence[str],
    extra: Mapping[str, arguments.Parser] | None,
) -> dict[str, Any]:
    if former_order and positional and type(positional[0]) is not int:  # a number is the name of a cluster
        with suppress(ConfigError):
            return arguments.bind(function, positional, keywords, former_order, extra)
    return arguments.bind(function, positional, keywords, extra=extra)


def failed(error: str) -> Data:
    """Show an error, and return it as a dictionary: Salt takes the exit status only from that."""
    output.show(output.printable(error))
    return answer({"retcode": 1, "error": error})


def answer(data: Data) -> Data:
    """Return what was shown already as the runner's answer, with its exit status. Salt prints it only with ``--out``."""
    __context__["retcode"] = data["retcode"]
    if not __opts__.get("output"):
        with suppress(KeyError, ReferenceError, AttributeError):
            globals()["__jid_event__"].print_func = None  # Salt puts it beside the function that it calls, which is ``run``
    return data
