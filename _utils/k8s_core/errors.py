"""The formula's exceptions. They are Salt's CommandExecutionError, which Salt shows as a message and not as a traceback."""

import contextlib
import logging
import traceback
from collections.abc import Iterator

from salt.exceptions import CommandExecutionError

log = logging.getLogger(__name__)


class FormulaError(CommandExecutionError):  # type: ignore[misc]  # Salt has no types
    """A failure whose message is written for the operator, without secrets."""


class ConfigError(FormulaError):
    """The pillar or an argument is invalid. ``errors`` has one message per mistake, each naming its key."""

    def __init__(self, errors: list[str]) -> None:
        self.errors = errors
        super().__init__("\n".join(errors))


class NotYetAvailable(FormulaError):
    """An earlier step of a real run creates what is missing, so a test run cannot know the rest."""


def log_ignored(error: BaseException) -> None:
    """Log a swallowed error for ``-l debug``. The message of a parser may quote a secret, so those are logged by type only."""
    if not log.isEnabledFor(logging.DEBUG):
        return
    message = str(error) if isinstance(error, (CommandExecutionError, OSError)) else ""
    frames = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    places = [f"{path.rpartition('/')[2]}:{line}" for path, line in frames if path != __file__]
    log.debug("Ignored %s at %s: %s", type(error).__name__, " > ".join(places), message)


def origin(error: BaseException) -> str:
    """Return type and place of an unexpected exception. Its message may quote a secret, so only ``-l debug`` gets more."""
    log.debug("Internal error %s:\n%s", type(error).__name__, "".join(traceback.format_tb(error.__traceback__)))
    frames = traceback.extract_tb(error.__traceback__)
    frame = ([frame for frame in frames if "/k8s_" in frame.filename] or frames)[-1]
    return f"{type(error).__name__} in {frame.filename.rpartition('/')[2]}, {frame.name}, line {frame.lineno}"


@contextlib.contextmanager
def suppress(*types: type[BaseException]) -> Iterator[None]:
    """``contextlib.suppress`` that logs what it swallows."""
    try:
        yield
    except types as exc:
        log_ignored(exc)


def describe(error: Exception) -> str:
    """Return the message of an error; that of an OSError as ``PATH: reason``, without its number."""
    if isinstance(error, OSError) and error.strerror:
        return f"{error.filename}: {error.strerror}" if error.filename else error.strerror
    return str(error)
